//! Tests with real members that need much time or data, but no other programs: `cargo test --test slow`.

mod scenarios;
