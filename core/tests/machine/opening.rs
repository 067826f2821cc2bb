//! Tests how a machine opens a state store.

use crate::machine::member::{Member, all, get, limits, put, settings, then};
use crate::rows::count;
use bytes::Bytes;
use quorate_core::command::{Command, Compact, DeleteRange, Op, Range, RequestError};
use quorate_core::machine::{Machine, MachineInput, MachineLimits, verify};
use quorate_core::storage::{ReadFailed, StateReader, Table, WriteBatch, revision_key};
use quorate_core::types::{Revision, RevisionId};
use quorate_testkit::MemoryStore;

fn write_format(member: &mut Member, format: u32) {
    let mut row = vec![];
    quorate_core::storage::codec::encode(1, &format, &mut row);
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, Bytes::from_static(b"format"), row.into());
    member.store.write(&batch);
}

#[test]
fn a_store_with_an_unknown_format_is_not_opened() {
    let mut member = Member::new(10);
    member.persist();
    for format in [4, 6] {
        write_format(&mut member, format);
        let expected = format!("the state store has format {format}");
        let error = Machine::open(settings(limits(1)), member.store.clone()).unwrap_err();
        assert!(matches!(&error, ReadFailed::Rejected(reason) if reason.starts_with(&expected)), "{error}");
    }
}

fn open(store: &MemoryStore, checked_bytes: u64) -> Result<Machine<MemoryStore>, ReadFailed> {
    Machine::open(settings(MachineLimits { checked_bytes, ..limits(10) }), store.clone())
}

fn row_key(main: i64) -> Bytes {
    Bytes::copy_from_slice(&revision_key(RevisionId { main: Revision(main), sub: 0 }))
}

/// A member that has written 500 keys with values from `value`, and often writes checkpoints.
fn filled(value: &str) -> Member {
    let mut member = Member::with(MachineLimits { checkpoint_bytes: 2_000, ..limits(4) });
    for number in 0..500 {
        let puts = [put(&format!("k{number:03}"), &value.repeat(number * 2)), put("hot", value)];
        member.apply(&Command::Txn(then(puts.map(Op::Put).into()))).unwrap();
        member.step(MachineInput::BackgroundWork);
        member.persist();
        member.sync();
    }
    member
}

#[test]
fn a_start_reads_the_index_log_and_only_a_few_values() {
    let member = filled("v");
    let rows = count(&member.store, Table::IndexLog);
    assert!(rows < 100, "checkpoints must replace the older changes: {rows} rows");
    member.store.fail_read(1_000);
    let opened = open(&member.store, 0).unwrap();
    let reads = 1_000 - member.store.fail_read(0) as usize;
    assert!(reads < rows + 20, "{reads} rows were read");
    opened.check();
    for revision in [2, 250, 501].map(Revision) {
        let request = Range { range: all(), revision, ..Range::default() };
        assert_eq!(opened.view().range(&request), member.machine.view().range(&request));
    }
}

#[test]
fn a_start_that_sorts_many_changes_keeps_the_versions_of_each_key_in_order() {
    // 12 MB of changes are added in two steps, and each key has several versions in both.
    let mut member = filled("v");
    for txn in 0..300 {
        let change = |number: usize| {
            let key = format!("{:<400}", number * 7_919 % 1_001);
            if number.is_multiple_of(5) {
                Op::DeleteRange(DeleteRange { range: get(&key).range, prev_kv: false })
            } else {
                Op::Put(put(&key, &number.to_string()))
            }
        };
        member.apply(&Command::Txn(then((txn * 100..).take(100).map(change).collect()))).unwrap();
    }
    member.persist();
    let opened = open(&member.store, u64::MAX).unwrap();
    opened.check();
    for revision in [501, 600, 750, 801].map(Revision) {
        let request = Range { range: all(), revision, ..Range::default() };
        assert_eq!(opened.view().range(&request).unwrap(), member.machine.view().range(&request).unwrap());
    }
}

#[test]
fn a_store_with_a_row_after_its_revision_fails_the_check_but_can_be_read() {
    let mut store = filled("v").store;
    let mut batch = WriteBatch::default();
    batch.put(Table::Revisions, row_key(502), store.get(Table::Revisions, &row_key(501)).unwrap().unwrap());
    store.write(&batch);
    assert!(matches!(verify(&store, &mut |_| {}), Err(ReadFailed::Damaged(_))));
    assert_eq!(open(&store, u64::MAX).unwrap().view().revision(), Revision(501));
}

#[test]
fn a_store_without_any_one_needed_row_is_not_opened() {
    let mut member = filled("v");
    member.apply(&Command::Compact(Compact { revision: Revision(495), physical: false })).unwrap();
    member.compact_all();
    member.apply(&Command::Put(put("last", "1"))).unwrap();
    member.persist();
    for table in [Table::Revisions, Table::IndexLog] {
        for key in member.store.keys(table).skip(if table == Table::Revisions { 480 } else { 0 }) {
            let mut store = member.store.clone();
            store.delete(&[(table, key.clone())]);
            assert!(matches!(open(&store, u64::MAX), Err(ReadFailed::Damaged(_))), "{table:?} {key:?}");
        }
    }
}

#[test]
fn rows_of_another_store_are_never_served() {
    let mut own = filled("v").store;
    let other = filled("w").store;
    let copy = |own: &mut MemoryStore, key: &Bytes| {
        let mut batch = WriteBatch::default();
        batch.put(Table::Revisions, key.clone(), other.get(Table::Revisions, key).unwrap().unwrap());
        own.write(&batch);
    };
    // The second value is compressed.
    for (main, key) in [(12, "k010"), (402, "k400")] {
        copy(&mut own, &row_key(main));
        let view = open(&own, 0).unwrap().view();
        assert_eq!(view.range(&get(key)), Err(RequestError::StorageFailed));
        assert_eq!(view.range(&Range { range: all(), ..Range::default() }), Err(RequestError::StorageFailed));
        assert_eq!(view.events(Revision(main - 1), 1, 1), Err(RequestError::StorageFailed));
        assert!(open(&own, u64::MAX).is_err());
    }
    other.keys(Table::Revisions).for_each(|key| copy(&mut own, key));
    assert!(open(&own, 0).is_err(), "a whole table of another store is found at the start");
}

#[test]
fn long_values_are_stored_compressed_but_count_in_full() {
    let mut member = Member::new(10);
    let value = "pod ".repeat(2_500);
    member.apply(&Command::Txn(then(vec![Op::Put(put("a", &value)), Op::Put(put("b", "short"))]))).unwrap();
    member.persist();
    assert!(member.store.bytes() < 1_000, "{} bytes", member.store.bytes());
    let view = open(&member.store, u64::MAX).unwrap().view();
    assert_eq!(["a", "b"].map(|key| view.range(&get(key)).unwrap().kvs[0].value()), [value, "short".into()]);
    assert!(view.size_bytes() > 10_000);
}
