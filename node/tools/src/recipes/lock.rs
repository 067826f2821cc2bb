//! `quorate lock`: runs a command while holding a lock.

use super::lock_queue::{LockRequest, hold};
use crate::{client::Client, output::Outcome};
use clap::Args;
use std::ffi::OsString;

const HELP: &str = "Locks are shared with `etcdctl lock`: both commands wait in the same queue. If this \
     process is killed, its command continues without the lock: reject outdated fencing tokens where the \
     command writes.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct Options {
    /// Name of the lock
    name: String,
    /// Seconds until the lock is released if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    /// Command to run while holding the lock. The environment variable QUORATE_FENCING_TOKEN has a number
    /// that increases with every holder. Without a command, the lock is held until this process ends
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub async fn run(client: &Client, Options { name, ttl, command }: Options) -> Outcome {
    hold(client, &LockRequest { name: &name, value: "", ttl_s: ttl, command: &command }).await
}
