//! Three members live through a year in fast motion, without a restart. No resource may keep growing.
//!
//! The year consists of equal *seasons*. A season begins with the rare events: a leader change, a snapshot
//! for a learner, and backups. Then come many *rounds*, each with writes and a compaction. Between them,
//! clients and leases come and go. The amount of live data stays the same.
//!
//! Disk and memory are sawtooths, so the test compares *levels*: the mean of the middle half of the samples, for each
//! third of the year. The disk includes deleted files that are still open. The cost of a put is the CPU time of the
//! members divided by that of the client, which cancels the changing speed of a shared machine. The short form finds
//! only fast leaks. The long form (`QUORATE_LONG=1`) has 20,160 compactions, and needs a release build.

use futures::future::try_join_all;
use harness::{message::op, prelude::*, random::Random, seed, statistics::interquartile_mean, usage::Usage};
use nix::time::ClockId;

const MEMBERS: usize = 3;
/// With a small budget and a short log, the caches and the WAL reach their limits early.
const FLAGS: [&str; 3] =
    ["--memory-budget-bytes=134217728", "--snapshot-count=100", "--snapshot-catchup-entries=50"];
/// There are few keys, because each compaction hashes all of them. Only the first half is updated; the
/// others must survive all compactions.
const KEYS: usize = 64;
const VALUE_BYTES: usize = 16_000;
const LEASE_SECONDS: i64 = 2;
const ROUNDS_PER_SAMPLE: usize = 10;
/// Number of puts whose cost a sample measures.
const MEASURED_PUTS: u32 = 8;
const MIB: f64 = (1 << 20) as f64;

/// A measured resource.
struct Resource {
    name: &'static str,
    read: fn(&Sample) -> f64,
    /// Further growth that the short form allows, because it is over before all sawtooths have repeated.
    short_slack: f64,
}

const RESOURCES: [Resource; 6] = [
    Resource { name: "disk, MiB", read: |at| at.mean(|usage| usage.disk_bytes) / MIB, short_slack: 128.0 },
    Resource { name: "files", read: |at| at.mean(|usage| usage.files), short_slack: 40.0 },
    Resource { name: "descriptors", read: |at| at.mean(|usage| usage.descriptors), short_slack: 25.0 },
    Resource { name: "threads", read: |at| at.mean(|usage| usage.threads), short_slack: 5.0 },
    Resource { name: "memory, MiB", read: |at| at.mean(|usage| usage.memory_bytes) / MIB, short_slack: 24.0 },
    Resource { name: "cost of a put", read: |at| at.put_cost, short_slack: 4.0 },
];
/// The level of a resource in the last third may be this many times its level in the second third.
const GROWTH_MAX: f64 = 1.05;

#[tokio::test]
async fn no_resource_grows_in_the_last_third_of_a_year() -> Result<()> {
    // Each third has an even number of seasons, so that it has both kinds of leader change equally often.
    let (seasons, rounds, updates) = sized((6, 60, 16), (36, 560, 4));
    let mut life = Life::start(updates).await?;
    let mut samples = Vec::new();
    for season in 0..seasons {
        life.change_leader(season % 2 == 1).await?;
        life.host_learner(season).await?;
        life.back_up(season % MEMBERS).await?;
        for round in 1..=rounds {
            life.round().await?;
            if round % sized(1, 5) == 0 {
                life.visit().await?;
            }
            if round % ROUNDS_PER_SAMPLE == 0 {
                samples.push(life.sample().await?);
            }
        }
    }
    println!("{} compactions in {} attempts, {} snapshots", seasons * rounds, life.attempts, life.snapshots);
    let grown = compare_thirds(&samples);
    assert!(grown.is_empty(), "these resources grow in the last third: {}", grown.join("; "));
    assert!(life.snapshots >= seasons / 2, "only {} learners have needed a snapshot", life.snapshots);
    life.check_hashes().await
}

/// Prints the level of each resource in each third, and describes the resources that have grown too much.
fn compare_thirds(samples: &[Sample]) -> Vec<String> {
    println!("{:<14}{:>10}{:>10}{:>10}{:>10}", "each member", "first", "second", "last", "growth");
    let mut grown = Vec::new();
    for Resource { name, read, short_slack } in RESOURCES {
        let level = |third: &[Sample]| interquartile_mean(third.iter().map(read).collect());
        let levels: Vec<f64> = samples.chunks(samples.len() / 3).map(level).collect();
        let (first, second, last) = (levels[0], levels[1], levels[2]);
        println!(
            "{name:<14}{first:>10.2}{second:>10.2}{last:>10.2}{:>+8.1} %",
            (last / second - 1.0) * 100.0
        );
        if last > second * GROWTH_MAX + sized(short_slack, 0.0) {
            grown.push(format!("{name}: from {second:.2} to {last:.2}"));
        }
    }
    grown
}

struct Sample {
    members: Vec<Usage>,
    /// CPU time of all members for a put, divided by the client's. The client's work never changes, so the
    /// ratio cancels the changing speed of a shared machine.
    put_cost: f64,
}

impl Sample {
    fn mean(&self, read: fn(&Usage) -> u64) -> f64 {
        self.members.iter().map(read).sum::<u64>() as f64 / MEMBERS as f64
    }
}

/// The cluster. Each step is retried, because a busy machine can cause an election at any time.
struct Life {
    cluster: Cluster,
    random: Random,
    /// Number of keys that a round updates.
    updates: usize,
    /// Number of rounds that were begun, including the failed ones.
    attempts: usize,
    /// Number of learners that have installed a snapshot.
    snapshots: usize,
}

impl Life {
    async fn start(updates: usize) -> Result<Self> {
        let cluster = Cluster::start(Server::Quorate, MEMBERS, &FLAGS).await?;
        eventually("the keys are written", async || load::fill(&cluster, KEYS, |key| put(key, key)).await)
            .await?;
        Ok(Self { cluster, random: Random::new(seed(), 0), updates, attempts: 0, snapshots: 0 })
    }

    /// Lets another member lead: by an election while the leader is paused, or else by a transfer.
    async fn change_leader(&self, by_election: bool) -> Result<()> {
        let leader = self.cluster.leader().await?;
        let next = (leader + 1) % MEMBERS;
        if !by_election {
            return self.cluster.move_leader(next).await;
        }
        let (old, follower) = (&self.cluster.members[leader], &self.cluster.members[next].client);
        let id = old.id().await?;
        old.pause()?;
        eventually("another member leads", async || Ok(![0, id].contains(&follower.status().await?.leader)))
            .await?;
        old.resume()
    }

    /// Adds a learner, lets it catch up, and removes it.
    async fn host_learner(&mut self, season: usize) -> Result<()> {
        self.cluster.members.push(self.cluster.new_member(&format!("learner-{season}"))?);
        let id = self.cluster.add(MEMBERS, true).await?;
        let revision =
            eventually("a member responds", async || Ok(Some(self.cluster.revision().await?))).await?;
        let learner = &mut self.cluster.members[MEMBERS];
        learner.spawn()?;
        let has_caught_up =
            async || Ok(learner.client.status().await?.header.is_some_and(|at| at.revision >= revision));
        eventually("the learner has caught up", has_caught_up).await.with_context(|| learner.last_lines())?;
        self.snapshots += usize::from(learner.client.metric(crate::snapshots::INSTALLED)? > 0.0);
        learner.kill()?;
        std::fs::remove_dir_all(&learner.data_dir)?;
        self.cluster.members.pop();
        self.cluster.remove(id).await
    }

    /// One client abandons its backup, and another one reads its backup to the end.
    async fn back_up(&self, member: usize) -> Result<()> {
        eventually("a backup is complete", async || {
            let client = &self.cluster.members[member].client;
            let open = async || client.reconnected().maintenance().snapshot(SnapshotRequest {}).await;
            open().await?.into_inner().message().await?;
            let (mut stream, mut bytes) = (open().await?.into_inner(), 0);
            while let Some(piece) = stream.message().await? {
                bytes += piece.blob.len();
            }
            assert!(bytes > KEYS * VALUE_BYTES, "the backup has only {bytes} bytes");
            Ok(())
        })
        .await
    }

    /// A new client watches, writes a new key with a lease, and leaves without cancelling its watch.
    async fn visit(&mut self) -> Result<()> {
        eventually("a client is served", async || {
            let client = self.cluster.members[self.random.of(&[0, 1, 2])].client.reconnected();
            let watch = WatchCreateRequest { prev_kv: true, ..message::watch_all(0) };
            let (mut watcher, _) = client.watch(watch).await?;
            let lease = client.grant(0, LEASE_SECONDS).await?.id;
            let event = PutRequest { lease, ..message::put(&format!("event/{lease}"), "") };
            client.txn(message::all([op(event), op(put(0, self.attempts))])).await?;
            watcher.next().await?;
            // The other leases expire.
            if self.random.one_in(2) {
                client.revoke(lease).await?;
            }
            Ok(())
        })
        .await
    }

    /// Updates random keys, and compacts.
    async fn round(&mut self) -> Result<()> {
        eventually("a round succeeds", async || {
            self.attempts += 1;
            let client = &self.cluster.members[self.attempts % MEMBERS].client;
            // One key of each stripe, because a transaction must not write a key twice.
            let (stripe, mut puts) = (KEYS / 2 / self.updates, Vec::new());
            for update in 0..self.updates {
                let key = update * stripe + usize::try_from(self.random.below(stripe as u64))?;
                puts.push(op(put(key, KEYS + self.attempts * self.updates + update)));
            }
            let revision = client.txn(message::all(puts)).await?.header.unwrap_or_default().revision;
            client.compact(revision).await?;
            Ok(())
        })
        .await
    }

    async fn sample(&self) -> Result<Sample> {
        let client_cpu = || anyhow::Ok(Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now()?));
        let put_cost = eventually("the measured puts succeed", async || {
            let leader = &self.cluster.members[self.cluster.leader().await?].client;
            // The work of a compaction must not count as the cost of a put.
            leader.compact_physically(leader.set("measured", "").await?).await?;
            let (members_before, client_before) = (self.members_cpu()?, client_cpu()?);
            for _ in 0..MEASURED_PUTS {
                leader.set("measured", "").await?;
            }
            let client = client_cpu()? - client_before;
            Ok(Some((self.members_cpu()? - members_before).div_duration_f64(client)))
        })
        .await?;
        Ok(Sample { members: self.cluster.members.iter().map(Usage::of).collect::<Result<_>>()?, put_cost })
    }

    fn members_cpu(&self) -> Result<Duration> {
        self.cluster.members.iter().map(|member| member.cpu()).sum()
    }

    /// Checks that all members still serve, and have the same keys.
    async fn check_hashes(&self) -> Result<()> {
        let hashes = eventually("all members hash their keys", async || {
            let request = HashKvRequest { revision: self.cluster.set("last", "").await? };
            let hash = async |member: &Member| {
                anyhow::Ok(member.client.maintenance().hash_kv(request).await?.into_inner().hash)
            };
            // A linearizable read waits until its member has applied the revision.
            try_join_all(self.cluster.members.iter().map(|member| member.client.revision())).await?;
            try_join_all(self.cluster.members.iter().map(hash)).await.map(Some)
        })
        .await?;
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "the states differ: {hashes:08x?}");
        Ok(())
    }
}

/// A put of the random value with this number.
fn put(key: usize, number: usize) -> PutRequest {
    PutRequest { value: load::value(number, VALUE_BYTES), ..message::put(&format!("key/{key:04}"), "") }
}
