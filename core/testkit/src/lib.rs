//! Support for tests and the simulator, which host the actors of `quorate-core` without a disk.
//!
//! [`cluster`] hosts complete members. A test of a single actor has a host of its own, made of the same parts:
//! [`Setup`], [`Agenda`], [`Stores`] and [`disk`].
//!
//! The unit tests of `quorate-core` compile some modules of this package as their own. So these modules must not
//! use paths that begin with `crate`.
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::float_arithmetic)]
#![warn(missing_docs, clippy::missing_errors_doc)]

extern crate alloc;

mod agenda;
pub mod cluster;
pub mod disk;
mod memory;
mod setup;
mod stores;
pub mod v2_model;
pub mod v2_users;

pub use agenda::Agenda;
pub use memory::{BAD_CHECKSUM, MemoryStore, READ_ERROR};
pub use setup::{Setup, peer_urls};
pub use stores::Stores;

/// Makes the compiler generate the generic actors for the store in memory once, in this crate. Otherwise each test
/// program generates them again.
#[doc(hidden)]
#[inline(never)]
#[must_use]
pub fn generic_actors() -> [*const (); 5] {
    use quorate_core::{machine::Machine, member::StateHalf, watch::Hub};
    [
        Machine::<MemoryStore>::open as _,
        StateHalf::<MemoryStore>::step as _,
        StateHalf::<MemoryStore>::flush as _,
        Hub::<MemoryStore>::step as _,
        Hub::<MemoryStore>::flush as _,
    ]
}
