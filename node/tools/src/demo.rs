//! `quorate demo`: three members on loopback, with sample data, a verified load, and keys that cause faults.

mod cluster;
mod directory;
mod ledger;
mod member;
mod proxy;
mod samples;
mod terminal;
mod view;

use crate::{
    output::{Outcome, print_line, report},
    recipes::child_process::interrupted,
};
use anyhow::{Result, bail};
use clap::Args;
use cluster::Cluster;
use ledger::Ledger;
use member::{Member, State};
use std::{ffi::OsString, process::ExitCode, time::Duration};
use terminal::Keyboard;
use tokio::time::{Instant, sleep, timeout};
use view::View;

/// Time for the first election and the sample data, on a very busy machine.
const START_LIMIT: Duration = Duration::from_secs(120);
/// Time for the check at the end, which cannot succeed without a majority.
const LAST_CHECK_LIMIT: Duration = Duration::from_secs(1);
/// Interval between two updates of the view.
const FRAME: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub struct Options {
    /// Use any free ports, even if 2379 and the other usual ports are free
    #[arg(long)]
    free_ports: bool,
    /// Run as a member that ends with this parent process
    #[arg(long, hide = true, value_name = "PID")]
    member_of: Option<i32>,
    /// Flags of the member
    #[arg(last = true, hide = true, requires = "member_of")]
    member_flags: Vec<OsString>,
}

pub async fn run(options: Options) -> Outcome {
    if let Some(parent) = options.member_of {
        match member::replace_this_process(parent, &options.member_flags)? {}
    }
    let cluster = Cluster::new(options.free_ports)?;
    let ledger = Ledger::default();
    tokio::select! {
        // The signal handlers are installed before the first member starts.
        biased;
        signal = interrupted() => { signal?; }
        ended = Box::pin(demonstrate(&cluster, &ledger)) => ended?,
    }
    if let Some(leader) = cluster.leader() {
        // If the check fails, the summary counts fewer writes as read back.
        let _ = timeout(LAST_CHECK_LIMIT, Box::pin(ledger.check(leader))).await;
    }
    drop(cluster);
    let counts = ledger.counts();
    // After SIGHUP, the terminal is gone.
    let _ = print_line(format_args!("The demo has ended: {counts}."));
    Ok(if counts.lost == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn demonstrate(cluster: &Cluster, ledger: &Ledger) -> Result<()> {
    report("Starting three members...");
    Box::pin(start(cluster)).await?;
    tokio::select! {
        ended = interact(cluster, ledger) => ended,
        never = Box::pin(cluster.observe()) => match never {},
        never = Box::pin(proxy::serve(cluster)) => match never {},
        never = Box::pin(ledger.keep_writing(cluster)) => match never {},
        never = Box::pin(ledger.keep_checking(cluster)) => match never {},
        never = Box::pin(samples::keep_changing(cluster)) => match never {},
    }
}

/// Returns when the cluster has a leader and the sample data.
async fn start(cluster: &Cluster) -> Result<()> {
    cluster.members.iter().try_for_each(Member::start)?;
    let began = Instant::now();
    loop {
        sleep(FRAME).await;
        for member in &cluster.members {
            member.refresh().await?;
        }
        let all_respond = cluster.members.iter().all(|member| member.progress().is_some());
        let problem = match cluster.leader().filter(|_| all_respond) {
            Some(leader) => match Box::pin(samples::create(leader)).await {
                Ok(()) => return Ok(()),
                Err(error) => format!("cannot write the sample data: {error:#}"),
            },
            None => "a member does not respond, or no leader was elected".to_owned(),
        };
        if began.elapsed() > START_LIMIT {
            let limit = START_LIMIT.as_secs();
            bail!("the demo did not start within {limit} s: {problem}; try another disk with TMPDIR");
        }
    }
}

/// Returns when the user quits.
async fn interact(cluster: &Cluster, ledger: &Ledger) -> Result<()> {
    let mut keyboard = Keyboard::open()?;
    let mut view = View::open(cluster)?;
    loop {
        view.update(cluster, ledger)?;
        match timeout(FRAME, keyboard.next()).await {
            Ok(b'q') => return Ok(view.update(cluster, ledger)?),
            Ok(key) => press(cluster, key),
            Err(_) => {}
        }
    }
}

fn press(cluster: &Cluster, key: u8) {
    let name = char::from(key.to_ascii_lowercase());
    let named = cluster.members.iter().find(|member| member.name == name);
    match (key, named) {
        (b'k' | b'p', _) => match cluster.leader() {
            Some(leader) => cluster.change(leader, if key == b'k' { State::Down } else { State::Paused }),
            None => cluster.record("no leader is known at the moment"),
        },
        (b'r', _) => cluster.members.iter().for_each(|member| cluster.change(member, State::Running)),
        (_, Some(member)) => {
            let fault = if key.is_ascii_lowercase() { State::Down } else { State::Paused };
            cluster.change(member, if member.state() == fault { State::Running } else { fault });
        }
        _ => {}
    }
}
