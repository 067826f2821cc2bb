//! The leader's own data and duties: heartbeats, check-quorum and leadership transfer.

use super::{
    ConsensusEffect, Fitness, RaftMessage, Reconfiguration, Trouble,
    proposal::{DedupWindow, Deferred},
    quorum,
    read_index::Rounds,
    replication::Progress,
    shared::{Milestone, Shared},
};
use crate::types::{LogIndex, MemberId, Monotonic};
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};
use core::time::Duration;

#[derive(Debug)]
pub(super) struct Leader {
    /// All other members, and recently removed ones.
    pub(super) peers: BTreeMap<MemberId, Progress>,
    pub(super) rounds: Rounds,
    /// The members that have reported within the last election timeout.
    pub(super) standings: BTreeMap<MemberId, Standing>,
    /// Forwarded requests of this term, by the member that received them.
    pub(super) dedup: BTreeMap<MemberId, DedupWindow>,
    pub(super) deferred: Deferred,
    /// Membership changes that wait for the previous one. Bounded by `CHANGES_WAITING_MAX`.
    pub(super) changes: VecDeque<Reconfiguration>,
    /// Whether the last change was a promotion that is not applied yet.
    pub(super) promotes: bool,
    pub(super) transfer: Option<Transfer>,
    pub(super) heartbeat_at: Monotonic,
    /// The first entry of this term.
    pub(super) term_start: LogIndex,
    /// The last entry that a quorum has stored, and when the quorum last made progress or had the whole log.
    pub(super) stored: Milestone,
    /// Trouble that only this leader has, and since when.
    pub(super) trouble: Option<(Trouble, Monotonic)>,
    /// Since when it has [`Trouble::CommitStalls`], which ends the lead without a transfer.
    pub(super) commit_stall: Option<Monotonic>,
    /// How often the wait before a transfer because of trouble has doubled.
    pub(super) doublings: u32,
}

/// A leadership transfer in progress. Proposals wait for its end.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) target: MemberId,
    pub(super) deadline: Monotonic,
    /// Whether `TimeoutNow` was sent.
    pub(super) asked: bool,
}

/// The leader's record of a member that reports its fitness.
#[derive(Debug)]
pub(super) struct Standing {
    pub(super) fitness: Fitness,
    pub(super) reported: Monotonic,
    /// An end of the leader's log and its time. It advances once the member has this entry.
    pub(super) goal: Milestone,
    pub(super) healthy_since: Option<Monotonic>,
}

impl Leader {
    /// Starts to lead the current term by appending its first entry.
    pub(super) fn new(shared: &mut Shared) -> Self {
        let member = shared.member();
        let now = shared.now;
        let term_start = shared.log.last().index.next();
        let others = shared.membership.reachable().members().into_iter().filter(|id| *id != member);
        let leader = Self {
            peers: others.map(|id| (id, Progress::new(term_start, now))).collect(),
            rounds: Rounds::default(),
            standings: BTreeMap::new(),
            dedup: BTreeMap::new(),
            deferred: Deferred::default(),
            changes: VecDeque::new(),
            promotes: false,
            transfer: None,
            heartbeat_at: now + shared.settings.heartbeat_interval,
            term_start,
            stored: Milestone { index: LogIndex(0), at: now },
            trouble: None,
            commit_stall: None,
            doublings: 0,
        };
        shared.begin_cluster_time();
        // Entries of earlier terms are committed only together with one of this term (Raft §5.4.2). Without
        // this entry, they and all reads would wait for the next write of a client (Raft §8).
        shared.append_begin();
        leader
    }

    /// Does the work of a heartbeat interval. Returns false if this member must stop leading.
    pub(super) fn tick(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) -> bool {
        if !self.check_quorum(shared) {
            return false;
        }
        self.begin_after_silence(shared);
        if !self.check_transfer(shared) || !self.check_trouble(shared, out) {
            return false;
        }
        let interval = shared.settings.heartbeat_interval;
        if shared.now.since(self.heartbeat_at) > interval {
            shared.led.late_heartbeats += self.peers.len() as u64;
        }
        self.heartbeat_at = shared.now + interval;
        self.send_heartbeats(&self.issue_receipts(shared), shared, out);
        self.ask_for_reports(shared, out);
        self.yield_if_due(shared, out);
        shared.release_log();
        shared.write_if_idle();
        true
    }

    /// Whether a quorum was heard within the last election timeout. Otherwise the leader steps down, so that
    /// its clients look for another.
    fn check_quorum(&self, shared: &Shared) -> bool {
        let member = shared.member();
        let now = shared.now;
        let heard = |id| {
            if id == member {
                now
            } else {
                self.peers.get(&id).map_or(Monotonic::default(), |peer| peer.heard)
            }
        };
        // A leader that cannot hear its followers may still reach them. Its heartbeats would then prevent an
        // election for ever, although it can commit nothing (Raft thesis §6.2).
        let since = quorum::reached(shared.configuration(), heard);
        now.since(since) <= shared.settings.election_timeout
    }

    /// Records a sign of life in this term.
    pub(super) fn heard_from(&mut self, from: MemberId, round: u64, now: Monotonic) -> Option<&mut Progress> {
        let newest = self.rounds.newest;
        let progress = self.peers.get_mut(&from)?;
        progress.heard = now;
        progress.is_closed = false;
        progress.has_answered = true;
        // A reply confirms only the round that it names. A delayed reply to an earlier round may have left
        // before its sender voted for another leader.
        progress.round = progress.round.max(round.min(newest));
        Some(progress)
    }

    /// The member with the shortest log, and among equals the one not heard for longest.
    pub(super) fn slowest(&self) -> Option<MemberId> {
        self.peers.iter().min_by_key(|(id, peer)| (peer.matched, peer.heard, **id)).map(|(id, _)| *id)
    }

    // Leadership transfer (Raft thesis §3.10).

    /// The member to transfer leadership to: the voter with the highest rank, then with the longest log,
    /// then the one heard last. `None` if this member is the only voter.
    pub(super) fn successor(&self, shared: &Shared) -> Option<MemberId> {
        self.successor_among(shared, |_| true)
    }

    /// As [`Self::successor`], among the voters that `accepts` accepts.
    pub(super) fn successor_among(
        &self,
        shared: &Shared,
        accepts: impl Fn(MemberId) -> bool,
    ) -> Option<MemberId> {
        let voters =
            self.peers.iter().filter(|(id, _)| shared.configuration().is_voter(**id) && accepts(**id));
        voters
            .max_by_key(|(id, peer)| {
                (self.rank(**id, shared), peer.matched, peer.heard, core::cmp::Reverse(**id))
            })
            .map(|(id, _)| *id)
    }

    /// Does nothing if the target is this member or no voter. `RoleChanged` shows whether the transfer
    /// succeeds.
    pub(super) fn transfer_to(&mut self, target: MemberId, shared: &Shared) {
        let deadline = shared.now + shared.settings.election_timeout.max(self.step_time(target, shared));
        if target != shared.member() && shared.configuration().is_voter(target) {
            self.transfer = Some(Transfer { target, deadline, asked: false });
        }
    }

    /// The time that the target of a transfer gets to catch up with the log, and again to write its vote: one write may
    /// be running, its own follows, and a third is the margin. A silent member gets none.
    fn step_time(&self, target: MemberId, shared: &Shared) -> Duration {
        let peer = self.peers.get(&target).filter(|_| self.hears(target, shared));
        peer.map_or(Duration::ZERO, |peer| 3 * peer.stored.1.min(shared.slow_write_max()))
    }

    /// Transfers leadership to the [`Self::successor`]. Called when this member should no longer lead.
    pub(super) fn transfer_away(&mut self, shared: &Shared) {
        if self.transfer.is_none()
            && let Some(target) = self.successor(shared)
        {
            self.transfer_to(target, shared);
        }
    }

    /// A leader that is no longer a voter transfers leadership once that change is committed.
    pub(super) fn transfer_if_removed(&mut self, shared: &Shared) {
        if Self::has_left(shared) {
            self.transfer_away(shared);
        }
    }

    /// Tells the target to campaign as soon as its log is as long as this member's.
    pub(super) fn send_timeout_now(&mut self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let Some(Transfer { target, asked, deadline }) = self.transfer else { return };
        // Voters reject a candidate whose log is behind theirs. A campaign that began too early could depose
        // this leader and then fail.
        if !asked && self.peers.get(&target).is_some_and(|peer| peer.matched == shared.log.last().index) {
            // An entry that is appended while the target writes its vote would make it lose the election.
            let deadline = deadline.max(shared.now + self.step_time(target, shared));
            self.transfer = Some(Transfer { target, deadline, asked: true });
            shared.send(target, RaftMessage::TimeoutNow, out);
        }
    }

    /// Cancels a transfer that takes too long, and starts one if only this member's disk stalls. Returns false if
    /// this member must stop leading.
    fn check_transfer(&mut self, shared: &Shared) -> bool {
        let now = shared.now;
        if self.transfer.as_ref().is_some_and(|transfer| now >= transfer.deadline) {
            self.transfer = None;
            // The transfer has timed out. The leader steps down if its disk has failed, because its own
            // copies of entries no longer count, or if it was removed.
            return !shared.durability.has_failed() && !Self::has_left(shared);
        }
        if shared.durability.has_failed() {
            self.transfer_away(shared);
        } else if self.transfer.is_none()
            && let Some(successor) = self.faster_successor(shared)
        {
            self.transfer_to(successor, shared);
        }
        true
    }
}
