//! Tests with real members that need much time or data, but no other programs: `cargo test --test slow`.

mod check;
mod hostile;
mod service;
mod tracing;
mod backup;
mod scenarios;
