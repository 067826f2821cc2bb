//! Shared by the suites.
//!
//! - Servers: [`server::TestServer`] is a cluster with an API client for each member. [`process`] starts and
//!   kills its processes, [`network`] partitions them, [`dns`] gives them names, [`collector`] receives their
//!   spans, [`programs`] builds or finds their binaries, [`memory_limit`] limits their memory,
//!   [`files`] copies and damages their data.
//! - Requests: [`client`] sends them, [`message`] constructs them, [`stream`] reads watches.
//! - Load: [`run::Run`] is a cluster under load. [`load`] contains the clients, [`recorder`] records their
//!   operations, and [`witness`] reads the order of these operations from the Raft logs for the checker.
//!   [`verifier`] exports both for an independent check.
//! - Speed: [`closed_loop`] sends as fast as the server responds, [`open_loop`] writes at a constant rate.
//!   Both use the cheap connections of [`generator`].
//! - Results: [`checks`] runs the checks of a suite in parallel and prints a line for each.

pub mod authority;
pub mod checks;
pub mod client;
pub mod closed_loop;
pub mod collector;
pub mod dns;
pub mod files;
pub mod generator;
pub mod load;
pub mod memory_limit;
pub mod message;
pub mod network;
pub mod open_loop;
pub mod process;
pub mod programs;
pub mod random;
pub mod recorder;
pub mod run;
pub mod sealed_log;
pub mod server;
pub mod small_disk;
pub mod statistics;
pub mod stream;
pub mod verifier;
pub mod wire;
pub mod witness;
