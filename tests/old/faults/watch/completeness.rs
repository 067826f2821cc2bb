//! Each watch must receive every event exactly once and in order, and no progress ahead of events, while
//! leaders are killed, the store is compacted, and a watched member installs a snapshot.

use super::{
    MEMBERS,
    churn::churn,
    verdict,
    writers::{PAUSE, Writers},
};
use crate::harness::{
    process::{Cluster, Member, Server},
    stream::{Sequence, Stream, everything},
};
use nix::sys::signal::Signal;
use quorate_web::proto::etcdserverpb::{CompactionRequest, kv_client::KvClient};
use std::{
    collections::BTreeMap,
    error::Error,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::{runtime::Runtime, time::sleep};
use tonic::transport::Channel;

const FLAGS: [&str; 4] = ["--snapshot-count", "1000", "--snapshot-catchup-entries", "500"];
const FILLERS: usize = 64;
const WRITERS: usize = 4;
/// Pause between two writes of a writer.
const WRITE_PAUSE: Duration = Duration::from_millis(5);
/// Number of watches on each member.
const WATCHERS: usize = 2;
/// Number of recent revisions that compactions keep: more than are written while a member is stopped.
const KEPT: i64 = 20_000;
/// Number of revisions between two compactions.
const COMPACT_EVERY: i64 = 1_000;
/// Time until a killed leader is restarted.
const DOWN: Duration = Duration::from_secs(1);
/// Slightly longer than a leader keeps log entries for an unreachable member.
const ABSENT: Duration = Duration::from_secs(12);
/// Time limit for all watches to receive everything.
const LIMIT: Duration = Duration::from_secs(60);
/// Number of responses with events between two progress requests.
const PROGRESS_EVERY: u64 = 20;

/// State shared by all clients of a run.
#[derive(Debug, Default)]
pub struct Run {
    /// The newest revision that any watch has received.
    pub newest: AtomicI64,
    pub ended: AtomicBool,
    pub cancelled: AtomicU64,
    progress: AtomicU64,
    events: AtomicU64,
    failures: Mutex<BTreeMap<String, u64>>,
}

impl Run {
    pub fn is_running(&self) -> bool {
        !self.ended.load(Ordering::Relaxed)
    }

    pub fn add_failure(&self, what: String) {
        *self.failures().entry(what).or_default() += 1;
    }

    fn failures(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.failures.lock().expect("no client panics")
    }
}

pub fn run(runtime: &Runtime, server: Server, kills: u32) -> Result<bool, Box<dyn Error>> {
    let mut cluster = Cluster::start(server, MEMBERS, &FLAGS)?;
    let _inside = runtime.enter();
    let channels = cluster.channels()?;
    // Enough revisions that the first compactions have an effect.
    let fast = Writers::start(&channels, FILLERS, Duration::ZERO);
    runtime.block_on(async {
        fast.reach(KEPT).await;
        fast.end().await
    });
    let writers = Writers::start(&channels, WRITERS, WRITE_PAUSE);
    let run = Arc::new(Run::default());
    let reached: Arc<[AtomicI64]> = (0..MEMBERS * WATCHERS).map(|_| AtomicI64::new(0)).collect();
    for watcher in 0..MEMBERS * WATCHERS {
        tokio::spawn(follow(
            Arc::clone(&run),
            channels[watcher % MEMBERS].clone(),
            Arc::clone(&reached),
            watcher,
        ));
    }
    let churning: Vec<_> =
        channels.iter().map(|channel| tokio::spawn(churn(Arc::clone(&run), channel.clone()))).collect();
    let compacting = tokio::spawn(compact(Arc::clone(&run), channels));
    let write_more = || runtime.block_on(writers.reach(writers.newest() + COMPACT_EVERY));
    for _ in 0..kills {
        write_more();
        let leader = cluster.leader(runtime)?;
        cluster.members[leader].kill()?;
        std::thread::sleep(DOWN);
        cluster.members[leader].start()?;
        cluster.members[leader].wait_ready()?;
    }
    let installed = leave_behind(runtime, &cluster, server)?;
    write_more();
    let newest = runtime.block_on(writers.end());
    let whole = wait_until(|| reached.iter().all(|reached| reached.load(Ordering::Relaxed) >= newest));
    run.ended.store(true, Ordering::Relaxed);
    runtime.block_on(async {
        for client in churning {
            client.await.expect("no client panics");
        }
        compacting.await.expect("no client panics");
    });
    let installed = verdict(installed, "a member installed a snapshot while it had watches");
    Ok(report(&run, &reached, newest, kills, whole) && installed)
}

fn report(run: &Run, reached: &[AtomicI64], newest: i64, kills: u32, whole: bool) -> bool {
    for (what, times) in run.failures().iter() {
        println!("FAILED: {what} ({times} times)");
    }
    let [events, progress, cancelled] =
        [&run.events, &run.progress, &run.cancelled].map(|count| count.load(Ordering::Relaxed));
    let text = format!(
        "{} watches during {kills} kills of the leader, compactions and a snapshot: {events} events of \
         {newest} revisions, none missing or repeated; {progress} progress responses, none ahead of events; \
         {cancelled} watches cancelled, each with one response",
        reached.len()
    );
    let unfinished = reached.iter().filter(|reached| reached.load(Ordering::Relaxed) < newest).count();
    let arrived = verdict(whole, &format!("{unfinished} watches did not reach the newest revision"));
    verdict(run.failures().is_empty() && progress > 0 && cancelled > 0, &text) && arrived
}

fn wait_until(done: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + LIMIT;
    while !done() && Instant::now() < deadline {
        std::thread::park_timeout(PAUSE);
    }
    done()
}

/// Pauses a watched follower until the log no longer contains its missing entries, then resumes it.
fn leave_behind(runtime: &Runtime, cluster: &Cluster, server: Server) -> Result<bool, Box<dyn Error>> {
    let follower = &cluster.members[(cluster.leader(runtime)? + 1) % MEMBERS];
    let before = installed(follower);
    follower.signal(Signal::SIGSTOP)?;
    std::thread::sleep(ABSENT);
    follower.signal(Signal::SIGCONT)?;
    follower.wait_ready()?;
    // etcd has no such metric.
    Ok(server == Server::Etcd || wait_until(|| installed(follower) > before))
}

fn installed(member: &Member) -> u64 {
    let text = ureq::get(format!("http://{}/metrics", member.client))
        .call()
        .and_then(|mut response| response.body_mut().read_to_string());
    let count = |line: &str| line.strip_prefix("quorate_snapshot_installed_total")?.trim().parse().ok();
    text.ok().and_then(|text| text.lines().find_map(count)).unwrap_or(0)
}

/// Watches all keys on one member from the first revision, and resumes after restarts of the member.
async fn follow(run: Arc<Run>, channel: Channel, reached: Arc<[AtomicI64]>, watcher: usize) {
    let mut sequence = Sequence { next: 2 };
    loop {
        if let Ok(mut stream) = Stream::open(&channel, everything(sequence.next)).await {
            let mut responses = 0;
            while let Ok(response) = stream.next().await {
                if response.canceled {
                    run.add_failure(format!(
                        "a watch that had received everything up to revision {} was cancelled: {:?}",
                        sequence.next - 1,
                        response.cancel_reason
                    ));
                    sequence.next = response.compact_revision.max(sequence.next);
                    break;
                }
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                if response.events.is_empty() && !response.created {
                    run.progress.fetch_add(1, Ordering::Relaxed);
                    if revision >= sequence.next {
                        run.add_failure("a progress response arrived before earlier events".into());
                    }
                }
                if let Err(text) = sequence.take(&response) {
                    return run.add_failure(text);
                }
                run.events.fetch_add(response.events.len() as u64, Ordering::Relaxed);
                reached[watcher].store(sequence.next - 1, Ordering::Relaxed);
                run.newest.fetch_max(sequence.next - 1, Ordering::Relaxed);
                responses += 1;
                if responses % PROGRESS_EVERY == 0 {
                    stream.ask_progress();
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Compacts the store repeatedly, keeping recent revisions.
async fn compact(run: Arc<Run>, channels: Vec<Channel>) {
    let mut last = 0;
    while run.is_running() {
        let revision = run.newest.load(Ordering::Relaxed) - KEPT;
        if revision >= last + COMPACT_EVERY {
            for channel in &channels {
                if KvClient::new(channel.clone())
                    .compact(CompactionRequest { revision, physical: false })
                    .await
                    .is_ok()
                {
                    last = revision;
                    break;
                }
            }
        }
        sleep(PAUSE).await;
    }
}
