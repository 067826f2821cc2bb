//! Tests that the gate does not run: `cargo test --test heavy`. They compile large programs of other projects,
//! need the machine for themselves, or test only etcd. They need the same programs as `external`.

#[path = "../external/browser.rs"]
mod browser;
mod check_perf;
mod earlier_programs;
mod examples;
mod firefox;
mod kubernetes;
mod rust_client;
mod shadowed;
mod shapes;
mod switch;
mod upgrade;

// These claims run on etcd here. A failure is a false claim.
#[path = "../contract/mod.rs"]
mod contract;

/// The server on which the claims of the contract are checked.
const SERVER: harness::cluster::Server = harness::cluster::Server::Etcd;
