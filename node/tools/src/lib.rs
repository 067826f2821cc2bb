//! The commands of `quorate` beside the server: those of etcdctl, recipes (locks, elections, queues,
//! services, messages, barriers), and tools for operators (snapshots, backups, migration, checks, recovery).
//! Those that use a running cluster work with Quorate and with etcd.
//!
//! A client command continues when a member or the leader fails, and reports that on standard error. Standard
//! output is for programs.

// `println!` and `eprintln!` panic if the reader has closed the pipe: use `output`.
#![deny(clippy::print_stdout, clippy::print_stderr)]
#![warn(missing_docs, clippy::missing_errors_doc)]

mod backup;
mod check;
mod client;
mod command_line;
mod demo;
mod etcdctl;
pub mod etcdutl;
mod failure;
pub mod manual;
mod migrate;
mod new_member;
mod offline;
pub mod output;
mod password;
mod quota;
mod recipes;
mod recover;
mod shadow;
mod snapshot;
mod status;
mod top;
mod upgrade;

pub use backup::founding::restore_founder;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use client::Connection;
use command_line::{commands_first, help, plain_switches};
use etcdctl::{page::Style, program::Program};
use output::Outcome;
use recipes::{Group, Scoped, barrier, elect, guard, lock, message, queue, service};
use std::{
    ffi::OsString,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
    process::ExitCode,
};
use tokio::task::LocalSet;

/// Commands that use a running cluster of Quorate or etcd
#[derive(Parser, Debug)]
#[command(name = "quorate")]
struct Arguments {
    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Subcommand, Debug)]
enum ClientCommand {
    #[command(flatten)]
    Etcdctl(etcdctl::Command),
    /// Run a command while holding a distributed lock
    Lock(Scoped<lock::Options>),
    /// Run a command when elected leader, or print the current leader
    Elect(Scoped<elect::Options>),
    /// Push jobs to a queue, and take them in order
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Queue(Scoped<Group<queue::Request>>),
    /// Register the address of a service, or list its addresses
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Service(Scoped<Group<service::Request>>),
    /// Send a message to all subscribers of a topic
    Publish(Scoped<message::Publish>),
    /// Print the messages of a topic as they are published
    Subscribe(Scoped<message::Subscribe>),
    /// Make processes wait until a barrier is released
    #[command(subcommand_required = true, arg_required_else_help = true)]
    Barrier(Scoped<Group<barrier::Request>>),
    /// Save, inspect and restore snapshots of a member
    #[command(subcommand)]
    Snapshot(snapshot::Request),
    /// Try Quorate beside a running etcd: apply its commands, and compare the results
    Shadow(shadow::Options),
    /// Check whether Quorate can start in the place of etcd, or go back to etcd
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
    /// Limit the bytes, keys and writes of a prefix, so that teams can share a cluster
    #[command(subcommand)]
    Quota(quota::Request),
    /// Finalize an upgrade to a new release
    #[command(subcommand)]
    Upgrade(upgrade::Request),
    /// Print the completion script for a shell
    Completions {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
    /// Write the man pages, for a package
    #[command(hide = true)]
    ManPages {
        /// Directory for the pages. It is created if it does not exist
        directory: PathBuf,
    },
}

/// All commands, each with the options that it uses.
#[must_use]
pub fn command() -> clap::Command {
    help::complete(Arguments::command(), None)
}

/// Runs a client command if the arguments have one or begin with a flag that only these commands have, or if
/// the first argument, the name of the program, is `etcdctl`.
#[must_use]
pub fn run(arguments: &[OsString]) -> Option<ExitCode> {
    if arguments.first()? == guard::NAME {
        return Some(guard::run(arguments.get(1)?));
    }
    let has_name = Path::new(arguments.first()?).ends_with("etcdctl");
    let words = commands_first(&Program::command(), arguments, has_name);
    let names: Vec<&str> = words.iter().skip(1).map_while(|word| word.to_str()).collect();
    if let Some(next_step) = etcdctl::program::replacement(&names) {
        output::report(format_args!("Error: {next_step}"));
        return Some(ExitCode::FAILURE);
    }
    // After `quorate check`, every other word is a directory.
    let is_etcdctl = has_name || names.starts_with(&["check", "perf"]);
    let tree = if is_etcdctl { Program::command() } else { Arguments::command() };
    let words = commands_first(&tree, arguments, is_etcdctl);
    let name = words.get(1).and_then(|name| name.to_str()).unwrap_or_default();
    let is_ours = is_etcdctl
        // Without a command, `help` describes the whole program.
        || name == "help" && arguments.len() > 2
        || ["--endpoints", "--patience", "--cacert", "--cert", "--key", "--user", "--password", "-w"]
            .contains(&arguments.get(1)?.to_str()?.split('=').next()?);
    if !is_ours && tree.find_subcommand(name).is_none() {
        return None;
    }
    let has_etcd_errors = is_etcdctl || etcdctl::Command::has_subcommand(name);
    // For `status`, 2 means that the cluster is in a critical state.
    let usage_code = if name == "status" { 3 } else { 2 };
    let tree = help::complete(tree, Some(words.as_slice()));
    let words = plain_switches(&tree, words);
    let parsed = match tree.try_get_matches_from(words) {
        Ok(parsed) => parsed,
        Err(usage) => {
            // If the text cannot be printed, there is no other way to report it.
            let _ = usage.print();
            let code = if has_etcd_errors { failure::usage_code(&usage) } else { usage_code };
            return Some(ExitCode::from(if usage.use_stderr() { code } else { 0 }));
        }
    };
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::report(format!("cannot start the asynchronous runtime: {error}"));
            return Some(ExitCode::FAILURE);
        }
    };
    let outcome = LocalSet::new().block_on(&runtime, perform(&parsed, is_etcdctl));
    Some(outcome.unwrap_or_else(|error| failure::exit(if has_etcd_errors { "Error: " } else { "" }, &error)))
}

async fn perform(parsed: &ArgMatches, is_etcdctl: bool) -> Outcome {
    let mut names = Vec::new();
    let mut innermost = parsed;
    while let Some((name, inner)) = innermost.subcommand() {
        names.push(name);
        innermost = inner;
    }
    let mut connection = Connection::from_arg_matches(innermost)?;
    if is_etcdctl {
        return Box::pin(etcdctl::program::run(connection, innermost, Program::from_arg_matches(parsed)?))
            .await;
    }
    // Input from a pipe belongs to the command that a recipe runs.
    if help::uses(&names, "user") && io::stdin().is_terminal() {
        connection.ask_password()?;
    }
    match Arguments::from_arg_matches(parsed)?.command {
        ClientCommand::Etcdctl(command) => {
            etcdctl::run(connection, Style::from_arg_matches(innermost)?, command).await
        }
        ClientCommand::Lock(scoped) => scoped.run(connection, lock::run).await,
        ClientCommand::Elect(scoped) => scoped.run(connection, elect::run).await,
        ClientCommand::Queue(scoped) => scoped.run(connection, queue::run).await,
        ClientCommand::Service(scoped) => scoped.run(connection, service::run).await,
        ClientCommand::Publish(scoped) => scoped.run(connection, message::publish).await,
        ClientCommand::Subscribe(scoped) => scoped.run(connection, message::subscribe).await,
        ClientCommand::Barrier(scoped) => scoped.run(connection, barrier::run).await,
        ClientCommand::Top(options) => top::run(&connection.client().await?, options).await,
        ClientCommand::Backup(options) => Box::pin(backup::run(&connection.client().await?, options)).await,
        ClientCommand::Snapshot(request) => Box::pin(snapshot::run(&connection, request)).await,
        ClientCommand::Status(options) => Box::pin(status::run(&connection, options)).await,
        ClientCommand::Quota(request) => quota::run(&connection.client().await?, request).await,
        ClientCommand::Upgrade(request) => upgrade::run(&connection.client().await?, request).await,
        ClientCommand::Shadow(options) => Box::pin(shadow::run(&connection.client().await?, &options)).await,
        ClientCommand::Migrate(options) => Box::pin(migrate::run(&connection, options)).await,
        ClientCommand::Recover(options) => recover::run(&connection, options).await,
        ClientCommand::Check(options) => check::run(&options),
        ClientCommand::Demo(options) => Box::pin(demo::run(options)).await,
        ClientCommand::Completions { shell } => {
            output::print_completions(shell, manual::program())?;
            Ok(ExitCode::SUCCESS)
        }
        ClientCommand::ManPages { directory } => manual::write_pages(&directory),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_definition_is_valid() {
        command().debug_assert();
        help::complete(Program::command(), None).debug_assert();
    }
}
