//! Simulated members: hosts with disks and clocks that run the production actors.
//!
//! A member knows no client, check or fault. It emits an [`event::Event`] for everything that it does.

pub mod applying;
pub mod backup;
pub mod bucket;
pub mod connections;
pub mod damage;
pub mod disk_thread;
pub mod event;
pub mod files;
pub mod flags;
pub mod handshake;
pub mod hardware;
pub mod host;
pub mod hosts;
pub mod inquiry;
pub mod joining;
pub mod members;
pub mod memory;
pub mod messages;
pub mod process;
pub mod readiness;
pub mod refusal;
pub mod start;
pub mod stop;
pub mod store;
pub mod store_thread;
pub mod timer;
pub mod volume;
pub mod world;
