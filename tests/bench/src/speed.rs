//! The speed rows: rate, latency and CPU time of clients that send as fast as the server responds.

pub mod table;

use crate::{
    Options, SPEED_ROUNDS,
    counts::{
        Counts,
        perf::{self, Counter},
        threads::Threads,
    },
    report::percentiles_ms,
    servers::{Contestant, Kept, QUOTA, cpu, own_cpu, settle},
    session::Session,
};
use bytes::{Buf as _, Bytes};
use futures::future::{join, try_join, try_join_all};
use harness::{
    load::{
        Until,
        connection::{self, Call, Connection, fields},
        value,
    },
    prelude::*,
    statistics::Latencies,
};
use prost::Message;
use quorate_web::proto::{
    etcdserverpb::{
        compare::{CompareResult, TargetUnion},
        watch_request::RequestUnion,
    },
    v3lockpb::{LockRequest, LockResponse, UnlockRequest},
};
use std::{cell::RefCell, collections::BTreeSet};
use table::Figures;

const VALUE_BYTES: usize = 256;
const RANGE_KEYS: usize = 10_000;
const RANGE_VALUE_BYTES: usize = 1_024;
const HOT_KEYS: usize = 8;
const STM_KEYS: usize = 1_000;
const STREAM_WATCHERS: usize = 100;
const LEASE_TTL_S: i64 = 3_600;
const RUN_SMOKE: Duration = Duration::from_millis(20);
const SETTLE_LIMIT: Duration = Duration::from_secs(3);
/// Time limit for a run beyond its duration, including connections and preparation.
const OVERTIME: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug)]
enum Work {
    Put {
        keys: usize,
    },
    Get {
        serializable: bool,
    },
    Range,
    Txn,
    /// One client writes; each connection has a stream of watchers. An operation is one received event.
    Watch,
    KeepAlive,
    /// Reads a key and writes it if it is unchanged, else tries again.
    Stm,
    Lock,
}

#[derive(Debug)]
struct Workload {
    id: &'static str,
    name: &'static str,
    work: Work,
    clients: usize,
    connections: usize,
}

const fn workload(
    id: &'static str,
    name: &'static str,
    work: Work,
    clients: usize,
    connections: usize,
) -> Workload {
    Workload { id, name, work, clients, connections }
}

static WORKLOADS: [Workload; 11] = [
    workload("put-1", "put 256 B, 1 client", Work::Put { keys: 10_000 }, 1, 1),
    workload("put-100", "put 256 B, 100 clients", Work::Put { keys: 100_000 }, 100, 10),
    workload("put-1000", "put 256 B, 1,000 clients", Work::Put { keys: 100_000 }, 1_000, 100),
    workload("get-linearizable", "linearizable get, 100 clients", Work::Get { serializable: false }, 100, 10),
    workload("get-serializable", "serializable get, 100 clients", Work::Get { serializable: true }, 100, 10),
    workload("range", "range of 10,000 keys of 1 KB, 8 clients", Work::Range, 8, 4),
    workload("txn", "txn on 8 hot keys, 100 clients", Work::Txn, 100, 10),
    workload("watch", "watch events, 1,000 watchers", Work::Watch, 1, 10),
    workload("keepalive", "lease keepalive, 100 clients", Work::KeepAlive, 100, 10),
    workload("stm", "stm on 1,000 keys, 100 clients", Work::Stm, 100, 10),
    workload("lock", "lock and unlock, 50 clients", Work::Lock, 50, 10),
];

pub fn ids() -> Vec<&'static str> {
    WORKLOADS.iter().map(|workload| workload.id).collect()
}

fn selected(options: &Options, size: usize) -> impl Iterator<Item = &'static Workload> {
    // Each member serves ranges and watches alone, so more members show nothing new.
    let exists = move |workload: &Workload| size == 1 || !matches!(workload.work, Work::Range | Work::Watch);
    WORKLOADS.iter().filter(move |workload| exists(workload) && options.selects(workload.id))
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, rounds) = (session.options, session.options.rounds(SPEED_ROUNDS));
    let time = if options.smoke { RUN_SMOKE } else { options.run_time() };
    session.expect(options.sizes().iter().flat_map(|size| selected(options, *size)).count() * rounds);
    for &size in options.sizes() {
        let mut clusters = Kept::new();
        for workload in selected(options, size) {
            let (mut row, mut filled) = (session.row(workload.id, workload.name, size), BTreeSet::new());
            let measure = async |contestant: &Contestant| {
                let is_first = filled.insert(contestant.name);
                let run = async |cluster: &mut Cluster| {
                    let run = async {
                        if is_first {
                            workload.fill(cluster, options.smoke).await?;
                        }
                        workload.measure(cluster, time, options.smoke).await
                    };
                    tokio::time::timeout(time * 2 + OVERTIME, run).await?
                };
                clusters.run(contestant, async || contestant.start(size, &QUOTA).await, run).await
            };
            session.alternate(&mut row, rounds, measure).await;
            // New clusters make a row independent of the rows before it.
            if !options.smoke {
                clusters = Kept::new();
            }
            session.save(&[row])?;
        }
    }
    Ok(())
}

fn put(key: String, number: usize, value_bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: value(number, value_bytes), ..PutRequest::default() }
}

fn decode<T: Message + Default>(response: Bytes) -> Result<T> {
    Ok(T::decode(response)?)
}

impl Workload {
    /// Writes the keys that the row reads.
    async fn fill(&self, cluster: &Cluster, smoke: bool) -> Result<()> {
        let (keys, value_bytes) = match self.work {
            Work::Get { .. } => (1, VALUE_BYTES),
            Work::Range => (if smoke { RANGE_KEYS / 100 } else { RANGE_KEYS }, RANGE_VALUE_BYTES),
            _ => return Ok(()),
        };
        load::fill(cluster, keys, |number| put(format!("r/{number:08}"), number, value_bytes)).await
    }

    async fn measure(&self, cluster: &Cluster, time: Duration, smoke: bool) -> Result<Figures> {
        let mut addresses = cluster.addresses();
        // With fewer connections on some members, the result would depend on the winner of the election.
        addresses.rotate_left(cluster.leader().await?);
        let connections = Connection::open_many(&addresses, self.connections).await?;
        let clients = Clients::prepare(self, &connections).await?;
        let settle = || settle(cluster, if smoke { Duration::ZERO } else { SETTLE_LIMIT });
        // Warms up connections and caches.
        clients.run(time / 10).await?;
        settle().await;
        let threads_before = Threads::read(cluster)?;
        let (server_before, own_before, start) = (cpu(cluster), own_cpu()?, Instant::now());
        let latencies = clients.run(time).await?;
        let (elapsed, own) = (start.elapsed(), own_cpu()? - own_before);
        // Work that the server has put off until after its responses counts, too.
        settle().await;
        let operations = latencies.count() as f64;
        let each_us = |time: Duration| time.as_secs_f64() * 1e6 / operations;
        let mut figures = Figures {
            operations_per_second: operations / elapsed.as_secs_f64(),
            p50_ms: latencies.percentile_ms(50.0),
            p99_ms: latencies.percentile_ms(99.0),
            server_cpu_us: each_us(cpu(cluster).saturating_sub(server_before)),
            generator_cpu_us: each_us(own),
            percentiles_ms: percentiles_ms(&latencies),
            counts: None,
        };
        if cluster.is_quorate() {
            let counts =
                figures.counts.insert(Threads::read(cluster)?.since(&threads_before, latencies.count()));
            // Starting and stopping the counters takes longer than a whole smoke run of a row.
            if !smoke || self.id == WORKLOADS[0].id {
                clients.count_events(cluster, time / 4, counts).await?;
                settle().await;
            }
        }
        Ok(figures)
    }
}

/// The clients of one run.
struct Clients<'a> {
    workload: &'a Workload,
    connections: &'a [Connection],
    /// One for each client, if the work needs leases.
    leases: Vec<i64>,
    /// One for each client with keepalives, or for each connection with watches.
    streams: Vec<Call<'a>>,
}

impl<'a> Clients<'a> {
    async fn prepare(workload: &'a Workload, connections: &'a [Connection]) -> Result<Self> {
        let each = || connections.iter().cycle().take(workload.clients);
        let mut clients = Self { workload, connections, leases: Vec::new(), streams: Vec::new() };
        if matches!(workload.work, Work::KeepAlive | Work::Lock) {
            let grant = async |connection: &Connection| {
                let response = connection
                    .call(connection::GRANT, &LeaseGrantRequest { id: 0, ttl: LEASE_TTL_S })
                    .await?;
                decode(response).map(|lease: LeaseGrantResponse| lease.id)
            };
            clients.leases = try_join_all(each().map(grant)).await?;
        }
        clients.streams = match workload.work {
            Work::KeepAlive => {
                each().map(|at| at.stream(connection::KEEP_ALIVE)).collect::<Result<_, _>>()?
            }
            Work::Watch => try_join_all(connections.iter().map(open_watches)).await?,
            _ => Vec::new(),
        };
        Ok(clients)
    }

    async fn run(&self, time: Duration) -> Result<Latencies> {
        if matches!(self.workload.work, Work::Watch) {
            return self.fan_out(time).await;
        }
        let operate = async |client, number| self.operate(client, number).await;
        load::run(self.workload.clients, Until::Elapsed(time), operate).await
    }

    /// Needs a run of its own, because counting makes each system call more expensive.
    async fn count_events(&self, cluster: &Cluster, time: Duration, counts: &mut Counts) -> Result<()> {
        let system_calls = Counter::start(cluster, perf::SYSTEM_CALLS).await?;
        let instructions = Counter::start(cluster, perf::INSTRUCTIONS).await?;
        let operations = self.run(time).await?.count();
        (counts.system_calls, counts.instructions) =
            join(system_calls.stop(operations), instructions.stop(operations)).await;
        Ok(())
    }

    async fn operate(&self, client: usize, number: usize) -> Result<()> {
        let connection = &self.connections[client % self.connections.len()];
        let range = |key: &'static str, end: &'static str, serializable| RangeRequest {
            key: key.into(),
            range_end: end.into(),
            serializable,
            ..RangeRequest::default()
        };
        match self.workload.work {
            Work::Put { keys } => {
                let put = put(format!("p/{:08}", number % keys), number, VALUE_BYTES);
                connection.discard(connection::PUT, &put).await?;
            }
            Work::Get { serializable } => {
                let bytes =
                    connection.discard(connection::RANGE, &range("r/00000000", "", serializable)).await?;
                ensure!(bytes > VALUE_BYTES as u64, "a get returned no value");
            }
            Work::Range => {
                let bytes = connection.discard(connection::RANGE, &range("r/", "r0", true)).await?;
                ensure!(bytes > RANGE_VALUE_BYTES as u64, "a range returned no keys");
            }
            Work::Txn => {
                let put = put(format!("t/{}", number % HOT_KEYS), number, VALUE_BYTES);
                connection.discard(connection::TXN, &message::all([message::op(put)])).await?;
            }
            Work::KeepAlive => {
                self.streams[client].send(&LeaseKeepAliveRequest { id: self.leases[client] });
                let renewed: LeaseKeepAliveResponse = decode(self.streams[client].next().await?)?;
                ensure!(renewed.ttl > 0, "a lease was not renewed");
            }
            Work::Stm => update(connection, format!("m/{:04}", number % STM_KEYS), number).await?,
            Work::Lock => {
                let lock = LockRequest { name: "lock".into(), lease: self.leases[client] };
                let held: LockResponse = decode(connection.call(connection::LOCK, &lock).await?)?;
                connection.discard(connection::UNLOCK, &UnlockRequest { key: held.key }).await?;
            }
            Work::Watch => unreachable!("watches are measured by their events"),
        }
        Ok(())
    }

    /// Each value begins with the time of its put. An empty value ends the run.
    async fn fan_out(&self, time: Duration) -> Result<Latencies> {
        // The numbers of `WatchResponse.events`, `Event.kv` and `KeyValue.value`.
        const EVENTS: u64 = 11;
        const KV: u64 = 2;
        const VALUE: u64 = 5;
        let (start, latencies) = (Instant::now(), RefCell::new(Latencies::default()));
        let write = async |value: Vec<u8>| {
            let put = PutRequest { key: "w".into(), value: value.into(), ..PutRequest::default() };
            self.connections[0].discard(connection::PUT, &put).await?;
            Ok(())
        };
        let writer = async {
            let stamped = async |_, _| {
                let mut value = start.elapsed().as_secs_f64().to_be_bytes().to_vec();
                value.resize(32, 0);
                write(value).await
            };
            let puts = load::run(1, Until::Elapsed(time), stamped).await?.count();
            write(Vec::new()).await.map(|()| puts)
        };
        let reader = async |stream: &Call<'_>| {
            let mut ended = 0;
            while ended < STREAM_WATCHERS {
                let response = stream.next().await?;
                let now = start.elapsed();
                for kv in fields(&response, EVENTS).flat_map(|event| fields(event, KV)) {
                    match fields(kv, VALUE).next().and_then(|mut value| value.try_get_f64().ok()) {
                        Some(sent) => {
                            latencies.borrow_mut().record(now.saturating_sub(Duration::from_secs_f64(sent)))
                        }
                        None => ended += 1,
                    }
                }
            }
            Ok(())
        };
        let (puts, _) = try_join(writer, try_join_all(self.streams.iter().map(reader))).await?;
        let (latencies, watchers) = (latencies.take(), self.streams.len() * STREAM_WATCHERS);
        ensure!(latencies.count() == puts * watchers as u64, "watch events were lost or repeated");
        Ok(latencies)
    }
}

async fn open_watches(connection: &Connection) -> Result<Call<'_>> {
    let stream = connection.stream(connection::WATCH)?;
    for _ in 0..STREAM_WATCHERS {
        stream.send(&WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(message::watch("w", ""))),
        });
    }
    for _ in 0..STREAM_WATCHERS {
        stream.next().await?;
    }
    Ok(stream)
}

/// The requests of `concurrency.STM` in etcd's Go client, for one key.
async fn update(connection: &Connection, key: String, number: usize) -> Result<()> {
    loop {
        let read: RangeResponse =
            decode(connection.call(connection::RANGE, &message::range(&key, "")).await?)?;
        let revision = TargetUnion::ModRevision(read.kvs.first().map_or(0, |kv| kv.mod_revision));
        let txn = TxnRequest {
            compare: vec![message::compare(&key, CompareResult::Equal, revision)],
            ..message::all([message::op(put(key.clone(), number, VALUE_BYTES))])
        };
        if decode::<TxnResponse>(connection.call(connection::TXN, &txn).await?)?.succeeded {
            return Ok(());
        }
    }
}
