//! Kinds of requests, as etcd labels them in metrics and logs.

use quorate_core::command::Command;

/// The `Debug` text of each kind is etcd's name for it, if etcd has the kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestKind {
    /// A read of keys outside a txn.
    Range,
    /// A txn without writes, which needs no log entry.
    ReadonlyTxn,
    /// [`Command::Put`].
    Put,
    /// [`Command::DeleteRange`].
    DeleteRange,
    /// [`Command::Txn`]: a txn that may write.
    Txn,
    /// [`Command::Compact`].
    Compaction,
    /// [`Command::Alarm`].
    Alarm,
    /// [`Command::Publish`].
    ClusterMemberAttrSet,
    /// [`Command::LeaseGrant`].
    LeaseGrant,
    /// [`Command::LeaseRevoke`] and [`Command::LeaseExpire`].
    LeaseRevoke,
    /// [`Command::LeaseCheckpoint`].
    LeaseCheckpoint,
    // Kinds that etcd 3.7 does not have. They are only logged.
    /// A read of the v2 API.
    V2Read,
    /// A change of the v2 tree, or of its users and roles.
    V2Write,
    /// A change of the users or roles of the v3 API.
    Auth,
    /// A command that members propose for themselves, such as [`Command::AnnounceLevel`].
    Internal,
}

impl RequestKind {
    /// The kinds that have metrics, in the order of their discriminants.
    pub(crate) const ALL: [Self; 11] = [
        Self::Range,
        Self::ReadonlyTxn,
        Self::Put,
        Self::DeleteRange,
        Self::Txn,
        Self::Compaction,
        Self::Alarm,
        Self::ClusterMemberAttrSet,
        Self::LeaseGrant,
        Self::LeaseRevoke,
        Self::LeaseCheckpoint,
    ];

    /// Whether the request is served from a view, without an entry in the Raft log.
    #[must_use]
    pub const fn is_read(self) -> bool {
        matches!(self, Self::Range | Self::ReadonlyTxn | Self::V2Read)
    }

    pub(crate) const fn of(command: &Command) -> Self {
        match command {
            Command::Put(_) => Self::Put,
            Command::DeleteRange(_) => Self::DeleteRange,
            Command::Txn(_) => Self::Txn,
            Command::Compact(_) => Self::Compaction,
            Command::Alarm(_) => Self::Alarm,
            Command::Publish(_) => Self::ClusterMemberAttrSet,
            Command::V2(_) | Command::V2Guarded(_) => Self::V2Write,
            Command::Auth(_) => Self::Auth,
            Command::ConfirmLog(_)
            | Command::Superseded(_)
            | Command::AnnounceLevel(_)
            | Command::FinalizeUpgrade(_)
            | Command::BumpRevision(_)
            | Command::Lineage(_)
            | Command::Quota(_)
            | Command::Import(_) => Self::Internal,
            Command::LeaseGrant(_) => Self::LeaseGrant,
            // In etcd, the leader revokes expired leases.
            Command::LeaseRevoke(_) | Command::LeaseExpire(_) => Self::LeaseRevoke,
            Command::LeaseCheckpoint(_) => Self::LeaseCheckpoint,
        }
    }
}
