//! `quorate elect`: runs a command on one of several candidates.

use super::{
    owner::{Tenure, Wait, hold},
    print_value, seconds,
};
use crate::output::Outcome;
use anyhow::Result;
use clap::Args;
use quorate_client::{Client, Election, KeyValue};
use std::ffi::OsString;

#[derive(Args, Debug)]
#[command(after_help = "Elections are shared with `etcdctl elect`, and with locks of the same name: \
                        all wait in one queue.")]
pub struct Options {
    /// Name of the election
    name: String,
    /// Value to publish while elected, such as an address. Without a value, print the current leader's value
    /// whenever it changes
    value: Option<String>,
    /// Seconds until the next candidate is elected if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    #[command(flatten)]
    wait: Wait,
    /// Command to run when elected. The environment variable QUORATE_FENCING_TOKEN has a number that
    /// increases with every leader. Without a command, this process stays elected until it ends
    #[arg(last = true, requires = "value")]
    command: Vec<OsString>,
}

pub async fn run(client: &Client, Options { name, value, ttl, wait, command }: Options) -> Outcome {
    let Some(value) = value else {
        return observe(client.election(&name), async |leader| Ok(print_value(&leader.value)?)).await;
    };
    let show = async |key: &str| {
        let key = format!("{}{key}", client.prefix());
        anyhow::Ok(print_value(if value.is_empty() { key.as_bytes() } else { value.as_bytes() })?)
    };
    let tenure = Tenure { command: &command, wait: &wait, follows_etcdctl: false };
    hold(client, &client.lock(&name).ttl(seconds(ttl)).value(&value), tenure, show).await
}

/// Shows each leader. A leader that was elected only briefly may be missing.
pub async fn observe(election: Election, show: impl AsyncFn(KeyValue) -> Result<()>) -> Outcome {
    let mut observer = election.observe().await?;
    loop {
        Box::pin(show(observer.next().await?)).await?;
    }
}
