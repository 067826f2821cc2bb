//! The commands of `quorate` beside the server: for clients (locks, elections, queues, services, messages,
//! barriers) and for operators (snapshots, backups, migration, checks, recovery). Those that use a running
//! cluster work with Quorate and with etcd.
//!
//! A client command continues when a member or the leader fails, and reports that on standard error. Standard
//! output is for programs.

// `println!` and `eprintln!` panic if the reader has closed the pipe: use `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]
#![warn(missing_docs, clippy::missing_errors_doc)]

mod backup;
mod check;
mod client;
mod demo;
pub mod etcdutl;
mod migrate;
mod new_member;
mod offline;
pub mod output;
mod recipes;
mod recover;
mod snapshot;
mod status;
mod top;

use clap::{CommandFactory as _, Parser, Subcommand};
use client::{Client, Connection};
use output::Outcome;
use recipes::{barrier, elect, lock, message, queue, service};
use std::{ffi::OsString, io, process::ExitCode};
use tokio::task::LocalSet;
use tonic::Status;

/// Commands that use a running cluster of Quorate or etcd
#[derive(Parser, Debug)]
#[command(name = "quorate")]
struct Arguments {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Subcommand, Debug)]
enum ClientCommand {
    /// Run a command while holding a distributed lock
    Lock(lock::Options),
    /// Run a command when elected leader, or print the current leader
    Elect(elect::Options),
    /// Push jobs to a queue, and take them in order
    #[command(subcommand)]
    Queue(queue::Request),
    /// Register the address of a service, or list its addresses
    #[command(subcommand)]
    Service(service::Request),
    /// Send a message to all subscribers of a topic
    Publish(message::Publish),
    /// Print the messages of a topic as they are published
    Subscribe(message::Subscribe),
    /// Make processes wait until a barrier is released
    #[command(subcommand)]
    Barrier(barrier::Request),
    /// Save, inspect and restore snapshots of a member
    #[command(subcommand)]
    Snapshot(snapshot::Request),
    /// Copy a running etcd cluster and switch over, or check a switch in place
    Migrate(migrate::Options),
    /// Back up a cluster continuously, so that any moment can be restored
    Backup(backup::Options),
    /// Start three members with sample data, and kill or pause them with single keys
    Demo(demo::Options),
    /// Verify the data directory of a stopped member
    Check(check::Options),
    /// Show the busiest key prefixes and clients
    Top(top::Options),
    /// Continue with one member after a majority of the members is lost for good
    Recover(recover::Options),
    /// Show all members and the health of the cluster, with cause and next step
    Status(status::Options),
    /// Print the completion script for a shell
    Completions {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
}

/// Runs a client command if the arguments begin with one, or with a flag that only these commands have. The
/// first argument is the name of the program.
#[must_use]
pub fn run(arguments: &[OsString]) -> Option<ExitCode> {
    let first = arguments.get(1)?.to_str()?;
    let is_ours =
        ["help", "--endpoints", "--patience", "--cacert", "--cert", "--key", "--user", "--password"]
            .contains(&first.split('=').next()?);
    if !is_ours && Arguments::command().find_subcommand(first).is_none() {
        return None;
    }
    let parsed = match Arguments::try_parse_from(arguments) {
        Ok(parsed) => parsed,
        Err(usage) => {
            // If the text cannot be printed, there is no other way to report it.
            let _ = usage.print();
            return Some(ExitCode::from(if usage.use_stderr() { 2 } else { 0 }));
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::report(format!("cannot start the asynchronous runtime: {error}"));
            return Some(ExitCode::FAILURE);
        }
    };
    Some(LocalSet::new().block_on(&runtime, perform(parsed)).unwrap_or_else(|error| {
        // Only the outermost error counts: a broken pipe with a context is not standard output.
        let outermost: &dyn std::error::Error = &*error;
        match (outermost.downcast_ref::<Status>(), outermost.downcast_ref::<io::Error>()) {
            // The reader has closed the pipe, as `head` does.
            (_, Some(error)) if error.kind() == io::ErrorKind::BrokenPipe => {}
            (Some(status), _) => output::report(status.message()),
            _ => output::report(format_args!("{error:#}")),
        }
        ExitCode::FAILURE
    }))
}

async fn perform(Arguments { mut connection, command }: Arguments) -> Outcome {
    let command = match command {
        ClientCommand::Check(options) => return check::run(&options),
        ClientCommand::Recover(options) => return recover::run(&connection, options).await,
        ClientCommand::Demo(options) => return Box::pin(demo::run(options)).await,
        command => command,
    };
    connection.discover().await?;
    let client = Client::new(&connection)?;
    match command {
        ClientCommand::Lock(options) => lock::run(&client, options).await,
        ClientCommand::Elect(options) => elect::run(&client, options).await,
        ClientCommand::Queue(request) => queue::run(&client, request).await,
        ClientCommand::Service(request) => service::run(&client, request).await,
        ClientCommand::Publish(request) => message::publish(&client, request).await,
        ClientCommand::Subscribe(request) => message::subscribe(&client, request).await,
        ClientCommand::Barrier(request) => barrier::run(&client, request).await,
        ClientCommand::Snapshot(request) => snapshot::run(&client, request).await,
        ClientCommand::Top(options) => top::run(&client, options).await,
        ClientCommand::Migrate(options) => migrate::run(&connection, options).await,
        ClientCommand::Backup(options) => backup::run(&client, options).await,
        ClientCommand::Status(options) => status::run(&connection, options).await,
        ClientCommand::Check(_) | ClientCommand::Recover(_) | ClientCommand::Demo(_) => {
            unreachable!("they need no client")
        }
        ClientCommand::Completions { shell } => {
            output::print_completions(shell, Arguments::command())?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Lists the commands for the help of the server.
#[must_use]
pub fn overview() -> String {
    let command = Arguments::command();
    let lines = command.get_subcommands().map(|command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {:<11} {about}\n", command.get_name())
    });
    format!("Commands (quorate COMMAND --help):\n{}", lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_definition_is_valid() {
        Arguments::command().debug_assert();
        assert!(overview().lines().count() > 8);
    }
}
