//! Tests with real members that need nothing but Rust and a C compiler. `cargo test` runs them.

mod access;
mod auto_join;
mod backup;
mod bundle;
mod client_commands;
#[path = "../contract/mod.rs"]
mod contract;
mod contract_page;
mod encryption;
mod hostile;
mod leader_changes;
mod logs;
mod member_certificates;
mod old_disks;
mod peer_port;
mod process;
mod quotas;
mod secured;
mod start;
mod users_file;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Quorate;
