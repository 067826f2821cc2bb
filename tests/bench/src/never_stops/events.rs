//! The events during which a cluster must keep serving.

use super::{MEMBERS, Sizes};
use futures::future::{LocalBoxFuture, join_all, try_join_all};
use harness::{
    load::{
        Until,
        connection::{self, Connection, fields},
    },
    prelude::*,
    process::memory_bytes,
    watcher::Watcher,
};
use std::cell::Cell;
use tokio::time::{sleep, timeout};

/// Time limit for each step of an event.
const STEP_LIMIT: Duration = Duration::from_secs(180);
/// Period of measuring the memory of members.
const MEMORY_PERIOD: Duration = Duration::from_millis(20);
const COMPACTION_PERIOD: Duration = Duration::from_secs(10);
const DEFRAG_PERIOD: Duration = Duration::from_secs(30);
/// Events that etcd needs minutes for are observed for at most this multiple of [`Sizes::hold`].
const LONG_HOLDS: u32 = 2;
/// The smallest window of HTTP/2 clients, so that a stalled stream is full at once.
const STALLED_WINDOW: u32 = 65_535;
/// The keys of leases are counted in only one of these folders, because counting all would delay writes.
const LEASE_FOLDERS: usize = 100;
const REJECTED_PAUSE: Duration = Duration::from_millis(100);

/// The content of the store before an event, below `k/`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Store {
    ManyKeys,
    LargeValues,
    /// Leases that are about to expire, with one key each.
    Leases,
}

/// A remark for the report on the outcome of the event itself; may be empty.
type Note = Result<String>;

#[derive(Debug)]
pub struct Event {
    pub id: &'static str,
    pub name: &'static str,
    pub store: Store,
    /// Number of runs in each round.
    pub repeats: usize,
    pub run: Run,
}

type Run = fn(&mut Cluster, Sizes) -> LocalBoxFuture<'_, Note>;

const fn event(id: &'static str, name: &'static str, repeats: usize, run: Run) -> Event {
    Event { id, name, store: Store::ManyKeys, repeats, run }
}

/// Turns an async function into a [`Run`].
macro_rules! run {
    ($function:ident $(, $argument:expr)?) => {
        |cluster, sizes| Box::pin($function(cluster, sizes $(, $argument)?))
    };
}

/// The watcher needs the history, so it precedes the compaction. The delete is last on its store.
pub static EVENTS: [Event; 14] = [
    event("quiet", "nothing else", 1, run!(quiet)),
    event("watcher-behind", "a watcher 500,000 revisions behind", 1, run!(watcher_behind)),
    event("watcher-stalled", "200 stalled watch streams", 1, run!(stalled_watchers)),
    event("compaction", "compaction every 10 s", 1, run!(compaction)),
    event("defrag", "defrag of all members every 30 s", 1, run!(defrag)),
    event("backup", "backup", 3, run!(backup)),
    event("member-snapshot", "a new member receives a snapshot", 1, run!(new_member, false)),
    event("member-promoted", "a member is added, promoted, removed", 1, run!(new_member, true)),
    event("leader-change", "planned leader change", 3, run!(move_leader)),
    event("restart", "rolling restart of all members", 1, run!(rolling_restart)),
    event("leader-kill", "kill -9 of the leader", 3, run!(kill_leader)),
    event("delete", "a delete of 400,000 keys", 1, run!(delete)),
    Event { store: Store::Leases, ..event("expiry", "100,000 leases expire at once", 1, run!(expiry)) },
    Event {
        store: Store::LargeValues,
        ..event("readers", "50 clients read ranges of 1 GiB", 1, run!(readers))
    },
];

async fn leader(cluster: &Cluster) -> Result<&Client> {
    Ok(&cluster.members[cluster.leader().await?].client)
}

/// Runs `step` once in each period of `hold`, so at least once.
async fn repeat(hold: Duration, period: Duration, step: impl AsyncFn() -> Result<()>) -> Note {
    let start = Instant::now();
    let (mut count, mut longest) = (0, Duration::ZERO);
    while count == 0 || (period * count).max(start.elapsed()) < hold {
        sleep((period * count).saturating_sub(start.elapsed())).await;
        let began = Instant::now();
        step().await?;
        (count, longest) = (count + 1, longest.max(began.elapsed()));
    }
    sleep(hold.saturating_sub(start.elapsed())).await;
    Ok(format!("{count} done, the longest in {:.1} s", longest.as_secs_f64()))
}

async fn quiet(_: &Cluster, sizes: Sizes) -> Note {
    sleep(sizes.hold).await;
    Ok(String::new())
}

async fn watcher_behind(cluster: &Cluster, sizes: Sizes) -> Note {
    /// The number of `WatchResponse.events`.
    const EVENTS: u64 = 11;
    let connection = Connection::open(&leader(cluster).await?.address).await?;
    let (start, goal, mut events) = (Instant::now(), sizes.revisions, 0);
    let stream = connection.stream(connection::WATCH)?;
    let create = watch_request::RequestUnion::CreateRequest(message::watch_all(1));
    stream.send(&WatchRequest { request_union: Some(create) });
    stream.next().await?;
    let read = async {
        while events < goal {
            events += fields(&stream.next().await?, EVENTS).count();
        }
        anyhow::Ok(())
    };
    timeout(sizes.hold * LONG_HOLDS, read).await.unwrap_or(Ok(()))?;
    Ok(format!("{} % read in {:.1} s", events.min(goal) * 100 / goal, start.elapsed().as_secs_f64()))
}

async fn stalled_watchers(cluster: &Cluster, sizes: Sizes) -> Note {
    let open = async |member: &Member| {
        Watcher::open(&member.client.with_window(STALLED_WINDOW), message::watch_all(0)).await
    };
    let _streams = try_join_all(cluster.members.iter().cycle().take(sizes.stalled_streams).map(open)).await?;
    quiet(cluster, sizes).await
}

async fn compaction(cluster: &Cluster, sizes: Sizes) -> Note {
    let client = leader(cluster).await?;
    repeat(sizes.hold, COMPACTION_PERIOD, async || {
        client.kv().compact(CompactionRequest { revision: client.revision().await?, physical: true }).await?;
        Ok(())
    })
    .await
}

async fn defrag(cluster: &Cluster, sizes: Sizes) -> Note {
    repeat(sizes.hold, DEFRAG_PERIOD, async || {
        for member in &cluster.members {
            member.client.maintenance().defragment(DefragmentRequest {}).await?;
        }
        Ok(())
    })
    .await
}

async fn backup(cluster: &Cluster, _: Sizes) -> Note {
    let (connection, start) = (Connection::open(&leader(cluster).await?.address).await?, Instant::now());
    let saved = timeout(STEP_LIMIT, connection.discard(connection::SNAPSHOT, &SnapshotRequest {})).await;
    let bytes = saved.with_context(|| format!("the backup did not end within {STEP_LIMIT:?}"))??;
    Ok(format!("{} MiB in {:.1} s", bytes >> 20, start.elapsed().as_secs_f64()))
}

/// Adds a learner, waits until it has caught up, and removes it.
async fn new_member(cluster: &mut Cluster, sizes: Sizes, promotes: bool) -> Note {
    cluster.members.push(cluster.new_member("new")?);
    let id = cluster.add(MEMBERS, true).await?;
    let (start, goal) = (Instant::now(), leader(cluster).await?.status().await?.raft_index);
    let mut new = cluster.members.remove(MEMBERS);
    new.spawn()?;
    let has_caught_up = async || Ok(new.client.status().await?.raft_applied_index >= goal);
    eventually_within(STEP_LIMIT, "the new member has caught up", has_caught_up)
        .await
        .with_context(|| new.last_lines())?;
    let mut note = format!("caught up in {:.1} s", start.elapsed().as_secs_f64());
    if cluster.is_quorate() && new.client.metric("quorate_snapshot_installed_total")? == 0.0 {
        note += " from the log";
    }
    if promotes {
        cluster.promote(id).await?;
        sleep(sizes.margin).await;
    }
    cluster.remove(id).await?;
    new.kill()?;
    // The next new member needs an empty directory. Deleting this one now would disturb the writes.
    std::fs::rename(&new.data_dir, new.data_dir.with_extension(id.to_string()))?;
    Ok(note)
}

async fn move_leader(cluster: &Cluster, _: Sizes) -> Note {
    cluster.move_leader(cluster.roles().await?.1).await?;
    Ok(String::new())
}

async fn rolling_restart(cluster: &mut Cluster, sizes: Sizes) -> Note {
    let start = Instant::now();
    for member in &mut cluster.members {
        member.stop().await?;
        member.start().await?;
        sleep(sizes.margin).await;
    }
    Ok(format!("done in {:.1} s", start.elapsed().as_secs_f64()))
}

async fn kill_leader(cluster: &mut Cluster, _: Sizes) -> Note {
    cluster.kill_leader().await?;
    cluster.leader().await?;
    Ok(String::new())
}

async fn delete(cluster: &Cluster, sizes: Sizes) -> Note {
    let (client, start) = (leader(cluster).await?, Instant::now());
    let deleted = client.delete(message::delete("k/", "k0")).await?.deleted;
    let note = format!("response after {:.1} s", start.elapsed().as_secs_f64());
    ensure!(usize::try_from(deleted)? == sizes.keys, "{deleted} of {} keys were deleted", sizes.keys);
    sleep(sizes.hold.saturating_sub(start.elapsed())).await;
    Ok(note)
}

/// Grants leases with one key each that all expire within a second, and returns shortly before that.
pub async fn grant_leases(cluster: &Cluster, sizes: Sizes) -> Result<()> {
    /// A trial with this part of the leases shows how long all will take.
    const TRIAL_PART: usize = 10;
    /// Servers raise shorter times to this one.
    const TTL_MIN: Duration = Duration::from_secs(2);
    let (client, leases) = (leader(cluster).await?, sizes.leases);
    let grant = async |prefix: &str, first: usize, count: usize, deadline: Instant| {
        let connection = Connection::open(&client.address).await?;
        let id = |number: usize| (first + number) as i64;
        let grant = async |_, number| {
            let ttl = deadline.saturating_duration_since(Instant::now()).as_secs_f64().ceil() as i64;
            connection.discard(connection::GRANT, &LeaseGrantRequest { id: id(number), ttl }).await?;
            Ok(())
        };
        load::run(500, Until::Operations(count), grant).await?;
        let put = |number| PutRequest {
            lease: id(number),
            ..message::put(&format!("{prefix}{:02}/{number}", number % LEASE_FOLDERS), "")
        };
        load::fill(client, count, put).await
    };
    let start = Instant::now();
    grant("trial/", leases + 1, leases / TRIAL_PART, start + Duration::from_secs(86_400)).await?;
    // Half as much again, because the speed varies.
    let expected = start.elapsed().mul_f64(1.5 * TRIAL_PART as f64);
    let deadline = Instant::now() + expected + TTL_MIN;
    grant("k/", 1, leases, deadline).await?;
    sleep(deadline.saturating_duration_since(Instant::now() + sizes.margin * 2)).await;
    Ok(())
}

async fn expiry(cluster: &Cluster, sizes: Sizes) -> Note {
    let (client, leases) = (leader(cluster).await?, sizes.leases / LEASE_FOLDERS);
    let left = async || {
        let count = RangeRequest { count_only: true, serializable: true, ..message::range("k/00/", "k/000") };
        anyhow::Ok(usize::try_from(client.range(count).await?.count)?)
    };
    eventually_within(STEP_LIMIT, "a lease expires", async || Ok(left().await? < leases)).await?;
    let start = Instant::now();
    // The note says how many leases are left.
    let _ = eventually_within(sizes.hold * LONG_HOLDS, "all expire", async || Ok(left().await? == 0)).await;
    let seconds = start.elapsed().as_secs_f64();
    Ok(format!("{} % gone in {seconds:.1} s", (leases - left().await?) * 100 / leases))
}

async fn readers(cluster: &Cluster, sizes: Sizes) -> Note {
    let (memory_limit, rejected) = (memory_bytes("/proc/meminfo", "MemAvailable:")? / 2, Cell::new(0));
    let read = async |connection: &Connection| {
        while connection.is_open() {
            if connection.discard(connection::RANGE, &message::range("k/", "k0")).await.is_err() {
                rejected.set(rejected.get() + 1);
                sleep(REJECTED_PAUSE).await;
            }
        }
    };
    // etcd builds each response in memory, and would exhaust the machine.
    let guard = async {
        while cluster.members.iter().filter_map(|member| member.resident_bytes().ok()).sum::<u64>()
            < memory_limit
        {
            sleep(MEMORY_PERIOD).await;
        }
    };
    let connections = Connection::open_many(&cluster.addresses(), sizes.readers).await?;
    tokio::select! {
        _ = timeout(sizes.hold * LONG_HOLDS, join_all(connections.iter().map(read))) => {}
        () = guard => {
            cluster.members.iter().try_for_each(|member| member.signal(nix::sys::signal::SIGKILL))?;
            bail!("killed at {} GiB of memory, half of the available memory", memory_limit >> 30);
        }
    }
    let mib = connections.iter().map(Connection::received_bytes).sum::<u64>() >> 20;
    Ok(format!("{mib} MiB read, {} ranges rejected", rejected.get()))
}
