//! Tests with real members that need nothing but Rust and a C compiler. `cargo test` runs them.

mod chaos;
mod client_commands;
#[path = "../contract/mod.rs"]
mod contract;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Quorate;
