//! A cluster of consensus actors in virtual time, with a single event queue, no threads, and a trace of every
//! step.
//!
//! Nothing happens by itself: a scenario wakes members, delivers messages and fsyncs with `settle`, cuts
//! links, holds back messages, stalls disks and crashes members. Every step is checked against the safety
//! properties of Raft (Figure 3).
//!
//! A scenario passes inputs to the consensus actor itself, and reads its effects. The log half would hide both,
//! so this host does not use the complete members of [`quorate_testkit::cluster`].

use bytes::Bytes;
use quorate_core::consensus::{
    Configuration, Consensus, Entry, Envelope, Installable, Limits, Message, Payload, Role, Settings,
};
use quorate_core::consensus::{
    ConsensusEffect, ConsensusInput, MemberHistory, MembershipChange, Proposal, Reconfiguration, ToStateHalf,
    Waiter, WalWork,
};
use quorate_core::history::Mark;
use quorate_core::storage::WalOp;
use quorate_core::types::{
    Incarnation, LocalRequestId, LogId, LogIndex, MemberId, Monotonic, ReadId, RequestId, StateNumber, Term,
    WallMs, timeline::Timeline,
};
use quorate_core::wal::WalSettings;
use quorate_testkit::{Agenda, Setup, disk::SimDisk, peer_urls};
use rand_chacha::ChaCha8Rng;
use rand_core::{RngCore, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::time::Duration;

pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
pub const HEARTBEAT: Duration = Duration::from_millis(10);
const LATENCY: Duration = Duration::from_millis(1);
const FSYNC: Duration = Duration::from_millis(3);
const SNAPSHOT: Duration = Duration::from_millis(7);

pub struct Options {
    pub limits: Limits,
    pub pre_vote: bool,
    pub advance_first_election: bool,
    pub strict_reconfig: bool,
    /// The priorities of the first members. All others have 1.
    pub priorities: &'static [u8],
    pub segment_bytes: u64,
    /// Replaces the bootstrap configuration of all members.
    pub configuration: Option<Configuration>,
    pub seed: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            limits: Limits::default(),
            pre_vote: true,
            advance_first_election: false,
            strict_reconfig: true,
            priorities: &[],
            segment_bytes: 64 << 10,
            configuration: None,
            seed: 0,
        }
    }
}

/// Random faults of the network and the disks.
pub struct Chaos {
    pub rng: ChaCha8Rng,
    pub loss_percent: u64,
    pub duplicate_percent: u64,
    pub delay_ms_max: u64,
    pub fsync_ms_max: u64,
}

enum Event {
    Deliver(Envelope),
    Durable {
        member: u64,
        restarts: u64,
        number: quorate_core::types::WriteNumber,
        ops: Vec<WalOp>,
    },
    Step {
        member: u64,
        restarts: u64,
        input: ConsensusInput,
    },
    /// A complete snapshot up to `last` arrives.
    Snapshot {
        from: u64,
        to: u64,
        last: LogId,
    },
}

#[derive(Default)]
struct Member {
    consensus: Option<Consensus>,
    /// Counts restarts, so that events of an earlier incarnation can be ignored.
    restarts: u64,
    incarnation: Incarnation,
    disk: SimDisk,
    disk_stalled: bool,
    stalled: Vec<Event>,
    /// Whether committed entries stay unapplied.
    machine_stalled: bool,
    applied: LogIndex,
    /// The member history that the consensus actor knows.
    history: MemberHistory,
    /// The last index that the state store keeps in a crash.
    synced: LogIndex,
    /// The number of the current state. Each installed snapshot increments it.
    state: StateNumber,
    /// Number of received states, whether installed or not.
    states_made: StateNumber,
    fsync_at: Duration,
}

pub struct World {
    options: Options,
    /// The founding members have the lowest ids.
    founders: u64,
    agenda: Agenda<Event>,
    members: BTreeMap<u64, Member>,
    cut: BTreeSet<(u64, u64)>,
    hold: Option<fn(&Envelope) -> bool>,
    held: Vec<Envelope>,
    pub chaos: Option<Chaos>,
    /// The time of a write on all disks.
    pub fsync: Duration,
    trace: String,
    pub traced: bool,
    sequence: u64,
    /// Every committed entry.
    pub ledger: Vec<Entry>,
    /// Removed members, each with the index of the entry that removed it.
    removed: Vec<(LogIndex, MemberId)>,
    leaders: BTreeMap<Term, u64>,
    /// The length of the ledger when each read started.
    reads: BTreeMap<ReadId, usize>,
    pub reads_answered: usize,
    /// The size of the state that members report.
    pub state_bytes: u64,
    /// Makes all snapshots fail at their sender.
    pub sends_no_snapshots: bool,
    /// Makes all reads of the log return nothing.
    pub has_unreadable_log: bool,
    pub effects: Vec<(u64, ConsensusEffect)>,
}

impl World {
    pub fn new(count: u64) -> Self {
        Self::with(count, Options::default())
    }

    /// Starts `count` founding members, without an election.
    pub fn with(count: u64, options: Options) -> Self {
        let mut world = Self {
            options,
            founders: count,
            agenda: Agenda::default(),
            members: (1..=count).map(|id| (id, Member::default())).collect(),
            cut: BTreeSet::new(),
            hold: None,
            held: Vec::new(),
            chaos: None,
            fsync: FSYNC,
            trace: String::new(),
            traced: true,
            sequence: 0,
            ledger: Vec::new(),
            removed: Vec::new(),
            leaders: BTreeMap::new(),
            reads: BTreeMap::new(),
            reads_answered: 0,
            state_bytes: 0,
            sends_no_snapshots: false,
            has_unreadable_log: false,
            effects: Vec::new(),
        };
        (1..=count).for_each(|id| world.start(id));
        world.settle();
        world.clear();
        world
    }

    fn start(&mut self, id: u64) {
        let mut setup = Setup {
            election_timeout: ELECTION_TIMEOUT,
            wal: WalSettings { segment_bytes: self.options.segment_bytes, spare_segments: 1 },
            limits: self.options.limits,
            ..self.options.configuration.clone().map_or_else(|| Setup::of_voters(self.founders), Setup::of)
        };
        if id > self.founders {
            // A joining member gets the current configuration.
            setup.entries.clear();
            setup.configuration = self.configuration();
        }
        let member = self.members.get_mut(&id).unwrap();
        let recovered = setup.recover(id, &member.disk, member.synced);
        member.incarnation = recovered.incarnation;
        if recovered.state > member.state {
            member.state = recovered.state;
            member.synced = member.synced.max(recovered.base.index);
        }
        member.applied = member.synced;
        let mut rng_seed = [id as u8; 32];
        rng_seed[..8].copy_from_slice(&self.options.seed.to_le_bytes());
        rng_seed[8] = member.restarts as u8;
        let settings = Settings {
            pre_vote: self.options.pre_vote,
            advance_first_election: self.options.advance_first_election,
            strict_reconfig: self.options.strict_reconfig,
            priority: self.options.priorities.get(id as usize - 1).copied().unwrap_or(1),
            seed: rng_seed,
            ..setup.consensus(&recovered)
        };
        let synced = member.synced;
        let configuration =
            if synced > LogIndex(0) { self.configuration_at(synced.0 as usize) } else { setup.configuration };
        let now = self.agenda.now();
        let history = self.history(synced);
        let member = self.members.get_mut(&id).unwrap();
        member.history = history.clone();
        member.consensus = Some(Consensus::new(settings, recovered, configuration, history, synced, now));
        self.flush(id);
    }

    /// The members as known to a state applied up to an index. Every existing member has started.
    fn history(&self, applied: LogIndex) -> MemberHistory {
        let removed =
            self.removed.iter().filter(|(index, _)| *index <= applied).map(|(_, member)| *member).collect();
        MemberHistory {
            started: self.members.keys().copied().map(MemberId).collect(),
            removed,
            lineage: None,
        }
    }

    /// The last committed configuration.
    pub fn configuration(&self) -> Configuration {
        self.configuration_at(self.ledger.len())
    }

    fn configuration_at(&self, index: usize) -> Configuration {
        let configured = |entry: &Entry| match &entry.payload {
            Payload::Configuration { configuration, .. } => Some(configuration.clone()),
            _ => None,
        };
        self.ledger[..index].iter().rev().find_map(configured).unwrap_or_default()
    }

    // Actions of a scenario.

    /// Starts an added member with an empty directory.
    pub fn join(&mut self, id: u64) {
        self.members.insert(id, Member::default());
        self.start(id);
    }

    pub fn change(&mut self, id: u64, change: MembershipChange) -> RequestId {
        self.sequence += 1;
        let request = RequestId {
            member: MemberId(id),
            incarnation: self.members[&id].incarnation,
            sequence: self.sequence,
        };
        self.step(id, ConsensusInput::Reconfigure(Reconfiguration { request, change }, None));
        request
    }

    /// The trace since the start or the last `clear`.
    pub fn trace(&self) -> &str {
        &self.trace
    }

    pub fn clear(&mut self) {
        self.trace.clear();
        self.effects.clear();
    }

    pub fn note(&mut self, text: &str) {
        writeln!(self.trace, "-- {text}").unwrap();
    }

    /// Advances the clock to the member's deadline and wakes the member.
    pub fn wake(&mut self, id: u64) {
        self.agenda.pass_until(self.consensus(id).deadline().0);
        self.step(id, ConsensusInput::Wake);
    }

    /// Advances the clock without any event.
    pub fn pass(&mut self, duration: Duration) {
        self.agenda.pass(duration);
    }

    /// Delivers all pending messages, fsyncs and reads of the log.
    pub fn settle(&mut self) {
        while let Some(event) = self.agenda.pop() {
            self.happen(event);
        }
    }

    /// Runs all events and deadlines for a period of virtual time.
    pub fn run(&mut self, duration: Duration) {
        let end = self.agenda.elapsed() + duration;
        loop {
            let alive = self
                .members
                .iter()
                .filter_map(|(&id, member)| Some((member.consensus.as_ref()?.deadline().0, id)));
            let wake = alive.min().filter(|(at, _)| *at <= end);
            if self.agenda.next_time().is_some_and(|next| next <= wake.map_or(end, |(at, _)| at)) {
                let event = self.agenda.pop().unwrap();
                self.happen(event);
            } else if let Some((_, id)) = wake {
                self.wake(id);
            } else {
                return self.agenda.pass_until(end);
            }
        }
    }

    /// Lets a member campaign as if all election timeouts had passed, until it wins. It may first have to
    /// learn the current term.
    pub fn elect(&mut self, id: u64) {
        self.pass(ELECTION_TIMEOUT);
        for _ in 0..5 {
            self.wake(id);
            self.settle();
            if self.role(id) == Role::Leader {
                break;
            }
        }
        assert_eq!(self.role(id), Role::Leader, "{}", self.trace);
    }

    pub fn propose(&mut self, id: u64) -> RequestId {
        let (request, input) = self.proposal(id);
        self.step(id, input);
        request
    }

    /// Proposes a command that a client waits for.
    pub fn request(&mut self, id: u64) -> RequestId {
        let (request, mut input) = self.proposal(id);
        if let ConsensusInput::Propose(_, waiter) = &mut input {
            let local_id = Some(LocalRequestId(request.sequence));
            *waiter = Some(Waiter { local_id, deadline: Monotonic::NEVER, timeline: Timeline::default() });
        }
        self.step(id, input);
        request
    }

    pub fn proposal(&mut self, id: u64) -> (RequestId, ConsensusInput) {
        self.sequence += 1;
        let request = RequestId {
            member: MemberId(id),
            incarnation: self.members[&id].incarnation,
            sequence: self.sequence,
        };
        (request, ConsensusInput::Propose(Proposal { request, command: Bytes::from(vec![b'x'; 100]) }, None))
    }

    pub fn read(&mut self, id: u64) -> ReadId {
        self.sequence += 1;
        let read = ReadId {
            member: MemberId(id),
            incarnation: self.members[&id].incarnation,
            sequence: self.sequence,
        };
        self.reads.insert(read, self.ledger.len());
        self.step(id, ConsensusInput::Read(read));
        read
    }

    /// Registers reads that the scenario passes to a member itself.
    pub fn expect_reads(&mut self, inputs: &[ConsensusInput]) {
        for input in inputs {
            if let ConsensusInput::Read(read) = input {
                self.reads.insert(*read, self.ledger.len());
            }
        }
    }

    /// Delivers a message that the scenario has made up.
    pub fn receive(&mut self, from: u64, to: u64, term: u64, message: Message) {
        self.step(
            to,
            ConsensusInput::Receive(Envelope {
                from: MemberId(from),
                to: MemberId(to),
                term: Term(term),
                message,
            }),
        );
    }

    /// Cuts all links of a member in both directions.
    pub fn isolate(&mut self, id: u64) {
        let others: Vec<_> = self.members.keys().copied().filter(|&other| other != id).collect();
        for other in others {
            self.cut.insert((id, other));
            self.cut.insert((other, id));
        }
    }

    /// Cuts the link from one member to another.
    pub fn cut(&mut self, from: u64, to: u64) {
        self.cut.insert((from, to));
    }

    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// Holds back messages of one kind until `unhold`.
    pub fn hold(&mut self, which: fn(&Envelope) -> bool) {
        self.hold = Some(which);
    }

    /// Stops holding back messages, and returns those held.
    pub fn unhold(&mut self) -> Vec<Envelope> {
        self.hold = None;
        std::mem::take(&mut self.held)
    }

    /// Sends messages in this order.
    pub fn send(&mut self, envelopes: Vec<Envelope>) {
        for envelope in envelopes {
            self.agenda.schedule(LATENCY, Event::Deliver(envelope));
        }
    }

    /// Keeps the member's writes pending until `resume_disk`.
    pub fn stall_disk(&mut self, id: u64) {
        // A write that stayed in the queue could overtake an earlier one that waits for the end of the stall.
        let pending = self.take_pending_writes(id);
        let member = self.members.get_mut(&id).unwrap();
        member.disk_stalled = true;
        member.stalled.extend(pending);
    }

    pub fn resume_disk(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.disk_stalled = false;
        for event in std::mem::take(&mut member.stalled) {
            self.write(id, event);
        }
    }

    /// Keeps committed entries of the member unapplied until `resume_machine`.
    pub fn stall_machine(&mut self, id: u64) {
        self.members.get_mut(&id).unwrap().machine_stalled = true;
    }

    pub fn resume_machine(&mut self, id: u64) {
        self.members.get_mut(&id).unwrap().machine_stalled = false;
        self.step(id, ConsensusInput::Wake);
    }

    /// Completes the pending writes without notifying the member.
    pub fn land_writes(&mut self, id: u64) {
        for event in self.take_pending_writes(id) {
            let Event::Durable { ops, .. } = event else { unreachable!("only writes were taken") };
            self.execute(id, &ops);
        }
    }

    /// Removes the member's writes from the queue, in their order.
    fn take_pending_writes(&mut self, id: u64) -> Vec<Event> {
        self.agenda.cancel(|event| matches!(event, Event::Durable { member, .. } if *member == id))
    }

    /// Crashes a member. Writes that are not durable are lost.
    pub fn crash(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        member.consensus = None;
        member.restarts += 1;
        member.stalled.clear();
        member.machine_stalled = false;
        member.fsync_at = Duration::ZERO;
        if self.traced {
            writeln!(self.trace, "{:>5}ms n{id} crashes", self.agenda.elapsed().as_millis()).unwrap();
        }
    }

    pub fn restart(&mut self, id: u64) {
        if self.traced {
            writeln!(self.trace, "{:>5}ms n{id} restarts", self.agenda.elapsed().as_millis()).unwrap();
        }
        self.start(id);
    }

    pub fn copy_log(&self, id: u64) -> SimDisk {
        self.members[&id].disk.clone()
    }

    /// Restarts a member on a copy of its log. Its state must never have been synced.
    pub fn roll_back(&mut self, id: u64, copy: SimDisk) {
        self.crash(id);
        self.members.get_mut(&id).unwrap().disk = copy;
        self.restart(id);
    }

    /// Flips a bit in the oldest segment of the member's log.
    pub fn rot_log(&mut self, id: u64, at: usize) {
        let (segment, content) = self.members[&id].disk.segments().remove(0);
        let bytes = Bytes::from(vec![content[at] ^ 1]);
        self.execute(id, &[WalOp::WriteAt { segment, offset: at as u64, bytes }]);
    }

    /// Syncs the state store up to the applied index.
    pub fn sync_state(&mut self, id: u64) {
        let member = self.members.get_mut(&id).unwrap();
        let status = member.consensus.as_ref().unwrap().status();
        member.synced = status.applied.min(status.durable);
        let synced = member.synced;
        self.step(id, ConsensusInput::StateSynced(synced));
    }

    pub fn consensus(&self, id: u64) -> &Consensus {
        self.members[&id].consensus.as_ref().expect("the member is down")
    }

    pub fn consensus_mut(&mut self, id: u64) -> &mut Consensus {
        self.members.get_mut(&id).unwrap().consensus.as_mut().expect("the member is down")
    }

    /// The mark of a committed entry, or else of the entry at the first running member that has one.
    pub fn mark(&self, index: LogIndex) -> Mark {
        let mut running = self.members.values().filter_map(|member| member.consensus.as_ref());
        let committed =
            self.ledger.get(..index.0 as usize).map(|log| log.iter().fold(Mark::default(), Mark::then));
        committed.or_else(|| running.find_map(|consensus| consensus.mark(index))).expect("a known entry")
    }

    pub fn is_up(&self, id: u64) -> bool {
        self.members[&id].consensus.is_some()
    }

    pub fn role(&self, id: u64) -> Role {
        let status = self.consensus(id).status();
        if status.leader == Some(MemberId(id)) { Role::Leader } else { Role::Follower }
    }

    pub fn committed(&self, id: u64) -> u64 {
        self.consensus(id).status().committed.0
    }

    pub fn term(&self, id: u64) -> u64 {
        self.consensus(id).status().term.0
    }

    /// Number of committed entries with a request.
    pub fn occurrences(&self, request: RequestId) -> usize {
        self.ledger.iter().filter(|entry| entry.payload.request() == Some(request)).count()
    }

    /// Steps several inputs and flushes once, as a host does.
    pub fn step_all(&mut self, id: u64, inputs: Vec<ConsensusInput>) {
        for input in inputs {
            self.step_only(id, input);
        }
        self.flush(id);
    }

    pub fn step(&mut self, id: u64, input: ConsensusInput) {
        self.step_all(id, vec![input]);
    }

    // Effects and events.

    fn step_only(&mut self, id: u64, input: ConsensusInput) {
        let now = self.agenda.now();
        if self.traced {
            let prefix =
                if matches!(input, ConsensusInput::Receive(_)) { String::new() } else { format!("n{id} ") };
            writeln!(self.trace, "{:>5}ms {prefix}{input}", self.agenda.elapsed().as_millis()).unwrap();
        }
        let Some(consensus) = &mut self.members.get_mut(&id).unwrap().consensus else { return };
        let mut out = Vec::new();
        consensus.step(now, input, &mut out);
        out.into_iter().for_each(|effect| self.carry_out(id, effect));
    }

    fn flush(&mut self, id: u64) {
        let now = self.agenda.now();
        let mut out = Vec::new();
        self.members.get_mut(&id).unwrap().consensus.as_mut().unwrap().flush(now, &mut out);
        out.into_iter().for_each(|effect| self.carry_out(id, effect));
        let member = self.members.get_mut(&id).unwrap();
        if member.machine_stalled {
            return;
        }
        let applied = member.applied;
        let history = self.history(applied);
        let member = self.members.get_mut(&id).unwrap();
        let consensus = member.consensus.as_mut().unwrap();
        let mut out = Vec::new();
        if member.history != history {
            member.history = history.clone();
            consensus.step(now, ConsensusInput::Members(history), &mut out);
        }
        consensus.note_state_bytes(self.state_bytes);
        consensus.step(now, ConsensusInput::Applied(applied), &mut out);
        assert!(out.is_empty(), "{out:?}");
    }

    fn carry_out(&mut self, id: u64, effect: ConsensusEffect) {
        if self.traced && !matches!(effect, ConsensusEffect::Wal(WalWork::Prepare { .. })) {
            for line in effect.to_string().lines() {
                writeln!(self.trace, "          {line}").unwrap();
            }
        }
        let restarts = self.members[&id].restarts;
        match effect.clone() {
            ConsensusEffect::Wal(WalWork::Write { number, ops }) => {
                self.write(id, Event::Durable { member: id, restarts, number, ops })
            }
            ConsensusEffect::Send(envelope) => self.transmit(envelope),
            ConsensusEffect::Wal(WalWork::Read { segment, offset, length }) => {
                let length = if self.has_unreadable_log { 0 } else { length };
                let bytes = self.members[&id].disk.read(segment, offset, length);
                let input = ConsensusInput::LogRead { segment, offset, bytes };
                self.agenda.schedule(LATENCY, Event::Step { member: id, restarts, input });
            }
            ConsensusEffect::State(ToStateHalf::Apply { entries, .. }) => self.apply(id, &entries),
            ConsensusEffect::ReadReady(read, index) => {
                let known = self.reads.remove(&read).expect("a second reply to a read");
                assert!(
                    index.0 as usize >= known,
                    "read {read} at {index} misses entries up to {known}\n{}",
                    self.trace
                );
                self.reads_answered += 1;
            }
            ConsensusEffect::RejectRead(read, _) => {
                self.reads.remove(&read).expect("a second reply to a read");
            }
            ConsensusEffect::RoleChanged { term, role: Role::Leader, .. } => {
                let elected = *self.leaders.entry(term).or_insert(id);
                assert_eq!(elected, id, "two leaders in term {term}\n{}", self.trace);
            }
            ConsensusEffect::State(ToStateHalf::SendSnapshot { to, .. }) if self.sends_no_snapshots => {
                self.agenda.schedule(
                    Duration::ZERO,
                    Event::Step { member: id, restarts, input: ConsensusInput::SnapshotEnded(to) },
                );
            }
            ConsensusEffect::State(ToStateHalf::SendSnapshot { to, first }) => {
                let applied = self.members[&id].applied;
                assert!(applied.next() >= first, "n{id} has no state before log index {first}");
                let last = self.ledger[applied.0 as usize - 1].id;
                self.agenda.schedule(SNAPSHOT, Event::Snapshot { from: id, to: to.0, last });
            }
            ConsensusEffect::State(ToStateHalf::Install { last, .. }) => {
                self.members.get_mut(&id).unwrap().applied = last.index
            }
            ConsensusEffect::State(_)
            | ConsensusEffect::Wal(WalWork::Prepare { .. })
            | ConsensusEffect::Reject(..)
            | ConsensusEffect::RoleChanged { .. }
            | ConsensusEffect::Lease { .. }
            | ConsensusEffect::Yielding { .. }
            | ConsensusEffect::GivingUp(_)
            | ConsensusEffect::LogDamaged { .. }
            | ConsensusEffect::LostEntries(_)
            | ConsensusEffect::WentBack { .. }
            | ConsensusEffect::OutdatedLeader { .. }
            | ConsensusEffect::InvalidMessage { .. } => {}
        }
        self.effects.push((id, effect));
    }

    fn write(&mut self, id: u64, event: Event) {
        let drawn = self
            .chaos
            .as_mut()
            .map(|chaos| Duration::from_millis(1 + chaos.rng.next_u64() % chaos.fsync_ms_max));
        let member = self.members.get_mut(&id).unwrap();
        if member.disk_stalled {
            member.stalled.push(event);
            return;
        }
        // Writes become durable in order.
        member.fsync_at = member.fsync_at.max(self.agenda.elapsed() + drawn.unwrap_or(self.fsync));
        let after = member.fsync_at - self.agenda.elapsed();
        self.agenda.schedule(after, event);
    }

    fn transmit(&mut self, envelope: Envelope) {
        if self.hold.is_some_and(|hold| hold(&envelope)) {
            return self.held.push(envelope);
        }
        let Some(chaos) = &mut self.chaos else {
            return self.agenda.schedule(LATENCY, Event::Deliver(envelope));
        };
        let copies = if chaos.rng.next_u64() % 100 < chaos.duplicate_percent { 2 } else { 1 };
        for _ in 0..copies {
            let chaos = self.chaos.as_mut().unwrap();
            let lost = chaos.rng.next_u64() % 100 < chaos.loss_percent;
            let delay = Duration::from_micros(500 + chaos.rng.next_u64() % (chaos.delay_ms_max * 1_000));
            if !lost {
                self.agenda.schedule(delay, Event::Deliver(envelope.clone()));
            }
        }
    }

    fn execute(&mut self, id: u64, ops: &[WalOp]) {
        let disk = &mut self.members.get_mut(&id).unwrap().disk;
        ops.iter().for_each(|op| disk.apply(op).expect("a valid write"));
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Deliver(envelope) => {
                let from = envelope.from.0;
                let to = envelope.to.0;
                if !self.cut.contains(&(from, to))
                    && self.members.get(&to).is_some_and(|member| member.consensus.is_some())
                {
                    self.step(to, ConsensusInput::Receive(envelope));
                }
            }
            Event::Durable { member: id, restarts, number, ops } => {
                if self.members[&id].restarts == restarts {
                    self.execute(id, &ops);
                    self.step(id, ConsensusInput::Durable(number));
                }
            }
            Event::Snapshot { from, to, last } => {
                if !self.cut.contains(&(from, to)) && self.is_up(to) {
                    let configuration = self.configuration_at(last.index.0 as usize);
                    let states = self.members[&to].states_made.next();
                    self.members.get_mut(&to).unwrap().states_made = states;
                    self.step(
                        to,
                        ConsensusInput::Install(Installable {
                            last: self.mark(last.index),
                            configuration,
                            time: WallMs(0),
                            state: states,
                            replaces: false,
                        }),
                    );
                }
                if self.is_up(from) {
                    self.step(from, ConsensusInput::SnapshotEnded(MemberId(to)));
                }
            }
            Event::Step { member: id, restarts, input } => {
                if self.members[&id].restarts == restarts {
                    self.step(id, input);
                }
            }
        }
    }

    /// State-machine safety: no two members ever apply different entries at one index (Raft Figure 3).
    fn apply(&mut self, id: u64, entries: &[Entry]) {
        for entry in entries {
            let member = self.members.get_mut(&id).unwrap();
            assert_eq!(entry.id.index, member.applied.next(), "n{id} applies out of order");
            member.applied = entry.id.index;
            match self.ledger.get(entry.id.index.0 as usize - 1) {
                Some(known) => assert_eq!(known, entry, "n{id} applies another entry\n{}", self.trace),
                None => {
                    if let Payload::Configuration { configuration, .. } = &entry.payload {
                        let before = self.configuration().members();
                        let removed = before.into_iter().filter(|member| !configuration.contains(*member));
                        self.removed.extend(removed.map(|member| (entry.id.index, member)));
                    }
                    self.ledger.push(entry.clone());
                }
            }
        }
    }
}

/// A change that adds a member.
pub fn add(id: u64, learner: bool) -> MembershipChange {
    MembershipChange::Add { member: MemberId(id), peer_urls: peer_urls(id), learner }
}

/// Random numbers for a run.
pub fn chance(seed: u64) -> ChaCha8Rng {
    ChaCha8Rng::seed_from_u64(seed)
}
