//! Tests with real members that need much time or data, but no other programs: `cargo test --test slow`.

mod check;
mod hostile;
mod service;
mod tracing;
mod backup;
mod scenarios;
mod flag_change;
mod heavy_requests;
mod leases;
mod membership;
mod power;
mod snapshots;
mod upgrade;
mod watch;
