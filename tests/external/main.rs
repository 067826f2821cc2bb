//! Tests that need other people's programs or root: `cargo test --test external`. A test fails if something
//! that it needs is missing.

mod clients;
mod console;
#[path = "../contract/mod.rs"]
mod contract;
mod examples;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Etcd;
