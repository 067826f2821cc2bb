//! Alarms and imports decide whether the state machine continues.

use crate::properties::parts::{MEMBER, all_keys, apply, effects, key, machine};
use proptest::{collection::vec, prelude::*};
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, DeleteRange, ImportStep, Op, Put, RequestError, Txn,
    encode_command,
};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::machine::{Machine, MachineInput};
use quorate_core::types::{LogId, RequestId, Revision, Term};
use quorate_testkit::MemoryStore;

proptest! {
    #[test]
    fn alarms_reject_writes_at_any_depth_of_a_txn(
        kind in prop::sample::select(&[AlarmKind::NoSpace, AlarmKind::Corrupt]),
        is_put in any::<bool>(),
        branches in vec(any::<bool>(), 1..4),
    ) {
        let put = Op::Put(Put { key: key(0), ..Put::default() });
        let delete = Op::DeleteRange(DeleteRange { range: all_keys(), prev_kv: false });
        let txn = nested(if is_put { put } else { delete }, &branches);
        let expected = match kind {
            AlarmKind::Corrupt => Some(RequestError::Corrupt),
            _ => is_put.then_some(RequestError::NoSpace),
        };
        let alarm = |active| Command::Alarm(AlarmChange { alarm: Alarm { member: MEMBER, kind }, active });
        let mut machine = machine();
        apply(&mut machine, &alarm(true)).unwrap();
        prop_assert_eq!(apply(&mut machine, &txn).err(), expected);
        apply(&mut machine, &alarm(false)).unwrap();
        prop_assert_eq!(apply(&mut machine, &txn).err(), None);
    }
}

/// Wraps the operation in one txn for each branch: `true` for success, `false` for failure.
fn nested(mut op: Op, branches: &[bool]) -> Command {
    for is_success in branches {
        let mut txn = Txn::default();
        let branch = if *is_success { &mut txn.success } else { &mut txn.failure };
        branch.push(op);
        op = Op::Txn(txn);
    }
    let Op::Txn(txn) = op else { panic!("a txn needs a branch") };
    Command::Txn(txn)
}

/// Members of different releases compare this hash.
#[test]
fn the_hash_of_a_key_never_changes() {
    assert_eq!(imported().view().hash_kv(Revision(0)).unwrap().hash, 1_101_250_374);
}

#[test]
fn an_import_ends_only_with_the_hash_of_the_quorum() {
    let own = imported().view().import_check().unwrap().next_command(MEMBER, "".into());
    let different = Command::Import(ImportStep::Report { member: MEMBER, hash: 0 });
    for (report, ends) in [(own, true), (different, false)] {
        let mut machine = imported();
        effects(&mut machine, &report);
        assert_eq!(machine.view().import_check().is_none(), ends);
    }
}

/// A state machine that has applied one entry of etcd, and waits for the hash of the quorum.
fn imported() -> Machine<MemoryStore> {
    let mut machine = machine();
    let put = Command::Put(Put { key: "imported/key".into(), value: "value".into(), ..Put::default() });
    let payload = Payload::Command { request: RequestId::of_etcd(1), command: encode_command(&put) };
    let id = LogId { term: Term(2), index: machine.applied().index.next() };
    machine.step(MachineInput::Apply([Entry { id, payload }].into()), &mut Vec::new());
    apply(&mut machine, &Command::Import(ImportStep::Begin { token_key: "key".into() })).unwrap();
    machine
}
