//! An alarm rejects exactly the txns that it forbids, wherever their writes are nested.

use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::command::{self, Alarm, AlarmChange, AlarmKind, Command, Op, Put, RequestError, Txn};
use quorate_core::command::{OpReply, Range, Reply, SortOrder, SortTarget};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::kv::lock_queue::{Acquisition, Waiter, WaiterEffect, WaiterInput};
use quorate_core::kv::mvcc::{Meter, at_once};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings, View};
use quorate_core::types::{Incarnation, KeyRange, LeaseId, LogId, MemberId, RequestId, Revision, Term};
use quorate_testkit::MemoryStore;
use std::sync::Arc;

pub(super) const MEMBER: MemberId = MemberId(1);
pub(super) type State = Arc<View<MemoryStore>>;

/// One key or an interval in the queue of the election `l`.
pub(super) fn keys(rng: &mut Rng) -> KeyRange {
    let first = rng.below(12) as u8;
    let end = if rng.permille(300) { vec![] } else { vec![b'l', b'/', first + rng.between(1, 12) as u8] };
    KeyRange { key: vec![b'l', b'/', first].into(), end: end.into() }
}

pub(super) fn machine() -> Machine<MemoryStore> {
    machine_with(MachineLimits::default())
}

pub(super) fn machine_with(limits: MachineLimits) -> Machine<MemoryStore> {
    let (member, incarnation) = (MEMBER, Incarnation(1));
    let settings = MachineSettings { member, incarnation, limits };
    let mut machine = Machine::open(settings, MemoryStore::default()).expect("an empty store");
    machine.bootstrap(quorate_core::wal::bootstrap_entries(&[(member, Vec::new())]).1);
    machine
}

pub(super) fn run(machine: &mut Machine<MemoryStore>, all: &[Command]) -> Vec<MachineEffect<MemoryStore>> {
    let (member, incarnation, mut out) = (MEMBER, Incarnation(1), Vec::new());
    for command in all.iter().map(command::encode_command) {
        let id = LogId { term: Term(2), index: machine.applied().index.next() };
        let request = RequestId { member, incarnation, sequence: id.index.0 };
        let entry = Entry { id, payload: Payload::Command { request, command } };
        machine.step(MachineInput::Apply([entry].into()), &mut out);
    }
    machine.flush(&mut out);
    out
}

fn apply(machine: &mut Machine<MemoryStore>, commands: &[Command]) -> Vec<Result<Reply, RequestError>> {
    let reply = |effect| if let MachineEffect::Reply(_, reply) = effect { Some(reply) } else { None };
    run(machine, commands).into_iter().filter_map(reply).collect()
}

/// Adds the state after each txn to `views`.
pub(super) fn drill(rng: &mut Rng, views: &mut Vec<State>) -> Result<(), String> {
    let (member, mut machine) = (MEMBER, machine());
    for _ in 0..super::STEPS {
        let (range, puts, active) = (keys(rng), rng.permille(700), rng.permille(300));
        let put = Op::Put(Put { key: range.key.clone(), ..Put::default() });
        let op = if puts { put } else { Op::DeleteRange(command::DeleteRange { range, prev_kv: false }) };
        let mut txn = Txn { success: vec![op], ..Txn::default() };
        for _ in 0..rng.below(3) {
            let inner = Op::Txn(std::mem::take(&mut txn));
            if rng.permille(800) { txn.success.push(inner) } else { txn.failure.push(inner) }
        }
        let errors =
            [(AlarmKind::NoSpace, RequestError::NoSpace), (AlarmKind::Corrupt, RequestError::Corrupt)];
        let (kind, error) = rng.pick(&errors).clone();
        let alarm = |active| Command::Alarm(AlarmChange { alarm: Alarm { member, kind }, active });
        let commands = [alarm(active), Command::Txn(txn), alarm(false)];
        let found = apply(&mut machine, &commands).into_iter().find_map(Result::err);
        views.push(machine.view());
        let expected = (active && (puts || kind == AlarmKind::Corrupt)).then_some(error);
        ensure!(found == expected, "{commands:?} have the error {found:?} instead of {expected:?}");
    }
    Ok(())
}

/// A txn sorts and then deletes more values than a member reads at once. Client and watchers still get them.
pub(super) fn drill_large_txn(rng: &mut Rng) -> Result<(), String> {
    let (mut machine, range) = (machine(), KeyRange { key: vec![1].into(), end: vec![41].into() });
    for key in 1..=40_u8 {
        let (key, value) = (vec![key].into(), vec![rng.below(30) as u8; 110 << 10].into());
        apply(&mut machine, &[Command::Put(Put { key, value, ..Put::default() })]);
    }
    let (all, limit) = (Range { range: range.clone(), ..Range::default() }, rng.between(1, 39) as i64);
    let mut kvs = machine.view().range(&all).expect("in memory").kvs;
    let sort = Range { limit, sort_order: SortOrder::Ascend, sort_target: SortTarget::Value, ..all };
    let success = vec![Op::Range(sort), Op::DeleteRange(command::DeleteRange { range, prev_kv: false })];
    let reply = apply(&mut machine, &[Command::Txn(Txn { success, ..Txn::default() })]).pop();
    let Some(Ok(Reply::Txn(mut reply))) = reply else { return Err("a large txn fails".into()) };
    let (view, mut exported) = (machine.view(), Vec::new());
    view.export_newest(Revision(1), |_, _, kv| exported.push(kv.to_vec())).expect("in memory");
    ensure!(kvs.iter().map(|kv| &kv.0).eq(exported.iter().take(40)), "an export differs from the puts");
    let events = view.events(Revision(41), usize::MAX, usize::MAX).expect("in memory");
    let sizes = view.before(&Vec::from_iter(&events), usize::MAX).expect("in memory");
    let deletes = Vec::from_iter(events.into_iter().filter_map(|event| event.kv.into_plain()));
    let previous = view.read_before(deletes.iter().zip(sizes.iter().flatten().map(|of| of.bytes() as u32)));
    ensure!(previous.as_ref() == Ok(&kvs), "the previous values of a large delete differ from the puts");
    kvs.sort_by_key(|kv| kv.value()[0]);
    let sorted = view.complete(reply.responses.remove(0));
    let is_right = matches!(sorted, Ok(OpReply::Range(of)) if of.more && of.kvs == kvs[..limit as usize]);
    ensure!(is_right, "a deferred sort does not return the {limit} smallest values");
    Ok(())
}

/// After an entry of etcd, a member continues only if the quorum reports the hash of its content.
pub(super) fn drill_import(rng: &mut Rng) -> Result<(), String> {
    let put = Command::Put(Put { key: "imported/key".into(), value: "value".into(), ..Put::default() });
    let payload = Payload::Command { request: RequestId::of_etcd(1), command: command::encode_command(&put) };
    let (mut machine, agrees) = (machine(), rng.permille(500));
    let id = LogId { term: Term(2), index: machine.applied().index.next() };
    machine.step(MachineInput::Apply([Entry { id, payload }].into()), &mut Vec::new());
    apply(&mut machine, &[Command::Import(command::ImportStep::Begin { token_key: "key".into() })]);
    let hash = machine.view().hash_kv(Revision(0)).map(|of| of.hash);
    ensure!(hash == Ok(1_101_250_374), "the hash {hash:?} differs from that of other releases");
    let own = machine.view().import_check().ok_or("an import is unchecked")?.next_command(MEMBER, "".into());
    let other = Command::Import(command::ImportStep::Report { member: MEMBER, hash: 0 });
    apply(&mut machine, &[if agrees { own } else { other }]);
    ensure!(machine.view().import_check().is_none() == agrees, "an import ignores the hash of the quorum");
    Ok(())
}

/// A range stays unread exactly if it exceeds the room in its reply. It then has exact sizes and full chunks.
pub(super) fn drill_unread(rng: &mut Rng, view: &State) -> Result<(), String> {
    let [limit, room, most] = [5, 50, 40].map(|n| rng.below(n));
    let sort_target = *rng.pick(&[SortTarget::Key, SortTarget::Mod]);
    let range = Range { range: keys(rng), limit: limit as i64, sort_target, ..Range::default() };
    let sizes =
        Vec::from_iter(view.range(&range).expect("intact").kvs.iter().map(|kv| 2 + kv.0.len() as u64));
    let reply = at_once(view.read(&Op::Range(range), Meter::new(u64::MAX, room)));
    let Ok(OpReply::Range(reply)) = reply else { return Err("a range fails".into()) };
    let expected = Some(sizes.iter().sum::<u64>()).filter(|sum| *sum > room).zip(sizes.iter().copied().max());
    let found = reply.unread.as_ref().map(|of| (of.bytes(), of.largest_bytes()));
    ensure!(found == expected, "{found:?} of {sizes:?} are unread, with room for {room} bytes");
    let Some(mut unread) = reply.unread else { return Ok(()) };
    for chunk in super::pack(&sizes, |of, _| of.iter().sum::<u64>() < most) {
        let read = at_once(view.read_chunk(&mut unread, most, &mut Meter::unlimited())).map(|kvs| kvs.len());
        ensure!(read == Ok(chunk.len()), "a chunk of {most} bytes has {read:?} of {sizes:?}");
    }
    Ok(())
}

/// A repeated campaign keeps its fencing token. In a cluster, its failure would look like that of any other call.
pub(super) fn drill_campaigns() -> Result<(), String> {
    let mut machine = machine();
    run(&mut machine, &[Command::LeaseGrant(command::LeaseGrant { lease: LeaseId(1), ttl_s: 1 })]);
    for value in ["a", "b", "b", "c"] {
        let campaign = Acquisition { name: "l".into(), lease: Some(LeaseId(1)), value: Some(value.into()) };
        let (mut waiter, mut effect) = Waiter::new(campaign);
        while let WaiterEffect::Txn(txn) = effect.clone()
            && let Some(Ok(Reply::Txn(reply))) = apply(&mut machine, &[Command::Txn(txn)]).pop()
        {
            effect = waiter.step(WaiterInput::Txn(reply));
        }
        let owns = matches!(&effect, WaiterEffect::Done(Some(of)) if of.queue_key.created == Revision(2));
        ensure!(owns, "a campaign of the leader since revision 2 ends with {effect:?}");
    }
    Ok(())
}
