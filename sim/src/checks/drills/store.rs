//! An alarm rejects exactly the txns that it forbids, wherever their writes are nested.

use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::command::{self, Alarm, AlarmChange, AlarmKind, Command, Op, Put, RequestError, Txn};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings, View};
use quorate_core::types::{Incarnation, KeyRange, LogId, MemberId, RequestId, Term};
use quorate_testkit::MemoryStore;
use std::sync::Arc;

pub(super) type State = Arc<View<MemoryStore>>;

/// One key or an interval in the queue of the election `l`.
pub(super) fn keys(rng: &mut Rng) -> KeyRange {
    let first = rng.below(12) as u8;
    let end = if rng.permille(300) { vec![] } else { vec![b'l', b'/', first + rng.between(1, 12) as u8] };
    KeyRange { key: vec![b'l', b'/', first].into(), end: end.into() }
}

/// Adds the state after each txn to `views`.
pub(super) fn drill(rng: &mut Rng, views: &mut Vec<State>) -> Result<(), String> {
    let (member, incarnation) = (MemberId(1), Incarnation(1));
    let settings = MachineSettings { member, incarnation, limits: MachineLimits::default() };
    let mut machine = Machine::open(settings, MemoryStore::default()).expect("an empty store");
    machine.bootstrap(quorate_core::wal::bootstrap_entries(&[(member, Vec::new())]).1);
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
        let (commands, mut out) = ([alarm(active), Command::Txn(txn), alarm(false)], Vec::new());
        for command in commands.iter().map(command::encode_command) {
            let id = LogId { term: Term(2), index: machine.applied().index.next() };
            let request = RequestId { member, incarnation, sequence: id.index.0 };
            let entry = Entry { id, payload: Payload::Command { request, command } };
            machine.step(MachineInput::Apply([entry].into()), &mut out);
        }
        machine.flush(&mut out);
        views.push(machine.view());
        let found = out.into_iter().find_map(|effect| match effect {
            MachineEffect::Reply(_, reply) => reply.err(),
            _ => None,
        });
        let expected = (active && (puts || kind == AlarmKind::Corrupt)).then_some(error);
        ensure!(found == expected, "{commands:?} have the error {found:?} instead of {expected:?}");
    }
    Ok(())
}
