//! Each watch must receive every event exactly once and in order, and no progress ahead of events, while
//! leaders are killed, the store is compacted, and a watched member installs a snapshot.

use super::{churn::cancel_all, write};
use crate::snapshots::{ABSENT, INSTALLED};
use futures::future::{join_all, try_join_all};
use harness::{
    load::Writer,
    prelude::*,
    watcher::{Sequence, Watcher},
};
use std::cell::Cell;
use tokio::time::sleep;

const MEMBERS: usize = 3;
const FLAGS: [&str; 2] = ["--snapshot-count=200", "--snapshot-catchup-entries=100"];
/// Number of watches on each member.
const WATCHERS: usize = 2;
/// Number of revisions before the slowest watch that compactions keep.
const KEPT: i64 = 300;
/// Number of writes between two faults: enough for a truncation of the log.
const WRITES_BETWEEN: u64 = 400;
/// Time until a killed leader is restarted.
const DOWN: Duration = Duration::from_secs(1);
/// Pause before a watch resumes, and between two compactions.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of responses between two progress requests.
const PROGRESS_EVERY: u64 = 20;

/// The progress of the clients.
#[derive(Default)]
struct Seen {
    /// The newest revision of each watch.
    reached: [Cell<i64>; MEMBERS * WATCHERS],
    progress_responses: Cell<u64>,
    /// For each member, the number of streams whose watches were all cancelled.
    churned: [Cell<u64>; MEMBERS],
    compactions: Cell<u64>,
}

impl Seen {
    fn slowest(&self) -> i64 {
        self.reached.iter().map(Cell::get).min().unwrap_or(0)
    }
}

#[tokio::test]
async fn watches_miss_no_event_during_kills_compactions_and_a_snapshot() -> Result<()> {
    let mut cluster = Cluster::start(Server::tested(), MEMBERS, &FLAGS).await?;
    let clients: Vec<_> = cluster.members.iter().map(|member| member.client.reconnected()).collect();
    let seen = Seen::default();
    let watches = (0..MEMBERS * WATCHERS).map(|watch| follow(&seen, &clients[watch % MEMBERS], watch));
    tokio::select! {
        result = cause_faults(&mut cluster, &seen) => result?,
        result = try_join_all(watches) => drop(result?),
        _ = join_all((0..MEMBERS).map(|member| churn(&seen, &clients[member], member))) => {}
        () = compact(&seen, &clients) => {}
    }
    let counts = [seen.progress_responses.get(), seen.compactions.get()];
    println!("progress responses and compactions: {counts:?}");
    assert!(!counts.contains(&0));
    Ok(())
}

/// Ends when all watches have received everything.
async fn cause_faults(cluster: &mut Cluster, seen: &Seen) -> Result<()> {
    let writer = Writer::new(&cluster.addresses());
    let writes = write(writer.clone(), Pace::PerSecond(sized(200, 800)));
    for _ in 0..sized(1, 10) {
        writes.progress(WRITES_BETWEEN).await?;
        let leader = cluster.kill_leader().await?;
        sleep(DOWN).await;
        cluster.members[leader].start().await?;
    }
    // The watches of the restarted member must have resumed before a member is paused.
    let revision = cluster.revision().await?;
    eventually("all watches have resumed", async || Ok(seen.slowest() >= revision)).await?;

    let (_, paused) = cluster.roles().await?;
    let follower = &cluster.members[paused];
    let installed = if cluster.is_quorate() { follower.client.metric(INSTALLED)? } else { 0.0 };
    writer.aim_at((0..MEMBERS).filter(|member| *member != paused));
    follower.pause()?;
    sleep(ABSENT).await;
    writes.progress(WRITES_BETWEEN).await?;
    follower.resume()?;
    follower.wait_ready().await?;
    // etcd has no such metric.
    let has_installed = async || Ok(!cluster.is_quorate() || follower.client.metric(INSTALLED)? > installed);
    eventually("the watched member installs a snapshot", has_installed).await?;

    for churned in &seen.churned {
        let before = churned.get();
        eventually("each cancelled watch receives its cancellation", async || Ok(churned.get() > before))
            .await?;
    }
    writes.progress(WRITES_BETWEEN).await?;
    writes.stop().await?;
    let newest = cluster.revision().await?;
    eventually("all watches have the newest revision", async || Ok(seen.slowest() >= newest)).await
}

/// Watches all keys on one member from the first revision, and resumes after restarts of the member.
async fn follow(seen: &Seen, client: &Client, watch: usize) -> Result<()> {
    let mut sequence = Sequence { next: 2 };
    loop {
        sleep(PAUSE).await;
        let Ok(mut watcher) = Watcher::open(client, message::watch_all(sequence.next)).await else {
            continue;
        };
        for count in 1_u64.. {
            let Ok(response) = watcher.next().await else { break };
            ensure!(!response.canceled, "a watch at revision {} was cancelled: {response:?}", sequence.next);
            if response.events.is_empty() && !response.created {
                seen.progress_responses.update(|count| count + 1);
                let revision = response.header.as_ref().context("no header")?.revision;
                ensure!(revision < sequence.next, "progress to {revision} arrived before earlier events");
            }
            sequence.take(&response)?;
            seen.reached[watch].set(sequence.next - 1);
            if count % PROGRESS_EVERY == 0 {
                watcher.ask_progress();
            }
        }
    }
}

async fn churn(seen: &Seen, client: &Client, member: usize) {
    loop {
        let is_whole = cancel_all(client, (seen.slowest() - KEPT / 2).max(1)).await.is_ok();
        seen.churned[member].update(|count| count + u64::from(is_whole));
        sleep(Duration::from_millis(sized(1_000, 20))).await;
    }
}

/// Compacts through one member after another, and never beyond a watch.
async fn compact(seen: &Seen, clients: &[Client]) {
    for client in clients.iter().cycle() {
        let revision = seen.slowest() - KEPT;
        let is_done = revision > 0 && client.compact(revision).await.is_ok();
        seen.compactions.update(|count| count + u64::from(is_done));
        sleep(PAUSE).await;
    }
}
