//! Tests how committed entries are applied.

use crate::machine::member::{Member, delete, get, has_row, key, limits, put, reply, settings, then};
use crate::machine::model::Model;
use crate::rows::count;
use bytes::Bytes;
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, Compact, Compare, CompareResult, CompareTarget, DeleteRange,
    MemberAttributes, Op, OpReply, Put, Range, Reply, RequestError, Txn, encode_command,
};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits};
use quorate_core::storage::Table;
use quorate_core::types::{
    Incarnation, KeyRange, LeaseId, LogId, LogIndex, MemberId, RequestId, Revision, Term,
};
use quorate_core::v2;

#[test]
fn only_the_receiving_member_replies_and_only_in_the_same_incarnation() {
    let mut member = Member::new(10);
    let command = Command::Put(put("a", "1"));
    for (id, incarnation, answered) in [(1, 1, true), (2, 1, false), (1, 2, false)] {
        let effects = member.apply_from(
            RequestId { member: MemberId(id), incarnation: Incarnation(incarnation), sequence: 3 },
            &command,
        );
        assert_eq!(reply(&effects).is_some(), answered);
    }
    assert_eq!(member.machine.view().revision(), Revision(4));
}

#[test]
fn an_undecodable_entry_stops_the_member() {
    let mut member = Member::new(10);
    let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
    let effects = member.apply_payload(Payload::Command { request, command: Bytes::from_static(b"junk") });
    assert!(matches!(effects.as_slice(), [MachineEffect::Fatal(_)]), "{effects:?}");
}

#[test]
fn a_gap_in_the_log_stops_the_member_and_old_entries_are_skipped() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    let at = |index| Entry { id: LogId { term: Term(1), index: LogIndex(index) }, payload: Payload::Empty };
    assert!(member.step(MachineInput::Apply([at(1)].into())).is_empty());
    assert!(matches!(member.step(MachineInput::Apply([at(3)].into())).as_slice(), [MachineEffect::Fatal(_)]));
}

#[test]
fn clearing_the_alarm_for_a_disk_keeps_the_alarm_of_an_operator() {
    use AlarmKind::{DiskFull, NoSpace};
    let left = |changes: &[(AlarmKind, bool)]| {
        let mut member = Member::new(10);
        for &(kind, active) in changes {
            let alarm = Alarm { member: MemberId(1), kind };
            member.apply(&Command::Alarm(AlarmChange { alarm, active })).unwrap();
        }
        let kinds: Vec<_> = member.machine.view().alarms().iter().map(|alarm| alarm.kind).collect();
        assert_eq!(member.apply(&Command::Put(put("a", "1"))).is_ok(), kinds.is_empty());
        kinds
    };
    assert_eq!(left(&[(DiskFull, true)]), [DiskFull]);
    assert_eq!(left(&[(DiskFull, true), (DiskFull, false)]), []);
    assert_eq!(left(&[(DiskFull, true), (NoSpace, false)]), [], "an operator disarms both kinds");
    assert_eq!(left(&[(NoSpace, true), (DiskFull, true)]), [NoSpace]);
    assert_eq!(left(&[(DiskFull, true), (NoSpace, true), (DiskFull, false)]), [NoSpace]);
}

#[test]
fn the_alarm_for_a_disk_ends_when_its_member_is_removed() {
    let mut member = Member::new(10);
    let alarm = Alarm { member: MemberId(2), kind: AlarmKind::DiskFull };
    member.apply(&Command::Alarm(AlarmChange { alarm, active: true })).unwrap();
    let mut configuration = member.machine.configuration().unwrap().clone();
    configuration.learners.clear();
    configuration.peer_urls.remove(&MemberId(2));
    member.apply_payload(Payload::Configuration { request: None, configuration });
    assert_eq!(member.machine.view().alarms(), []);
}

#[test]
fn the_alarm_nospace_rejects_puts_but_not_deletes() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    let alarm = Alarm { member: MemberId(9), kind: AlarmKind::NoSpace };
    let raise = Command::Alarm(AlarmChange { alarm, active: true });
    for _ in 0..2 {
        assert_eq!(member.apply(&raise), Ok(Reply::Alarm { revision: Revision(2), alarms: vec![alarm] }));
    }
    assert_eq!(member.apply(&Command::Put(put("a", "2"))), Err(RequestError::NoSpace));
    let nested = Txn { failure: vec![Op::Txn(then(vec![Op::Put(put("a", "2"))]))], ..Txn::default() };
    assert_eq!(member.apply(&Command::Txn(nested)), Err(RequestError::NoSpace));
    assert!(
        member.apply(&Command::Txn(then(vec![Op::Range(get("a")), Op::DeleteRange(delete("z"))]))).is_ok()
    );
    assert!(member.apply(&Command::DeleteRange(delete("a"))).is_ok());
    assert!(member.apply(&Command::Compact(Compact { revision: Revision(2), physical: false })).is_ok());
    let lower = Command::Alarm(AlarmChange { alarm, active: false });
    assert_eq!(member.apply(&lower), Ok(Reply::Alarm { revision: Revision(3), alarms: vec![alarm] }));
    assert_eq!(member.apply(&lower), Ok(Reply::Alarm { revision: Revision(3), alarms: vec![] }));
    assert!(member.apply(&Command::Put(put("a", "2"))).is_ok());
}

#[test]
fn the_alarm_corrupt_rejects_all_changes_to_keys() {
    let mut member = Member::new(10);
    let alarm = Alarm { member: MemberId(9), kind: AlarmKind::Corrupt };
    member.apply(&Command::Alarm(AlarmChange { alarm, active: true })).unwrap();
    for command in [
        Command::Put(put("a", "1")),
        Command::DeleteRange(delete("a")),
        Command::Txn(Txn::default()),
        Command::Compact(Compact { revision: Revision(1), physical: false }),
    ] {
        assert_eq!(member.apply(&command), Err(RequestError::Corrupt));
    }
    let v2 = |change| Command::V2(v2::Request { path: v2::NodePath::parse("/a").unwrap(), change });
    let delete = v2::Delete { directory: false, recursive: false, compare: None };
    assert_eq!(member.apply(&v2(v2::Change::Delete(delete))), Err(RequestError::Corrupt));
    assert_eq!(
        member.apply(&v2(v2::Change::Expire)),
        Ok(Reply::V2(Ok(None))),
        "otherwise the leader would propose the expiry forever"
    );
    assert_eq!(member.machine.view().alarms(), [alarm]);
}

#[test]
fn published_member_names_survive_a_restart() {
    let mut member = Member::new(10);
    let names = |member: &Member| {
        member.machine.view().members().iter().map(|m| (m.name.clone(), m.is_learner)).collect::<Vec<_>>()
    };
    assert_eq!(names(&member), [(String::new(), false), (String::new(), true)]);
    let attributes =
        |id| MemberAttributes { member: MemberId(id), name: format!("m{id}"), client_urls: vec![] };
    assert_eq!(member.apply(&Command::Publish(attributes(2))), Ok(Reply::Published));
    assert_eq!(member.apply(&Command::Publish(attributes(3))), Err(RequestError::MemberNotFound));
    let mut configuration = member.machine.configuration().unwrap().clone();
    configuration.peer_urls.insert(MemberId(3), vec![]);
    configuration.voters.insert(MemberId(3));
    member.apply_payload(Payload::Configuration { request: None, configuration: configuration.clone() });
    member.persist();
    let reopened = Machine::open(settings(limits(10)), member.store.clone()).unwrap();
    assert_eq!(reopened.view().members(), member.machine.view().members());
    assert_eq!(reopened.view().members()[1].name, "m2");
    assert_eq!(reopened.configuration(), Some(&configuration));
    configuration.peer_urls.remove(&MemberId(2));
    member.apply_payload(Payload::Configuration { request: None, configuration });
    assert_eq!(names(&member), [(String::new(), false), (String::new(), false)]);
}

#[test]
fn checkpoints_wait_while_a_disk_is_full() {
    let mut member = Member::with(MachineLimits { checkpoint_bytes: 0, ..limits(10) });
    member.apply(&Command::Put(put("a", ""))).unwrap();
    for active in [true, false] {
        let alarm = Alarm { member: MemberId(1), kind: AlarmKind::DiskFull };
        member.apply(&Command::Alarm(AlarmChange { alarm, active })).unwrap();
        let work = |_| {
            member.persist();
            member.step(MachineInput::BackgroundWork)
        };
        let is_checkpoint = |effect| matches!(effect, MachineEffect::Persist { batch, .. } if has_row(&batch, Table::Meta, "checkpoint"));
        assert_eq!((0..20).flat_map(work).any(is_checkpoint), !active);
    }
}

#[test]
fn apply_pauses_when_too_much_is_unpersisted() {
    let mut member = Member::new(10);
    assert!(!member.machine.is_congested());
    member.apply(&Command::Put(put(&"x".repeat(2_000), ""))).unwrap();
    assert!(member.machine.is_congested());
    member.persist();
    assert!(!member.machine.is_congested());
}

#[test]
fn a_flush_publishes_then_replies_then_persists() {
    let mut member = Member::new(10);
    let entry = |index, name| Entry {
        id: LogId { term: Term(1), index: LogIndex(index) },
        payload: Payload::Command {
            request: RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: index },
            command: encode_command(&Command::Put(put(name, "1"))),
        },
    };
    let mut out = vec![];
    member.machine.step(MachineInput::Apply([entry(1, "a"), entry(2, "b")].into()), &mut out);
    assert!(out.is_empty(), "replied before the change was visible: {out:?}");
    member.machine.step(MachineInput::Apply([entry(3, "c")].into()), &mut out);
    member.machine.flush(&mut out);
    let trace: Vec<String> = out.iter().map(ToString::to_string).collect();
    insta::assert_snapshot!(trace.join("\n"), @r"
    publish revision 4 at 1/3
    reply 1:1:1 put@2
    reply 1:1:2 put@3
    reply 1:1:3 put@4
    persist batch 1 of 7 rows to 1/3
    ");
    assert!(member.step(MachineInput::BackgroundWork).is_empty());
}

#[test]
fn a_txn_compares_the_old_state_and_reads_its_own_writes() {
    let mut member = Member::new(10);
    let absent =
        Compare { range: key("a"), result: CompareResult::Equal, target: CompareTarget::Create(Revision(0)) };
    let nested = Txn {
        compare: vec![absent.clone()],
        success: vec![Op::Put(put("b", "then"))],
        failure: vec![Op::Put(put("b", "else"))],
    };
    let ops = vec![
        Op::Range(get("a")),
        Op::Put(put("a", "1")),
        Op::Range(get("a")),
        Op::Txn(nested),
        Op::Range(get("b")),
    ];
    let Ok(Reply::Txn(reply)) =
        member.apply(&Command::Txn(Txn { compare: vec![absent], success: ops, failure: vec![] }))
    else {
        panic!()
    };
    assert_eq!((reply.revision, reply.succeeded), (Revision(2), true));
    let seen: Vec<_> = reply
        .responses
        .iter()
        .filter_map(|op| if let OpReply::Range(range) = op { Some(range) } else { None })
        .collect();
    assert_eq!(
        seen.iter().map(|range| (range.revision.0, range.count)).collect::<Vec<_>>(),
        [(1, 0), (2, 1), (2, 1)]
    );
    assert_eq!(seen[2].kvs[0].value(), "then");
}

#[test]
fn a_rejected_txn_has_no_effect() {
    let mut member = Member::new(10);
    let digest = member.machine.view().digest();
    let future = Op::Range(Range { revision: Revision(50), ..get("a") });
    assert_eq!(
        member.apply(&Command::Txn(then(vec![Op::Put(put("a", "1")), future.clone()]))),
        Err(RequestError::FutureRevision)
    );
    let leased = Op::Put(Put { lease: LeaseId(7), ..put("a", "1") });
    assert_eq!(
        member.apply(&Command::Txn(then(vec![Op::Put(put("b", "1")), leased.clone()]))),
        Err(RequestError::LeaseNotFound)
    );
    let kept = Op::Put(Put { ignore_value: true, ..put("a", "") });
    assert_eq!(member.apply(&Command::Txn(then(vec![kept]))), Err(RequestError::KeyNotFound));
    assert_eq!((member.machine.view().revision(), member.machine.view().key_count()), (Revision(1), 0));
    assert_ne!(member.machine.view().digest(), digest, "the digest includes the entries");
    let untaken =
        Txn { success: vec![Op::Put(put("a", "1"))], failure: vec![leased, future], ..Txn::default() };
    assert!(member.apply(&Command::Txn(untaken)).is_ok(), "the other branch is not checked");
}

/// The check for duplicate keys ignores an open end, as in etcd, so this txn passes. etcd then panics.
#[test]
fn ignore_value_after_a_delete_in_the_same_txn_puts_an_empty_value() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    let from_a = DeleteRange { range: KeyRange { key: "a".into(), end: "\0".into() }, prev_kv: false };
    let keep = Put { ignore_value: true, ..put("a", "") };
    let ops = vec![Op::DeleteRange(from_a), Op::Put(keep), Op::Range(get("a"))];
    let Ok(Reply::Txn(reply)) = member.apply(&Command::Txn(then(ops))) else { panic!() };
    let OpReply::Range(range) = &reply.responses[2] else { panic!() };
    assert_eq!((range.count, range.kvs[0].value()), (1, Bytes::new()));
}

#[test]
fn a_new_machine_equals_a_new_model() {
    let member = Member::new(1);
    let model = Model::default();
    let view = member.machine.view();
    assert_eq!(
        (view.revision().0, view.compact_revision().0, view.key_count()),
        (model.revision, model.compacted, model.live_count() as u64)
    );
    assert_eq!(view.range(&get("a")), model.range(&get("a"), model.now()));
    assert!(model.events_from(0).is_empty() && model.at(b"a", 1).is_none() && model.changes.is_empty());
    assert_eq!((count(&member.store, Table::Revisions), Model::validate(&Txn::default(), 0)), (0, Ok(())));
}
