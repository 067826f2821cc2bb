//! The harness for tests with real members. `tests/README.md` shows how to write such a test.
//!
//! - [`cluster::Cluster`] starts [`member::Member`]s of Quorate or etcd. Each is a [`process::Process`] with
//!   a [`client::Client`].
//! - [`wait::eventually`] waits for a condition.
//! - [`load`] repeats an operation. [`history`] is a load whose operations are recorded and checked.
//! - [`fixture`], [`secured`], [`users`], [`content`] and [`backup`] prepare a cluster for several topics.

pub mod authority;
pub mod backup;
pub mod client;
pub mod cluster;
pub mod content;
pub mod demand;
pub mod files;
pub mod fixture;
pub mod history;
pub mod load;
pub mod member;
pub mod memory_limit;
pub mod message;
pub mod namespace;
pub mod network;
#[path = "../../core/tests/support/pages.rs"]
pub mod pages;
pub mod ports;
pub mod process;
pub mod programs;
pub mod random;
pub mod secured;
pub mod shadow;
pub mod slow_disk;
pub mod statistics;
pub mod usage;
pub mod users;
pub mod wait;
pub mod watcher;
pub mod wire;

use anyhow::{Context as _, Result};

/// The names that most tests need.
pub mod prelude {
    pub use crate::{
        assert_contains,
        client::{Client, assert_rejected},
        cluster::{Cluster, Server},
        history::{History, Mix},
        load::{self, Load, Pace},
        member::Member,
        message,
        ports::free_address,
        process::Process,
        programs, sized,
        wait::{PATIENCE, eventually, eventually_within},
    };
    pub use anyhow::{Context as _, Result, anyhow, bail, ensure};
    pub use quorate_web::proto::etcdserverpb::*;
    pub use std::time::{Duration, Instant};
    pub use tonic::{Code, Status};
}

/// Chooses a size or a count: `long` if the variable `QUORATE_LONG` is set, else `short`.
pub fn sized<T>(short: T, long: T) -> T {
    if std::env::var_os("QUORATE_LONG").is_some() { long } else { short }
}

/// The number in an environment variable, or `None` if the variable is not set.
pub fn variable(name: &str) -> Result<Option<u64>> {
    let parsed = std::env::var(name).ok().map(|text| text.parse());
    parsed.transpose().with_context(|| format!("{name} must be a number"))
}

/// The seed for the random choices of a test: the variable `QUORATE_SEED`, or 1. Panics if it is no number.
pub fn seed() -> u64 {
    variable("QUORATE_SEED").expect("a seed").unwrap_or(1)
}

/// Panics unless the text contains every part.
#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is missing in: {text}");
    }
}
