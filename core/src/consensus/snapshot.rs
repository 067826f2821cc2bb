//! A member that needs entries that the leader has deleted gets a snapshot of the whole state instead (Raft
//! §7).
//!
//! ```text
//!  leader's log half        its state half                      follower's state half         its log half
//!  next entry is gone ────> pins a state ── Offer ────────────> a fresh directory
//!                           reads chunks  <─────────── Fetch ── after the last row that is there
//!                                         ── Chunk, Chunk ────> writes them
//!                           reads more    <─────────── Fetch ── says what is stored
//!                                                               synced, opened, compared ──> Install in WAL
//!                                                               swaps its whole state <── durable ──────┤
//!  probes behind it <────── ended <──────────────────── Over ── drops the old directory                 │
//!  Replicate <─────────────────────────────────────────────────────────────────────────────── Appended ─┘
//! ```
//!
//! This module handles only the start and the end of a transfer. On the leader, it detects that a member
//! needs a snapshot. On the receiver, it makes the log continue after the snapshot's last entry. The state
//! halves (`crate::member`) do the transfer itself, so no heartbeat, vote or append waits for it.
//!
//! A member that has lost its state cannot lead. If such members have the longest logs, no leader can be
//! elected. So without a leader, any member sends its state to a member that has none. This is safe, because
//! a state contains only committed entries.

use super::{
    Consensus, ConsensusEffect, Installable, SnapshotMessage, ToStateHalf, leader::Leader, log_tail::Log,
    membership::Membership, replication::Progress, shared::Shared,
};
use crate::types::entry::{Configuration, Payload};
use crate::types::{LogId, LogIndex, MemberId, StateNumber};
use alloc::vec::Vec;

impl Leader {
    /// Starts a snapshot for a member whose next entry was released. A silent member gets none: by the time
    /// it answers, the log after today's state may be released as well. A removed member needs none.
    pub(super) fn begin_snapshot(&mut self, peer: MemberId, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        if !shared.configuration().contains(peer) {
            return;
        }
        let answers =
            |progress: &&mut Progress| shared.now.since(progress.heard) < shared.settings.election_timeout;
        if let Some(progress) = self.peers.get_mut(&peer).filter(answers) {
            progress.wait_for_snapshot(shared.unavailable_through());
            out.push(ConsensusEffect::State(ToStateHalf::SendSnapshot {
                to: peer,
                first: shared.unavailable_through().next(),
            }));
        }
    }

    /// The transfer to that member has ended, and its log will show whether it has the state. If not, the
    /// next attempt waits for a sign of life.
    pub(super) fn on_snapshot_ended(&mut self, peer: MemberId, shared: &Shared) {
        if let Some(progress) = self.peers.get_mut(&peer).filter(|progress| progress.waits_for_snapshot()) {
            progress.probe_from(shared.log.last().index.next());
            progress.pause();
        }
    }

    /// The last entry that no recently heard member needs. The log is not kept for a member that was silent
    /// for `absent_after`; it gets a snapshot when it returns.
    pub(super) fn unneeded_through(&self, shared: &Shared) -> LogIndex {
        let absent_after = shared.settings.limits.absent_after;
        let present = self.peers.values().filter(|peer| shared.now.since(peer.heard) < absent_after);
        present.map(Progress::holds).fold(shared.durability.durable(), LogIndex::min)
    }
}

impl Consensus {
    /// Passes a message to the state half, unless it would begin a transfer that is not allowed.
    pub(super) fn on_snapshot_message(
        &mut self,
        from: MemberId,
        message: SnapshotMessage,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if matches!(message, SnapshotMessage::Offer(_) | SnapshotMessage::Chunk { .. }) {
            self.decline_leadership();
        }
        match message {
            SnapshotMessage::Lost { released } => self.shared.on_state_lost(from, released, out),
            SnapshotMessage::Want { .. } if self.leader().is_none() => {}
            // A member that has a state accepts only the state of its leader.
            SnapshotMessage::Offer(_) if self.shared.leader != Some(from) && !self.shared.has_no_state => {}
            message => out.push(ConsensusEffect::State(ToStateHalf::Snapshot { from, message })),
        }
    }

    /// Asks the leader for its state, because this member's has diverged. This member's log is intact, so it
    /// keeps voting and acknowledging. If it leads, it transfers leadership first, because others receive the
    /// leader's state.
    pub(super) fn ask_for_state(&mut self, first: LogIndex, out: &mut Vec<ConsensusEffect>) {
        self.decline_leadership();
        if let Some((leader, shared)) = self.leading() {
            leader.transfer_away(shared);
        } else if let Some(leader) = self.shared.leader {
            // Without the entries before `first`, later ones cannot be applied.
            let first = first.max(self.shared.applied.next());
            self.shared.send(leader, SnapshotMessage::Want { first }, out);
        }
    }
}

impl Shared {
    /// Asks a peer for its state if this member has none and no leader can send one.
    pub(super) fn ask_peer_for_state(&self, peer: MemberId, out: &mut Vec<ConsensusEffect>) {
        if self.has_no_state
            && !self.leader_is_live()
            && let Some(term) = self.term_of(self.applied)
        {
            self.send(peer, SnapshotMessage::Lost { released: LogId { term, index: self.applied } }, out);
        }
    }

    /// Sends this member's state to a peer that has lost its own.
    fn on_state_lost(&mut self, from: MemberId, released: LogId, out: &mut Vec<ConsensusEffect>) {
        // This member may have the entry without knowing that it is committed.
        if self.term_of(released.index) == Some(released.term) {
            self.commit_through(released.index);
        }
        let message = SnapshotMessage::Want { first: released.index.next() };
        out.push(ConsensusEffect::State(ToStateHalf::Snapshot { from, message }));
    }

    /// Lets the log continue after a received state. If the log has reached that entry by itself, the state
    /// is rejected, unless it replaces a diverged one.
    pub(super) fn install(&mut self, installable: Installable, out: &mut Vec<ConsensusEffect>) {
        let Installable { last, configuration, time, state, replaces } = installable;
        // If the log has the entry, it is committed here too and only has to be applied.
        let holds = self.has_entry(last);
        if holds {
            self.commit_through(last.index);
        }
        // The log stays: this member may have acknowledged entries after `last`, and a quorum may depend on
        // these copies (Raft, figure 13).
        if holds && replaces && last.index >= self.applied {
            self.cluster_clock.on_logged(time);
            return self.adopt(last.id(), configuration, state, out);
        }
        // Installing could take the state back, and void committed entries after `last`.
        if last.index <= self.commit {
            return out.push(ConsensusEffect::State(ToStateHalf::NotInstalled));
        }
        // The log has no entry `last`. Everything from there on was overruled and promises nothing any more.
        let write = self.durability.install(last, state, self.commit);
        let last = last.id();
        // The last term and the members must come from the snapshot (Raft §7). With the term of an overruled
        // entry, no append would fit this log. With the old members, this member would count wrong quorums.
        self.log = Log::new(last, Vec::new());
        self.membership = Membership::new(last.index, configuration);
        self.cluster_clock.on_logged(time);
        let index = last.index;
        self.commit = index;
        self.delivered = index;
        self.applied = index;
        self.state_synced = index;
        self.commit_recorded = index;
        self.has_no_state = false;
        self.released = index;
        self.replicated = self.replicated.max(index);
        self.acknowledgement = None;
        if let Some(leader) = self.leader.filter(|leader| *leader != self.member()) {
            self.acknowledge(leader, index, 0);
        }
        out.push(ConsensusEffect::State(ToStateHalf::Install { last, write }));
        self.proposals.on_snapshot(last.term);
        self.settle_proposals_before(last.term, out);
    }

    /// Replaces the state under an unchanged log. Entries after `last` are applied again, to the new state.
    fn adopt(
        &mut self,
        last: LogId,
        configuration: Configuration,
        state: StateNumber,
        out: &mut Vec<ConsensusEffect>,
    ) {
        self.membership = Membership::new(last.index, configuration);
        for entry in self.log.after(last.index) {
            if let Payload::Configuration { configuration, .. } = &entry.payload {
                self.membership.append(entry.id.index, configuration.clone());
            }
        }
        self.has_no_state = false;
        // The state half drops entries that the new state contains, so it must have all of them.
        self.deliver(out);
        let write = self.durability.adopt(state);
        out.push(ConsensusEffect::State(ToStateHalf::Install { last, write }));
    }
}
