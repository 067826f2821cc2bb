//! Tests with real members that need much time or data, but no other programs: `cargo test --test slow`.

mod backup;
mod check;
mod flag_change;
mod heavy_requests;
mod hostile;
mod leaks;
mod leases;
mod long_life;
mod membership;
mod power;
mod scenarios;
mod service;
mod slow_disks;
mod snapshots;
mod syncs;
mod tracing;
mod watch;
