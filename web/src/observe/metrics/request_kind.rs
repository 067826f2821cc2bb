//! Kinds of requests, as etcd labels them in metrics and logs.

use quorate_core::command::Command;

/// The `Debug` text of each kind is etcd's name for it, if etcd has the kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the variants are the labels of etcd's metrics")]
pub enum RequestKind {
    Range,
    ReadonlyTxn,
    Put,
    DeleteRange,
    Txn,
    Compaction,
    Alarm,
    ClusterMemberAttrSet,
    LeaseGrant,
    LeaseRevoke,
    LeaseCheckpoint,
    // Kinds that etcd 3.7 does not have. They are only logged.
    V2Read,
    V2Write,
    Auth,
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
            | Command::AnnounceLevel(_)
            | Command::BumpRevision(_)
            | Command::Lineage(_)
            | Command::Import(_) => Self::Internal,
            Command::LeaseGrant(_) => Self::LeaseGrant,
            // In etcd, the leader revokes expired leases.
            Command::LeaseRevoke(_) | Command::LeaseExpire(_) => Self::LeaseRevoke,
            Command::LeaseCheckpoint(_) => Self::LeaseCheckpoint,
        }
    }
}
