//! One explored member: the production consensus actor, its disk, and the writes that wait for a sync.
//!
//! The clock stands still and all timeouts are zero. So a timer is always due, and it fires whenever the
//! search wakes the member.

use super::network::{MessageId, Messages};
use super::properties::{Commit, Facts, History};
use super::scope::Scope;
use bytes::Bytes;
use quorate_core::consensus::{
    Configuration, Consensus, ConsensusEffect, ConsensusInput, Entry, Envelope, Limits, MemberHistory,
    MembershipChange, Payload, Proposal, RaftMessage, Reconfiguration, Role, Settings, ToStateHalf, WalWork,
};
use quorate_core::storage::WalOp;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Now, RequestId, Term, WriteNumber};
use quorate_core::wal::{BOOTSTRAP_TERM, Identity, Planner, Recovered, Recovery, WalSettings};
use quorate_testkit::disk::SimDisk;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::{fmt::Display, time::Duration};

pub const MEMBERS: usize = 3;
/// After one input, a member must have no work left after this many flushes.
const FLUSHES_MAX: usize = 100;
/// Segments are small, because every state of a member includes their bytes.
const WAL: WalSettings = WalSettings { segment_bytes: 2 << 10, spare_segments: 0 };
/// The seed of all randomness of the WAL.
const SEED: [u8; 32] = [0; 32];

/// Something that happens to a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Event {
    /// A leader sends heartbeats. Any other member campaigns.
    Wake,
    Receive(MessageId),
    Write,
    Change(Change),
    /// The oldest pending write becomes durable.
    Sync,
    /// All pending writes are lost, and the member restarts.
    Crash,
    /// Copies the disk. Only the start of a scope has this event.
    Copy,
    /// The member restarts on that copy.
    Rollback,
}

/// A membership change, with the id of a member.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Change {
    Promote(u8),
    Remove(u8),
    /// Removes both other members at once, through a joint configuration.
    KeepOnly(u8),
}

/// How far the member gets after an event, before the next event may happen.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Pace {
    /// It flushes, and all its writes become durable.
    Synced,
    /// It flushes, and its writes stay pending.
    Flushed,
    Unflushed,
}

/// The results of a step that are visible outside the member.
#[derive(Debug, Default)]
pub struct Output {
    pub sent: Vec<Envelope>,
    /// The report of an invalid message. No correct member sends one.
    pub invalid: Option<String>,
    /// Inputs and effects in the notation of the protocol, if the caller wants them.
    pub trace: Option<Vec<String>>,
}

impl Output {
    fn note(&mut self, indent: usize, text: &dyn Display) {
        if let Some(trace) = &mut self.trace {
            trace.extend(text.to_string().lines().map(|line| format!("{:indent$}{line}", "")));
        }
    }
}

#[derive(Debug)]
pub struct Host {
    scope: Scope,
    /// A write reaches the disk as a whole, at the moment of its sync.
    disk: SimDisk,
    copy: SimDisk,
    process: Process,
    history: History,
}

/// Everything that a crash destroys.
#[derive(Debug)]
struct Process {
    consensus: Consensus,
    /// Writes that are not durable, oldest first.
    pending: VecDeque<(WriteNumber, Vec<WalOp>)>,
    last_request: RequestId,
    /// The member has found that it is an old copy.
    has_ended: bool,
}

impl Host {
    /// Starts a founding member. Members are counted from 0.
    pub fn new(member: usize, scope: Scope) -> Self {
        let identity = Identity { cluster: ClusterId(1), member: MemberId(member as u64 + 1) };
        let entry = Entry {
            id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(1) },
            payload: Payload::Configuration { request: None, configuration: founders(scope) },
        };
        let process = Process::new(Planner::bootstrap(identity, vec![entry], WAL, SEED), scope, 0);
        let mut host = Self {
            scope,
            disk: SimDisk::default(),
            copy: SimDisk::default(),
            process,
            history: History::default(),
        };
        host.finish(Pace::Synced, &mut Output::default());
        host.copy = host.disk.clone();
        host
    }

    pub fn step(&mut self, event: Event, pace: Pace, messages: &Messages, output: &mut Output) {
        if self.process.has_ended {
            return;
        }
        match event {
            Event::Wake => self.input(ConsensusInput::Wake, output),
            Event::Receive(id) => self.input(ConsensusInput::Receive(messages.get(id).clone()), output),
            Event::Write => {
                let proposal = Proposal { request: self.next_request(), command: Bytes::from_static(b"x") };
                self.input(ConsensusInput::Propose(proposal, None), output);
            }
            Event::Change(change) => {
                let change = Reconfiguration { request: self.next_request(), change: change.into() };
                self.input(ConsensusInput::Reconfigure(change, None), output);
            }
            Event::Sync => self.sync(output),
            Event::Crash => {
                output.note(0, &format_args!("n{} crashes and restarts", self.id()));
                self.process = Process::new(self.recover(), self.scope, self.history.rollbacks);
            }
            Event::Copy => self.copy = self.disk.clone(),
            Event::Rollback => {
                output.note(0, &format_args!("n{} restarts on an old disk", self.id()));
                self.disk = self.copy.clone();
                self.history.rollbacks += 1;
                self.process = Process::new(self.recover(), self.scope, self.history.rollbacks);
            }
        }
        self.finish(pace, output);
        if self.leads() && self.scope.has_rollbacks() {
            let log = self.log();
            self.history.written.retain(|earlier| !log.starts_with(earlier));
            self.history.written.push(log);
        }
    }

    pub fn leads(&self) -> bool {
        self.process.consensus.term_start().is_some()
    }

    pub fn has_pending_write(&self) -> bool {
        !self.process.pending.is_empty()
    }

    pub fn facts(&self) -> Facts {
        Facts {
            log: self.log(),
            durable: self.recover().entries,
            receipts: self.process.consensus.receipts().clone(),
            history: self.history.clone(),
        }
    }

    /// A hash of the whole state. `Debug` is derived for the actor and all its parts, so the text has every
    /// field, including future ones.
    ///
    /// Only the random generator of the actor is left out. With a timeout of zero, all random delays are
    /// zero.
    pub fn fingerprint(&self) -> u128 {
        let text = format!("{:?}", (&self.process, &self.history));
        let (before, generator) = text.split_once(" rng: ChaCha8Rng {").expect("the actor has a generator");
        let (_, after) = generator.split_once("} }, ").expect("the generator ends");
        let mut hasher = DefaultHasher::new();
        (before, after, self.disk.segments()).hash(&mut hasher);
        let first = hasher.finish();
        hasher.write_u8(0);
        u128::from(first) << 64 | u128::from(hasher.finish())
    }

    fn finish(&mut self, pace: Pace, output: &mut Output) {
        if pace == Pace::Unflushed {
            return;
        }
        for _ in 0..FLUSHES_MAX {
            let mut effects = Vec::new();
            self.process.consensus.flush(Now::default(), &mut effects);
            self.execute(effects, output);
            let status = self.process.consensus.status();
            if status.applied < status.committed {
                self.apply(status.committed, output);
            } else if pace == Pace::Synced && self.has_pending_write() {
                self.sync(output);
            } else {
                return;
            }
        }
        panic!("n{} is still busy after {FLUSHES_MAX} flushes", self.id());
    }

    fn sync(&mut self, output: &mut Output) {
        let (number, ops) = self.process.pending.pop_front().expect("a write is pending");
        ops.iter().try_for_each(|op| self.disk.apply(op)).expect("the operations are possible");
        self.input(ConsensusInput::Durable(number), output);
    }

    /// Stands in for the state half. No member is ever added, so any that the configuration lacks was
    /// removed.
    fn apply(&mut self, through: LogIndex, output: &mut Output) {
        let applied = self.configuration_at(through);
        let removed: Vec<_> = ids().filter(|member| !applied.contains(*member)).collect();
        if !removed.is_empty() {
            let history = MemberHistory {
                started: ids().collect(),
                removed: removed.into_iter().collect(),
                lineage: None,
            };
            self.input(ConsensusInput::Members(history), output);
        }
        self.input(ConsensusInput::Applied(through), output);
    }

    fn input(&mut self, input: ConsensusInput, output: &mut Output) {
        match &input {
            ConsensusInput::Receive(envelope) => output.note(0, envelope),
            input => output.note(0, &format_args!("n{} {input}", self.id())),
        }
        let mut effects = Vec::new();
        self.process.consensus.step(Now::default(), input, &mut effects);
        self.execute(effects, output);
    }

    fn execute(&mut self, effects: Vec<ConsensusEffect>, output: &mut Output) {
        for effect in effects {
            if !matches!(effect, ConsensusEffect::Wal(WalWork::Prepare { .. })) {
                output.note(4, &effect);
            }
            match effect {
                ConsensusEffect::Send(envelope) => {
                    if envelope.message == (RaftMessage::Vote { granted: true }).into() {
                        self.note_vote(envelope.term, envelope.to);
                    }
                    output.sent.push(envelope);
                }
                ConsensusEffect::Wal(WalWork::Write { number, ops }) => {
                    self.process.pending.push_back((number, ops));
                }
                ConsensusEffect::State(ToStateHalf::Apply { entries, .. }) => self.on_committed(&entries),
                ConsensusEffect::RoleChanged { term, role: Role::Leader, .. } => {
                    self.history.led.push((term, self.log()));
                    self.note_vote(term, self.id());
                }
                ConsensusEffect::InvalidMessage { .. }
                | ConsensusEffect::LostEntries(_)
                | ConsensusEffect::WentBack { .. }
                | ConsensusEffect::OutdatedLeader { .. } => {
                    self.process.has_ended |= matches!(effect, ConsensusEffect::LostEntries(_));
                    let report = if self.scope.has_rollbacks() {
                        &mut self.history.complaint
                    } else {
                        &mut output.invalid
                    };
                    report.get_or_insert(effect.to_string());
                }
                ConsensusEffect::Wal(WalWork::Prepare { .. })
                | ConsensusEffect::RoleChanged { .. }
                | ConsensusEffect::Reject(..) => {}
                effect => unreachable!("the exploration has no model for this effect: {effect}"),
            }
        }
    }

    fn note_vote(&mut self, term: Term, candidate: MemberId) {
        if self.scope.has_rollbacks() {
            let known = self.process.consensus.receipts().newest();
            self.history.votes.entry((term, candidate)).or_insert(known);
        }
    }

    fn on_committed(&mut self, entries: &[Entry]) {
        let consensus = &self.process.consensus;
        for entry in entries {
            // After a restart, the member applies its entries again.
            if self.history.commits.iter().any(|commit| commit.entry == *entry) {
                continue;
            }
            let is_counted = self.leads() && entry.id.index == consensus.status().committed;
            let quorums = is_counted.then(|| {
                [consensus.configuration().clone(), self.configuration_at(entry.id.index.previous())]
            });
            self.history.commits.push(Commit {
                entry: entry.clone(),
                term: consensus.status().term,
                quorums,
            });
        }
    }

    fn recover(&self) -> Recovered {
        self.disk.recover(Recovery::new(LogIndex(0), WAL, SEED)).expect("the log is intact")
    }

    fn id(&self) -> MemberId {
        self.process.last_request.member
    }

    fn next_request(&mut self) -> RequestId {
        self.process.last_request.sequence += 1;
        self.process.last_request
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        (1..).map_while(|index| self.process.consensus.entry(LogIndex(index)))
    }

    fn log(&self) -> Vec<Entry> {
        self.entries().cloned().collect()
    }

    /// The last configuration in the log through this index.
    fn configuration_at(&self, index: LogIndex) -> Configuration {
        let entries = self.entries().take_while(|entry| entry.id.index <= index);
        let configurations = entries.filter_map(|entry| match &entry.payload {
            Payload::Configuration { configuration, .. } => Some(configuration),
            _ => None,
        });
        configurations.last().cloned().unwrap_or_default()
    }
}

impl Process {
    /// The state store is always empty, so a restarted member applies its whole log again.
    fn new(recovered: Recovered, scope: Scope, rollbacks: u8) -> Self {
        let (member, incarnation) = (recovered.identity.member, recovered.incarnation);
        let settings = Settings {
            member,
            incarnation,
            heartbeat_interval: Duration::ZERO,
            election_timeout: Duration::ZERO,
            pre_vote: scope.pre_vote,
            advance_first_election: false,
            priority: 1,
            strict_reconfig: false,
            learners_max: 1,
            seed: [rollbacks; 32],
            limits: Limits::default(),
        };
        let (history, applied) = (MemberHistory::default(), LogIndex(0));
        Self {
            consensus: Consensus::new(settings, recovered, founders(scope), history, applied, Now::default()),
            pending: VecDeque::new(),
            last_request: RequestId { member, incarnation, sequence: 0 },
            has_ended: false,
        }
    }
}

impl Change {
    /// The changes that a leader may be asked for.
    pub fn all(scope: Scope) -> impl Iterator<Item = Self> {
        let removals = (1..=MEMBERS as u8).flat_map(|id| [Self::Remove(id), Self::KeepOnly(id)]);
        removals.chain(scope.learner.then_some(Self::Promote(MEMBERS as u8)))
    }
}

impl From<Change> for MembershipChange {
    fn from(change: Change) -> Self {
        match change {
            Change::Promote(id) => Self::Promote(MemberId(id.into())),
            Change::Remove(id) => Self::Remove(MemberId(id.into())),
            Change::KeepOnly(id) => Self::Replace {
                removed: ids().filter(|member| member.0 != u64::from(id)).collect(),
                added: BTreeMap::new(),
            },
        }
    }
}

fn ids() -> impl Iterator<Item = MemberId> {
    (1..=MEMBERS as u64).map(MemberId)
}

fn founders(scope: Scope) -> Configuration {
    let (learners, voters) = ids().partition(|member| scope.learner && member.0 == MEMBERS as u64);
    Configuration { voters, learners, ..Configuration::default() }
}
