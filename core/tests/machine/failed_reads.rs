//! Tests failed reads from the state store.

use crate::machine::member::previous;
use bytes::Bytes;
use quorate_core::command::{
    Command, Compare, CompareResult, CompareTarget, DeleteRange, Op, Put, Range, RequestError, Txn,
    encode_command,
};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::machine::{Machine, MachineLimits, MachineSettings};
use quorate_core::machine::{MachineEffect, MachineInput};
use quorate_core::storage::{Table, revision_key};
use quorate_core::types::{
    BatchNumber, Incarnation, KeyRange, LogId, LogIndex, MemberId, RequestId, Revision, RevisionId, Term,
};
use quorate_testkit::MemoryStore;
use std::{ops::ControlFlow, sync::Arc};

struct Member {
    machine: Machine<MemoryStore>,
    store: MemoryStore,
}

impl Member {
    /// A member that has the key `a` in the state store but not in memory.
    fn new() -> Self {
        let store = MemoryStore::default();
        let limits = MachineLimits { cached_bytes: 0, ..MachineLimits::default() };
        let settings = MachineSettings { member: MemberId(1), incarnation: Incarnation(1), limits };
        let machine = Machine::open(settings, store.clone()).unwrap();
        let mut member = Self { machine, store };
        let mut persisted = BatchNumber(0);
        for effect in member.apply(&[Command::Put(put("a", "1"))]) {
            if let MachineEffect::Persist { number, batch, .. } = effect {
                member.store.write(&batch);
                persisted = number;
            }
        }
        let mut out = vec![];
        member.machine.step(MachineInput::Persisted(persisted, member.store.clone()), &mut out);
        member.machine.flush(&mut out);
        member
    }

    /// Applies all commands in one step, and flushes.
    fn apply(&mut self, commands: &[Command]) -> Vec<MachineEffect<MemoryStore>> {
        let applied = self.machine.applied().index;
        let entry = |(command, index): (&Command, u64)| {
            let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: index };
            let payload = Payload::Command { request, command: encode_command(command) };
            Entry { id: LogId { term: Term(1), index: LogIndex(index) }, payload }
        };
        let entries: Vec<Entry> = commands.iter().zip(applied.0 + 1..).map(entry).collect();
        let mut out = vec![];
        self.machine.step(MachineInput::Apply(entries.into()), &mut out);
        self.machine.flush(&mut out);
        out
    }
}

fn put(key: &'static str, value: &'static str) -> Put {
    Put { key: key.into(), value: value.into(), ..Put::default() }
}

fn key(key: &'static str) -> KeyRange {
    KeyRange { key: key.into(), end: Bytes::new() }
}

/// Commands that read the value of `a`. Those that can change `b` do that first.
fn commands_that_read() -> Vec<Command> {
    let b = || Op::Put(put("b", "1"));
    let get = Op::Range(Range { range: key("a"), ..Range::default() });
    let delete = DeleteRange { range: key("a"), prev_kv: true };
    let value =
        Compare { range: key("a"), result: CompareResult::Equal, target: CompareTarget::Value("1".into()) };
    let nested = Op::Txn(Txn { success: vec![get.clone()], ..Txn::default() });
    let then = |success| Command::Txn(Txn { success, ..Txn::default() });
    vec![
        then(vec![b(), get]),
        then(vec![b(), nested]),
        then(vec![b(), Op::DeleteRange(delete.clone())]),
        then(vec![b(), Op::Put(Put { ignore_value: true, ..put("a", "") })]),
        Command::Txn(Txn { compare: vec![value], success: vec![b()], ..Txn::default() }),
        Command::Put(Put { prev_kv: true, ..put("a", "2") }),
        Command::DeleteRange(delete),
    ]
}

#[test]
fn a_failed_read_in_apply_stops_the_member_without_effect() {
    for command in commands_that_read() {
        let mut member = Member::new();
        let view = member.machine.view();
        member.store.fail_all_reads();
        let effects =
            member.apply(&[Command::Put(put("c", "1")), command.clone(), Command::Put(put("d", "1"))]);
        let [MachineEffect::Fatal(reason)] = effects.as_slice() else { panic!("{command:?}: {effects:?}") };
        assert_eq!(reason, "entry 1/3: state store: the device fails a read");
        assert!(Arc::ptr_eq(&view, &member.machine.view()), "{command:?}: the view must not change");
        member.store.repair();
        assert!(
            member.apply(&[Command::Put(put("e", "1"))]).is_empty(),
            "{command:?}: the machine must not continue"
        );
    }
}

/// A scan reads ahead, so it may meet a damaged row that its caller does not need.
#[test]
fn a_damaged_row_fails_only_the_scans_that_reach_it() {
    for damaged in [2, 3, 33, 34, 35, 101] {
        let mut member = crate::machine::member::Member::new(10);
        for number in 0..100 {
            member
                .apply(&Command::Put(crate::machine::member::put(&format!("k{}", number * 37 % 100), "v")))
                .unwrap();
        }
        let key = revision_key(RevisionId { main: Revision(damaged), sub: 0 });
        let (_, last_batch) = member.commits.last_mut().unwrap();
        last_batch.put(Table::Revisions, Bytes::copy_from_slice(&key), "malformed".into());
        member.persist();
        let view = member.machine.view();
        let export_through = |last| {
            let mut revisions = Vec::new();
            let exported = view.export(RevisionId::default(), |id, _, _| {
                revisions.push(id.main.0);
                if id.main.0 >= last { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            (revisions, exported.is_ok())
        };
        assert_eq!(export_through(damaged), ((2..damaged).collect(), false));
        assert_eq!(export_through(damaged - 1), ((2..damaged).collect(), damaged > 2));
    }
}

/// After a failed read for a client, the client may retry at another member. This member stops only if a read
/// fails while it applies an entry.
#[test]
fn a_failed_read_for_a_client_fails_only_that_request() {
    let member = Member::new();
    let view = member.machine.view();
    member.store.fail_all_reads();
    let get = Range { range: key("a"), ..Range::default() };
    assert_eq!(view.range(&get), Err(RequestError::StorageFailed));
    assert_eq!(previous(&view, b"a", 2), Err(RequestError::StorageFailed));
    assert_eq!(view.events(Revision(1), 10, 1_000), Err(RequestError::StorageFailed));
    assert_eq!(view.hash_kv(Revision(0)), Err(RequestError::StorageFailed));
    assert_eq!(
        view.read_txn(&Txn { success: vec![Op::Range(get.clone())], ..Txn::default() }),
        Err(RequestError::StorageFailed)
    );
    member.store.repair();
    assert_eq!(view.range(&get).map(|reply| reply.count), Ok(1));
}
