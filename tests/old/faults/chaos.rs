//! Three members under load while faults occur: leader kills, kills of all members, pauses, rolling flag
//! changes, and network partitions. The recorded history is checked afterwards. Expensive requests are
//! tested, too: other clients must be served meanwhile.

mod flag_change;
mod heavy;
mod partition;

use crate::harness::{
    load::LoadOptions,
    network,
    process::{Cluster, Server},
    recorder::Recorder,
    run::{RECOVERY_LIMIT, Run, WHOLE_LOG, WRITES_BETWEEN, wait_out},
    statistics::median_and_most,
};
use nix::sys::signal::Signal;
use std::{
    error::Error,
    path::PathBuf,
    time::{Duration, Instant},
};

const MEMBERS: usize = 3;
#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of SIGKILLs sent to the leader.
    #[arg(long, default_value_t = 20)]
    kill_leader: u32,
    /// Number of simultaneous SIGKILLs of all members.
    #[arg(long, default_value_t = 10)]
    kill_all: u32,
    /// Number of SIGSTOPs sent to the leader.
    #[arg(long, default_value_t = 1)]
    pause_leader: u32,
    /// Length of a SIGSTOP in seconds.
    #[arg(long, default_value_t = 10)]
    pause_seconds: u64,
    /// Number of writing clients.
    #[arg(long, default_value_t = 64)]
    writers: usize,
    /// Number of reading clients.
    #[arg(long, default_value_t = 8)]
    readers: usize,
    /// Number of clients that watch all keys.
    #[arg(long, default_value_t = 3)]
    watchers: usize,
    /// Number of times that a flag is changed on one member after another.
    #[arg(long, default_value_t = 1)]
    flag_changes: u32,
    /// Lengths of network partitions in seconds, each applied to the leader, to a follower, and between all
    /// members. 0 disables partitions.
    #[arg(long, value_delimiter = ',', default_values_t = [5, 60, 120])]
    partition_seconds: Vec<u64>,
    /// Skip the requests that cost more the larger the store is.
    #[arg(long)]
    skip_heavy: bool,
    /// Short run: two kills of the leader, one of all members, one pause of 3 seconds, one partition of the
    /// leader for 5 seconds.
    #[arg(long)]
    smoke: bool,
    /// Run the suite against etcd: any failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
    /// Write the history of kills and pauses to FILE and that of partitions to FILE.partitions, and check
    /// both with sim/verify.py.
    #[arg(long, value_name = "FILE", conflicts_with = "self_check")]
    export: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    KillLeader,
    KillAll,
    PauseLeader,
}

impl Fault {
    const ALL: [Self; 3] = [Self::KillLeader, Self::KillAll, Self::PauseLeader];

    fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill -9 of the leader",
            Self::KillAll => "kill -9 of all members",
            Self::PauseLeader => "SIGSTOP of the leader",
        }
    }
}

/// Runs load and faults; prints the length of every outage and the result of the checker.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    // Built before the network is isolated, because building may need network access.
    server.binary()?;
    network::isolate()?;
    let faults_passed = inject_faults(server, options)?;
    let heavy = options.skip_heavy || heavy::run(server, options)?;
    let partitions_passed = partition::run(server, options)?;
    Ok(faults_passed && heavy && partitions_passed)
}

/// Kills, pauses and flag changes.
fn inject_faults(server: Server, options: &Options) -> Result<bool, Box<dyn Error>> {
    let (kills, kills_all, pauses, pause, flag_changes) = if options.smoke {
        (2, 1, 1, Duration::from_secs(3), 0)
    } else {
        let pause = Duration::from_secs(options.pause_seconds);
        (options.kill_leader, options.kill_all, options.pause_leader, pause, options.flag_changes)
    };
    let plan: Vec<_> =
        [(Fault::KillLeader, kills), (Fault::KillAll, kills_all), (Fault::PauseLeader, pauses)]
            .into_iter()
            .flat_map(|(fault, times)| (0..times).map(move |_| fault))
            .collect();
    if plan.is_empty() && flag_changes == 0 {
        return Ok(true);
    }
    let load = LoadOptions {
        writers: options.writers,
        readers: options.readers,
        watchers: options.watchers,
        pause: Duration::ZERO,
        value_bytes: 0,
    };
    let mut run = Run::start(Cluster::start(server, MEMBERS, &WHOLE_LOG)?, load)?;
    let mut outages = Vec::new();
    for (number, &fault) in plan.iter().enumerate() {
        run.wait_writes(fault.name())?;
        let outage = inject_fault(&run.runtime, &mut run.cluster, &run.recorder, fault, pause)?;
        eprintln!(
            "{:>3}/{}  {}: first acknowledged write after {:.2} s",
            number + 1,
            plan.len(),
            fault.name(),
            outage.as_secs_f64()
        );
        outages.push((fault, outage));
    }
    let mut changed = true;
    for change in 0..flag_changes {
        changed &= flag_change::change(&mut run, change)?;
    }
    run.recorder.wait_writes(WRITES_BETWEEN, RECOVERY_LIMIT);
    let clean = run.finish(options.export.as_deref())?;
    for fault in Fault::ALL {
        print_outages(fault, &outages);
    }
    Ok(clean && changed)
}

/// Causes one fault and repairs it; returns the time until a write that started after the fault was
/// acknowledged.
fn inject_fault(
    runtime: &tokio::runtime::Runtime,
    cluster: &mut Cluster,
    recorder: &Recorder,
    fault: Fault,
    pause: Duration,
) -> Result<Duration, Box<dyn Error>> {
    let late = || format!("no write acknowledged within {RECOVERY_LIMIT:?} after {}", fault.name());
    let affected = match fault {
        Fault::KillAll => (0..MEMBERS).collect(),
        Fault::KillLeader | Fault::PauseLeader => vec![cluster.leader(runtime)?],
    };
    if fault == Fault::PauseLeader {
        let stopped = Instant::now();
        cluster.members[affected[0]].signal(Signal::SIGSTOP)?;
        recorder.fault(fault.name());
        let outage = recorder.wait_recovered(RECOVERY_LIMIT).ok_or_else(late)?;
        wait_out(stopped, pause);
        cluster.members[affected[0]].signal(Signal::SIGCONT)?;
        return Ok(outage);
    }
    affected.iter().for_each(|&member| recorder.end_incarnation(member));
    for &member in &affected {
        cluster.members[member].signal(Signal::SIGKILL)?;
    }
    recorder.fault(fault.name());
    for &member in &affected {
        cluster.members[member].wait()?;
    }
    if fault == Fault::KillAll {
        affected.iter().try_for_each(|&member| cluster.members[member].start())?;
    }
    let outage = recorder.wait_recovered(RECOVERY_LIMIT).ok_or_else(late)?;
    if fault == Fault::KillLeader {
        cluster.members[affected[0]].start()?;
    }
    affected.iter().try_for_each(|&member| cluster.members[member].wait_ready())?;
    Ok(outage)
}

fn print_outages(fault: Fault, outages: &[(Fault, Duration)]) {
    let mut times: Vec<_> = outages.iter().filter(|(of, _)| *of == fault).map(|(_, time)| *time).collect();
    if let Some((median, most)) = median_and_most(&mut times) {
        let times = times.len();
        println!(
            "{}: {times} times, first acknowledged write after {:.2} s (median), {:.2} s (maximum)",
            fault.name(),
            median.as_secs_f64(),
            most.as_secs_f64()
        );
    }
}
