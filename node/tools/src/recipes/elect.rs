//! `quorate elect`: runs a command on one of several candidates.

use super::lock_queue::{LockRequest, Show, hold};
use crate::{
    client::{Client, requests::below, watch::changed},
    output::{Outcome, print_line},
};
use clap::Args;
use quorate_web::proto::etcdserverpb::{
    RangeRequest, RangeResponse,
    range_request::{SortOrder, SortTarget},
};
use std::ffi::OsString;
use tonic::Code;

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
    /// Command to run when elected. The environment variable QUORATE_FENCING_TOKEN has a number that
    /// increases with every leader. Without a command, this process stays elected until it ends
    #[arg(last = true, requires = "value")]
    command: Vec<OsString>,
}

pub async fn run(client: &Client, Options { name, value, ttl, command }: Options) -> Outcome {
    match value {
        Some(value) => {
            hold(
                client,
                &LockRequest {
                    name: &name,
                    value: &value,
                    prints_key: false,
                    ttl_s: ttl,
                    command: &command,
                    follows_etcdctl: false,
                },
            )
            .await
        }
        None => observe(client, &name, None).await,
    }
}

/// Prints each leader. A leader that was elected only briefly may be missing.
pub async fn observe(client: &Client, name: &str, show: Show<'_>) -> Outcome {
    let all = below(&format!("{name}/"));
    let first = RangeRequest {
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        limit: 1,
        ..all.clone()
    };
    let mut last_revision = 0;
    loop {
        let found = client.range(&first).await?;
        if let Some(leader) = found.kvs.first()
            && std::mem::replace(&mut last_revision, leader.mod_revision) != leader.mod_revision
        {
            match show {
                Some(show) => show(&RangeResponse { more: false, count: 0, ..found.clone() })?,
                None => print_line(String::from_utf8_lossy(&leader.value))?,
            }
        }
        match changed(client, &all, found.header.unwrap_or_default().revision + 1).await {
            Err(status) if status.code() != Code::Aborted => return Err(status.into()),
            _ => {}
        }
    }
}
