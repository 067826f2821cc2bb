//! Simulated clients, and their sessions with members.

pub mod chunked;
pub mod chunks;
pub mod compactions;
pub mod convert;
pub mod coverage;
pub mod frontend;
pub mod locks;
pub mod requests;
pub mod responses;
pub mod script;
pub mod sessions;
pub mod v2;
pub mod v2_frontend;
pub mod watches;
pub mod workload;
