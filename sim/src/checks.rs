//! Checks: invariants after every step, and the recorded history at the end of a run.

pub mod auth;
mod checker;
pub mod cluster_time;
pub mod counters;
pub mod digests;
pub mod effort;
pub mod ensure;
pub mod history;
pub mod inspection;
pub mod invariants;
pub mod latency;
pub mod leases;
pub mod liveness;
pub mod locks;
pub mod maintenance;
pub mod rebuild;
pub mod repair;
pub mod retention;
pub mod situations;
pub mod steps;
pub mod v2;
pub mod view;
