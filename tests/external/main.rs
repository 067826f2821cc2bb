//! Tests that need other people's programs or root: `cargo test --test external`. A test fails if something
//! that it needs is missing.

mod compare;
#[path = "../contract/mod.rs"]
mod contract;
mod differential;
mod v2;
mod discovery;
mod hostile;
mod recovery;
mod tracing;
mod backup;
#[path = "../contract/mod.rs"]
mod contract;
mod deployments;
mod migrate;
mod tls;
mod clients;
mod console;
#[path = "../contract/mod.rs"]
mod contract;
mod examples;
// On etcd, a failure of these tests is a false alarm of the harness or of the checker.
#[path = "../members/chaos.rs"]
mod chaos;
#[path = "../contract/mod.rs"]
mod contract;
mod damage;
mod earlier_data;
mod partitions;
mod verifier;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Etcd;
