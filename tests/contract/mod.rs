//! Claims that hold on etcd 3.7.5 and on Quorate. The test program `members` checks them on Quorate, and
//! `heavy` on etcd: each defines [`crate::SERVER`]. `tests/contract.md` lists the claims for every part of
//! the API.

mod auth;
mod clocks;
mod cluster;
mod compaction;
mod contention;
mod http;
mod kv;
mod lease;
mod maintenance;
mod metrics;
mod tls;
mod tokens;
mod transport;
mod txn;
mod watch;
mod websocket;

use harness::prelude::*;
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

/// Starts a cluster of the server under test, with additional flags.
async fn start(size: usize, flags: &[&str]) -> Result<Cluster> {
    Cluster::start(crate::SERVER, size, &[&["--unsafe-no-fsync", "--bcrypt-cost=4"], flags].concat()).await
}

/// Starts a cluster of one member.
async fn single() -> Result<Cluster> {
    start(1, &[]).await
}

#[track_caller]
fn assert_invalid<T: Debug>(response: Result<T, Status>, text: &str) {
    assert_rejected(response, Code::InvalidArgument, text);
}

#[track_caller]
fn assert_unmet<T: Debug>(response: Result<T, Status>, text: &str) {
    assert_rejected(response, Code::FailedPrecondition, text);
}

/// A section of `parts.yaml`.
pub fn section<T: DeserializeOwned>(name: &str) -> Result<T> {
    let mut sections: serde_json::Value = serde_saphyr::from_str(include_str!("parts.yaml"))?;
    serde_json::from_value(sections[name].take()).with_context(|| format!("section {name} of parts.yaml"))
}

/// All parts in a section of `parts.yaml`.
pub fn listed(name: &str) -> Result<BTreeSet<String>> {
    Ok(section::<BTreeMap<String, Vec<String>>>(name)?.into_values().flatten().collect())
}
