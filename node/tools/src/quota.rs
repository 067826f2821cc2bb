//! `quorate quota`: sets, removes and lists the limits of prefixes.

use crate::{
    client::{Client, call::rpc},
    failure::Failure,
    output::{self, Format, Outcome, print, print_line, table},
};
use anyhow::{Result, anyhow, ensure};
use clap::{ArgGroup, Subcommand};
use quorate_node::quota::Limits;
use quorate_web::{
    QuotaRow, Share,
    proto::quoratepb::{ListQuotasRequest, Quota, QuotaUsage, quotas_client::QuotasClient},
    size_text,
};
use std::{ffi::OsString, os::unix::ffi::OsStrExt as _, process::ExitCode};

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Replace all limits of a prefix
    #[command(group(ArgGroup::new("limits").required(true).multiple(true)))]
    Set {
        /// The beginning of the keys. The empty prefix matches all keys
        prefix: OsString,
        /// Bytes of the existing keys and values, such as 100MiB
        #[arg(long, value_name = "SIZE", group = "limits")]
        bytes: Option<String>,
        /// Number of keys. Also limits the leases of each user of the prefix
        #[arg(long, value_name = "COUNT", group = "limits")]
        keys: Option<u64>,
        /// Bytes that puts may write in a period, such as 10MiB/1m. Bounds the history
        #[arg(long, value_name = "SIZE/PERIOD", group = "limits")]
        written: Option<String>,
    },
    /// Remove all limits of a prefix. Its keys stay
    Delete {
        /// The prefix, exactly as it was set
        prefix: OsString,
    },
    /// Print the quotas with their use
    List {
        /// Output format
        #[arg(long, short, value_name = "FORMAT", default_value = "table", value_enum)]
        write_out: Format,
    },
}

pub async fn run(client: &Client, request: Request) -> Outcome {
    match request {
        Request::Set { prefix, bytes, keys, written } => {
            set(client, Limits { bytes, keys, written }.of_prefix(prefix.as_bytes())?).await?;
            print_line(format_args!("The quota of {prefix:?} is set."))?;
        }
        Request::Delete { prefix } => {
            let listed = list(client).await?;
            // The list has only the caller's own prefixes, so a missing permission is reported first.
            set(client, Limits::default().of_prefix(prefix.as_bytes())?).await?;
            let mut known = listed.iter().filter_map(|usage| usage.quota.as_ref());
            ensure!(
                known.any(|quota| quota.prefix == prefix.as_bytes()),
                "the prefix {prefix:?} has no quota: see `quorate quota list`"
            );
            print_line(format_args!("The quota of {prefix:?} is removed."))?;
        }
        Request::List { write_out } => {
            let listed = list(client).await?;
            let rows: Vec<QuotaRow> = listed.into_iter().map(Into::into).collect();
            print(&match write_out {
                Format::Json => output::json(&rows)?,
                Format::Yaml => output::yaml(&rows)?,
                Format::Table if rows.is_empty() => {
                    "No prefix that you may read or write has a quota.\n".into()
                }
                Format::Table => text(&rows),
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn list(client: &Client) -> Result<Vec<QuotaUsage>> {
    Ok(rpc!(client, Read, QuotasClient::list, ListQuotasRequest {}).map_err(explained)?.quotas)
}

pub async fn set(client: &Client, quota: Quota) -> Result<()> {
    rpc!(client, Write, QuotasClient::set, quota).map(drop).map_err(explained)
}

fn explained(failure: Failure) -> anyhow::Error {
    if failure.message.contains("unknown service quoratepb.Quotas") {
        return anyhow!(
            "this member has no quotas for prefixes: it runs etcd, or an earlier release of Quorate"
        );
    }
    failure.into()
}

/// A table with a row for each quota.
pub fn text(rows: &[QuotaRow]) -> String {
    let cell = |Share { used, limit }, text: fn(u64) -> String| match limit {
        Some(limit) => format!("{} of {}", text(used), text(limit)),
        None => text(used),
    };
    let row = |row: &QuotaRow| {
        let written =
            row.written.limit.map(|_| format!("{} in {} s", cell(row.written, size_text), row.period_s));
        vec![
            format!("\"{}\"", row.prefix),
            cell(row.bytes, size_text),
            cell(row.keys, |keys| keys.to_string()),
            written.unwrap_or_else(|| "-".into()),
        ]
    };
    table(&["PREFIX", "BYTES", "KEYS", "WRITTEN"], rows.iter().map(row))
}
