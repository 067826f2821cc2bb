//! The commands of etcdctl, with its arguments, output and exit codes: see docs/reference/client.md.

mod accounts;
mod alarm;
mod auth;
mod endpoint;
mod json;
mod keep;
mod keys;
mod lease;
mod member;
pub mod notation;
pub mod page;
mod perf;
pub mod program;
mod role;
mod txn;
mod user;
mod watch;

use crate::{
    client::{Connection, call::rpc},
    output::{Outcome, print_line},
};
use anyhow::Result;
use clap::Subcommand;
use page::{Page, Style};
use quorate_config::flags::ETCD_VERSION;
use quorate_web::proto::etcdserverpb::{CompactionRequest, kv_client::KvClient};
use std::{process::ExitCode, time::Duration};

/// The default of `--command-timeout` for commands that have no time limit in etcdctl.
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Subcommand, Debug)]
pub enum Command {
    /// Write a key
    Put(keys::Put),
    /// Read a key or a range of keys
    Get(keys::Get),
    /// Delete a key or a range of keys
    Del(keys::Del),
    /// Run a transaction from standard input
    Txn(txn::Options),
    /// Print changes of keys, or run a command for each
    Watch(watch::Options),
    /// Grant, renew and revoke leases, with which keys expire
    #[command(subcommand)]
    Lease(lease::Request),
    /// List, add and remove members
    #[command(subcommand)]
    Member(member::Request),
    /// Show the health, status or hash of each endpoint
    #[command(subcommand)]
    Endpoint(endpoint::Request),
    /// List and clear alarms
    #[command(subcommand)]
    Alarm(alarm::Request),
    /// Discard the history before a revision
    #[command(alias = "compact")]
    Compaction {
        /// Oldest revision to keep
        revision: i64,
        /// Wait until the old revisions are removed from the disk
        #[arg(long)]
        physical: bool,
    },
    /// Remove all compacted values from the state store of each endpoint
    Defrag(endpoint::Selection),
    /// Make another member the leader
    MoveLeader {
        /// ID of the new leader, in hexadecimal. One of --endpoints must be the current leader
        #[arg(value_parser = notation::member_id)]
        id: u64,
    },
    /// Manage users and their roles
    #[command(subcommand)]
    User(user::Request),
    /// Manage roles and their permissions
    #[command(subcommand)]
    Role(role::Request),
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(auth::Request),
    /// Print the version of this program
    Version,
}

/// The output of `version` of one of etcd's tools.
pub fn version(tool: &str) -> String {
    let api = ETCD_VERSION.rsplit_once('.').map_or(ETCD_VERSION, |(api, _)| api);
    format!("{tool} version: {ETCD_VERSION}\nAPI version: {api}")
}

pub async fn run(connection: Connection, style: Style, command: Command) -> Outcome {
    let mut page = Page::new(style);
    let result = Box::pin(perform(connection, &mut page, command)).await;
    page.flush().and(result).map(|()| ExitCode::SUCCESS)
}

async fn perform(mut connection: Connection, page: &mut Page, mut command: Command) -> Result<()> {
    if matches!(command, Command::Txn(_) | Command::Lease(_) | Command::User(_) | Command::Role(_)) {
        connection.command_timeout.get_or_insert(LONG_TIMEOUT);
    }
    match &mut command {
        Command::Version => {
            let own = env!("CARGO_PKG_VERSION");
            return Ok(print_line(format_args!("{}\nQuorate version: {own}", version("etcdctl")))?);
        }
        // As in etcdctl, the new password comes before the password of the login.
        Command::User(request) => request.read_password(connection.lacks_password())?,
        _ => {}
    }
    connection.ask_password()?;
    let client = &connection.open().await?;
    match command {
        Command::Put(put) => keys::show_put(page, &rpc!(client, Write, KvClient::put, put.request()?)?),
        Command::Get(get) => keys::get(client, page, &get).await?,
        Command::Del(del) => {
            keys::show_del(page, &rpc!(client, Write, KvClient::delete_range, del.request())?)
        }
        Command::Txn(options) => txn::run(client, page, &options).await?,
        Command::Watch(options) => watch::run(client, page.style, options).await?,
        Command::Lease(request) => lease::run(client, page, request).await?,
        Command::Member(request) => member::run(client, page, request).await?,
        Command::Endpoint(request) => endpoint::run(client, page, request).await?,
        Command::Alarm(request) => alarm::run(client, page, request).await?,
        Command::Compaction { revision, physical } => {
            rpc!(client, Write, KvClient::compact, CompactionRequest { revision, physical })?;
            page.line(format!("compacted revision {revision}"));
        }
        Command::Defrag(selection) => endpoint::defragment(client, page, selection).await?,
        Command::MoveLeader { id } => endpoint::move_leader(client, page, id).await?,
        Command::User(request) => user::run(client, page, request).await?,
        Command::Role(request) => role::run(client, page, request).await?,
        Command::Auth(request) => auth::run(client, page, request).await?,
        Command::Version => unreachable!("the version needs no client"),
    }
    Ok(())
}
