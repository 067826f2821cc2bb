//! Simulated clients, and their sessions with members.

pub mod chunks;
pub mod compactions;
pub mod convert;
pub mod coverage;
pub mod locks;
pub mod requests;
pub mod script;
pub mod sessions;
pub mod v2;
pub mod watches;
pub mod workload;
