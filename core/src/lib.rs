//! Quorate's decisions: Raft, multi-version key-values, watches and the format of the write-ahead log, as
//! pure actors.
//!
//! The crate is `no_std`, so no code here can use a clock, socket, file, thread or global randomness. Time
//! and randomness are arguments, effects are data, and a host carries the effects out. The simulator hosts
//! the same actors as production.
//!
//! ```text
//! client ─> web ─ request ─> LogHalf ── Wal ──> WAL
//!                             │  ^ └─ Send ─> other members
//!                 ToStateHalf v  │ ToLogHalf
//!                            StateHalf ─ Answer, Publish(View) ─> web, watch hubs
//!                                └─ Store ─> state store, written behind
//! LogHalf = Consensus and clients' requests; StateHalf = Machine and its answers: see [`member`]
//! ```
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::float_arithmetic)]
#![warn(missing_docs, clippy::missing_errors_doc)]

extern crate alloc;

/// Like `debug_assert!`, but a release build of the simulator checks it, too.
macro_rules! test_assert {
    ($($arguments:tt)+) => {
        if cfg!(any(debug_assertions, feature = "test-hooks")) {
            assert!($($arguments)+);
        }
    };
}

/// A threshold that no guarantee depends on, such as the size of a batch: `knob!(NAME, SMALL)` is the constant `NAME`.
/// Only in some runs of the simulator, it is `SMALL`, so that their few keys cross the threshold, too.
#[cfg(not(feature = "test-hooks"))]
#[macro_export]
macro_rules! knob {
    ($name:ident, $small:expr) => {
        $name
    };
}

/// A threshold that is `$small` in some runs of the simulator, and otherwise the constant `$name`.
#[cfg(feature = "test-hooks")]
#[macro_export]
macro_rules! knob {
    ($name:ident, $small:expr) => {
        if $crate::knobs::is_small(const { $crate::knobs::bit(stringify!($name)) }) { $small } else { $name }
    };
}

#[cfg(feature = "test-hooks")]
pub use quorate_knobs as knobs;

pub mod cluster;
pub mod command;
pub mod consensus;
pub mod history;
pub mod kv;
pub mod machine;
pub mod member;
pub mod storage;
pub mod types;
pub mod v2;
pub mod wal;
pub mod watch;

/// Lists constants with their paths: `module => NAME NAME;`.
#[macro_export]
macro_rules! named_constants {
    ($($module:path => $($name:ident)+;)+) => {
        &[$($((concat!(stringify!($module), "::", stringify!($name)), {
            use $module as module;
            &module::$name
        }),)+)+]
    };
}

/// The constants of this package from which docs/reference/limits.md gets its values.
pub const LIMIT_CONSTANTS: &[(&str, &dyn core::fmt::Debug)] = named_constants! {
    crate::cluster::admission => MEMBERS_SEEN_MAX MEMBER_CONNECTIONS_MAX;
    crate::cluster::admission::addresses => HELLO_URLS_MAX;
    crate::cluster::auto_join => REPLACEMENTS_MAX REPLACEMENTS_PERIOD REPLACEMENT_PAUSE REPLACEMENT_PAUSE_MAX;
    crate::cluster::auto_join::applicant => CALLERS_MAX;
    crate::cluster::lineage => FORKS_MAX;
    crate::history => BEGINS_MAX;
    crate::kv::browse => PAGE_ENTRIES_MAX PAGE_KEY_BYTES;
    crate::kv::browse::search => SLICE_BYTES;
    crate::kv::mvcc::deletion => PIECE_KEYS_MAX;
    crate::kv::mvcc::index_log => SORTED_BYTES_MAX;
    crate::kv::mvcc::txn => APPLY_READ_BYTES;
    crate::kv::quota => PERIOD_MAX_S;
    crate::command => COMMAND_BYTES COMMAND_KEYS_MAX LEASE_TTL_MAX_S TXN_DEPTH_MAX;
    crate::consensus::durability => OUTSTANDING_WRITES_MAX WAITING_MESSAGES_MAX;
    crate::consensus::proposal => PENDING_TIMEOUTS_MAX;
    crate::consensus::read_index => READS_PER_MESSAGE;
    crate::consensus::reconfiguration => CHANGES_WAITING_MAX JOINING_MAX;
    crate::consensus::senders => AHEAD_MAX;
    crate::cluster::joining => JOIN_TIMEOUT;
    crate::machine::compaction_hashes => KEPT_MAX PENDING_MAX;
    crate::machine::earlier => SHORT_SWEEPS_MAX SWEEP_INTERVAL;
    crate::member::agreement => KEPT_MAX;
    crate::member::auto_compaction => SEEN_MAX;
    crate::member::disk => EXHAUSTED_BYTES RESERVE_BYTES RESERVE_BYTES_MIN;
    crate::member::next_deadline => LOOKED_AT_PER_MS;
    crate::member::pace => IDLE_SLICES;
    crate::member::v2_expiry => PAUSE;
    crate::v2::event => HISTORY_BYTES HISTORY_EVENTS;
    crate::v2::path => DEPTH_MAX PATH_BYTES_MAX;
    crate::v2::request => EXPIRED_MAX;
};

#[cfg(test)]
extern crate self as quorate_core;

/// The sources of `quorate-testkit`. Unit tests cannot use that package: it is built on another build of this
/// crate, with other types.
#[cfg(test)]
#[path = "../testkit/src"]
pub mod testkit {
    pub mod memory;
    pub mod v2_model;

    pub use memory::MemoryStore;
}
