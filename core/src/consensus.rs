//! Raft: elections, replication, linearizable reads. Pure: no clock, socket, disk or randomness of its own.
//!
//! One write on its way through a leader and a follower:
//!
//! ```text
//!            leader                                          follower
//!  Propose ─> held ─ flush ─> log ─┬─ Write ─> its disk
//!                                  └─ Append ──────────────> log ── Write ─> its disk
//!                                                                              │
//!                                      matched <── Appended ──────────── Durable
//!      Durable ─> own copy ─┐             │
//!                           └── quorum ───┘
//!                                 │
//!                              commit ─ Committed ─> machine
//!                                 └─ Append, Heartbeat ────> commit ─ Committed ─> machine
//! ```
//!
//! **Messages that wait for the disk.** A message that promises something must not leave before the promise
//! would survive a power cut. Three messages promise: a vote (no other vote in this term), a vote request (it
//! contains the candidate's own vote), and an acknowledgement (these entries are stored). They leave once the
//! write with the promised data is durable, see [`durability`]. The leader counts its own copy of an entry
//! under the same rule. All other messages leave at once. An append promises nothing about the sender's disk,
//! so the disks of leader and followers work at the same time.
//!
//! **Why truncation is a record in the log.** A new leader may overrule entries that this member has on disk
//! but that no quorum ever had. Their bytes are not overwritten. A crash between the overwrite and its sync
//! would leave neither the old entries nor the new ones. The crash would also damage data that was already
//! synced, and recovery could not distinguish this from disk corruption. A `Truncate` record voids all
//! entries from an index on, the new entries follow it, and reading everything in order gives the valid log.
//! Committed entries are never truncated.
//!
//! **A round of reads.** A linearizable read must see every write that was acknowledged before the read
//! arrived. The leader's commit index covers these writes, unless the leader was deposed and does not know it
//! yet. So the leader notes the index and asks a quorum whether it still leads, see [`read_index`]. Any state
//! applied to that index can then answer the read:
//!
//! ```text
//!  Read r1, r2 ─> round 7 begins: index 90 ─ Heartbeat round=7 ─> followers
//!  Read r3 ────> waits: a round covers only reads     │ HeartbeatReply round=7
//!                that came before it began            v
//!                               a quorum has answered 7: r1, r2 ready at 90; round 8 begins for r3
//! ```
//!
//! **Which messages are accepted.** A message is invalid if it is addressed to another member, or names this
//! member as its sender. Such a message has reached the wrong address, or comes from a process on a cloned
//! data directory. It is dropped and reported as `InvalidMessage`. This member's configuration may be older
//! than the sender's (Raft §6), so some messages are accepted from an unknown sender: appends and heartbeats
//! of a leader, and vote requests of a candidate with a longer log. See [`senders`].
//!
//! **The files.** [`Consensus`] dispatches inputs and changes roles, see [`election`]. [`shared`] holds what
//! every role has, [`leader`] what only a leader has. [`mod@log`] has the steps that change the log.
//! [`replication`] sends entries and [`follower`] accepts them. [`proposal`] and [`read_index`] each contain
//! both the follower's side and the leader's side. [`priority`] moves the leadership to a preferred member,
//! and [`trouble`] away from a member that cannot do its work. [`witness`] reveals disks that went back in time.
//!
//! The members change one step at a time, see [`reconfiguration`]. Messages of a removed member are ignored,
//! unless it still leads.

mod cluster_clock;
mod digest;
mod display;
pub(crate) mod durability;
mod election;
mod fitness;
mod follower;
mod io;
mod leader;
mod log;
mod log_check;
mod log_tail;
mod membership;
mod message;
mod priority;
pub(crate) mod proposal;
mod purge;
mod quorum;
pub(crate) mod read_index;
pub(crate) mod reconfiguration;
mod replication;
pub(crate) mod senders;
mod settings;
mod shared;
mod snapshot;
mod trouble;
mod witness;

pub use crate::types::entry::{ChangeError, Configuration, Entry, MemberHistory, MembershipChange, Payload};
pub use digest::{DigestMessage, DigestOf};
pub use fitness::{DiskShortage, Fitness, Room, ShortageKind, Trouble};
pub use io::{
    ConsensusEffect, ConsensusInput, Installable, LeaderCounts, PROMOTION_ERRORS, PendingReply, Proposal,
    RaftStatus, Reconfiguration, ToStateHalf, Waiter, WalWork,
};
pub use message::{
    Chunk, Envelope, ForwardError, ForwardMessage, LeaseMessage, Message, RaftMessage, ReadMessage, Role,
    Snapshot, SnapshotMessage,
};
pub(crate) use quorum::reached;
pub use settings::{Limits, Settings};

use self::{
    cluster_clock::ClusterClock,
    durability::Durability,
    election::Campaign,
    follower::Append,
    leader::Leader,
    log_check::LogCheck,
    log_tail::Log,
    membership::Membership,
    proposal::{Content, PENDING_TIMEOUTS_MAX, Proposals},
    read_index::Reads,
    shared::{Announced, Health, Preference, Shared},
    witness::Witness,
};
use crate::history::{Mark, Receipts};
use crate::kv::lease::LeaseClockCounts;
use crate::types::{
    LocalRequestId, LogId, LogIndex, MemberId, Monotonic, Now, RequestId, SegmentId, Term, WallMs,
    WriteNumber,
};
use crate::wal::Recovered;
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

/// The part of the log that this member keeps only for other members: neither its own state store nor
/// `retained_entries` needs it. Bounded by `kept_bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeptForOthers {
    /// Number of such entries.
    pub entries: u64,
    /// Total size of whole segments, because only whole segments are removed.
    pub bytes: u64,
    /// The member with the shortest log; known to a leader only.
    pub slowest: Option<MemberId>,
}

/// The Raft actor of one member.
#[derive(Debug)]
pub struct Consensus {
    shared: Shared,
    state: State,
}

#[derive(Debug)]
enum State {
    Follower,
    /// The pre-votes received, by member.
    PreCandidate(BTreeMap<MemberId, bool>),
    /// Its votes are in [`election::Campaign`].
    Candidate,
    Leader(Box<Leader>),
}

impl Consensus {
    /// `configuration` is the one stored with `applied` in the state store, or the bootstrap one of a new
    /// member. Later entries of the recovered log may change it. `history` is what the machine knows of the
    /// members.
    ///
    /// A joining member has an empty log and its `configuration` from other members. It answers messages, but
    /// does not campaign before its own log makes it a voter.
    ///
    /// # Panics
    /// If the recovered log ends before `applied` or begins after it: then the member has lost entries that
    /// it acknowledged.
    #[must_use]
    pub fn new(
        settings: Settings,
        recovered: Recovered,
        configuration: Configuration,
        history: MemberHistory,
        applied: LogIndex,
        now: Now,
    ) -> Self {
        let Recovered { term, vote, commit, before, entries, planner, .. } = recovered;
        let mut membership = Membership::new(applied, configuration);
        // The state store knows only applied configurations. Without the later ones, a restarted member could
        // count quorums that the cluster has left behind (Raft §6).
        for entry in entries.iter().filter(|entry| entry.id.index > applied) {
            if let Payload::Configuration { configuration, .. } = &entry.payload {
                membership.append(entry.id.index, configuration.clone());
            }
        }
        let mut cluster_clock = ClusterClock::default();
        entries.iter().for_each(|entry| cluster_clock.on_entry(entry));
        let mut log = Log::new(before, entries);
        let last = log.last().index;
        assert!(last >= applied, "the log ends at {last} but the state store has applied {applied}");
        assert!(
            log.first() <= applied.next(),
            "the log begins at {} but the state store has applied only {applied}",
            log.first()
        );
        if log.first() <= applied {
            log.deliver(log.first(), applied);
            log.applied(log.first(), applied);
        }
        let log_check = LogCheck::new(now.monotonic + settings.limits.check_log_every);
        let mut shared = Shared {
            rng: ChaCha8Rng::from_seed(settings.seed),
            settings,
            now: now.monotonic,
            wall: now.wall,
            cluster_clock,
            term,
            vote,
            leader: None,
            leader_heard: now.monotonic,
            election_at: now.monotonic,
            ask_again_at: now.monotonic,
            campaign_term: term,
            campaign: Campaign::default(),
            witness: Witness::default(),
            log,
            membership,
            history,
            durability: Durability::new(planner, applied),
            commit: commit.max(applied).min(last),
            delivered: applied,
            applied,
            state_synced: LogIndex::default(),
            state_bytes: 0,
            short_log_bytes: None,
            replicated: LogIndex::default(),
            released: LogIndex::default(),
            commit_recorded: commit,
            acknowledgement: None,
            proposals: Proposals::default(),
            reads: Reads::default(),
            preference: Preference::default(),
            health: Health::default(),
            announced: Announced { term, role: Role::Follower, leader: None },
            leader_changes: 0,
            led: LeaderCounts::default(),
            has_no_state: false,
            log_check,
            purge: None,
        };
        shared.recover_receipts();
        shared.arm_first();
        let consensus = Self { shared, state: State::Follower };
        consensus.check_invariants();
        consensus
    }

    /// Sets the cluster's time from the state store, because the log entries with that time may already be
    /// released.
    pub fn remember_time(&mut self, time: WallMs) {
        self.shared.cluster_clock.on_logged(time);
    }

    /// Sets the size of the state store: up to that much log may be kept for other members.
    pub fn note_state_bytes(&mut self, bytes: u64) {
        self.shared.state_bytes = bytes;
    }

    /// With `Some`, the disk is nearly full: the log is only kept for members that need it, and at most this
    /// many bytes of it.
    pub fn shorten_log(&mut self, kept_bytes: Option<u64>) {
        self.shared.short_log_bytes = kept_bytes;
        self.shared.durability.planner_mut().save_space(kept_bytes.is_some());
    }

    /// Marks the state of a starting member as lost. Without its state, the member cannot tell from its log
    /// who the current members are, so it must not count votes and cannot be elected. Its log is intact, so
    /// it votes and acknowledges entries.
    pub fn lose_state(&mut self) {
        self.shared.has_no_state = true;
    }

    /// The cluster's time at the last input, if this member leads.
    #[must_use]
    pub fn cluster_time(&self) -> Option<WallMs> {
        self.leader().map(|_| self.shared.cluster_time())
    }

    /// When to call `step` with `Wake`, if no other input comes first.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        if let Some(leader) = self.leader() {
            return leader.heartbeat_at;
        }
        let Shared { settings, proposals, reads, election_at, .. } = &self.shared;
        let held =
            proposals.oldest_held().map(|since| since + settings.election_timeout * PENDING_TIMEOUTS_MAX);
        let unsent = reads.oldest_unsent().map(|since| since + settings.election_timeout);
        held.into_iter().chain(unsent).fold(self.ask_again_at().min(*election_at), Monotonic::min)
    }

    /// Handles one input. Writes and appends gather until `flush`.
    pub fn step(&mut self, now: Now, input: ConsensusInput, out: &mut Vec<ConsensusEffect>) {
        self.shared.now = self.shared.now.max(now.monotonic);
        self.shared.wall = now.wall;
        match input {
            ConsensusInput::Wake => self.on_wake(out),
            ConsensusInput::Receive(envelope) => self.on_receive(envelope, out),
            ConsensusInput::PeerClosed(peer) => self.on_peer_closed(peer, out),
            ConsensusInput::Propose(proposal, waiter) => {
                self.shared.hold(Content::Command(proposal), waiter, out)
            }
            ConsensusInput::Reconfigure(change, waiter) => {
                self.shared.hold(Content::Change(change), waiter, out)
            }
            ConsensusInput::Members(history) => {
                self.shared.durability.learn_lineage(history.lineage);
                self.shared.history = history;
            }
            ConsensusInput::Read(read) => self.on_read(read, out),
            ConsensusInput::Durable(number) => self.on_durable(number, out),
            ConsensusInput::LogRead { segment, offset, bytes } => {
                self.on_log_read(segment, offset, &bytes, out)
            }
            ConsensusInput::Applied(index) => self.shared.on_applied(index),
            ConsensusInput::StateSynced(index) => self.shared.on_state_synced(index),
            ConsensusInput::SnapshotEnded(peer) => self.on_snapshot_ended(peer),
            ConsensusInput::Install(installable) => self.on_install(installable, out),
            ConsensusInput::AskForState { first } => self.ask_for_state(first, out),
            ConsensusInput::Purge => self.shared.purge_log(out),
            ConsensusInput::DiskFailed => self.on_disk_failed(),
            ConsensusInput::Transfer(target) => self.on_transfer(target),
            ConsensusInput::Lease { to, message } => self.shared.send(to, message, out),
        }
        self.shared.expire_proposals(out);
        self.shared.expire_reads(out);
        #[cfg(any(debug_assertions, feature = "test-hooks"))]
        self.shared.check_invariants_of_reads();
        self.shared.announce(self.role(), out);
        self.check_invariants();
    }

    fn on_log_read(
        &mut self,
        segment: SegmentId,
        offset: u64,
        bytes: &Bytes,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if let Some((leader, shared)) = self.leading() {
            leader.on_log_read(segment, offset, bytes, shared, out);
        }
        self.shared.on_log_checked(segment, offset, bytes, out);
    }

    fn on_snapshot_ended(&mut self, peer: MemberId) {
        if let Some((leader, shared)) = self.leading() {
            leader.on_snapshot_ended(peer, shared);
        }
    }

    fn on_install(&mut self, installable: Installable, out: &mut Vec<ConsensusEffect>) {
        match self.state {
            // A leader has every committed entry, or will learn that it is deposed.
            State::Leader(_) => out.push(ConsensusEffect::State(ToStateHalf::NotInstalled)),
            _ => self.shared.install(installable, out),
        }
    }

    fn on_transfer(&mut self, target: MemberId) {
        if let Some((leader, shared)) = self.leading() {
            leader.transfer_to(target, shared);
        }
    }

    /// Emits at most one WAL write, and as many appends to each peer as its window allows.
    pub fn flush(&mut self, now: Now, out: &mut Vec<ConsensusEffect>) {
        self.shared.now = self.shared.now.max(now.monotonic);
        self.shared.proposals.drop_cancelled();
        self.shared.proposals.start_waiting(self.shared.now);
        if self.shared.proposals.has_undecided(self.shared.term) {
            // The committed entries show which commands this flush must repeat.
            self.shared.deliver(out);
        }
        if let Some((leader, shared)) = self.leading() {
            leader.append_held(shared, out);
            leader.advance_commit(shared);
            leader.reconfigure(shared, out);
            leader.transfer_if_removed(shared);
            if shared.configuration().voters.len() == 1 {
                // No reply may ever come for a round that began before the other voters were removed.
                leader.finish_round(shared, out);
            }
            leader.rounds.take(&mut shared.reads);
            if leader.begin_round(shared, out) {
                leader.send_heartbeats(&Receipts::default(), shared, out);
            }
            leader.replicate(shared, out);
            leader.drop_removed_peers(shared, out);
        } else {
            self.shared.forward_held(out);
            self.shared.ask_for_reads(out);
        }
        self.shared.send_acknowledgement(out);
        self.shared.continue_purge();
        self.shared.write(out);
        self.shared.check_log(out);
        self.shared.deliver(out);
        self.shared.advance_apply_goal();
        self.shared.evict();
        #[cfg(any(debug_assertions, feature = "test-hooks"))]
        self.check_invariants_after_flush();
        self.shared.announce(self.role(), out);
        self.check_invariants();
    }

    /// Whether this member leads and its log accepts entries from the leader itself, see
    /// [`Self::append_own`].
    #[must_use]
    pub fn accepts_own(&self) -> bool {
        self.leader().is_some_and(|leader| leader.transfer.is_none()) && !self.shared.is_full()
    }

    /// Appends an entry that the leader itself proposes. The entry is never forwarded, so it may be lost if
    /// this member stops leading.
    ///
    /// # Panics
    /// If [`Self::accepts_own`] is false.
    pub fn append_own(&mut self, proposal: Proposal) {
        assert!(self.accepts_own(), "{} is appended by a member that is not the leader", proposal.request);
        self.shared.append_proposal(proposal);
    }

    /// Requests of this member that are not committed yet and still have a waiter.
    #[must_use]
    pub fn waiters(&self) -> usize {
        self.shared.proposals.waiters()
    }

    /// Requests with a higher number than `sequence` that a client waits for. For observers.
    pub fn waited_for_after(&self, sequence: u64) -> impl Iterator<Item = (RequestId, LocalRequestId)> {
        self.shared.proposals.waited_for_after(sequence)
    }

    /// Term, leader and positions in the log. The log half adds the counts of leases, the shortage and the fork.
    #[must_use]
    pub fn status(&self) -> RaftStatus {
        let shared = &self.shared;
        RaftStatus {
            member: shared.settings.member,
            leader: shared.leader,
            term: shared.term,
            committed: shared.commit,
            applied: shared.applied,
            durable: shared.durability.durable(),
            first: shared.durability.planner().first(),
            is_learner: shared.configuration().learners.contains(&shared.settings.member),
            leader_changes: shared.leader_changes,
            proposals_pending: shared.proposals.len() as u64,
            trouble: shared.trouble(),
            shortage: None,
            fork: None,
            led: shared.led,
            leases: LeaseClockCounts::default(),
        }
    }

    /// For observers.
    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    pub(crate) const fn election_timeout(&self) -> core::time::Duration {
        self.shared.settings.election_timeout
    }

    /// The member that a leader should transfer leadership to: the voter with the highest priority, then
    /// with the longest log. `None` if this member does not lead or is the only voter.
    #[must_use]
    pub fn successor(&self) -> Option<MemberId> {
        self.leader()?.successor(&self.shared)
    }

    /// The part of the log kept only for other members. Takes time in proportion to the number of segments.
    #[must_use]
    pub fn kept_for_others(&self) -> KeptForOthers {
        let Shared { state_synced, released, durability, .. } = &self.shared;
        let unneeded = self.shared.before_retained(*state_synced);
        let entries = unneeded.0.saturating_sub(released.0);
        if entries == 0 {
            return KeptForOthers::default();
        }
        let slowest = self.leader().and_then(Leader::slowest);
        KeptForOthers { entries, bytes: durability.planner().releasable_bytes(unneeded), slowest }
    }

    /// The valid configuration: the last one in the log, committed or not (Raft §6).
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.shared.configuration()
    }

    /// The members to connect to, if they may have changed since the last call: the current ones, and
    /// recently removed ones that may not know of their removal.
    #[must_use]
    pub fn take_reachable(&mut self) -> Option<Configuration> {
        self.shared.membership.take_reachable()
    }

    /// The last entry of the log, durable or not.
    #[must_use]
    pub fn last(&self) -> LogId {
        self.shared.log.last()
    }

    /// The last segment that the newest [`ConsensusInput::Purge`] removes.
    #[must_use]
    pub fn purged_segment(&self) -> Option<crate::types::SegmentId> {
        self.shared.purge.map(|purge| purge.segment)
    }

    /// The term of an entry; `None` beyond the end, and where the term is no longer known.
    #[must_use]
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.shared.log.term(index)
    }

    /// The mark of an entry; `None` beyond the end, and if the WAL no longer has the next entry.
    #[must_use]
    pub fn mark(&self, index: LogIndex) -> Option<Mark> {
        self.shared.mark_of(index)
    }

    /// The first entry of the current term, if this member leads.
    #[must_use]
    pub fn term_start(&self) -> Option<LogIndex> {
        self.leader().map(|leader| leader.term_start)
    }

    /// The vote in the current term, durable or not. For observers.
    #[must_use]
    pub const fn vote(&self) -> Option<MemberId> {
        self.shared.vote
    }

    /// An entry that is still in memory. For observers.
    #[must_use]
    pub fn entry(&self, index: LogIndex) -> Option<&Entry> {
        self.shared.log.get(index)
    }

    fn leader(&self) -> Option<&Leader> {
        if let State::Leader(leader) = &self.state { Some(leader) } else { None }
    }

    /// The leader's own data, if this member leads.
    fn leading(&mut self) -> Option<(&mut Leader, &mut Shared)> {
        if let State::Leader(leader) = &mut self.state { Some((leader, &mut self.shared)) } else { None }
    }

    fn on_receive(&mut self, envelope: Envelope, out: &mut Vec<ConsensusEffect>) {
        if !self.accepts(&envelope, out) {
            return;
        }
        let Envelope { from, term, message, .. } = envelope;
        if message.proves_a_state() {
            self.shared.ask_peer_for_state(from, out);
        }
        match &message {
            // The check of the history has seen it.
            Message::Receipt(_) => return,
            // Digests are independent of the term.
            Message::Digest(message) => {
                return out.push(ConsensusEffect::State(ToStateHalf::Digest { from, message: *message }));
            }
            // A pre-vote only asks about a term. If it raised this member's term below, a member that cannot
            // win would still depose the leader (Raft thesis §9.6).
            Message::Raft(RaftMessage::PreVote { end }) => {
                return self.on_pre_vote(from, term, *end, out);
            }
            Message::Raft(RaftMessage::PreVoteReply { granted }) => {
                return self.on_pre_vote_reply(from, term, *granted, out);
            }
            Message::Raft(RaftMessage::RequestVote { transfer, .. })
                if self.shared.ignores_campaign(term, *transfer) =>
            {
                return;
            }
            _ => {}
        }
        // Accept a request for a state even from an older term: its sender may never have learned the current
        // term, because a rejected pre-vote does not raise its term.
        let is_lost = matches!(message, Message::Snapshot(SnapshotMessage::Lost { .. }));
        if term < self.shared.term && !is_lost {
            // Otherwise a deposed leader could replace the entries of its successor, and a late vote or
            // acknowledgement would count in a term for which it was not given (Raft §5.1).
            return self.on_stale(from, message, out);
        }
        if term > self.shared.term {
            self.begin_term(term, None, out);
        }
        match message {
            Message::Raft(message) => self.on_raft(from, message, out),
            Message::Read(message) => self.on_read_message(from, message, out),
            Message::Forward(message) => self.on_forward_message(from, message, out),
            Message::Lease(message) => self.shared.on_lease_message(from, message, out),
            Message::Snapshot(message) => self.on_snapshot_message(from, message, out),
            Message::Digest(_) | Message::Receipt(_) => {}
        }
    }

    /// Handles a message of the current term.
    fn on_raft(&mut self, from: MemberId, message: RaftMessage, out: &mut Vec<ConsensusEffect>) {
        match message {
            RaftMessage::PreVote { .. } | RaftMessage::PreVoteReply { .. } => {}
            RaftMessage::RequestVote { end, .. } => self.shared.on_request_vote(from, end, out),
            RaftMessage::Vote { granted } => self.on_vote(from, granted, out),
            RaftMessage::Append { previous, entries, commit, round } => {
                let append = Append { previous, entries, commit, round };
                if !append.is_well_formed(self.shared.term) {
                    return self.shared.report_invalid(from, "sent entries that are not consecutive", out);
                }
                if self.follow(from, out) {
                    self.shared.on_append(from, append, out);
                }
            }
            RaftMessage::Appended { matched, round } => {
                if let Some((leader, shared)) = self.leading() {
                    leader.on_appended(from, matched, round, shared, out);
                }
            }
            RaftMessage::AppendRejected { previous, hint, round } => {
                if let Some((leader, shared)) = self.leading() {
                    leader.on_append_rejected(from, previous, hint, round, shared, out);
                }
            }
            RaftMessage::Heartbeat { commit, receipts, round, replicated } => {
                if self.follow(from, out) {
                    self.shared.on_receipts(from, &receipts, out);
                    self.shared.on_heartbeat(from, commit.index, round, replicated, out);
                    self.shared.report_if_unusual(from, out);
                    self.shared.resend_missing(from, out);
                }
            }
            RaftMessage::HeartbeatReply { round } => {
                if let Some((leader, shared)) = self.leading() {
                    leader.on_heartbeat_reply(from, round, shared, out);
                }
            }
            RaftMessage::TimeoutNow => self.on_timeout_now(from, out),
            RaftMessage::Fitness(fitness) => self.on_fitness(from, fitness),
            RaftMessage::Ping => self.shared.on_ping(from, out),
            RaftMessage::Pong => self.shared.on_pong(from),
        }
    }

    /// Addresses a message from the state half, in the current term.
    #[must_use]
    pub fn envelope(&self, to: MemberId, message: SnapshotMessage) -> Envelope {
        self.shared.envelope(to, message)
    }

    /// Addresses a message to every other member.
    pub fn to_all(&self, message: DigestMessage) -> impl Iterator<Item = Envelope> {
        let others = self.configuration().members().into_iter().filter(|id| *id != self.shared.member());
        others.map(move |to| self.shared.envelope(to, message))
    }

    fn on_durable(&mut self, number: WriteNumber, out: &mut Vec<ConsensusEffect>) {
        while let Some(envelope) = self.shared.durability.released(number) {
            if envelope.message == (RaftMessage::Vote { granted: true }).into() {
                self.shared.on_vote_sent();
            }
            // A voter that has connected during this write has missed the earlier receipts.
            if matches!(envelope.message, Message::Raft(RaftMessage::RequestVote { .. })) {
                self.shared.send_receipt(envelope.to, out);
            }
            out.push(ConsensusEffect::Send(envelope));
        }
        if self.shared.durability.on_durable(self.shared.now, number) {
            self.on_own_vote_durable(out);
        }
        if let Some((leader, shared)) = self.leading() {
            leader.advance_commit(shared);
        } else {
            self.shared.commit_alone();
        }
    }

    /// After a disk failure, this member can keep no promise. So it writes, votes and acknowledges nothing
    /// more, and a leader transfers its leadership.
    fn on_disk_failed(&mut self) {
        self.shared.durability.fail();
        if let Some((leader, shared)) = self.leading() {
            leader.transfer_away(shared);
        }
    }

    fn role(&self) -> Role {
        match self.state {
            State::Follower => Role::Follower,
            State::PreCandidate(_) => Role::PreCandidate,
            State::Candidate => Role::Candidate,
            State::Leader(_) => Role::Leader,
        }
    }

    /// A flush leaves no stale proposals, windows, peers or transfers.
    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    fn check_invariants_after_flush(&self) {
        let Shared { log, membership, commit, now, settings, cluster_clock, .. } = &self.shared;
        self.shared.proposals.check_invariants();
        if let Some(Entry { payload: Payload::Command { command, .. }, .. }) = log.get(log.last().index) {
            assert!(crate::command::time_of(command) <= Some(cluster_clock.logged), "a logged time is lost");
        }
        let Some(leader) = self.leader() else { return };
        let change = membership.changed_at();
        for (id, peer) in &leader.peers {
            peer.check_invariants_after_flush();
            let is_recent = *now < peer.heard + settings.election_timeout;
            let may_stay = *commit < change || (is_recent && peer.matched.min(peer.commit_sent) < change);
            assert!(may_stay || membership.current().contains(*id), "the removed {id} is still a peer");
        }
        let ends = leader.transfer.as_ref().map_or(Monotonic::NEVER, |of| of.deadline);
        assert!(leader.heartbeat_at <= ends + settings.heartbeat_interval, "a transfer lasts too long");
    }

    /// Checks the invariants that must be true between any two inputs. The checks are cheap enough for
    /// production, where a violation ends the process too.
    fn check_invariants(&self) {
        let Shared { leader, vote, log, settings, .. } = &self.shared;
        self.shared.check_invariants();
        let member = Some(settings.member);
        match &self.state {
            State::Follower => assert_ne!(*leader, member, "the member follows itself"),
            State::PreCandidate(_) => assert_eq!(*leader, None, "a pre-candidate that knows a leader"),
            State::Candidate => {
                assert_eq!((*leader, *vote), (None, member), "a candidate without its own vote")
            }
            State::Leader(leading) => {
                assert_eq!((*leader, *vote), (member, member), "a leader without its own vote");
                assert!(leading.term_start <= log.last().index, "a leader without an entry of its own term");
            }
        }
    }
}
