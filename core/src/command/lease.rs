//! Commands about leases, from clients and from the leader's lease clock.

use crate::types::{LeaseId, LogIndex, Term};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The maximum TTL in seconds, as in etcd: about 285 years.
pub const LEASE_TTL_MAX_S: i64 = 9_000_000_000;

/// Creates a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// Never 0: if a client asks for any id, one is chosen before proposing.
    pub lease: LeaseId,
    /// Between 1 and [`LEASE_TTL_MAX_S`].
    pub ttl_s: i64,
}

/// Deletes a lease and its keys, in one revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseRevoke {
    /// The command fails if this lease does not exist.
    pub lease: LeaseId,
}

/// The leader of `term` found that a lease has expired. Ignored if the entry is of another term or the lease
/// was granted again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseExpire {
    /// The command is ignored if this lease has already ended.
    pub lease: LeaseId,
    /// The log entry that granted the lease.
    pub granted: LogIndex,
    /// The term of the leader whose clock has run out.
    pub term: Term,
}

/// The leader of `term` saves the remaining time of long leases. Ignored under the same conditions as
/// [`LeaseExpire`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseCheckpoint {
    /// The term of the leader whose clock has measured the times.
    pub term: Term,
    /// At most [`crate::kv::lease::LeaseLimits::checkpoint_leases`].
    pub leases: Vec<Checkpointed>,
}

/// The remaining time of one lease in a [`LeaseCheckpoint`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checkpointed {
    /// Skipped if this lease has already ended.
    pub lease: LeaseId,
    /// The log entry that granted the lease.
    pub granted: LogIndex,
    /// Remaining seconds. `None` clears the checkpoint before a renewal.
    pub remaining_s: Option<i64>,
}
