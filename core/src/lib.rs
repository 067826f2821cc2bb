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
