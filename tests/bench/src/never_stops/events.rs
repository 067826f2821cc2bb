//! The events during which a cluster must keep serving.

use super::{MEMBERS, POLL, STEP_LIMIT, Sizes, wait_until};
use crate::harness::{
    client::Client,
    closed_loop::{self, Until, value},
    generator::{self, Connection, Failure, fields},
    message,
    open_loop::fill_with,
    process::{Cluster, Member, Server, memory_available, metric},
    stream::{Stream, everything},
};
use futures::future::{join_all, try_join_all};
use nix::sys::signal::Signal;
use quorate_web::proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, LeaseGrantRequest, MoveLeaderRequest, PutRequest, RangeRequest,
    SnapshotRequest, StatusResponse, WatchRequest, watch_request::RequestUnion,
};
use std::{
    cell::Cell,
    error::Error,
    thread::sleep,
    time::{Duration, Instant},
};
use tokio::{runtime::Runtime, time::timeout};

const COMPACTION_PERIOD: Duration = Duration::from_secs(10);
const DEFRAG_PERIOD: Duration = Duration::from_secs(30);
/// Events that etcd needs minutes for are observed for at most this multiple of [`Sizes::hold`].
const LONG_HOLDS: u32 = 2;
/// The smallest window of HTTP/2 clients, so that a stalled stream is full at once.
const STALLED_WINDOW: u32 = 65_535;
/// The keys of leases are counted in only one of these folders, because counting all would delay writes.
const LEASE_FOLDERS: usize = 100;
const STATUS_LIMIT: Duration = Duration::from_secs(1);
const FLOOD_VALUE_BYTES: usize = 1_000_000;
const REJECTED_PAUSE: Duration = Duration::from_millis(100);

/// The content of the store before an event, below `k/`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Store {
    ManyKeys,
    LargeValues,
    /// The same values, in members with little memory.
    LittleMemory,
    Empty,
}

/// A remark for the report on the outcome of the event itself; may be empty.
type Note = Result<String, Box<dyn Error>>;

#[derive(Debug)]
pub struct Event {
    pub id: &'static str,
    pub name: &'static str,
    pub store: Store,
    /// Number of runs in each round.
    pub repeats: usize,
    /// Runs before the writes begin.
    pub prepare: fn(&mut Scene) -> Result<(), Box<dyn Error>>,
    pub run: fn(&mut Scene) -> Note,
}

const fn event(id: &'static str, name: &'static str, repeats: usize, run: fn(&mut Scene) -> Note) -> Event {
    Event { id, name, store: Store::ManyKeys, repeats, prepare: |_| Ok(()), run }
}

const fn in_little_memory(id: &'static str, name: &'static str, run: fn(&mut Scene) -> Note) -> Event {
    Event { store: Store::LittleMemory, ..event(id, name, 1, run) }
}

/// The watcher needs the history, so it precedes the compaction. The delete is last on its store.
pub static EVENTS: [Event; 18] = [
    event("quiet", "nothing else", 1, quiet),
    event("watcher-behind", "a watcher 500,000 revisions behind", 1, watcher_behind),
    event("watcher-stalled", "200 stalled watch streams", 1, stalled_watchers),
    event("compaction", "compaction every 10 s", 1, compaction),
    event("defrag", "defrag of all members every 30 s", 1, defrag),
    event("backup", "backup", 3, backup),
    event("member-snapshot", "a new member receives a snapshot", 1, |scene| new_member(scene, false)),
    event("member-promoted", "a member is added, promoted, removed", 1, |scene| new_member(scene, true)),
    event("leader-change", "planned leader change", 3, move_leader),
    event("restart", "rolling restart of all members", 1, rolling_restart),
    event("leader-kill", "kill -9 of the leader", 3, kill_leader),
    event("delete", "a delete of 400,000 keys", 1, delete),
    Event {
        store: Store::Empty,
        prepare: grant_leases,
        ..event("expiry", "100,000 leases expire at once", 1, expiry)
    },
    Event { store: Store::LargeValues, ..event("readers", "50 clients read ranges of 1 GiB", 1, readers) },
    in_little_memory("little-quiet", "512 MB: nothing else", quiet),
    in_little_memory("little-readers", "512 MB: 50 clients read ranges of 1 GiB", readers),
    in_little_memory("little-stalled", "512 MB: 50 clients stop reading such ranges", stalled_readers),
    in_little_memory("little-flood", "512 MB: 50 clients put values of 1 MB", flood),
];

#[derive(Debug)]
pub struct Scene<'a> {
    pub cluster: &'a mut Cluster,
    pub runtime: &'a Runtime,
    pub sizes: Sizes,
}

impl Scene<'_> {
    fn leader(&self) -> Result<usize, Box<dyn Error>> {
        self.cluster.leader(self.runtime)
    }

    fn client(&self, member: usize) -> Result<Client, Box<dyn Error>> {
        Client::new(&self.cluster.members[member].client, STEP_LIMIT)
    }

    fn status(&self, member: &Member) -> Result<StatusResponse, Box<dyn Error>> {
        Ok(self.runtime.block_on(Client::new(&member.client, STATUS_LIMIT)?.status())?)
    }

    /// The highest term of the members. Fails if one has ended by itself.
    pub fn term(&self) -> Result<u64, Box<dyn Error>> {
        let mut running = self.cluster.members.iter().filter(|member| member.pid().is_some());
        running.try_fold(0, |term: u64, member| {
            if member.has_ended()? {
                return Err(format!("{} has ended; its log:\n{}", member.name, member.log_text()?).into());
            }
            let client = Client::new(&member.client, STEP_LIMIT)?;
            Ok(term.max(self.runtime.block_on(client.status())?.raft_term))
        })
    }

    fn id(&self, member: &Member) -> Result<u64, Box<dyn Error>> {
        Ok(self.status(member)?.header.unwrap_or_default().member_id)
    }

    /// Runs `step` once in each period of [`Sizes::hold`], so at least once.
    fn repeat(&self, period: Duration, step: impl AsyncFn() -> Result<(), Box<dyn Error>>) -> Note {
        let start = Instant::now();
        let (mut count, mut longest) = (0, Duration::ZERO);
        while count == 0 || (period * count).max(start.elapsed()) < self.sizes.hold {
            sleep((period * count).saturating_sub(start.elapsed()));
            let began = Instant::now();
            self.runtime.block_on(step())?;
            (count, longest) = (count + 1, longest.max(began.elapsed()));
        }
        sleep(self.sizes.hold.saturating_sub(start.elapsed()));
        Ok(format!("{count} done, the longest in {:.1} s", longest.as_secs_f64()))
    }
}

fn quiet(scene: &mut Scene) -> Note {
    sleep(scene.sizes.hold);
    Ok(String::new())
}

fn watcher_behind(scene: &mut Scene) -> Note {
    /// The number of `WatchResponse.events`.
    const EVENTS: u64 = 11;
    let (address, goal) = (&scene.cluster.members[scene.leader()?].client, scene.sizes.revisions);
    let (start, mut events) = (Instant::now(), 0);
    scene.runtime.block_on(async {
        let connection = Connection::open(address).await?;
        let stream = connection.stream(generator::WATCH)?;
        stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(everything(1))) });
        stream.next().await?;
        let read = async {
            while events < goal {
                events += fields(&stream.next().await?, EVENTS).count();
            }
            Ok::<_, Failure>(())
        };
        timeout(scene.sizes.hold * LONG_HOLDS, read).await.unwrap_or(Ok(()))
    })?;
    Ok(format!("{} % read in {:.1} s", events.min(goal) * 100 / goal, start.elapsed().as_secs_f64()))
}

fn stalled_watchers(scene: &mut Scene) -> Note {
    let open = async |member: &Member| {
        let channel = member.endpoint()?.initial_stream_window_size(STALLED_WINDOW).connect().await?;
        Ok::<_, Box<dyn Error>>(Stream::open(&channel, everything(0)).await?)
    };
    scene.runtime.block_on(async {
        let members = scene.cluster.members.iter().cycle().take(scene.sizes.stalled_streams);
        let streams = try_join_all(members.map(open)).await?;
        tokio::time::sleep(scene.sizes.hold).await;
        drop(streams);
        Ok(String::new())
    })
}

fn compaction(scene: &mut Scene) -> Note {
    let client = scene.client(scene.leader()?)?;
    scene.repeat(COMPACTION_PERIOD, async || {
        client.kv().compact(CompactionRequest { revision: client.revision().await?, physical: true }).await?;
        Ok(())
    })
}

fn defrag(scene: &mut Scene) -> Note {
    scene.repeat(DEFRAG_PERIOD, async || {
        for member in 0..MEMBERS {
            scene.client(member)?.maintenance().defragment(DefragmentRequest {}).await?;
        }
        Ok(())
    })
}

fn backup(scene: &mut Scene) -> Note {
    let (address, start) = (&scene.cluster.members[scene.leader()?].client, Instant::now());
    let bytes = scene.runtime.block_on(async {
        let connection = Connection::open(address).await?;
        let saved = timeout(STEP_LIMIT, connection.discard(generator::SNAPSHOT, &SnapshotRequest {})).await;
        saved.map_err(|_| format!("the backup did not end within {STEP_LIMIT:?}"))?
    })?;
    Ok(format!("{} MiB in {:.1} s", bytes >> 20, start.elapsed().as_secs_f64()))
}

/// Adds a learner, waits until it has caught up, and removes it.
fn new_member(scene: &mut Scene, promotes: bool) -> Note {
    let leader = &scene.cluster.members[scene.leader()?];
    let mut new = scene.cluster.single_member("new")?;
    let peer = format!("--peer-urls=http://{}", new.peer);
    new.join(&leader.change_members(&["member", "add", "new", "--learner", &peer])?)?;
    let (start, goal) = (Instant::now(), scene.status(leader)?.raft_index);
    new.start()?;
    wait_until("the new member did not catch up", || {
        if new.has_ended()? {
            return Err(format!("the new member ended; its log:\n{}", new.log_text()?).into());
        }
        Ok(scene.status(&new).is_ok_and(|status| status.raft_applied_index >= goal))
    })?;
    let mut note = format!("caught up in {:.1} s", start.elapsed().as_secs_f64());
    if scene.cluster.server == Server::Quorate && metric(&new, "quorate_snapshot_installed_total")? == 0 {
        note += " from the log";
    }
    let id = format!("{:x}", scene.id(&new)?);
    if promotes {
        leader.change_members(&["member", "promote", &id])?;
        sleep(scene.sizes.margin);
    }
    leader.change_members(&["member", "remove", &id])?;
    new.kill()?;
    // The next new member needs an empty directory. Deleting this one now would disturb the writes.
    std::fs::rename(&new.data_dir, new.data_dir.with_extension(id))?;
    Ok(note)
}

fn move_leader(scene: &mut Scene) -> Note {
    let leader = scene.leader()?;
    let (client, target_id) =
        (scene.client(leader)?, scene.id(&scene.cluster.members[(leader + 1) % MEMBERS])?);
    scene
        .runtime
        .block_on(async { client.maintenance().move_leader(MoveLeaderRequest { target_id }).await })?;
    Ok(String::new())
}

fn rolling_restart(scene: &mut Scene) -> Note {
    let start = Instant::now();
    for member in &mut scene.cluster.members {
        member.signal(Signal::SIGTERM)?;
        member.wait_end()?;
        member.start()?;
        member.wait_ready()?;
        sleep(scene.sizes.margin);
    }
    Ok(format!("done in {:.1} s", start.elapsed().as_secs_f64()))
}

fn kill_leader(scene: &mut Scene) -> Note {
    let leader = scene.leader()?;
    let old = scene.id(&scene.cluster.members[leader])?;
    scene.cluster.members[leader].kill()?;
    let survivor = &scene.cluster.members[(leader + 1) % MEMBERS];
    let is_elected = |status: StatusResponse| ![0, old].contains(&status.leader);
    wait_until("no new leader was elected", || Ok(scene.status(survivor).is_ok_and(is_elected)))?;
    Ok(String::new())
}

fn delete(scene: &mut Scene) -> Note {
    let (client, start) = (scene.client(scene.leader()?)?, Instant::now());
    let deleted = scene.runtime.block_on(client.delete(message::delete("k/", "k0")))?.deleted;
    let note = format!("response after {:.1} s", start.elapsed().as_secs_f64());
    if usize::try_from(deleted)? != scene.sizes.keys {
        return Err(format!("{deleted} of {} keys were deleted", scene.sizes.keys).into());
    }
    sleep(scene.sizes.hold.saturating_sub(start.elapsed()));
    Ok(note)
}

/// Grants leases with one key each that all expire within a second, and returns shortly before that.
fn grant_leases(scene: &mut Scene) -> Result<(), Box<dyn Error>> {
    /// A trial with this part of the leases shows how long all will take.
    const TRIAL_PART: usize = 10;
    /// Servers raise shorter times to this one.
    const TTL_MIN: Duration = Duration::from_secs(2);
    let (leader, leases) = (scene.leader()?, scene.sizes.leases);
    let (client, address) = (scene.client(leader)?, &scene.cluster.members[leader].client);
    let grant = async |prefix: &str, first: usize, count: usize, deadline: Instant| {
        let connection = Connection::open(address).await?;
        let id = |number: usize| (first + number) as i64;
        let grant = async |_, number| {
            let ttl = deadline.saturating_duration_since(Instant::now()).as_secs_f64().ceil() as i64;
            connection.discard(generator::GRANT, &LeaseGrantRequest { id: id(number), ttl }).await.map(drop)
        };
        closed_loop::run(500, Until::Operations(count), grant).await?;
        let put = |number| PutRequest {
            lease: id(number),
            ..message::put(&format!("{prefix}{:02}/{number}", number % LEASE_FOLDERS), "")
        };
        fill_with(&[client.channel()], count, put).await
    };
    let start = Instant::now();
    scene.runtime.block_on(grant(
        "trial/",
        leases + 1,
        leases / TRIAL_PART,
        start + Duration::from_secs(86_400),
    ))?;
    // Half as much again, because the speed varies.
    let expected = start.elapsed().mul_f64(1.5 * TRIAL_PART as f64);
    let deadline = Instant::now() + expected + TTL_MIN;
    scene.runtime.block_on(grant("k/", 1, leases, deadline))?;
    sleep(deadline.saturating_duration_since(Instant::now() + scene.sizes.margin * 2));
    Ok(())
}

fn expiry(scene: &mut Scene) -> Note {
    let (client, leases) = (scene.client(scene.leader()?)?, scene.sizes.leases / LEASE_FOLDERS);
    let left = || {
        sleep(scene.sizes.margin / 5);
        let count = RangeRequest { count_only: true, serializable: true, ..message::range("k/00/", "k/000") };
        Ok::<_, Box<dyn Error>>(usize::try_from(scene.runtime.block_on(client.range(count))?.count)?)
    };
    wait_until("no lease expired", || Ok(left()? < leases))?;
    let start = Instant::now();
    while start.elapsed() < scene.sizes.hold * LONG_HOLDS && left()? > 0 {}
    let seconds = start.elapsed().as_secs_f64();
    Ok(format!("{} % gone in {seconds:.1} s", (leases - left()?) * 100 / leases))
}

fn readers(scene: &mut Scene) -> Note {
    let (memory_limit, rejected) = (memory_available()? / 2, Cell::new(0));
    let read = async |connection: &Connection| {
        while connection.is_open() {
            if connection.discard(generator::RANGE, &message::range("k/", "k0")).await.is_err() {
                rejected.set(rejected.get() + 1);
                tokio::time::sleep(REJECTED_PAUSE).await;
            }
        }
    };
    // etcd builds each response in memory, and would exhaust the machine.
    let guard = async {
        let members = &scene.cluster.members;
        while members.iter().filter_map(|member| member.resident_bytes().ok()).sum::<u64>() < memory_limit {
            tokio::time::sleep(POLL).await;
        }
        members.iter().try_for_each(|member| member.signal(Signal::SIGKILL))
    };
    scene.runtime.block_on(async {
        let connections = Connection::open_many(&scene.cluster.addresses(), scene.sizes.readers).await?;
        tokio::select! {
            _ = timeout(scene.sizes.hold * LONG_HOLDS, join_all(connections.iter().map(read))) => {}
            killed = guard => {
                killed?;
                let gib = memory_limit >> 30;
                return Err(format!("killed at {gib} GiB of memory, half of the available memory").into());
            }
        }
        let mib = connections.iter().map(Connection::received_bytes).sum::<u64>() >> 20;
        Ok(format!("{mib} MiB read, {} ranges rejected", rejected.get()))
    })
}

/// Each client requests the whole store, and reads no more of the response than its first window.
fn stalled_readers(scene: &mut Scene) -> Note {
    let open = async |member: &Member| {
        let channel = member.endpoint()?.initial_stream_window_size(STALLED_WINDOW).connect().await?;
        let mut call = tonic::client::Grpc::new(channel);
        call.ready().await?;
        let request = tonic::Request::new(message::range("k/", "k0"));
        let path = tonic::codegen::http::uri::PathAndQuery::from_static(generator::RANGE);
        let codec = tonic_prost::ProstCodec::<RangeRequest, ()>::default();
        // A rejected client has nothing to read.
        Ok::<_, Box<dyn Error>>(call.server_streaming(request, path, codec).await.ok())
    };
    scene.runtime.block_on(async {
        let members = scene.cluster.members.iter().cycle().take(scene.sizes.readers);
        let (responses, ()) =
            tokio::join!(try_join_all(members.map(open)), tokio::time::sleep(scene.sizes.hold));
        Ok(format!("{} responses were begun", responses?.iter().flatten().count()))
    })
}

fn flood(scene: &mut Scene) -> Note {
    let (written, rejected, start) = (Cell::new(0), Cell::new(0), Instant::now());
    let write = async |(client, connection): (usize, &Connection)| {
        while start.elapsed() < scene.sizes.hold {
            let value = value(written.get(), FLOOD_VALUE_BYTES);
            let put = PutRequest { value, ..message::put(&format!("flood/{client}"), "") };
            if connection.discard(generator::PUT, &put).await.is_ok() {
                written.set(written.get() + 1);
            } else {
                rejected.set(rejected.get() + 1);
                tokio::time::sleep(REJECTED_PAUSE).await;
            }
        }
    };
    scene.runtime.block_on(async {
        let connections = Connection::open_many(&scene.cluster.addresses(), scene.sizes.readers).await?;
        join_all(connections.iter().enumerate().map(write)).await;
        let rate = written.get() as f64 / start.elapsed().as_secs_f64();
        Ok(format!("{rate:.0} MB/s written, {} puts rejected", rejected.get()))
    })
}
