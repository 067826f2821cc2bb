//! A whole member without I/O, in two halves that exchange only messages.
//!
//! ```text
//! clients, peers ──> LogHalf ── ToStateHalf ──> StateHalf ──> clients, watch hubs
//!                    │    ^ <── ToLogHalf ───────┘   │   ^
//!                    v    │ WalDone                  v   │ StoreDone
//!                     WAL                         state store
//! ```
//!
//! The [`LogHalf`] does what must never wait: heartbeats, votes, read rounds and the log. The [`StateHalf`]
//! does work whose cost grows with a command or with the store: it applies entries, answers from them,
//! publishes states, compacts, and writes to the state store. A host runs each half on a thread of its own,
//! carries out effects and moves bytes. All decisions are made here, and the simulator runs the same two
//! halves.
//!
//! **Each request is answered exactly once, by the half that has it.** A client's request has a
//! [`LocalRequestId`]. The log half has the request until the log decides its outcome. Then the request moves
//! to the state half, with the committed entries or with the index that a read must see, and the log half
//! forgets it. So if a request misses its deadline, only one half decides the error:
//!
//! | at its deadline, the request is | the client gets |
//! |---|---|
//! | in no log | [`RequestError::TimedOut`]; the request is withdrawn and never applied |
//! | in a leader's log, or on its way there | [`RequestError::OutcomeUnknown`] |
//! | a read | [`RequestError::TimedOut`] |
//! | committed but not yet applied | [`RequestError::OutcomeUnknown`]; the request will be applied |
//!
//! Passing requests to the state half costs one message and one thread wake-up per flush, shared by all
//! requests of that flush. A read whose index is already applied does not move: the log half answers it from
//! the newest published state.
//!
//! [`RequestError::TimedOut`]: crate::command::RequestError::TimedOut
//! [`RequestError::OutcomeUnknown`]: crate::command::RequestError::OutcomeUnknown

pub(crate) mod agreement;
pub(crate) mod auto_compaction;
pub(crate) mod disk;
mod disk_alarm;
mod display;
mod index_memory;
mod io;
mod log_half;
pub(crate) mod next_deadline;
pub(crate) mod pace;
mod reads;
mod request;
mod scrubber;
mod snapshot;
mod state_half;
pub(crate) mod v2_expiry;

pub use agreement::{AgreementLimits, DigestEvent};
pub use auto_compaction::Retention;
pub use disk::{DISK_INTERVAL, DiskSpace, FileSystem};
pub use index_memory::index_quota_bytes;
pub use io::{
    LogEffect, LogInput, MemberEvent, PendingReply, SpaceAlarms, StateEffect, StateInput, StoreDone,
    StoreWork, ToLogHalf, ToStateHalf, WalDone, WalWork,
};
pub use log_half::LogHalf;
pub use pace::PaceLimits;
pub use request::{Body, MemberReply, Request};
pub use snapshot::{ChunkRead, ReadChunk, Rows, SnapshotEvent, SnapshotLimits};
pub use state_half::{BatchLimits, StateHalf, SyncLimits};

pub use crate::types::LocalRequestId;

use crate::consensus::{self, Configuration};
use crate::kv::lease::LeaseLimits;
use crate::machine::Machine;
use crate::storage::StateReader;
use crate::types::{LogIndex, Now};
use crate::wal::Recovered;
use core::time::Duration;

/// Inputs that a host passes to a half before it calls `flush`.
pub const INPUTS_PER_FLUSH: usize = 1_024;

/// Settings of a member, beside those of its consensus actor.
#[derive(Clone, Debug)]
pub struct MemberSettings {
    /// Size of the state store above which commands that grow it are rejected. `None`: only the disk
    /// limits the size.
    pub quota_bytes: Option<u64>,
    /// The memory for [`crate::machine::StateSize::memory_bytes`], with its reserve.
    pub index_bytes: u64,
    /// Maximum time for a request; a later deadline is cut to it.
    pub request_timeout: Duration,
    /// How long a leader whose disk failed may take to transfer leadership before its process ends.
    pub disk_failure_grace: Duration,
    /// The history that auto-compaction keeps.
    pub retention: Retention,
    /// Bounds on the requests that wait in this member.
    pub limits: MemberLimits,
    /// When the state store is synced.
    pub sync: SyncLimits,
    /// How long work for other threads gathers.
    pub batch: BatchLimits,
    /// The share of time for background work.
    pub pace: PaceLimits,
    /// Checkpoints and bounds of the lease clock.
    pub leases: LeaseLimits,
    /// Sizes and timeouts of snapshot transfers.
    pub snapshot: SnapshotLimits,
    /// How the members compare their states.
    pub agreement: AgreementLimits,
}

/// Limits of the log half.
#[derive(Clone, Copy, Debug)]
pub struct MemberLimits {
    /// Requests waiting in the log half; further ones are rejected.
    pub waiting_requests: usize,
    /// Interval after which an unanswered read is sent again, under a new id.
    pub read_retry: Duration,
    /// Pause before a rejected read is sent again; it doubles up to `read_retry`.
    pub read_pause: Duration,
}

impl Default for MemberLimits {
    fn default() -> Self {
        Self {
            waiting_requests: 131_072,
            read_retry: Duration::from_millis(500),
            read_pause: Duration::from_millis(10),
        }
    }
}

impl Default for MemberSettings {
    fn default() -> Self {
        Self {
            quota_bytes: None,
            index_bytes: u64::MAX,
            request_timeout: Duration::from_secs(7),
            disk_failure_grace: Duration::from_millis(20),
            retention: Retention::default(),
            limits: MemberLimits::default(),
            sync: SyncLimits::default(),
            batch: BatchLimits::default(),
            pace: PaceLimits::default(),
            leases: LeaseLimits::default(),
            snapshot: SnapshotLimits::default(),
            agreement: AgreementLimits::default(),
        }
    }
}

/// Opens both halves from what recovery found. `bootstrap` is the configuration of a new cluster; it is used
/// until the machine has stored a configuration.
///
/// A member that joins a cluster starts with an empty log. Its `bootstrap` configuration comes from the other
/// members and lists the peers from which it accepts messages until its own log has a configuration.
///
/// If the state is lost, the machine must be new and marked as diverged ([`Machine::mark_diverged`]); another
/// member's state then replaces it.
#[must_use]
pub fn open<R: StateReader>(
    consensus: consensus::Settings,
    settings: MemberSettings,
    recovered: Recovered,
    bootstrap: Configuration,
    mut machine: Machine<R>,
    now: Now,
) -> (LogHalf, StateHalf<R>) {
    if recovered.planner.end().index > LogIndex(0) {
        machine.bootstrap(bootstrap.clone());
    }
    let stored = machine.configuration().cloned().unwrap_or(bootstrap);
    let applied = machine.applied().index;
    let before = recovered.before.index;
    let state = recovered.state;
    let mut log = LogHalf::new(
        consensus,
        settings.clone(),
        recovered,
        (stored, machine.history()),
        applied.max(before),
        machine.leases(),
        now,
    );
    if applied < before {
        assert!(
            machine.is_diverged(),
            "the log continues after {before}, but the state has applied only {applied}"
        );
        log.lose_state();
    }
    log.remember(machine.time(), machine.view().state_size());
    (log, StateHalf::new(machine, &settings, state, now))
}
