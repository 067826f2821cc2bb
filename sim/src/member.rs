//! Simulated members: hosts with disks and clocks that run the production actors.

pub mod connections;
pub mod disk_thread;
pub mod handshake;
pub mod host;
pub mod joining;
pub mod members;
pub mod messages;
pub mod process;
pub mod start;
pub mod store;
pub mod store_thread;
