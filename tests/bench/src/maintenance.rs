//! Compacts a large store and restarts a member under a constant rate of writes, and measures how long writes
//! wait meanwhile.

use crate::{QUOTA, never_stops::RATE};
use harness::{
    load::{Tally, Writer, numbered_put},
    prelude::*,
};
use tokio::time::sleep;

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

/// Runs all phases and prints the longest waits of each.
pub async fn run(options: &Options) -> Result<()> {
    let changes = if options.smoke { 100_000 } else { options.changes };
    let put = move |number| numbered_put(number, changes / 4, VALUE_BYTES);
    let mut cluster =
        Cluster::start(if options.etcd { Server::Etcd } else { Server::Quorate }, MEMBERS, &QUOTA).await?;
    load::fill(&cluster, changes, put).await?;
    let writer = Writer::new(&cluster.addresses());
    let sender = writer.clone();
    let load =
        Load::start(Pace::PerSecond(RATE), async move |_, number| sender.put(&put(number), number).await);
    sleep(if options.smoke { QUIET_SMOKE } else { QUIET }).await;
    let limit =
        report(&load, "before maintenance").longest_wait() + if options.smoke { EXTRA_SMOKE } else { EXTRA };
    let mut phases = Vec::new();

    for (physical, kind) in [(false, "compaction"), (true, "physical compaction")] {
        if physical {
            load::fill(&cluster, changes / 4, put).await?;
            load.take();
        }
        let (revision, begun) = (cluster.revision().await?, Instant::now());
        cluster.kv().compact(CompactionRequest { revision, physical }).await?;
        let took = begun.elapsed();
        sleep(if physical { Duration::ZERO } else { AFTERMATH }).await;
        phases.push(report(&load, &format!("{kind}, response after {took:.1?}")));
    }

    let (_, follower) = cluster.roles().await?;
    writer.aim_at((0..MEMBERS).filter(|member| *member != follower));
    sleep(DRAIN).await;
    let begun = load.take().to;
    cluster.members[follower].restart().await?;
    phases.push(report(&load, &format!("restart of a follower, ready after {:.1?}", begun.elapsed())));

    for tally in phases.iter().filter(|_| !options.etcd) {
        tally.ensure_success()?;
        ensure!(
            tally.longest_wait().max(tally.longest_gap()) <= limit,
            "writes waited longer than {limit:.3?}"
        );
    }
    Ok(())
}

/// Prints the longest waits since the last report.
fn report(load: &Load, phase: &str) -> Tally {
    let tally = load.take();
    println!(
        "{phase}: longest wait of a write {:.3?}, longest time without an acknowledgement {:.3?}, {} of {} writes \
         succeeded",
        tally.longest_wait(),
        tally.longest_gap(),
        tally.succeeded().count(),
        tally.operations.len()
    );
    tally
}
