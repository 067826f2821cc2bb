//! Tests how a machine opens a state store.

use crate::member::{Member, get, limits, put, settings, then};
use bytes::Bytes;
use quorate_core::command::{Command, Compact, Op};
use quorate_core::machine::Machine;
use quorate_core::storage::{Direction, MemoryStore, ReadFailed, StateReader, Table};
use quorate_core::types::{BatchNumber, Revision, RevisionId};
use std::ops::ControlFlow;

fn write_format(member: &mut Member, format: u32) {
    let mut row = vec![];
    quorate_core::codec::encode(1, &format, &mut row);
    let mut batch = quorate_core::storage::WriteBatch::default();
    batch.put(Table::Meta, Bytes::from_static(b"format"), row.into());
    member.store.write(&batch);
}

#[test]
fn a_store_with_a_newer_format_is_not_opened() {
    let mut member = Member::new(10);
    member.persist();
    write_format(&mut member, 5);
    let error = Machine::open(settings(limits(1)), member.store.clone()).unwrap_err();
    assert!(
        matches!(&error, ReadFailed::Refused(reason) if reason.starts_with("the state store has format 5")),
        "{error}"
    );
}

#[test]
fn a_store_with_the_first_format_is_upgraded() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member.persist();
    let newest = member.store.get(Table::Meta, b"format").unwrap();
    write_format(&mut member, 1);
    let machine = Machine::open(settings(limits(1)), member.store.clone()).unwrap();
    let mut member = Member { machine, store: member.store, commits: vec![], persisted: BatchNumber(0) };
    assert_eq!(member.machine.view().range(&get("a")).unwrap().kvs.len(), 1);
    member.apply(&Command::Put(put("a", "2"))).unwrap();
    member.persist();
    assert_eq!(member.store.get(Table::Meta, b"format").unwrap(), newest);
}

#[test]
fn a_store_with_a_malformed_row_is_not_opened() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member.persist();
    let mut batch = quorate_core::storage::WriteBatch::default();
    batch.put(Table::CurrentVersions, Bytes::from_static(b"z"), Bytes::from_static(b"\x00\x0a"));
    member.store.write(&batch);
    assert!(Machine::open(settings(limits(1)), member.store.clone()).is_err());
}

#[test]
fn a_store_with_missing_changes_is_not_opened() {
    let mut member = Member::new(1_000);
    for name in ["a", "b", "c", "d"] {
        member.apply(&Command::Put(put(name, "1"))).unwrap();
    }
    member
        .apply(&Command::Txn(then(vec![
            Op::Put(put("a", "2")),
            Op::Put(put("e", "2")),
            Op::Put(put("f", "2")),
        ])))
        .unwrap();
    member.apply(&Command::Compact(Compact { revision: Revision(4), physical: false })).unwrap();
    member.persist();
    let uncompacted = member.store.clone();
    member.compact_all();
    member.persist();
    let open = |store: &MemoryStore| {
        Machine::open(settings(limits(10)), store.clone())
            .map(|_| ())
            .map_err(|error| error.reason().to_owned())
    };
    open(&uncompacted).unwrap();
    open(&member.store).unwrap();
    let without = |id: RevisionId| {
        let mut store = member.store.clone();
        let mut batch = quorate_core::storage::WriteBatch::default();
        batch.delete(Table::Revisions, Bytes::copy_from_slice(&quorate_core::storage::revision_key(id)));
        store.write(&batch);
        store
    };
    // Revisions 2 and 3 are compacted, 6 is a txn of three changes.
    open(&without(RevisionId { main: Revision(3), sub: 0 })).unwrap();
    for (main, sub, what) in [(4, 0, "between"), (5, 0, "between"), (6, 0, "between"), (6, 1, "between")] {
        let error = open(&without(RevisionId { main: Revision(main), sub })).unwrap_err();
        assert!(error.contains(what) && error.contains("missing"), "{main}.{sub}: {error}");
    }
    let mut headless = member.store.clone();
    headless.retire(Table::Revisions, RevisionId { main: Revision(7), sub: 0 });
    assert!(open(&headless).unwrap_err().contains("the current revision is 6"));
    // A store that has the rows which compaction moved, but lacks the row that records the progress of
    // compaction.
    let mut moved = uncompacted;
    let mut batch = quorate_core::storage::WriteBatch::default();
    member
        .store
        .scan(Table::CurrentVersions, &[], &[], Direction::Forward, &mut |key, row| {
            batch.put(Table::CurrentVersions, Bytes::copy_from_slice(key), row);
            ControlFlow::Continue(())
        })
        .unwrap();
    moved.write(&batch);
    assert!(open(&moved).unwrap_err().contains("but the last compaction was at revision"));
}
