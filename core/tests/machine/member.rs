//! A member with only a state machine, and helpers for commands.

use bytes::Bytes;
use quorate_core::command::{
    Command, DeleteRange, Op, Put, Range, Reply, RequestError, Txn, encode_command, encode_for,
};
use quorate_core::consensus::{Configuration, Entry, Payload};
use quorate_core::kv::auth::Caller;
use quorate_core::kv::mvcc::{CleaningLimits, EncodedKeyValue, Event, EventKind};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings, View};
use quorate_core::storage::{RowOp, StateReader, Table};
use quorate_core::types::{
    BatchNumber, Incarnation, KeyRange, LogId, MemberId, RequestId, Revision, RevisionId, Term,
};
use quorate_testkit::MemoryStore;

pub(crate) type Effect = MachineEffect<MemoryStore>;

/// A machine whose batches are persisted only on request.
pub(crate) struct Member {
    pub(crate) machine: Machine<MemoryStore>,
    pub(crate) store: MemoryStore,
    pub(crate) commits: Vec<(BatchNumber, quorate_core::storage::WriteBatch)>,
    pub(crate) persisted: BatchNumber,
}

pub(crate) fn settings(limits: MachineLimits) -> MachineSettings {
    MachineSettings { member: MemberId(1), incarnation: Incarnation(1), limits }
}

pub(crate) fn limits(slice_leaves: usize) -> MachineLimits {
    let cleaning = CleaningLimits { garbage_bytes: 0, garbage_percent: 0, part_bytes: 1_000 };
    MachineLimits {
        cached_bytes: 0,
        unpersisted_bytes: 1_000,
        slice_leaves,
        cleaning,
        ..MachineLimits::default()
    }
}

impl Member {
    pub(crate) fn new(slice_leaves: usize) -> Self {
        Self::with(limits(slice_leaves))
    }

    pub(crate) fn with(limits: MachineLimits) -> Self {
        let store = MemoryStore::default();
        let mut machine = Machine::open(settings(limits), store.clone()).unwrap();
        let peer_urls =
            [(MemberId(1), vec!["http://a:2380".into()]), (MemberId(2), vec!["http://b:2380".into()])].into();
        let voters = [MemberId(1)].into();
        machine.bootstrap(Configuration {
            voters,
            learners: [MemberId(2)].into(),
            peer_urls,
            ..Configuration::default()
        });
        Self { machine, store, commits: vec![], persisted: BatchNumber(0) }
    }

    pub(crate) fn step(&mut self, input: MachineInput<MemoryStore>) -> Vec<Effect> {
        let mut out = vec![];
        let is_entry = matches!(input, MachineInput::Apply(_));
        self.machine.step(input, &mut out);
        self.machine.flush(&mut out);
        // A check visits every version, so a long history gets fewer checks.
        let applied = self.machine.applied().index.0;
        if applied < 300 || applied.is_multiple_of(16) || !is_entry {
            self.machine.check();
        }
        for effect in &out {
            match effect {
                MachineEffect::Persist { number, batch, .. } => self.commits.push((*number, batch.clone())),
                MachineEffect::Clean(cleaning) => self.store.clean(cleaning.clone()),
                _ => {}
            }
        }
        out
    }

    pub(crate) fn apply_payload(&mut self, payload: Payload) -> Vec<Effect> {
        let id = LogId { term: Term(1), index: self.machine.applied().index.next() };
        self.step(MachineInput::Apply([Entry { id, payload }].into()))
    }

    pub(crate) fn apply_from(&mut self, request: RequestId, command: &Command) -> Vec<Effect> {
        self.apply_payload(Payload::Command { request, command: encode_command(command) })
    }

    /// Applies a command of the given caller.
    pub(crate) fn apply_for(&mut self, caller: Caller, command: &Command) -> Result<Reply, RequestError> {
        let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
        reply(&self.apply_payload(Payload::Command { request, command: encode_for(caller, command) }))
            .expect("an answer")
    }

    pub(crate) fn effects(&mut self, command: &Command) -> Vec<Effect> {
        self.apply_from(RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 }, command)
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<Reply, RequestError> {
        reply(&self.effects(command)).expect("an answer")
    }

    pub(crate) fn persist(&mut self) -> Vec<Effect> {
        for (number, batch) in self.commits.drain(..) {
            self.store.write(&batch);
            self.persisted = number;
        }
        self.step(MachineInput::Persisted(self.persisted, self.store.clone()))
    }

    pub(crate) fn sync(&mut self) -> Vec<Effect> {
        self.step(MachineInput::Synced(self.persisted))
    }

    /// Persists, syncs and does background work until nothing is left to do.
    pub(crate) fn compact_all(&mut self) {
        while !self.commits.is_empty() || self.machine.has_background_work() {
            self.step(MachineInput::BackgroundWork);
            self.persist();
            self.sync();
        }
        self.sync();
        if self.machine.has_background_work() {
            self.compact_all();
        }
    }
}

pub(crate) fn reply(effects: &[Effect]) -> Option<Result<Reply, RequestError>> {
    effects.iter().find_map(|effect| {
        if let MachineEffect::Reply(_, answer) = effect { Some(answer.clone()) } else { None }
    })
}

pub(crate) fn has_row(batch: &quorate_core::storage::WriteBatch, wanted: Table, name: &str) -> bool {
    batch
        .rows
        .iter()
        .any(|row| matches!(row, RowOp::Put { table, key, .. } if *table == wanted && key == name.as_bytes()))
}

pub(crate) fn key(key: &str) -> KeyRange {
    KeyRange { key: Bytes::copy_from_slice(key.as_bytes()), end: Bytes::new() }
}

pub(crate) fn put(name: &str, value: &str) -> Put {
    Put { key: key(name).key, value: Bytes::copy_from_slice(value.as_bytes()), ..Put::default() }
}

pub(crate) fn get(name: &str) -> Range {
    Range { range: key(name), ..Range::default() }
}

pub(crate) fn delete(name: &str) -> DeleteRange {
    DeleteRange { range: key(name), prev_kv: false }
}

pub(crate) fn then(success: Vec<Op>) -> Txn {
    Txn { success, ..Txn::default() }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A member with many keys, put by a few txns.
pub(crate) fn member_with_keys(count: usize) -> Member {
    let mut member = Member::new(10);
    let keys: Vec<usize> = (0..count).collect();
    for part in keys.chunks(10_000) {
        let puts = part.iter().map(|n| Op::Put(put(&format!("k{n:07}"), ""))).collect();
        member.apply(&Command::Txn(then(puts))).unwrap();
    }
    member
}

pub(crate) fn all() -> KeyRange {
    KeyRange { key: "\0".into(), end: "\0".into() }
}

/// The previous value of an event that follows `revision`.
pub(crate) fn previous(
    view: &View<impl StateReader>,
    key: &[u8],
    revision: i64,
) -> Result<Option<EncodedKeyValue>, RequestError> {
    let id = RevisionId { main: Revision(revision + 1), sub: 0 };
    let key = Bytes::copy_from_slice(key);
    let event = Event { id, kind: EventKind::Put, key, kv: EncodedKeyValue::default().into() };
    Ok(view.before(&[&event], usize::MAX, usize::MAX)?.remove(0))
}
