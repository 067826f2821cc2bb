//! Tests that need other people's programs or root: `cargo test --test external`. A test fails if something
//! that it needs is missing.

mod backup;
mod browser;
mod clients;
mod compare;
mod config_files;
mod console;
mod control_plane;
mod damage;
mod deployments;
mod differential;
mod discovery;
mod earlier_data;
mod etcdctl;
mod examples;
mod hostile;
mod incidents;
mod launchers;
mod mixed_load;
mod operators;
mod partitions;
mod prometheus;
mod recipes;
mod recovery;
mod switch;
mod tls;
mod tracing;
mod v2;
mod verifier;
