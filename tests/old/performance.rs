//! Suites that measure throughput and latency.

pub mod benchmark;
pub mod maintenance;
