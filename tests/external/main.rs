//! Tests that need other people's programs or root: `cargo test --test external`. A test fails if something
//! that it needs is missing.

mod backup;
mod clients;
mod compare;
mod console;
mod damage;
mod deployments;
mod differential;
mod discovery;
mod earlier_data;
mod etcdctl;
mod examples;
mod hostile;
mod launchers;
mod migrate;
mod mixed_load;
mod operators;
mod partitions;
mod recovery;
mod switch;
mod tls;
mod tracing;
mod v2;
mod verifier;

// These claims run on etcd here. A failure is a false claim, or a false alarm of the checker.
#[path = "../members/chaos.rs"]
mod chaos;
#[path = "../contract/mod.rs"]
mod contract;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Etcd;
