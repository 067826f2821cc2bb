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
    Consensus, ConsensusEffect, ToStateHalf, leader::Leader, log_tail::Log, membership::Membership,
    replication::Progress, shared::Shared,
};
use crate::storage::Table;
use crate::types::entry::{Configuration, Payload};
use crate::types::{Incarnation, LogId, LogIndex, MemberId, Revision, StateNumber, WallMs};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Messages about a snapshot. Each names its snapshot and is ignored for any other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum SnapshotMessage {
    /// The state that the receiver needs. Repeated until the transfer ends, as a sign of life.
    Offer(Box<Snapshot>),
    /// All rows through `after` are stored; `None`: no rows. With a new `run`, all later rows are sent from
    /// there on. With the current one, sending continues.
    Fetch { snapshot: SnapshotId, run: u64, after: Option<Position> },
    /// The chunks of a run arrive in order on one connection, so a gap shows that some were lost. Nothing is
    /// sent again before that. A chunk without rows tells a waiting receiver how far the sender is.
    Chunk { snapshot: SnapshotId, run: u64, chunk: Chunk },
    /// The snapshot is installed or not needed. Ends the transfer.
    Over { snapshot: SnapshotId },
    /// The sender no longer has the snapshot.
    Gone { snapshot: SnapshotId },
    /// The sender's own state has diverged. It asks for a state to which a log from `first` on can be
    /// applied.
    Want { first: LogIndex },
    /// The sender has lost its state and knows no leader. It asks for a state that has applied `released`,
    /// the entry after which its log continues. This entry is committed.
    Lost { released: LogId },
}

/// Identifies a pinned state. States of two members have the same content but different row positions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SnapshotId {
    /// The member that has pinned the state.
    pub sender: MemberId,
    /// A restart of the sender ends all its snapshots.
    pub incarnation: Incarnation,
    /// Distinguishes the snapshots of one incarnation.
    pub number: u64,
}

/// Describes a snapshot. The receiver compares this with the received state before installing it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// Named by every later message of the transfer.
    pub id: SnapshotId,
    /// The last entry applied to the state.
    pub last: LogId,
    /// The divergence chain at that entry.
    pub digest: u128,
    /// The revision of the keys at `last`.
    pub revision: Revision,
    /// The oldest readable revision at `last`.
    pub compact_revision: Revision,
    /// The configuration at `last`, with both halves if it is joint.
    pub configuration: Configuration,
    /// Approximate size of the sender's store. Used to show progress only.
    pub bytes: u64,
}

/// The position of a row. Snapshots are ordered by table, then by key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the text above explains the fields")]
pub struct Position {
    pub table: Table,
    pub key: Bytes,
}

/// Consecutive rows, see [`crate::member::Rows`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The encoded rows.
    pub body: Bytes,
    /// CRC-32C of the body, made when it was read from the sender's store. It is checked before the rows
    /// enter the receiver's.
    pub checksum: u32,
}

impl SnapshotMessage {
    /// The last entry that the message refers to.
    pub(super) fn highest_index(&self) -> LogIndex {
        match self {
            Self::Offer(snapshot) => snapshot.last.index,
            Self::Want { first } => *first,
            Self::Lost { released } => released.index,
            Self::Fetch { .. } | Self::Chunk { .. } | Self::Over { .. } | Self::Gone { .. } => LogIndex(0),
        }
    }
}

/// A received state that is ready to replace this member's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Installable {
    /// The last entry applied to the state.
    pub last: LogId,
    /// The configuration at `last`.
    pub configuration: Configuration,
    /// The cluster's time according to the entries through `last`.
    pub time: WallMs,
    /// The number of the directory that holds the state.
    pub state: StateNumber,
    /// This member's state has diverged. So the received state replaces it even if the log has reached `last`
    /// by itself.
    pub replaces: bool,
}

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
        let holds = self.term_of(last.index) == Some(last.term);
        if holds {
            self.commit_through(last.index);
        }
        if holds && replaces && last.index >= self.applied {
            self.cluster_clock.on_logged(time);
            return self.adopt(last, configuration, state, out);
        }
        if last.index <= self.commit {
            return out.push(ConsensusEffect::State(ToStateHalf::NotInstalled));
        }
        // The log has no entry `last`. Everything from there on was overruled and promises nothing any more.
        let write = self.durability.install(last, state, self.commit);
        self.log = Log::new(last, Vec::new());
        self.membership = Membership::new(last.index, configuration);
        self.cluster_clock.on_logged(time);
        let index = last.index;
        (self.commit, self.delivered, self.applied, self.state_synced) = (index, index, index, index);
        self.commit_recorded = index;
        self.has_no_state = false;
        self.released = index;
        self.replicated = self.replicated.max(index);
        self.acknowledgement = None;
        if let Some(leader) = self.leader.filter(|leader| *leader != self.member()) {
            self.acknowledge(leader, index, 0);
        }
        out.push(ConsensusEffect::State(ToStateHalf::Install { last, write }));
        self.give_up_proposals_before(last.term, out);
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
