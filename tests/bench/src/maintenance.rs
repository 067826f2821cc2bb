//! Compacts a large store and restarts a member under a constant rate of writes, and measures how long writes
//! wait meanwhile.

use crate::harness::{
    open_loop::{Load, Waits, fill},
    process::{Cluster, Server},
};
use quorate_web::proto::etcdserverpb::{
    CompactionRequest, StatusRequest, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use std::{
    error::Error,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

const MEMBERS: usize = 3;
const VALUE_BYTES: usize = 100;
/// Duration of the load before any maintenance, to measure the usual waits. Rare pauses of the disk happen
/// without maintenance, too, so full runs measure them for about as long as a physical compaction takes.
const QUIET: Duration = Duration::from_secs(60);
const QUIET_SMOKE: Duration = Duration::from_secs(10);
/// Duration of measuring after a compaction whose response does not wait for the reclaimed space.
const AFTERMATH: Duration = Duration::from_secs(20);
/// Time for pending writes to a member to finish before the member is killed.
const DRAIN: Duration = Duration::from_secs(1);
/// Maximum additional wait of a write compared with the time before maintenance, for full runs and for short
/// runs. Short runs share the processors with other programs.
const EXTRA: Duration = Duration::from_millis(100);
const EXTRA_SMOKE: Duration = Duration::from_secs(1);

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of changes since the last compaction, on a quarter as many keys.
    #[arg(long, default_value_t = 1_000_000)]
    changes: usize,
    /// Short run: 100,000 changes, and a longer allowed wait, for a busy machine.
    #[arg(long)]
    smoke: bool,
    /// Measure etcd instead, for comparison. No check fails then.
    #[arg(long)]
    etcd: bool,
}

struct Run {
    cluster: Cluster,
    runtime: Runtime,
    channels: Vec<Channel>,
    load: Arc<Load>,
    changes: usize,
    /// Maximum wait of a write; `None`: unlimited.
    limit: Option<Duration>,
    failed: bool,
}

/// Runs all phases and prints the longest waits of each.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let changes = if options.smoke { 100_000 } else { options.changes };
    let keys = changes / 4;
    let server = if options.etcd { Server::Etcd } else { Server::Quorate };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cluster = Cluster::start(server, MEMBERS, &["--quota-backend-bytes", "8589934592"])?;
    let inside = runtime.enter();
    let channels = cluster.channels()?;
    drop(inside);
    for _ in 0..changes / keys {
        runtime.block_on(fill(&channels, keys, VALUE_BYTES))?;
    }
    let load = Load::start(&runtime, &cluster.addresses(), keys, VALUE_BYTES, None)?;
    let mut run = Run { cluster, runtime, channels, load, changes, limit: None, failed: false };
    std::thread::park_timeout(if options.smoke { QUIET_SMOKE } else { QUIET });
    let usual = run.report("before maintenance");
    let extra = if options.smoke { EXTRA_SMOKE } else { EXTRA };
    run.limit = (!options.etcd).then_some(usual.write + extra);
    run.compact(false)?;
    run.runtime.block_on(fill(&run.channels, keys, VALUE_BYTES))?;
    run.load.take_waits();
    run.compact(true)?;
    run.restart()?;
    run.load.end();
    Ok(!run.failed)
}

impl Run {
    /// Prints the longest waits since the last report, and compares them with the limit.
    fn report(&mut self, phase: &str) -> Waits {
        let waits = self.load.take_waits();
        let failures = self.load.failed.swap(0, Ordering::Relaxed);
        let is_good = self.limit.is_none_or(|limit| waits.write.max(waits.gap) <= limit && failures == 0);
        self.failed |= !is_good;
        println!(
            "{}{phase}: longest wait of a write {:.3} s, longest time without an acknowledgement {:.3} s, \
             {failures} writes failed",
            if is_good { "" } else { "FAILED: " },
            waits.write.as_secs_f64(),
            waits.gap.as_secs_f64()
        );
        waits
    }

    /// Compacts everything before the newest revision.
    fn compact(&mut self, physical: bool) -> Result<(), Box<dyn Error>> {
        let mut status = MaintenanceClient::new(self.channels[0].clone());
        let header = self.runtime.block_on(status.status(StatusRequest {}))?.into_inner().header;
        let revision = header.map_or(0, |header| header.revision);
        let before = self.load.acknowledged.load(Ordering::Relaxed);
        let begun = Instant::now();
        let mut kv = KvClient::new(self.channels[0].clone());
        self.runtime.block_on(kv.compact(CompactionRequest { revision, physical }))?;
        let took = begun.elapsed();
        if !physical {
            std::thread::park_timeout(AFTERMATH);
        }
        let meanwhile = self.load.acknowledged.load(Ordering::Relaxed) - before;
        let kind = if physical { "physical compaction" } else { "compaction" };
        self.report(&format!(
            "{kind} of {} changes, response after {:.1} s, {meanwhile} writes meanwhile",
            self.changes,
            took.as_secs_f64()
        ));
        Ok(())
    }

    /// Kills and restarts a follower. Clients write to the other members.
    fn restart(&mut self) -> Result<(), Box<dyn Error>> {
        let mut status = MaintenanceClient::new(self.channels[0].clone());
        let status = self.runtime.block_on(status.status(StatusRequest {}))?.into_inner();
        let is_leader = status.header.is_some_and(|header| header.member_id == status.leader);
        let follower = if is_leader { 1 } else { 0 };
        self.load.targets.store(((1 << MEMBERS) - 1) & !(1 << follower), Ordering::Relaxed);
        std::thread::park_timeout(DRAIN);
        self.load.take_waits();
        self.cluster.members[follower].kill()?;
        let begun = Instant::now();
        self.cluster.members[follower].start()?;
        self.cluster.members[follower].wait_ready()?;
        self.report(&format!(
            "restart after the compactions, ready after {:.1} s",
            begun.elapsed().as_secs_f64()
        ));
        Ok(())
    }
}
