//! Leases: a client's keys are deleted when its lease expires, unless the client renews the lease in time.
//!
//! The id, TTL and keys of a lease are replicated state, changed by log entries: see [`table`]. Only the
//! leader's [`clock`] knows the remaining time. The two are connected through the log:
//!
//! ```text
//!            leader's log half                              every state half
//!  KeepAlive ─> a read round ─> the clock renews the lease
//!               a lease expires ──── Expire ────── log ───> delete the lease and its keys, in one revision
//!               every interval ───── Checkpoint ── log ───> store the remaining time for the next leader
//!               the clock's table <──────────────────────── LeaseChange, for each applied change
//! ```
//!
//! **No lease expires early.** A keepalive gets its reply only after two steps. First, a quorum confirms that
//! this member leads, in a read round that started after the keepalive arrived. Second, the entries about its
//! lease are applied up to that round's index. So any later leader was elected after the keepalive arrived, and every lease
//! gets its full TTL from that election on. A lease with a checkpoint gets only the remaining time of the
//! checkpoint; a renewal therefore clears the checkpoint *first*, through the log. An `Expire` entry names a
//! term and the grant that created the lease, and is valid only for these. Only the leader of that term
//! appends the entry; it is never forwarded. So a deposed leader cannot expire a lease that a later leader
//! renewed. Keepalives wait for pending log entries of their lease.
//!
//! **A slow server costs no lease.** A keepalive waits for no unrelated entry, and its lease does not expire while it
//! waits.
//!
//! **No lease expires late**, except for a delay while the cluster has no leader. Checkpoints prevent long
//! leases from starting over at each election.
//!
//! A new leader expires no lease before it has applied an entry of its own term, because only then is
//! its table of leases complete.

mod attached;
pub(crate) mod clock;
pub(crate) mod table;
mod zones;

pub use clock::{LeaseClockCounts, LeaseLimits};
pub(crate) use table::LEASE_BYTES;
pub use table::{Lease, LeaseChange, LeaseCounts};

use crate::types::LeaseId;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A request that only the leader's clock can answer. Sent between members, so variants are append-only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum LeaseCall {
    /// Renew the lease for its full TTL.
    #[display("keep lease {_0} alive")]
    KeepAlive(LeaseId),
    /// Read the remaining time, rounded down to seconds, without a renewal.
    #[display("time of lease {_0}")]
    TimeToLive(LeaseId),
}

/// The reply to a [`LeaseCall`]. Sent between members, so fields are append-only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
#[display("{remaining_s} of {ttl_s} s")]
pub struct LeaseTime {
    /// The granted time to live, in seconds.
    pub ttl_s: i64,
    /// Whole seconds until the lease expires. Equal to `ttl_s` only after a keepalive.
    pub remaining_s: i64,
}

impl fmt::Display for LeaseChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Is(id, Lease { ttl_s, remaining_s: None, .. }) => write!(f, "{id} for {ttl_s} s"),
            Self::Is(id, Lease { ttl_s, remaining_s: Some(left), .. }) => {
                write!(f, "{id} {left} of {ttl_s} s")
            }
            Self::Ended(id) => write!(f, "{id} ended"),
        }
    }
}
