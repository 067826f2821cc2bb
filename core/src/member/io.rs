//! The inputs and effects of both halves, and the messages between them. Every queue keeps its order and
//! loses nothing.

use super::agreement::DigestEvent;
use super::disk::DiskSpace;
use super::request::{MemberReply, Request};
use super::snapshot::{ChunkRead, ReadChunk, SnapshotEvent};
use crate::cluster::admission::Dismissal;
use crate::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use crate::command::RequestError;
use crate::consensus::{
    Configuration, DigestMessage, DiskShortage, Envelope, Installable, MemberHistory, Role, Snapshot,
    SnapshotMessage, Trouble,
};
use crate::history::{Fork, Holder, Outline};
use crate::kv::lease::LeaseChange;
use crate::kv::mvcc::Cleaning;
use crate::machine::{StateSize, View};
use crate::storage::{StateReader, WriteBatch};
use crate::types::timeline::Timeline;
use crate::types::{
    BatchNumber, LocalRequestId, LogId, LogIndex, MemberId, Revision, SegmentId, StateNumber, Term, WallMs,
    WriteNumber,
};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;

pub use crate::consensus::{PendingReply, ToStateHalf, WalWork};

/// Inputs of the log half.
#[derive(Clone, PartialEq, Debug)]
pub enum LogInput {
    /// A request, which gets exactly one reply from one of the halves unless it is cancelled.
    Client(Request),
    /// The client no longer waits for this request; do not answer it.
    Cancel(LocalRequestId),
    /// A message of a peer. It is dropped until this incarnation is durable.
    Peer(Envelope),
    /// The connection from a peer closed.
    PeerClosed(MemberId),
    /// A peer reports, with a reason, that this member must not run.
    Banned(String),
    /// Another member reports that this member was removed, according to the state that it has applied.
    Removed,
    /// A member of this cluster, or of its successor, has evidence that this process must stop.
    Dismissed(Dismissal),
    /// There is proof that this cluster has gone back in time. The host repeats this until the alarm is raised.
    Superseded(Holder),
    /// A defragmentation: remove all of today's files of the WAL. Ignored until this incarnation is durable.
    Purge,
    /// A measurement of the free space, every [`super::DISK_INTERVAL`].
    Disk(DiskSpace),
    /// The result of a [`LogEffect::Wal`].
    Wal(WalDone),
    /// A [`StateEffect::Log`] of the other half.
    State(ToLogHalf),
    /// [`super::LogHalf::deadline`] may have passed. Waking too early is harmless.
    Wake,
    /// Reject further requests with [`RequestError::Stopped`].
    Stop,
}

/// Progress of the WAL's thread.
#[derive(Clone, PartialEq, Debug)]
pub enum WalDone {
    /// All operations of this write and of earlier ones are on stable storage.
    Durable(WriteNumber),
    /// The result of a [`WalWork::Read`].
    Read {
        /// As in the request.
        segment: SegmentId,
        /// As in the request.
        offset: u64,
        /// The raw records, not yet verified.
        bytes: Bytes,
    },
    /// An operation failed. Nothing more will become durable in this incarnation.
    Failed(String),
}

/// Effects of the log half, grouped by the component that carries them out.
#[derive(Clone, PartialEq, Debug)]
pub enum LogEffect {
    /// Work for the WAL's thread, in order.
    Wal(WalWork),
    /// Send at once. The message may be lost.
    Send(Envelope),
    /// Pass this to the other half as [`StateInput::Log`].
    State(ToStateHalf),
    /// The only reply to that request.
    Reply(LocalRequestId, Result<MemberReply, RequestError>, Timeline),
    /// The members to connect to; never emitted before this incarnation is durable. A peer that connects to
    /// this member is answered at the address that it gives, even if it is not in this configuration. That
    /// peer may be a newer leader, and without answering it, this member would never learn of newer members.
    Connect(Configuration),
    /// Log, count or show this.
    Event(MemberEvent),
    /// End the process, for this reason.
    Fatal(String),
}

/// Events for the host to log, count or show.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberEvent {
    /// This incarnation is durable. From now on the member handles requests and peer messages.
    Opened,
    /// The term, the role or the known leader has changed.
    RoleChanged {
        /// The current term, which may not be durable yet.
        term: Term,
        /// This member's role in that term.
        role: Role,
        /// `None` while no leader is known.
        leader: Option<MemberId>,
    },
    /// A peer sent a message that no correct peer sends. The message was dropped.
    InvalidMessage {
        /// The sender that the message names.
        peer: MemberId,
        /// A phrase for the process log.
        reason: &'static str,
    },
    /// The log durably holds entries from a leader, so this member ignores [`LogInput::Banned`] from now on.
    /// The member must not publish its name before that: after a crash it would look like a member that has
    /// lost its data.
    NoLongerFresh,
    /// A peer banned this member, which already has data and therefore ignores the ban.
    BanIgnored(String),
    /// This member was removed from the cluster. The host ends the process and keeps the data; the member can
    /// never run again.
    Removed,
    /// The data is an old copy or a clone. The host ends the process at once, and keeps the data, but never runs it
    /// as this member again: the peers may forget their evidence.
    Outdated(Dismissal),
    /// This member and a peer have committed different entries. The event repeats while the two are connected.
    Forked(Fork),
    /// This leader transfers its leadership, because it is about to stop.
    HandingOver {
        /// The target of the transfer.
        to: MemberId,
    },
    /// This leader transfers its leadership to a member with a higher priority.
    Yielding {
        /// The target of the transfer.
        to: MemberId,
    },
    /// This leader transfers its leadership or steps down, because it cannot do its work.
    GivingUp(Trouble),
    /// A segment of the log is corrupt. It is removed once the state is synced beyond it.
    LogDamaged(SegmentId),
    /// This member compacts up to that revision, according to its retention settings or for lack of memory.
    Compacting(Revision),
    /// A request was rejected because of the quota, and the NOSPACE alarm is being raised.
    QuotaExceeded {
        /// The size that counts against the quota.
        stored_bytes: u64,
        /// See [`super::MemberSettings::quota_bytes`].
        quota_bytes: u64,
    },
    /// This leader raises the NOSPACE alarm because no quorum has room, or clears that alarm.
    DiskAlarm {
        /// Whether the alarm is raised.
        active: bool,
        /// The member that the alarm names.
        member: MemberId,
    },
    /// The disk of this member has reached its reserve, or the consequence has changed. `None`: it has room again.
    DiskShortage(Option<DiskShortage>),
    /// Whether the disk is so full that this member keeps new rows in memory.
    DiskExhausted(bool),
    /// The cluster uses this feature level from now on.
    FeatureLevelReached(FeatureLevel),
}

/// Inputs of the state half.
#[derive(Clone, Debug)]
pub enum StateInput<R: StateReader> {
    /// A [`LogEffect::State`] of the other half.
    Log(ToStateHalf),
    /// The result of a [`StateEffect::Store`].
    Store(StoreDone<R>),
    /// The result of a [`StateEffect::ReadChunk`].
    ChunkRead(ChunkRead),
    /// [`super::StateHalf::deadline`] may have passed. Waking too early is harmless.
    Wake,
}

/// Progress of the state store's thread.
#[derive(Clone, Debug)]
pub enum StoreDone<R: StateReader> {
    /// Batches are stored, but not synced.
    Persisted {
        /// The newest of these batches.
        number: BatchNumber,
        /// Sees all batches through `number`.
        reader: R,
    },
    /// Garbage was deleted.
    Cleaned {
        /// Unlike earlier readers, it does not keep this garbage on disk.
        reader: R,
    },
    /// Batches through this one are on stable storage.
    Synced(BatchNumber),
    /// The directory for a state to be received exists.
    StateBegun {
        /// Sees its content, which may come from an interrupted transfer.
        reader: R,
    },
    /// Rows of a state being received are stored, or synced.
    StateStored {
        /// Sees the rows received so far.
        reader: R,
    },
    /// A state being received could not be stored. The current state is intact.
    StateFailed(String),
    /// The received state is now the current one. Earlier reports were about the previous one.
    Switched,
    /// The current state cannot be written, so the process must end.
    Failed(String),
}

/// Effects of the state half, grouped by the component that carries them out. They are to be carried out in
/// order.
#[derive(Clone, Debug)]
pub enum StateEffect<R: StateReader> {
    /// Work for the state store's thread.
    Store(StoreWork),
    /// The newest state for readers and watch hubs.
    Publish(Arc<View<R>>),
    /// The only reply to that request.
    Reply(LocalRequestId, Result<MemberReply, RequestError>, Timeline),
    /// Pass this to the other half as [`LogInput::State`].
    Log(ToLogHalf),
    /// Read on a thread that may block, and return the chunk.
    ReadChunk(ReadChunk<R>),
    /// Log and count this step of a transfer.
    Snapshot(SnapshotEvent),
    /// Log and count this result of a comparison.
    Digest(DigestEvent),
    /// End the process, for this reason.
    Fatal(String),
}

/// Work for the state store's thread, in order.
#[derive(Clone, Debug)]
pub enum StoreWork {
    /// Write a batch atomically, without a sync.
    Persist {
        /// `Persisted` and `Synced` report this number.
        number: BatchNumber,
        /// The rows since the previous batch.
        batch: WriteBatch,
        /// The last entry whose changes the batch has.
        applied: LogId,
        /// The WAL write that made the batch's entries durable. The host asserts that this write is durable.
        after: WriteNumber,
    },
    /// Sync, and report the newest batch covered.
    Sync,
    /// Delete garbage permanently, if that is worth the work. Later work need not wait for this. `Cleaned`
    /// follows whenever some is deleted.
    Clean(Cleaning),
    /// Open or create the directory of a state to be received. `StateBegun` follows.
    BeginState {
        /// The number of the state's directory.
        state: StateNumber,
        /// Whether to empty the directory first.
        anew: bool,
    },
    /// Write rows there atomically, without a sync. `StateStored` follows.
    StoreRows {
        /// The number of the state's directory.
        state: StateNumber,
        /// Rows of the snapshot.
        batch: WriteBatch,
    },
    /// Sync the whole directory, including file names. `StateStored` follows.
    SyncState {
        /// The number of the state's directory.
        state: StateNumber,
    },
    /// Use that state for everything from now on. The previous one is removed once nobody reads it.
    /// `Switched` follows.
    SwitchState {
        /// The number of the state's directory.
        state: StateNumber,
    },
    /// Remove that state. Needs no report.
    DropState {
        /// The number of the state's directory.
        state: StateNumber,
    },
}

/// Messages from the state half to the log half. Apart from messages about snapshots, a flush emits each at
/// most once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ToLogHalf {
    /// A new state is published.
    Applied {
        /// The last entry that it has applied.
        index: LogIndex,
        /// Its newest revision.
        revision: Revision,
        /// The compact revision.
        compacted: Revision,
        /// Its size, for the quota and the reserves.
        size: StateSize,
        /// The NOSPACE alarms in it.
        alarms: SpaceAlarms,
    },
    /// Changes of leases since the last such message, in order. Comes before the `Applied` that covers them.
    Leases(Vec<LeaseChange>),
    /// A member has started for the first time or was removed. Comes before the `Applied` that covers it.
    Members(MemberHistory),
    /// This member does not need the log through this index for a restart.
    Synced(LogIndex),
    /// When the next node of the v2 tree expires, in cluster time.
    V2End(Option<WallMs>),
    /// When the period of a quota must begin or end, in cluster time.
    QuotaTick(Option<WallMs>),
    /// A message for another member, to be sent in the current term.
    Send {
        /// The other side of the transfer.
        to: MemberId,
        /// The log half adds the envelope.
        message: SnapshotMessage,
    },
    /// The snapshot transfer to that member has ended.
    SnapshotEnded(MemberId),
    /// A message for every other member.
    Digest(DigestMessage),
    /// This member's state has diverged, so it needs the state of another member.
    AskForState {
        /// A log from this entry on must be applicable to that state.
        first: LogIndex,
    },
    /// No quorum agrees on a state: raise the CORRUPT alarm.
    Undecided,
    /// That member has offered a state that lacks a committed entry.
    OutdatedLeader(MemberId),
    /// The answer to [`ToStateHalf::ShowHistory`].
    History(Outline),
    /// The cluster's feature level or the due announcement has changed.
    FeatureLevel {
        /// The level that the cluster uses.
        cluster: FeatureLevel,
        /// The announcement that this member must propose, if any.
        due: Option<LevelAnnouncement>,
    },
    /// A snapshot was received completely and is synced. The answer is `Install` or `NotInstalled`.
    Installable(Box<Installable>),
    /// This snapshot was received and dropped, because its index does not fit into the memory.
    Oversized(Box<Snapshot>),
}

/// The raised NOSPACE alarms, as one member sees them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SpaceAlarms {
    /// This member has [`crate::command::AlarmKind::NoSpace`].
    pub own_quota: bool,
    /// Any member has that alarm.
    pub any_quota: bool,
    /// A member with [`crate::command::AlarmKind::DiskFull`].
    pub disk: Option<MemberId>,
}
