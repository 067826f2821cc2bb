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

extern crate alloc;

pub mod backup;
pub mod cluster;
pub mod command;
pub mod consensus;
pub mod kv;
pub mod machine;
pub mod member;
pub mod storage;
pub mod types;
pub mod v2;
pub mod wal;
pub mod watch;

/// Makes the compiler generate the generic actors for the store in memory once, in this crate. Otherwise each test
/// program generates them again.
#[cfg(all(feature = "memory-store", not(test)))]
#[doc(hidden)]
#[inline(never)]
#[must_use]
pub fn generic_actors() -> [*const (); 5] {
    use {machine::Machine, member::StateHalf, storage::MemoryStore, watch::Hub};
    [
        Machine::<MemoryStore>::open as _,
        StateHalf::<MemoryStore>::step as _,
        StateHalf::<MemoryStore>::flush as _,
        Hub::<MemoryStore>::step as _,
        Hub::<MemoryStore>::flush as _,
    ]
}
