//! The inputs, the effects and the status of the consensus actor.

use super::{DigestMessage, DiskShortage, Envelope, LeaseMessage, Role, SnapshotMessage, Trouble};
use crate::command::RequestError;
use crate::history::{Fork, Mark};
use crate::kv::lease::LeaseClockCounts;
use crate::storage::WalOp;
use crate::types::entry::{ChangeError, Configuration, Entry, MemberHistory, MembershipChange};
use crate::types::timeline::Timeline;
use crate::types::{
    LocalRequestId, LogId, LogIndex, MemberId, Monotonic, ReadId, RequestId, SegmentId, StateNumber, Term,
    WallMs, WriteNumber,
};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on its way into the log, encoded once by the member that received it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// Unique in the cluster, so that a leader appends the command at most once.
    pub request: RequestId,
    /// The framed [`crate::command::Command`], see [`crate::command::encode_command`].
    pub command: Bytes,
}

/// A membership change on its way into the log. The leader checks it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reconfiguration {
    /// As in a [`Proposal`].
    pub request: RequestId,
    /// Relative to the configuration that the leader has when it appends the entry.
    pub change: MembershipChange,
}

/// Inputs of [`super::Consensus::step`].
#[derive(Clone, PartialEq, Debug)]
pub enum ConsensusInput {
    /// [`super::Consensus::deadline`] may have passed. Waking too early is harmless.
    Wake,
    /// A message of a peer. Messages may be lost, repeated or out of order.
    Receive(Envelope),
    /// The connection from a peer closed. If the peer was the leader, an early pre-vote may follow.
    PeerClosed(MemberId),
    /// A request of this member, with its waiter, if there is one.
    Propose(Proposal, Option<Waiter>),
    /// As `Propose`, for a change of the members.
    Reconfigure(Reconfiguration, Option<Waiter>),
    /// A linearizable read arrived at this member.
    Read(ReadId),
    /// All operations of this write and of earlier ones are on stable storage.
    Durable(WriteNumber),
    /// The result of a `Read` from the WAL.
    LogRead {
        /// As in the [`WalWork::Read`].
        segment: SegmentId,
        /// As in the [`WalWork::Read`].
        offset: u64,
        /// The raw records, not yet verified.
        bytes: Bytes,
    },
    /// The members that have started and those that were removed, according to the state machine. Comes
    /// before the `Applied` that covers it.
    Members(MemberHistory),
    /// The machine has applied the log through this index.
    Applied(LogIndex),
    /// The state store is on stable storage through this index, so this member no longer needs the log up to
    /// there.
    StateSynced(LogIndex),
    /// The transfer of a snapshot to that member has ended, successfully or not.
    SnapshotEnded(MemberId),
    /// A snapshot was received completely and is synced next to this member's state. The result is `Install`
    /// or `NotInstalled`.
    Install(Installable),
    /// This member's state has diverged: ask the leader for its state.
    AskForState {
        /// A log from this entry on must be applicable to that state.
        first: LogIndex,
    },
    /// Remove all of today's files of the WAL as soon as the state store has their entries.
    Purge,
    /// A WAL operation failed. Nothing more will become durable in this incarnation.
    DiskFailed,
    /// Transfer leadership to that member.
    Transfer(MemberId),
    /// Send a message about leases to another member.
    Lease {
        /// The leader for a request, or the caller's member for a reply.
        to: MemberId,
        /// Sent in the current term.
        message: LeaseMessage,
    },
}

/// The client, or this member itself, that waits for the outcome of a request, and the deadline.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Waiter {
    /// `None`: this member itself made the request and needs no answer.
    pub local_id: Option<LocalRequestId>,
    /// When the waiter gets an error instead of the outcome.
    pub deadline: Monotonic,
    /// The steps that the request has passed so far.
    pub timeline: Timeline,
}

/// Effects of the consensus actor, to be carried out in order.
#[derive(Clone, PartialEq, Debug)]
pub enum ConsensusEffect {
    /// Once a `Write` is durable, report `Durable`. Further writes may be handed over before that.
    Wal(WalWork),
    /// Send at once: everything that the message promises is durable.
    Send(Envelope),
    /// Pass this on to the state half, in order and without loss.
    State(ToStateHalf),
    /// Any state applied through this index or beyond may answer the read.
    ReadReady(ReadId, LogIndex),
    /// The read was not confirmed. It may be sent again under a new id.
    RejectRead(ReadId, RequestError),
    /// The request will not be answered by the state half. The waiter is `Some` if a client still waits.
    Reject(RequestId, Option<Waiter>, RequestError),
    /// The term, the role or the known leader has changed.
    RoleChanged {
        /// The current term, which may not be durable yet.
        term: Term,
        /// This member's role in that term.
        role: Role,
        /// `None` while no leader is known.
        leader: Option<MemberId>,
    },
    /// This leader transfers its leadership to a member with a higher priority.
    Yielding {
        /// The target of the transfer.
        to: MemberId,
    },
    /// This leader transfers its leadership or steps down, because it cannot do its work.
    GivingUp(Trouble),
    /// A message about leases from another member in the current term.
    Lease {
        /// The sender.
        from: MemberId,
        /// Calls in it are the sender's own.
        message: LeaseMessage,
    },
    /// A segment of this member's log is corrupt.
    LogDamaged {
        /// The member no longer writes to it.
        segment: SegmentId,
        /// The segment is removed once the state is synced through this entry.
        through: LogIndex,
    },
    /// The log lacks this acknowledged entry, so it is an old copy.
    LostEntries(LogId),
    /// The log lacks an acknowledged entry, and has other committed entries in its place. They may be the only copy of
    /// writes, so the data must stay.
    WentBack {
        /// Has the receipt.
        peer: MemberId,
    },
    /// The leader lacks entries that this member has committed, so a majority has returned to old disks.
    OutdatedLeader {
        /// That leader.
        peer: MemberId,
    },
    /// A peer sent a message that no correct peer sends: count it, log it, close the connection. This is
    /// never an assertion, because one cloned data directory could then stop every healthy member.
    InvalidMessage {
        /// The sender that the message names.
        peer: MemberId,
        /// A phrase for the process log.
        reason: &'static str,
    },
}

/// Work for the WAL's thread.
#[derive(Clone, PartialEq, Debug)]
pub enum WalWork {
    /// Carry out the operations in order and report once the last is durable. The next write may be handed
    /// over before that.
    Write {
        /// Rises by one with each write. The report names it.
        number: WriteNumber,
        /// They end with a sync.
        ops: Vec<WalOp>,
    },
    /// Create a zero-filled segment in the background. Needs no report.
    Prepare {
        /// The id after that of the segment being written.
        segment: SegmentId,
        /// The size of the file in bytes.
        length: u64,
    },
    /// Read from a segment and report the bytes.
    Read {
        /// The file to read.
        segment: SegmentId,
        /// In bytes from the start of the file.
        offset: u64,
        /// In bytes.
        length: u32,
    },
}

/// Messages from the log half to the state half. The number in flight is bounded by the consensus limits
/// `unapplied_entries`, `unapplied_bytes` and `pending_reads`.
#[derive(Clone, PartialEq, Debug)]
pub enum ToStateHalf {
    /// Apply these committed entries in order, and answer the clients that wait for them.
    Apply {
        /// Consecutive, and without a gap after the previous ones.
        entries: Arc<[Entry]>,
        /// In the order of their entries.
        replies: Vec<PendingReply>,
    },
    /// Answer a linearizable read that the leader has confirmed.
    Serve {
        /// The host's id for the read.
        local_id: LocalRequestId,
        /// When the client gets an error instead.
        deadline: Monotonic,
        /// The state must first be applied through this entry.
        index: LogIndex,
        /// The steps that the read has passed so far.
        timeline: Timeline,
    },
    /// Report as soon as an entry is applied.
    ReportApplied {
        /// The entry that a lease keepalive waits for.
        index: LogIndex,
    },
    /// The durable part of this member's own log has changed.
    Durable {
        /// The state store may persist entries through this one. A truncation lowers it.
        log: LogIndex,
        /// The log is durable through `log` since this write.
        write: WriteNumber,
    },
    /// Send a state to another member. Report `SnapshotEnded` at the end.
    SendSnapshot {
        /// The receiver.
        to: MemberId,
        /// A log from this entry on must be applicable to the state.
        first: LogIndex,
    },
    /// Stop sending a snapshot to that member, which no longer needs one.
    StopSnapshot(MemberId),
    /// A message about a snapshot from another member. Chunks are requested one at a time.
    Snapshot {
        /// The sender.
        from: MemberId,
        /// Consensus has already dropped offers and requests that are not allowed.
        message: SnapshotMessage,
    },
    /// The log continues after a received state. Entries that come after this message apply to the new state.
    Install {
        /// The last entry that the received state has applied.
        last: LogId,
        /// The received state replaces the current one once this write and the log through `last` are
        /// durable.
        write: WriteNumber,
    },
    /// The received state is not needed.
    NotInstalled,
    /// Sync the state beyond that entry, so that the log through it can be removed: it is corrupt, or the
    /// disk is nearly full.
    SyncThrough(LogIndex),
    /// As `SyncThrough`, even if no further entry comes. Members that lack the newest entries then need a snapshot.
    SyncNow(LogIndex),
    /// The disk space that new rows may take until the next such message. Further rows must stay in memory.
    RowRoom(u64),
    /// New files of the WAL take this much of that space.
    RowRoomTaken(u64),
    /// Whether the disk of this member has reached its reserve.
    SaveSpace(bool),
    /// Whether this member has any shortage, so that it gives up old states soon.
    Short(bool),
    /// Delete the rows of an interrupted snapshot, because the next one needs their space.
    DropUnfinished,
    /// Report the history of the state, because the leader lacks a part of it.
    ShowHistory,
    /// Another member's digest of its state.
    Digest {
        /// The sender.
        from: MemberId,
        /// Valid in any term.
        message: DigestMessage,
    },
}

/// A client to answer once an entry is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PendingReply {
    /// The number in the entry's [`RequestId`].
    pub sequence: u64,
    /// The host's id for the request.
    pub local_id: LocalRequestId,
    /// When the client gets an error instead of the outcome.
    pub deadline: Monotonic,
    /// The steps that the request has passed so far.
    pub timeline: Timeline,
}

/// A received state that is ready to replace this member's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Installable {
    /// The last entry applied to the state.
    pub last: Mark,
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

/// The Raft status of this member, for `Maintenance.Status` and metrics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RaftStatus {
    /// The id of this member.
    pub member: MemberId,
    /// `None` while this member knows no leader.
    pub leader: Option<MemberId>,
    /// The current term, which may not be durable yet.
    pub term: Term,
    /// The last entry that this member knows to be committed.
    pub committed: LogIndex,
    /// The applied index that the log half knows of. The published state may be ahead of it.
    pub applied: LogIndex,
    /// This member's WAL is synced through this entry.
    pub durable: LogIndex,
    /// The first index that is still in the WAL.
    pub first: LogIndex,
    /// According to the newest configuration in the log, committed or not.
    pub is_learner: bool,
    /// How often this process has learned of a new leader.
    pub leader_changes: u64,
    /// This member's proposals that are neither committed nor given up.
    pub proposals_pending: u64,
    /// The reason why this member should not lead.
    pub trouble: Option<Trouble>,
    /// `None` while this member has enough disk space and memory.
    pub shortage: Option<DiskShortage>,
    /// `Some` while this member hears from a peer that has committed other entries.
    pub fork: Option<Fork>,
    /// Counted only while this member led.
    pub led: LeaderCounts,
    /// Counted by this leader's lease clock.
    pub leases: LeaseClockCounts,
}

impl RaftStatus {
    /// A member that cannot follow its leader reports none, so that its clients and their watches move on.
    #[must_use]
    pub fn for_clients(self) -> Self {
        Self {
            leader: self.leader.filter(|_| !self.shortage.is_some_and(DiskShortage::stops_member)),
            ..self
        }
    }
}

/// Events on this member while it led, since its process started. For metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaderCounts {
    /// Heartbeats that were sent more than an interval late.
    pub late_heartbeats: u64,
    /// Learners that became voters.
    pub promoted: u64,
    /// Rejected promotions, indexed like [`PROMOTION_ERRORS`].
    pub rejected_promotions: [u64; PROMOTION_ERRORS.len()],
}

/// Reasons to reject the promotion of a learner.
pub const PROMOTION_ERRORS: [ChangeError; 4] = [
    ChangeError::MemberNotFound,
    ChangeError::NotLearner,
    ChangeError::LearnerNotReady,
    ChangeError::NotEnoughStarted,
];
