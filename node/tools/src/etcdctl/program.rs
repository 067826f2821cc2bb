//! `quorate`, started by the name `etcdctl`. `lock`, `elect` and `snapshot` then have etcdctl's arguments,
//! output and exit codes, too.

use super::{
    keys::show_get,
    page::{Page, Style},
    perf,
};
use crate::{
    client::{Connection, requests::only},
    failure::{Failure, INTERRUPTED},
    output::{Outcome, print_completions, print_line},
    recipes::{
        self,
        elect::observe,
        owner::{Tenure, Wait, hold},
    },
    snapshot::{self, save::flatten_status},
};
use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use quorate_client::KeyValue;
use quorate_web::proto::{etcdserverpb::RangeResponse, mvccpb};
use std::{ffi::OsString, process::ExitCode, time::Duration};

/// The default of etcd's client for Go.
const ELECTION_TTL_S: u32 = 60;

/// Client for a cluster of Quorate or etcd
#[derive(Parser, Debug)]
#[command(name = "etcdctl")]
pub enum Program {
    #[command(flatten)]
    Shared(super::Command),
    /// Save, inspect and restore snapshots of a member
    #[command(subcommand)]
    Snapshot(snapshot::Request),
    /// Hold a lock, or run a command while holding it
    Lock {
        /// Name of the lock
        name: String,
        /// Command to run while holding the lock
        command: Vec<OsString>,
        /// Seconds until the lock is released if this process dies
        #[arg(long, value_name = "SECONDS", default_value_t = 10)]
        ttl: u32,
    },
    /// Take part in an election, or print its leaders
    Elect {
        /// Name of the election
        name: String,
        /// Value to publish while elected
        #[arg(required_unless_present = "listen")]
        proposal: Option<String>,
        /// Print each leader
        #[arg(short, long, conflicts_with = "proposal")]
        listen: bool,
    },
    /// Check the cluster
    #[command(subcommand)]
    Check(Check),
    /// Print the completion script for a shell
    Completion {
        /// Name of the shell
        shell: clap_complete::Shell,
    },
}

#[derive(Subcommand, Debug)]
pub enum Check {
    /// Write for a minute, and check the throughput and the latency
    Perf(perf::Options),
}

/// The next step for a command of etcdctl that this program lacks. `words` begin with the command.
pub fn replacement(words: &[&str]) -> Option<&'static str> {
    Some(match words {
        ["make-mirror", ..] => {
            "make-mirror is missing: use that of etcd's own etcdctl, which works with Quorate. To move a whole cluster, restore its snapshot, or start Quorate on its data"
        }
        ["check", "datascale", ..] => {
            "check datascale is missing: use `check perf`, and watch the metric process_resident_memory_bytes"
        }
        ["downgrade", ..] => {
            "downgrade is missing: for a cluster of etcd, use etcd's own etcdctl. Quorate has no older release"
        }
        ["options", ..] => "options is missing: `get --help` lists the options that all commands share",
        _ => return None,
    })
}

/// `options` belong to the innermost command.
pub async fn run(mut connection: Connection, options: &ArgMatches, program: Program) -> Outcome {
    let (name, value, ttl_s, command) = match program {
        Program::Shared(super::Command::Version) => {
            print_line(super::version("etcdctl"))?;
            return Ok(ExitCode::SUCCESS);
        }
        Program::Shared(command) => {
            return super::run(connection, Style::from_arg_matches(options)?, command).await;
        }
        Program::Snapshot(snapshot::Request::Save(mut save)) => {
            connection.ask_password()?;
            // Scripts for etcd know no such flag.
            save.unencrypted = true;
            let saved = Box::pin(snapshot::run(&connection, snapshot::Request::Save(save))).await;
            return Ok(
                saved.map_err(|error| Failure::new(INTERRUPTED, format!("{:#}", flatten_status(error))))?
            );
        }
        Program::Snapshot(request) => return Box::pin(snapshot::run(&connection, request)).await,
        Program::Check(Check::Perf(check)) => {
            connection.command_timeout.get_or_insert(super::LONG_TIMEOUT);
            connection.ask_password()?;
            let mut page = Page::new(Style::from_arg_matches(options)?);
            let result = Box::pin(perf::run(&connection.open().await?, &mut page, &check)).await;
            return page.flush().and(result).map(|()| ExitCode::SUCCESS);
        }
        Program::Completion { shell } => {
            return print_completions(shell, Program::command()).map(|()| ExitCode::SUCCESS);
        }
        Program::Lock { name, command, ttl } => (name, Some(String::new()), ttl, command),
        Program::Elect { name, proposal, .. } => (name, proposal, ELECTION_TTL_S, Vec::new()),
    };
    connection.ask_password()?;
    let client = connection.open().await?;
    let style = Style::from_arg_matches(options)?;
    // The formats of etcdctl include the header of a response.
    let show = async |KeyValue { key, value, created, modified, version, lease }: KeyValue, count: i64| {
        let header = client.range(&only(&String::from_utf8_lossy(&key))).await?.header;
        let owner =
            mvccpb::KeyValue { key, value, create_revision: created, mod_revision: modified, version, lease };
        let mut page = Page::new(style);
        show_get(&mut page, &RangeResponse { header, kvs: vec![owner], more: false, count });
        page.flush()
    };
    let run = async |library: &quorate_client::Client| {
        let lock = library.lock(&name).with_nested_names().ttl(Duration::from_secs(ttl_s.into()));
        let Some(value) = &value else {
            return observe(lock.into(), async |leader| show(leader, 0).await).await;
        };
        let tenure = Tenure { command: &command, wait: &Wait::default(), follows_etcdctl: true };
        let show_own = async |key: &str| show(library.get(key).await?.unwrap_or_default(), 1).await;
        hold(library, &lock.value(value), tenure, show_own).await
    };
    recipes::with_library(&client, "", run).await
}
