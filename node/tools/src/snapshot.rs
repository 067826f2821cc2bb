//! `quorate snapshot`: save the state of a member to a file, inspect the file, and make data directories from
//! it.
//!
//! Flags and output are those of `etcdutl`.

mod format;
pub(super) mod hashkv;
mod prefix;
pub(super) mod restore;
pub mod save;
mod spans;
pub(super) mod status;

use crate::{client::Connection, etcdctl::page::Format, output::Outcome};
use clap::Subcommand;
use quorate_node::storage::keep_files_private;
use std::process::ExitCode;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Save a snapshot of a running member, or of the data directory of a stopped one
    Save(save::Options),
    /// Verify a snapshot and print a summary
    Status {
        #[command(flatten)]
        options: status::Options,
        #[command(flatten)]
        output: Output,
    },
    /// Print etcd's hash of the keys in a snapshot, to compare it with another one
    Hashkv {
        #[command(flatten)]
        options: hashkv::Options,
        #[command(flatten)]
        output: Output,
    },
    /// Create the data directory of a new member from a snapshot
    Restore(restore::Options),
    /// Write the keys of one prefix from a snapshot or a backup into a running cluster
    RestorePrefix(prefix::Options),
}

#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Output {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Format::Simple)]
    write_out: Format,
}

pub async fn run(connection: &Connection, request: Request) -> Outcome {
    keep_files_private();
    match request {
        Request::Save(options) => save::run(connection, &options).await?,
        Request::Status { options, output } => status::run(&options, output.write_out)?,
        Request::Hashkv { options, output } => hashkv::run(&options, output.write_out)?,
        // A restore blocks while it waits for the WAL thread, and the current thread must not block.
        Request::Restore(options) => tokio::task::spawn_blocking(move || restore::run(&options)).await??,
        Request::RestorePrefix(options) => prefix::run(&connection.clone().client().await?, &options).await?,
    }
    Ok(ExitCode::SUCCESS)
}
