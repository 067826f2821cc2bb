//! Partitions the network between members silently: connections stay open, but no packet arrives.

use futures::future::{join_all, try_join_all};
use harness::{
    network::{self, Network},
    prelude::*,
};

const MEMBERS: usize = 3;
const PAIRS: [(usize, usize); 3] = [(0, 1), (0, 2), (1, 2)];
/// Maximum recovery time after a partition: ten election timeouts.
const RECOVERY_LIMIT: Duration = Duration::from_secs(10);
/// Time for which an isolated member must fail to serve a linearizable read, at the end of a partition.
const SILENCE: Duration = Duration::from_secs(2);
/// Number of acknowledged writes before each partition.
const WRITES_BETWEEN: u64 = 100;
/// A light load: the test measures the network, and the whole history must remain small enough to check.
const MIX: Mix = Mix {
    writers: 4,
    readers: 2,
    watchers: 1,
    retriers: 0,
    pause: Duration::from_millis(20),
    value_bytes: 0,
};

#[tokio::test]
async fn the_cluster_recovers_from_a_partition_of_the_leader() -> Result<()> {
    partition(|leader| vec![leader]).await
}

#[tokio::test]
async fn the_cluster_recovers_from_a_partition_of_a_follower() -> Result<()> {
    partition(|leader| vec![(leader + 1) % MEMBERS]).await
}

#[tokio::test]
async fn the_cluster_recovers_from_a_partition_between_all_members() -> Result<()> {
    partition(|_| (0..MEMBERS).collect()).await
}

/// Isolates the members that `select` returns for the current leader, and heals the network again.
async fn partition(select: impl Fn(usize) -> Vec<usize>) -> Result<()> {
    // Building etcd may need the network.
    Server::tested().binary()?;
    network::isolate()?;
    // Declared first, so that the members are dropped before their network.
    let network = Network::new(MEMBERS)?;
    let mut cluster = Cluster::prepare_at(Server::tested(), network.sites(), &[])?;
    cluster.start_all().await?;
    let history = History::record(&cluster, MIX);
    let host = |member: usize| cluster.members[member].peer.split(':').next().expect("a host and a port");
    for length in sized(vec![5], vec![5, 60, 120]).into_iter().map(Duration::from_secs) {
        history.progress(WRITES_BETWEEN).await?;
        let isolated = select(cluster.leader().await?);
        let has_majority = isolated.len() < MEMBERS;
        let pairs = || PAIRS.iter().filter(|(one, other)| isolated.contains(one) || isolated.contains(other));
        history.recorder.measure_gap();
        let start = Instant::now();
        pairs().try_for_each(|&(one, other)| network.cut(host(one), host(other)))?;
        let fault = format!("partition of the members {isolated:?}");
        if has_majority {
            history.outage(&fault).await?;
        } else {
            history.recorder.fault(&fault);
        }
        tokio::time::sleep_until((start + length - SILENCE).into()).await;
        let read =
            async |member: &usize| cluster.members[*member].client.with_limit(SILENCE).revision().await;
        let reads = join_all(isolated.iter().map(read)).await;
        assert!(reads.iter().all(Result::is_err), "an isolated member has served a read: {reads:?}");

        pairs().try_for_each(|&(one, other)| network.heal(host(one), host(other)))?;
        history.recorder.fault("healed");
        let healed = Instant::now();
        try_join_all((0..MEMBERS).map(|member| history.write_through(member, 0))).await?;
        let (recovery, gap) = (healed.elapsed(), history.recorder.longest_gap());
        println!(
            "{fault} for {length:?}: all serve after {recovery:?}; longest time without a write {gap:?}"
        );
        // Without a majority, no write can be acknowledged during the partition.
        let excused = if has_majority { Duration::ZERO } else { healed - start };
        assert!(recovery <= RECOVERY_LIMIT && gap <= excused + RECOVERY_LIMIT);
    }
    history.check(&mut cluster).await.map(drop)
}
