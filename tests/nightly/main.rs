//! Tests that take too long for each commit even in their short form, mostly because they build other
//! people's programs: `cargo test --test nightly`. They need the same programs as `external`.

mod check_perf;
mod control_plane;
mod examples;
mod kubernetes;
mod rust_client;
mod switch;
