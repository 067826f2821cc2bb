//! Tests the messages from the state half to the log half.

use bytes::Bytes;
use quorate_core::command::{Command, Compact, LeaseGrant, Put, encode_command};
use quorate_core::consensus::{Configuration, Entry, Payload};
use quorate_core::kv::auth::AuthChange;
use quorate_core::machine::Machine;
use quorate_core::member::{
    self, BatchLimits, LocalRequestId, PaceLimits, PendingReply, StateEffect, StateHalf, StateInput,
    StoreWork, ToLogHalf, ToStateHalf,
};
use quorate_core::types::timeline::Timeline;
use quorate_core::types::{
    Incarnation, LeaseId, LogId, LogIndex, MemberId, Monotonic, Now, RequestId, Revision, Term, WriteNumber,
};
use quorate_core::v2;
use quorate_testkit::{MemoryStore, Setup, Stores};
use std::time::Duration;

/// The state half of member 1, with its state store.
struct State {
    half: StateHalf<MemoryStore>,
    stores: Stores,
    applied: u64,
    syncs: usize,
    /// All messages to the log half.
    reports: Vec<ToLogHalf>,
}

impl State {
    fn new() -> Self {
        Self::on(MemoryStore::default(), 0)
    }

    /// Starts with the state store of an earlier incarnation.
    fn on(store: MemoryStore, applied: u64) -> Self {
        Self::with(store, applied, |_| {})
    }

    fn with(store: MemoryStore, applied: u64, prepare: fn(&mut Machine<MemoryStore>)) -> Self {
        let mut setup = Setup { configuration: Configuration::default(), ..Setup::of_voters(1) };
        let later = (2..=applied).map(|index| LogId { term: Term(1), index: LogIndex(index) });
        setup.entries.extend(later.map(|id| Entry { id, payload: Payload::Empty }));
        setup.member.batch.persist_delay = Duration::ZERO;
        setup.member.pace =
            PaceLimits { pause: Duration::ZERO, pause_turns: 0, idle_after: Duration::from_secs(3_600) };
        let log = setup.bootstrap(1);
        let mut machine = setup.open_machine(&log, &store);
        prepare(&mut machine);
        let (_, half) = setup.open(log, machine, Now::default());
        let stores = Stores::new(store, MemoryStore::default());
        let mut state = Self { half, stores, applied, syncs: 0, reports: Vec::new() };
        state.step(StateInput::Log(ToStateHalf::Durable { log: LogIndex(1_000), write: WriteNumber(1) }));
        state
    }

    fn apply(&mut self, command: &Command) {
        self.applied += 1;
        let request = RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: self.applied };
        let payload = Payload::Command { request, command: encode_command(command) };
        let entry = Entry { id: LogId { term: Term(1), index: LogIndex(self.applied) }, payload };
        self.step(StateInput::Log(ToStateHalf::Apply { entries: [entry].into(), replies: Vec::new() }));
        while self.half.has_background_work() {
            self.step(StateInput::Wake);
        }
    }

    /// The bytes last reported to the log half that count against the quota.
    fn reported_bytes(&self) -> u64 {
        let reported = |report: &ToLogHalf| {
            if let ToLogHalf::Applied { size, .. } = report { Some(size.stored_bytes) } else { None }
        };
        self.reports.iter().rev().find_map(reported).unwrap_or_default()
    }

    fn step(&mut self, input: StateInput<MemoryStore>) {
        let mut effects = Vec::new();
        self.half.step(Now::default(), input, &mut effects);
        self.half.flush(Now::default(), &mut effects);
        for effect in effects {
            match effect {
                StateEffect::Store(work) => {
                    self.syncs += usize::from(matches!(work, StoreWork::Sync));
                    if let Some(done) = self.stores.execute(work) {
                        self.step(StateInput::Store(done));
                    }
                }
                StateEffect::Log(report) => self.reports.push(report),
                _ => {}
            }
        }
    }
}

#[test]
fn v2_nodes_leases_and_users_count_against_the_quota() {
    let mut state = State::new();
    let write = v2::Write {
        value: Bytes::new(),
        is_directory: false,
        ttl_s: None,
        refresh: false,
        condition: v2::Condition::Set,
    };
    let deep = v2::Request {
        path: v2::NodePath::parse(&"/directory".repeat(100)).unwrap(),
        change: v2::Change::Write(write),
    };
    for (command, least) in [
        (Command::V2(deep), 50_000),
        (Command::LeaseGrant(LeaseGrant { lease: LeaseId(1), ttl_s: 60 }), 100),
        (Command::Auth(AuthChange::AddUser { name: "ann".into(), password_hash: None }), 100),
        (Command::Auth(AuthChange::AddRole { name: "web".into() }), 100),
    ] {
        let before = state.reported_bytes();
        state.apply(&command);
        state.step(StateInput::Log(ToStateHalf::ReportApplied { index: LogIndex(state.applied) }));
        let grown = state.reported_bytes() - before;
        assert!(grown >= least, "{command:?} counts for {grown} bytes");
    }
}

/// If the freed space were reported later, a member whose store was full would reject the first write after a
/// compaction, and raise its alarm again.
#[test]
fn space_freed_by_compaction_is_reported_at_once() {
    let mut state = State::new();
    let value = Bytes::from(vec![b'v'; 1_000]);
    (0..10).for_each(|_| {
        state.apply(&Command::Put(Put { key: "k".into(), value: value.clone(), ..Put::default() }))
    });
    state.apply(&Command::Compact(Compact { revision: Revision(11), physical: false }));
    assert!(
        state.reported_bytes() < 4_000,
        "{} bytes are stored, {} reported",
        state.stores.current.bytes(),
        state.reported_bytes()
    );
}

#[test]
fn a_member_that_restarts_often_still_releases_its_log() {
    let put = Command::Put(Put { key: "k".into(), value: "v".into(), ..Put::default() });
    let mut first = State::new();
    (0..10).for_each(|_| first.apply(&put));
    let synced = |state: &State| {
        state
            .reports
            .iter()
            .any(|report| matches!(report, ToLogHalf::Synced(index) if *index >= LogIndex(10)))
    };
    assert!(!synced(&first));
    let mut second = State::on(first.stores.current, first.applied);
    (0..2).for_each(|_| second.apply(&put));
    assert!(synced(&second), "{:?}", second.reports);
}

#[test]
fn a_member_with_a_diverged_state_does_no_background_work() {
    let mut half = State::with(MemoryStore::default(), 0, Machine::mark_diverged).half;
    // Long enough for any periodic check of the keys to be due.
    let now = Now { monotonic: Monotonic(Duration::from_secs(1 << 20)), ..Now::default() };
    let mut effects = Vec::new();
    half.step(now, StateInput::Wake, &mut effects);
    half.flush(now, &mut effects);
    assert!(half.deadline() > now.monotonic, "{:?}", half.deadline());
}

/// If the reply came first, its client could send the next large request while the log half still counts the
/// applied entry against the limit for unapplied entries. Requests of other clients would then be rejected.
#[test]
fn large_applied_entries_are_reported_before_their_replies() {
    let mut state = State::new();
    let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
    // Unlike a value, a key is not compressed.
    let key = Bytes::from(vec![b'k'; BatchLimits::default().report_bytes]);
    let put = Command::Put(Put { key, ..Put::default() });
    let payload = Payload::Command { request, command: encode_command(&put) };
    let entry = Entry { id: LogId { term: Term(1), index: LogIndex(1) }, payload };
    let local_id = LocalRequestId(1);
    let timeline = Timeline::default();
    let reply = PendingReply { sequence: 1, local_id, deadline: Monotonic::NEVER, timeline };
    let mut effects = Vec::new();
    let apply = ToStateHalf::Apply { entries: [entry].into(), replies: vec![reply] };
    state.half.step(Now::default(), StateInput::Log(apply), &mut effects);
    state.half.flush(Now::default(), &mut effects);
    let place = |wanted: fn(&StateEffect<MemoryStore>) -> bool| effects.iter().position(wanted).unwrap();
    let reported = place(|effect| matches!(effect, StateEffect::Log(ToLogHalf::Applied { .. })));
    assert!(reported < place(|effect| matches!(effect, StateEffect::Reply(..))));
}

#[test]
fn large_entries_without_rows_cause_a_sync() {
    let mut state = State::new();
    let key = vec![0; member::SyncLimits::default().bytes / 4].into();
    let without_its_lease = Command::Put(Put { key, lease: LeaseId(7), ..Put::default() });
    let syncs = [(); 4].map(|()| {
        state.apply(&without_its_lease);
        state.syncs
    });
    assert_eq!(syncs, [0, 0, 0, 1]);
}
