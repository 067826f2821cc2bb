//! The servers that are measured, and the work that several sections do with their clusters.

use crate::{Options, report::QUORATE};
use harness::{
    load::{
        Until,
        connection::{Connection, PUT, RANGE},
    },
    memory_limit::MemoryLimit,
    prelude::*,
};
use std::{collections::BTreeMap, path::PathBuf};

/// The default quota of 2 GiB is too small for the history of long runs.
pub const QUOTA: [&str; 2] = ["--quota-backend-bytes", "8589934592"];
/// A cluster is idle if it uses less than a tenth of a processor in one such period.
const IDLE_PERIOD: Duration = Duration::from_millis(50);
/// Time limit of a start with much data, and the pause between two attempts to read from the member.
const START_LIMIT: Duration = Duration::from_secs(900);
const START_PAUSE: Duration = Duration::from_millis(5);
/// Even a single member of etcd waits for an election timeout at each start, which would be most of a smoke run.
const QUICK_ELECTION: [&str; 2] = ["--heartbeat-interval=10", "--election-timeout=100"];

/// A server program that is measured.
#[derive(Debug)]
pub struct Contestant {
    pub name: &'static str,
    pub server: Server,
    pub binary: PathBuf,
    is_smoke: bool,
}

impl Contestant {
    pub fn new(server: Server, options: &Options) -> Result<Self> {
        let name = if server == Server::Quorate { QUORATE } else { server.name() };
        Ok(Self { name, server, binary: server.binary()?, is_smoke: options.smoke })
    }

    /// The last one is the Quorate under test.
    pub fn all(options: &Options, with_etcd: bool) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        if with_etcd {
            all.push(Self::new(Server::Etcd, options)?);
        }
        let ours = Self::new(Server::Quorate, options)?;
        if let Some(path) = &options.before {
            let binary =
                path.canonicalize().map_err(|error| anyhow!("--before {}: {error}", path.display()))?;
            all.push(Self { name: "before", binary, ..ours });
        }
        all.push(ours);
        Ok(all)
    }

    pub fn prepare(&self, size: usize, flags: &[&str]) -> Result<Cluster> {
        let is_quick = self.is_smoke && size == 1 && self.server != Server::Quorate;
        let election: &[&str] = if is_quick { &QUICK_ELECTION } else { &[] };
        let mut cluster = Cluster::prepare(self.server, size, &[flags, election].concat())?;
        cluster.members.iter_mut().for_each(|member| member.binary.clone_from(&self.binary));
        Ok(cluster)
    }

    pub async fn start(&self, size: usize, flags: &[&str]) -> Result<Cluster> {
        let mut cluster = self.prepare(size, flags)?;
        cluster.start_all().await?;
        Ok(cluster)
    }
}

/// The clusters that each contestant keeps from one run to the next.
pub struct Kept<K>(BTreeMap<&'static str, K>);

impl<K> Kept<K> {
    pub fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Runs `work` on the clusters of a contestant, and calls `prepare` first if it has none. A failure may
    /// have changed their data, so it ends them.
    pub async fn run<T>(
        &mut self,
        contestant: &Contestant,
        prepare: impl AsyncFnOnce() -> Result<K>,
        work: impl AsyncFnOnce(&mut K) -> Result<T>,
    ) -> Result<T> {
        let mut clusters = match self.0.remove(contestant.name) {
            Some(clusters) => clusters,
            None => Box::pin(prepare()).await?,
        };
        let result = Box::pin(work(&mut clusters)).await?;
        self.0.insert(contestant.name, clusters);
        Ok(result)
    }
}

/// A cluster with the memory limits of its members. The members must end first, so the order of the fields
/// matters.
pub struct Limited {
    pub cluster: Cluster,
    limits: Vec<MemoryLimit>,
}

impl Limited {
    /// Starts each member in a control group of its own, if there is a limit.
    pub async fn start(cluster: Cluster, memory_bytes: Option<u64>) -> Result<Self> {
        let mut limited = Self { cluster, limits: Vec::new() };
        if let Some(bytes) = memory_bytes {
            for member in &mut limited.cluster.members {
                limited.limits.push(MemoryLimit::set(member, bytes)?);
            }
        }
        limited.cluster.start_all().await?;
        Ok(limited)
    }
}

/// Total CPU time of all running members.
pub fn cpu(cluster: &Cluster) -> Duration {
    cluster.members.iter().filter_map(|member| member.cpu().ok()).sum()
}

/// CPU time of the load generator, which runs on the calling thread.
pub fn own_cpu() -> Result<Duration> {
    Ok(nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// Kills all members and starts them again. Returns the time until the first one serves a linearizable read.
pub async fn start_after_kill(cluster: &mut Cluster) -> Result<Duration> {
    cluster.kill_all()?;
    let start = Instant::now();
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    let read =
        async || Connection::open(&cluster.address).await?.call(RANGE, &message::range("none", "")).await;
    // The pauses of `eventually` grow, and would add up to a tenth to the result.
    let serve = async {
        while read().await.is_err() {
            for member in &cluster.members {
                ensure!(
                    !member.has_ended()?,
                    "{} has ended at its start; {}",
                    member.name,
                    member.last_lines()
                );
            }
            tokio::time::sleep(START_PAUSE).await;
        }
        Ok(start.elapsed())
    };
    let served = tokio::time::timeout(START_LIMIT, serve).await;
    served.with_context(|| format!("no read is served {START_LIMIT:?} after the start"))?
}

/// Waits until the cluster has finished its background work, which would disturb the next run.
pub async fn settle(cluster: &Cluster, limit: Duration) {
    let is_idle = async || {
        let before = cpu(cluster);
        tokio::time::sleep(IDLE_PERIOD).await;
        Ok(cpu(cluster).saturating_sub(before) < IDLE_PERIOD / 10)
    };
    // A cluster that stays busy is measured as it is.
    let _ = eventually_within(limit, "the cluster is idle", is_idle).await;
}

/// Sends `count` puts, each as a revision of its own.
pub async fn fill(
    cluster: &Cluster,
    count: usize,
    clients: usize,
    put: impl Fn(usize) -> PutRequest,
) -> Result<()> {
    let leader = &cluster.members[cluster.leader().await?];
    let connections = Connection::open_many(std::slice::from_ref(&leader.client.address), 4).await?;
    let write = async |client: usize, number| {
        connections[client % connections.len()].discard(PUT, &put(number)).await?;
        Ok(())
    };
    load::run(clients, Until::Operations(count), write).await?;
    Ok(())
}

pub fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
