//! `quorate lock`: runs a command while holding a lock.

use super::{
    owner::{Tenure, Wait, hold},
    print_value, seconds,
};
use crate::output::Outcome;
use clap::Args;
use quorate_client::Client;
use serde_json::json;
use std::{ffi::OsString, path::Path};

const HELP: &str = "Locks are shared with `etcdctl lock`: both commands wait in the same queue. The command is \
     killed if this process dies, or before the lock can expire. A paused machine can still act late: reject \
     outdated fencing tokens where the command writes.";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct Options {
    /// Name of the lock
    name: String,
    /// Seconds until the lock is released if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    #[command(flatten)]
    wait: Wait,
    /// Command to run while holding the lock. The environment variable QUORATE_FENCING_TOKEN has a number
    /// that increases with every holder. Without a command, the lock is held until this process ends
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub async fn run(client: &Client, Options { name, ttl, wait, command }: Options) -> Outcome {
    let lock = client.lock(&name).ttl(seconds(ttl)).value(describe(&command));
    let show = async |key: &str| anyhow::Ok(print_value(format!("{}{key}", client.prefix()).as_bytes())?);
    hold(client, &lock, Tenure { command: &command, wait: &wait, follows_etcdctl: false }, show).await
}

/// The value of the queue key, for the console. etcd's clients of a lock ignore it. The arguments of the command
/// are left out, because they may hold secrets.
fn describe(command: &[OsString]) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    let host = host.as_deref().map_or("an unknown host", str::trim);
    // By mistake, the first word may be a whole command line, or an assignment such as `TOKEN=x`.
    let first = command.first().map(|word| word.to_string_lossy()).unwrap_or_default();
    let program =
        first.split([' ', '\t', '\n', '=']).next().and_then(|path| Path::new(path).file_name()?.to_str());
    json!({ "quorateLock": { "host": host, "pid": std::process::id(), "command": program } }).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_names_its_program_without_arguments() {
        for first in ["/usr/bin/dump", "dump --password a/hunter2", "dump=hunter2"] {
            let value = describe(&[first.into(), "hunter2".into()]);
            assert!(value.contains(r#""command":"dump""#) && !value.contains("hunter2"), "{value}");
        }
    }
}
