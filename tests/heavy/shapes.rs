//! Three members with little memory and small disks get data of extreme shapes, and every kind of request for it,
//! while readers stall. `QUORATE_SEED` chooses the order and the requests.

use bytes::Bytes;
use compare::{CompareResult, TargetUnion};
use harness::{
    authority::Authority, load::Until, memory_limit::MemoryLimit, namespace::Namespace, prelude::*,
    random::Random, users,
};
use std::cell::Cell;
use tokio::task::JoinSet;

const MEMORY_BYTES: u64 = 512 << 20;
const DISK_MEBIBYTES: u64 = 1_024;
const TXN_OPS_MAX: usize = 128;
const TXN_BYTES: usize = 1 << 20;
/// Requests of each kind for each shape.
const ROUNDS: usize = 2;
const REQUEST_LIMIT: Duration = Duration::from_secs(60);

/// The keys of a shape have values of these sizes in turn.
#[derive(Clone, Copy, Debug)]
struct Shape {
    name: &'static str,
    keys: usize,
    key_bytes: usize,
    value_bytes: &'static [usize],
    is_random: bool,
}

const SHAPES: [Shape; 5] = [
    Shape { name: "million", keys: 1_000_000, key_bytes: 60, value_bytes: &[1], is_random: false },
    Shape {
        name: "tiny beside huge",
        keys: 300,
        key_bytes: 0,
        value_bytes: &[9, 1_000_000],
        is_random: true,
    },
    Shape { name: "zeros", keys: 400, key_bytes: 0, value_bytes: &[1_400_000], is_random: false },
    Shape { name: "long keys", keys: 2_000, key_bytes: 30_000, value_bytes: &[10], is_random: false },
    Shape { name: "pods", keys: 30_000, key_bytes: 50, value_bytes: &[300, 5_000], is_random: true },
];

#[derive(Clone, Copy, Debug)]
enum Kind {
    List,
    Sort,
    Keep,
    Compare,
    DeleteSome,
    Compact,
    StallWatches,
    StallLists,
    Snapshot,
    Defragment,
    Restart,
}

const KINDS: [Kind; 11] = {
    use Kind::*;
    [List, Sort, Keep, Compare, DeleteSome, Compact, StallWatches, StallLists, Snapshot, Defragment, Restart]
};

impl Shape {
    fn key(self, number: usize) -> String {
        format!("/{}/{}{number:07}", self.name, "k".repeat(self.key_bytes))
    }

    /// The first key and the end of all its keys.
    fn bounds(self) -> [String; 2] {
        [format!("/{}/", self.name), format!("/{}0", self.name)]
    }

    /// Returns the number of keys that were accepted.
    async fn fill(self, client: &Client, lease: i64, random: &mut Random) -> Result<usize> {
        let values = Vec::from_iter(self.value_bytes.iter().map(|bytes| {
            Bytes::from_iter((0..*bytes).map(|_| if self.is_random { random.below(256) as u8 } else { 0 }))
        }));
        let largest = self.key_bytes + values.iter().map(Bytes::len).max().unwrap_or(0);
        let (ops, accepted) = ((TXN_BYTES / largest).clamp(1, TXN_OPS_MAX), Cell::new(0));
        let write = async |_, batch: usize| {
            let puts = (batch * ops..(batch + 1) * ops).map(|number| {
                let value = values[number % values.len()].clone();
                message::op(PutRequest { value, lease, ..message::put(&self.key(number), "") })
            });
            let done = served_or_refused(client.txn(message::all(Vec::from_iter(puts))).await)?;
            accepted.set(accepted.get() + done.map_or(0, |_| ops));
            Ok(())
        };
        load::run(4, Until::Operations(self.keys.div_ceil(ops)), write).await?;
        Ok(accepted.get())
    }
}

/// `None` if a limit, a restart or a compaction has ended the request.
fn served_or_refused<T>(response: Result<T, Status>) -> Result<Option<T>> {
    use Code::{OutOfRange, ResourceExhausted, Unavailable};
    match response {
        Err(status) if matches!(status.code(), ResourceExhausted | Unavailable | OutOfRange) => Ok(None),
        // A key has been deleted, or a txn keeps too much.
        Err(status) if status.code() == Code::InvalidArgument => Ok(None),
        response => Ok(Some(response?)),
    }
}

struct Run {
    cluster: Cluster,
    clients: Vec<Client>,
    random: Random,
    /// The stalled readers end with the test.
    stalled: JoinSet<()>,
    peak_bytes: u64,
}

impl Run {
    /// Returns whether the request was served.
    async fn request(&mut self, kind: Kind, shape: Shape, first_revision: i64) -> Result<bool> {
        let ([key, end], member) = (shape.bounds(), self.random.below(3) as usize);
        let (client, all) = (self.clients[member].clone(), message::range(&key, &end));
        let some = self.random.below(shape.keys as u64 / 2) as usize;
        let response = match kind {
            Kind::List => {
                client.range(RangeRequest { keys_only: self.random.one_in(3), ..all }).await.map(drop)
            }
            Kind::Sort => {
                let sort_target = self.random.of(&[1, 2, 3, 4]);
                client.range(RangeRequest { sort_order: 2, sort_target, limit: 50, ..all }).await.map(drop)
            }
            Kind::Keep => {
                let keep =
                    |number| PutRequest { ignore_value: true, ..message::put(&shape.key(some + number), "") };
                client.txn(message::all(Vec::from_iter((0..45).map(keep).map(message::op)))).await.map(drop)
            }
            Kind::Compare => {
                let result = self.random.of(&[CompareResult::NotEqual, CompareResult::Greater]);
                let compare = message::compare(&key, result, TargetUnion::Value(Bytes::new()));
                let compare = vec![Compare { range_end: end.into(), ..compare }];
                let txn =
                    TxnRequest { compare, ..message::all([message::op(message::put("/compared", ""))]) };
                client.txn(txn).await.map(drop)
            }
            Kind::DeleteSome => {
                let last = shape.keys - self.random.below(shape.keys as u64 / 4) as usize;
                let tail = DeleteRangeRequest { prev_kv: true, ..message::delete(&shape.key(last), &end) };
                client.delete(tail).await.map(drop)
            }
            Kind::Compact => client.compact(client.revision().await?).await.map(drop),
            Kind::StallWatches | Kind::StallLists => {
                let start_revision = self.random.of(&[0, first_revision]);
                let watch =
                    WatchCreateRequest { start_revision, prev_kv: true, ..message::watch(&key, &end) };
                for _ in 0..6 {
                    let (client, watch, all) = (client.reconnected(), watch.clone(), all.clone());
                    self.stalled.spawn(async move {
                        let _unread = match kind {
                            Kind::StallWatches => (client.watch(watch).await.ok(), None),
                            _ => (None, client.kv().range_stream(all).await.ok()),
                        };
                        std::future::pending::<()>().await;
                    });
                }
                Ok(())
            }
            Kind::Snapshot => client.maintenance().snapshot(SnapshotRequest {}).await.map(drop),
            Kind::Defragment => client.maintenance().defragment(DefragmentRequest {}).await.map(drop),
            Kind::Restart => {
                self.check_alive()?;
                self.cluster.members[member].kill()?;
                self.cluster.members[member].start().await?;
                self.clients[member] = client.reconnected().login("root", users::PASSWORD).await?;
                Ok(())
            }
        };
        Ok(served_or_refused(response).with_context(|| format!("{kind:?} of {}", shape.name))?.is_some())
    }

    fn check_alive(&mut self) -> Result<()> {
        for member in &self.cluster.members {
            ensure!(!member.has_ended()?, "{} has died:\n{}", member.name, member.last_lines());
            self.peak_bytes = self.peak_bytes.max(member.peak_bytes()?);
        }
        Ok(())
    }

    /// Deletes all keys, and waits until each member accepts a put.
    async fn empty(&mut self, lease: i64) -> Result<()> {
        let client = self.clients[0].clone();
        if lease != 0 {
            served_or_refused(client.revoke(lease).await)?;
        }
        let delete = async || served_or_refused(client.delete(message::delete("/", "0")).await);
        eventually("all keys are deleted", delete).await?;
        for client in &self.clients {
            let put = async || {
                served_or_refused(client.compact_physically(client.revision().await?).await)?;
                served_or_refused(client.set("/after", "1").await)
            };
            eventually("a put is accepted", put).await?;
        }
        client.compact_physically(client.set("/after", "2").await?).await?;
        self.check_alive()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_shape_of_data_and_no_request_ends_a_small_member() -> Result<()> {
    // Declared first, because they must outlive the members.
    let (mut limits, mut disks, authority) = (Vec::new(), Vec::new(), Authority::new()?);
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[users::FAST_LOGINS, "--auth-token-ttl=9000"])?;
    for number in 0..3 {
        let folder = cluster.path(&format!("disk-{number}"));
        let (disk, member) =
            (Namespace::real_disk(folder.as_ref(), DISK_MEBIBYTES)?, &mut cluster.members[number]);
        member.set("--data-dir", &format!("{folder}/data"));
        member.arguments.extend(authority.issue("member")?.flags("cert-file", "key-file"));
        limits.push(MemoryLimit::set(member, MEMORY_BYTES)?);
        member.wrapper.extend(disk.enter());
        disks.push(disk);
    }
    let (addresses, mut clients) = (cluster.start_with_tls().await?, Vec::new());
    users::enable(&cluster.members[0].client).await?;
    for address in addresses {
        let client = Client::tls(&address, &authority, None)?.with_limit(REQUEST_LIMIT);
        clients.push(
            eventually("root logs in", async || Ok(client.login("root", users::PASSWORD).await.ok())).await?,
        );
    }
    let random = Random::new(harness::seed(), 0);
    let mut run = Run { cluster, clients, random, stalled: JoinSet::new(), peak_bytes: 0 };

    let mut shapes = SHAPES.to_vec();
    while !shapes.is_empty() {
        let shape = shapes.swap_remove(run.random.below(shapes.len() as u64) as usize);
        let client = run.clients[0].clone();
        let lease = if run.random.one_in(2) { client.grant(0, 9_000).await?.id } else { 0 };
        let first_revision = client.revision().await?;
        let accepted = shape.fill(&client, lease, &mut run.random).await?;
        ensure!(accepted >= shape.keys * 9 / 10, "only {accepted} keys of {shape:?} fit");
        let (mut kinds, mut refused) = (KINDS.repeat(ROUNDS), Vec::new());
        while !kinds.is_empty() {
            let kind = kinds.swap_remove(run.random.below(kinds.len() as u64) as usize);
            let is_served = run.request(kind, shape, first_revision).await;
            run.check_alive()?;
            refused.extend((!is_served?).then_some(kind));
        }
        ensure!(refused.len() < KINDS.len() * ROUNDS / 3, "{} is hardly usable: {refused:?}", shape.name);
        run.empty(lease).await?;
        println!("{}: {accepted} keys, refused {refused:?}, peak {} MiB", shape.name, run.peak_bytes >> 20);
    }
    Ok(())
}
