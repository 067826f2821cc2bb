//! Builds the parts under test, and random histories of a few keys.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::command::{Command, DeleteRange, Put, Reply, RequestError, encode_command};
use quorate_core::consensus::{Entry, Limits, Payload, Settings};
use quorate_core::kv::mvcc::{Event, EventKind};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings, View};
use quorate_core::member::{self, LogHalf, MemberSettings, StateHalf};
use quorate_core::types::entry::Configuration;
use quorate_core::types::{
    ClusterId, Incarnation, KeyRange, LogId, LogIndex, MemberId, Now, RequestId, Revision, Term,
};
use quorate_core::wal::{Identity, Planner, WalSettings, bootstrap_entries};
use quorate_core::watch::WatchRequest;
use quorate_testkit::MemoryStore;
use std::{sync::Arc, time::Duration};

pub const MEMBER: MemberId = MemberId(1);
pub const IDENTITY: Identity = Identity { cluster: ClusterId(1), member: MEMBER };
/// All keys are in the queue of this election.
pub const ELECTION: &str = "l";
/// So few that ranges overlap, and that keys are deleted and created again.
const KEYS: u8 = 12;

pub type State = Arc<View<MemoryStore>>;

pub fn key(number: u8) -> Bytes {
    format!("{ELECTION}/{number:03}").into()
}

pub fn all_keys() -> KeyRange {
    KeyRange { key: key(0), end: key(u8::MAX) }
}

pub fn put(number: u8, value: impl Into<Bytes>) -> Command {
    Command::Put(Put { key: key(number), value: value.into(), ..Put::default() })
}

/// One key or an interval.
pub fn key_range() -> impl Strategy<Value = KeyRange> {
    (0..KEYS, prop::option::weighted(0.7, 1..=KEYS)).prop_map(|(first, count)| KeyRange {
        key: key(first),
        end: count.map(|count| key(first + count)).unwrap_or_default(),
    })
}

pub fn writes() -> impl Strategy<Value = Vec<Command>> {
    let puts = (0..KEYS).prop_map(|number| put(number, ""));
    let deletes = key_range().prop_map(|range| Command::DeleteRange(DeleteRange { range, prev_kv: false }));
    prop::collection::vec(prop_oneof![7 => puts, 3 => deletes], 1..100)
}

/// The empty state, and the state after each write.
pub fn states(writes: &[Command]) -> Vec<State> {
    let mut machine = machine();
    let mut states = vec![machine.view()];
    for write in writes {
        apply(&mut machine, write).unwrap();
        states.push(machine.view());
    }
    states
}

/// The events that a watch must have received once its member has this state.
pub fn events_of(watch: &WatchRequest, state: &State) -> Vec<Event> {
    let KeyRange { key, end } = &watch.range;
    let mut events = state.events(Revision(1), usize::MAX, usize::MAX).unwrap();
    events.retain(|event| event.id.main >= watch.start_revision);
    events.retain(|event| event.key == key || (key..end).contains(&&event.key));
    events.retain(|event| if event.kind == EventKind::Put { !watch.no_put } else { !watch.no_delete });
    events
}

pub fn machine() -> Machine<MemoryStore> {
    machine_with(MachineLimits::default())
}

pub fn machine_with(limits: MachineLimits) -> Machine<MemoryStore> {
    machine_on(&MemoryStore::default(), limits)
}

pub fn machine_on(store: &MemoryStore, limits: MachineLimits) -> Machine<MemoryStore> {
    machine_among(&[MEMBER], store, limits)
}

fn machine_among(voters: &[MemberId], store: &MemoryStore, limits: MachineLimits) -> Machine<MemoryStore> {
    let settings = MachineSettings { member: MEMBER, incarnation: Incarnation(1), limits };
    let mut machine = Machine::open(settings, store.clone()).unwrap();
    let (_, voters) = founding(voters);
    machine.bootstrap(voters);
    machine
}

fn founding(voters: &[MemberId]) -> (Vec<Entry>, Configuration) {
    bootstrap_entries(&Vec::from_iter(voters.iter().map(|voter| (*voter, Vec::new()))))
}

pub fn entry(index: LogIndex, command: &Command) -> Entry {
    let request = RequestId { member: MEMBER, incarnation: Incarnation(1), sequence: index.0 };
    let payload = Payload::Command { request, command: encode_command(command) };
    Entry { id: LogId { term: Term(2), index }, payload }
}

pub fn effects(machine: &mut Machine<MemoryStore>, command: &Command) -> Vec<MachineEffect<MemoryStore>> {
    let entry = entry(machine.applied().index.next(), command);
    let mut effects = Vec::new();
    machine.step(MachineInput::Apply([entry].into()), &mut effects);
    machine.flush(&mut effects);
    effects
}

pub fn apply(machine: &mut Machine<MemoryStore>, command: &Command) -> Result<Reply, RequestError> {
    let reply = |effect| if let MachineEffect::Reply(_, reply) = effect { Some(reply) } else { None };
    effects(machine, command).into_iter().find_map(reply).expect("a reply")
}

/// Both halves of the only member of a new cluster.
pub fn sole_voter() -> (LogHalf, StateHalf<MemoryStore>) {
    sole_voter_with(machine())
}

pub fn sole_voter_with(machine: Machine<MemoryStore>) -> (LogHalf, StateHalf<MemoryStore>) {
    halves(&[MEMBER], machine)
}

/// Both halves of [`MEMBER`] in a new cluster of these voters.
pub fn voter_among(voters: &[MemberId]) -> (LogHalf, StateHalf<MemoryStore>) {
    halves(voters, machine_among(voters, &MemoryStore::default(), MachineLimits::default()))
}

fn halves(voters: &[MemberId], machine: Machine<MemoryStore>) -> (LogHalf, StateHalf<MemoryStore>) {
    let (entries, voters) = founding(voters);
    let sizes = WalSettings { segment_bytes: 8 << 10, spare_segments: 1 };
    let wal = Planner::bootstrap(IDENTITY, entries, sizes, [0; 32]);
    let settings = Settings {
        member: MEMBER,
        incarnation: wal.incarnation,
        heartbeat_interval: Duration::from_millis(100),
        election_timeout: Duration::from_secs(1),
        pre_vote: true,
        advance_first_election: true,
        priority: 1,
        strict_reconfig: true,
        learners_max: 1,
        seed: [0; 32],
        limits: Limits::default(),
    };
    member::open(settings, MemberSettings::default(), wal, voters, machine, Now::default())
}
