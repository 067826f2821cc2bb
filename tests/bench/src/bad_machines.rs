//! Three members whose machines are all bad in the same way, and a leader that dies. The rows mostly wait, so
//! all rows of one server run at the same time.

use crate::{
    report::{Better, Figure, Outcome, Row, Table, View, number},
    servers::{Contestant, Limited, QUOTA},
    session::Session,
};
use futures::future::join_all;
use harness::{
    load::{RenewedLeases, Tally, Writer, numbered_put},
    prelude::*,
    slow_disk::SlowDisk,
    wire::{self, Speed, Wire},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::{sleep, sleep_until, timeout, timeout_at};

const MEMBERS: usize = 3;
const WRITERS: usize = 6;
const WRITTEN_KEYS: usize = 10_000;
const VALUE_BYTES: usize = 4 << 10;
/// Pause of a writer or reader after each request. It bounds the load of the rows with fast disks.
const PAUSE: Duration = Duration::from_millis(25);
/// Time limit of a request, with the retries of a write. It outlasts a stall, in which no server can write.
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// A run ends only after its pending requests, and etcd keeps those for a dead leader for seven seconds.
const REQUEST_LIMIT_SMOKE: Duration = Duration::from_secs(1);
const TTL_S: i64 = 5;
/// Number of puts per second that look for the new leader.
const PROBE_RATE: u32 = 20;
/// More than any row needs.
const LINK_BYTES_PER_SECOND: u64 = 1 << 30;
/// A smoke run divides all delays by this number.
const SMOKE_DIVISOR: u32 = 50;

#[derive(Clone, Copy, Debug)]
enum Flaw {
    SyncMs(u64),
    /// One stall before the leader dies, and one afterwards.
    StallMs(u64),
    RoundTripMs(u64),
    MemoryMib(u64),
}

/// The value for `--only`, the name, and the flaw.
type Machine = (&'static str, &'static str, Flaw);

const MACHINES: [Machine; 6] = [
    ("bad-sync-50ms", "syncs of 50 ms", Flaw::SyncMs(50)),
    ("bad-sync-300ms", "syncs of 300 ms", Flaw::SyncMs(300)),
    ("bad-sync-1s", "syncs of 1 s", Flaw::SyncMs(1_000)),
    ("bad-stalls", "stalls of 10 s", Flaw::StallMs(10_000)),
    ("bad-round-trip", "a round trip of 200 ms", Flaw::RoundTripMs(200)),
    ("bad-memory", "256 MiB of memory", Flaw::MemoryMib(256)),
];

/// One run on bad machines.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Endurance {
    pub writes: usize,
    pub reads: usize,
    pub failed_writes: usize,
    /// By how much the term has risen.
    pub elections: u64,
    pub lost_leases: usize,
    /// Without a failover, the time that the run has left for one.
    pub failover_s: f64,
    pub has_failed_over: bool,
}

const ENDURANCE_COUNTS: [(&str, Figure<Endurance>, Better); 5] = [
    ("writes", |run| run.writes as f64, Better::More),
    ("reads", |run| run.reads as f64, Better::More),
    ("failed writes", |run| run.failed_writes as f64, Better::Less),
    ("elections", |run| run.elections as f64, Better::Less),
    ("lost leases", |run| run.lost_leases as f64, Better::Less),
];

pub fn ids() -> Vec<&'static str> {
    MACHINES.iter().map(|(id, ..)| *id).collect()
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let options = session.options;
    let machines: Vec<_> = MACHINES.into_iter().filter(|(id, ..)| options.selects(id)).collect();
    session.expect(machines.len() * options.rounds(1));
    let length = options.seconds.unwrap_or(Duration::from_secs(if options.smoke { 1 } else { 80 }));
    session.report.setting.push(format!("A run on bad machines lasts {length:?}."));
    let mut rows = Vec::from_iter(machines.iter().map(|(id, name, _)| session.row(id, name, MEMBERS)));
    for at in (0..options.rounds(1)).flat_map(|round| session.turns(round)) {
        let contestant = &session.contestants[at];
        session.show(&format!("{MEMBERS} x {}: bad machines", contestant.name));
        crate::disk::wait_until_quiet(session).await?;
        // No row starts or deletes its cluster while another one is measured.
        let start = |(.., flaw): &Machine| Site::start(contestant, *flaw, options.smoke);
        let mut sites = join_all(machines.iter().map(start)).await;
        let measure = async |site: &mut Result<Site>| match site {
            Ok(site) => Box::pin(site.measure(length)).await,
            Err(error) => Err(anyhow!("{error:#}")),
        };
        for (row, result) in rows.iter_mut().zip(join_all(sites.iter_mut().map(measure)).await) {
            session.progress.inc(1);
            session.record(row, at, result);
        }
    }
    session.save(&rows)
}

pub fn view(rows: &[Row<Endurance>]) -> View {
    let count = |value: f64| if value < 100.0 { value.to_string() } else { number(value) };
    let failover = |outcome: &Outcome<Endurance>| {
        let bound = if outcome.runs.iter().all(|run| run.has_failed_over) { "" } else { "over " };
        Some(format!("{bound}{}", number(outcome.spread(|run| run.failover_s)?.median)))
    };
    let (mut lines, mut losses) = (Vec::new(), Vec::new());
    for row in rows {
        let mut line = vec![row.name.clone()];
        for (name, figure, better) in ENDURANCE_COUNTS {
            line.extend(row.cells(|outcome| outcome.spread(figure).map(|all| count(all.median))));
            losses.extend(row.loss(name, figure, better));
        }
        lines.push([line, row.cells(failover)].concat());
        losses.extend(row.loss("failover, s", |run| run.failover_s, Better::Less));
    }
    let heads = ENDURANCE_COUNTS.map(|(name, ..)| rows[0].heads(&format!(" {name}")));
    let table = Table::new(
        "Service on bad machines",
        "All three members have the same flaw. 6 clients put values of 4 KiB and 3 clients read, each with a pause \
         of 25 ms after a request. 3 leases of 5 s are renewed every second. In the middle of the run, the leader \
         is killed, which needs one election. Elections are new terms. A write fails if it has no success within \
         15 s, including retries. The failover lasts from the kill until a new write succeeds.",
        [vec!["machines".into()], heads.concat(), rows[0].heads(" failover s")].concat(),
        lines,
    );
    View { losses, ..View::of(table.with_failures(rows)) }
}

/// A running cluster. Its disk and its links are good until [`Self::spoil`].
struct Site {
    limited: Limited,
    flaw: Flaw,
    is_smoke: bool,
    disk: SlowDisk,
    /// Carries all data between the members, if the flaw is their distance.
    wire: Arc<Wire>,
    _proxies: Vec<Load>,
}

impl Site {
    async fn start(contestant: &Contestant, flaw: Flaw, is_smoke: bool) -> Result<Self> {
        let (mut cluster, wire) = (contestant.prepare(MEMBERS, &QUOTA)?, Arc::<Wire>::default());
        let disk = SlowDisk::under(&mut cluster.members)?;
        let distant = cluster.members.iter_mut().filter(|_| matches!(flaw, Flaw::RoundTripMs(_)));
        let proxy = |member| {
            let wire = Arc::clone(&wire);
            wire::proxy(member, move || (Arc::clone(&wire), Arc::clone(&wire)))
        };
        let proxies = distant.map(proxy).collect::<Result<_>>()?;
        // A smoke run must not need root.
        let memory_bytes = match flaw {
            Flaw::MemoryMib(mebibytes) if !is_smoke => Some(mebibytes << 20),
            _ => None,
        };
        let limited = Limited::start(cluster, memory_bytes).await?;
        ensure!(disk.syncs()? > 0, "the slow disk has seen no sync of {}", contestant.name);
        Ok(Self { limited, flaw, is_smoke, disk, wire, _proxies: proxies })
    }

    async fn measure(&mut self, length: Duration) -> Result<Endurance> {
        let cluster = &self.limited.cluster;
        let (leases, first_term) = (RenewedLeases::grant(cluster, TTL_S).await?, cluster.term().await?);
        let limit = if self.is_smoke { REQUEST_LIMIT_SMOKE } else { REQUEST_LIMIT };
        let (writes, reads) = (write(cluster, Pace::Clients(WRITERS, PAUSE), limit), read(cluster, limit));
        let end = Instant::now() + length;
        self.spoil(length / 2).await?;
        // A cluster without a leader has no failover either.
        let kill = timeout_at(end.into(), self.limited.cluster.kill_leader()).await;
        let (has_killed, killed) = (kill.ok().transpose()?.is_some(), Instant::now());
        // The writers may all wait for the dead leader, and so cannot show when another one serves.
        let probe = write(&self.limited.cluster, Pace::PerSecond(PROBE_RATE), limit);
        let failover = async move {
            timeout_at(end.into(), probe.progress(1)).await.ok().filter(|_| has_killed)?.ok()?;
            probe.take().succeeded().next().map(|put| put.ended)
        };
        let (served, spoiled) = tokio::join!(failover, self.spoil(end.saturating_duration_since(killed)));
        spoiled?;
        let elections = self.limited.cluster.term().await? - first_term;
        // Pending requests and the last renewals end on good machines.
        self.disk.delay(Duration::ZERO)?;
        self.wire.heal();
        let (writes, reads) = tokio::try_join!(writes.stop(), reads.stop())?;
        let in_time = |tally: &Tally| tally.succeeded().filter(|request| request.ended <= end).count();
        Ok(Endurance {
            writes: in_time(&writes),
            reads: in_time(&reads),
            failed_writes: writes.operations.len() - writes.succeeded().count(),
            elections,
            lost_leases: leases.lost().await?,
            failover_s: served.map_or(length / 2, |served| served - killed).as_secs_f64(),
            has_failed_over: served.is_some(),
        })
    }

    /// Lets the flaw act for one half of a run.
    async fn spoil(&self, length: Duration) -> Result<()> {
        let end = Instant::now() + length;
        let time = |ms| Duration::from_millis(ms) / if self.is_smoke { SMOKE_DIVISOR } else { 1 };
        match self.flaw {
            Flaw::SyncMs(ms) => self.disk.delay(time(ms))?,
            Flaw::StallMs(ms) => {
                sleep(length.saturating_sub(time(ms)) / 2).await;
                self.disk.stall()?;
                sleep(time(ms).min(length)).await;
                self.disk.resume()?;
            }
            Flaw::RoundTripMs(ms) => {
                self.wire.limit(Speed { bytes_per_second: LINK_BYTES_PER_SECOND, round_trip: time(ms) / 2 });
            }
            Flaw::MemoryMib(_) => {}
        }
        sleep_until(end.into()).await;
        Ok(())
    }
}

fn write(cluster: &Cluster, pace: Pace, limit: Duration) -> Load {
    let writer = Writer::new(&cluster.addresses());
    Load::start(pace, async move |_, number| {
        writer.put_retrying(&numbered_put(number, WRITTEN_KEYS, VALUE_BYTES), number, limit).await
    })
}

/// One reader for each member. The reads go to the members in turn, so a dead member takes no reader with it.
fn read(cluster: &Cluster, limit: Duration) -> Load {
    let members = Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
    Load::start(Pace::Clients(MEMBERS, PAUSE), async move |_, number| {
        let range =
            RangeRequest { key: numbered_put(number, WRITTEN_KEYS, 0).key, ..RangeRequest::default() };
        timeout(limit, members[number % MEMBERS].range(range)).await??;
        Ok(())
    })
}
