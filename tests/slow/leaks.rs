//! Compactions must leak neither disk nor memory. The tests know nothing about the files of the store, and
//! write values that do not compress.

use harness::{prelude::*, statistics::interquartile_mean, usage::Usage};

const MIB: u64 = 1 << 20;

#[tokio::test]
async fn compacted_files_do_not_stay_open() -> Result<()> {
    const KEYS: usize = 40;
    const VALUE_BYTES: usize = 1_000_000;
    let cluster = start(&[]).await?;
    for round in 0..sized(4, 50) {
        load::fill(&cluster, KEYS, |key| put(key, round * KEYS + key, VALUE_BYTES)).await?;
        compact_all(&cluster).await?;
    }
    eventually("the member has closed its deleted files", async || {
        let bytes = Usage::of(&cluster.members[0])?.deleted_bytes;
        ensure!(bytes < MIB, "deleted files of {} MiB are still open", bytes / MIB);
        Ok(())
    })
    .await
}

/// The disk usage is a sawtooth, so the test compares its levels in the second and the last third.
#[tokio::test]
async fn data_directory_does_not_grow_with_compactions() -> Result<()> {
    /// Enough for a store to begin a new file after each compaction.
    const VALUE_BYTES: usize = 1_100_000;
    const GROWTH_MIB_MAX: f64 = 64.0;
    const GROWTH_FILES_MAX: f64 = 50.0;
    // With the default flags, the WAL would keep all entries of this test.
    let cluster = start(&["--snapshot-count=20", "--snapshot-catchup-entries=10"]).await?;
    let (third, mut samples) = (sized(150, 1_000), Vec::new());
    for round in 0..3 * third {
        cluster.put(put(0, round, VALUE_BYTES)).await?;
        compact_all(&cluster).await?;
        samples.push(Usage::of(&cluster.members[0])?);
    }
    let growth = |what: &str, read: fn(&Usage) -> u64| {
        let level = |part: &[Usage]| interquartile_mean(part.iter().map(|at| read(at) as f64).collect());
        let levels: Vec<f64> = samples.chunks(third).map(level).collect();
        println!("{what} in each third: {levels:.0?}");
        levels[2] - levels[1]
    };
    // Deleted files that are open have a test of their own.
    let mebibytes = growth("MiB", |usage| (usage.disk_bytes - usage.deleted_bytes) / MIB);
    let files = growth("files", |usage| usage.files);
    assert!(
        mebibytes <= GROWTH_MIB_MAX && files <= GROWTH_FILES_MAX,
        "{third} compactions have added {mebibytes:.0} MiB and {files:.0} files"
    );
    Ok(())
}

/// Updates and compactions of a store that is much larger than the budget, as in Kubernetes.
#[tokio::test]
async fn compactions_keep_memory_within_the_budget() -> Result<()> {
    const VALUE_BYTES: usize = 10_000;
    const TXN_PUTS: usize = 25;
    const CLIENTS: usize = 4;
    const BUDGET_BYTES: u64 = 64 * MIB;
    /// For the program's code, the key index, and freed memory that the allocator has not yet returned.
    const OUTSIDE_BUDGET_BYTES: u64 = 64 * MIB;
    let cluster = start(&[&format!("--memory-budget-bytes={BUDGET_BYTES}")]).await?;
    let (keys, rounds) = sized((16_000, 3), (100_000, 20));
    // `load::fill` has more bytes in flight than this budget accepts.
    let write = async |count: usize, put: &dyn Fn(usize) -> PutRequest| {
        let send = async |_, batch: usize| {
            let puts = (batch * TXN_PUTS..(batch + 1) * TXN_PUTS).map(|number| message::op(put(number)));
            cluster.txn(message::all(puts.collect::<Vec<_>>())).await?;
            Ok(())
        };
        load::run(CLIENTS, load::Until::Operations(count / TXN_PUTS), send).await
    };
    write(keys, &|key| put(key, key, VALUE_BYTES)).await?;
    println!("peak before the first compaction: {} MiB", cluster.members[0].peak_bytes()? / MIB);
    let updates = keys / 2;
    for round in 0..rounds {
        // The updates run while the member compacts in the background.
        cluster.compact(cluster.revision().await?).await?;
        // The prime scatters the updates, so that old files are only partly garbage.
        let update = |number| put(number * 7_919 % keys, keys + number, VALUE_BYTES);
        write(updates, &|number| update(round * updates + number)).await?;
    }
    let peak = cluster.members[0].peak_bytes()?;
    println!("peak after {rounds} compactions: {} MiB", peak / MIB);
    assert!(peak <= BUDGET_BYTES + OUTSIDE_BUDGET_BYTES, "the member has used {} MiB", peak / MIB);
    Ok(())
}

async fn start(flags: &[&str]) -> Result<Cluster> {
    Cluster::start(Server::Quorate, 1, &[flags, &["--quota-backend-bytes=-1"]].concat()).await
}

/// A put of the random value with this number.
fn put(key: usize, number: usize, bytes: usize) -> PutRequest {
    PutRequest { value: load::value(number, bytes), ..message::put(&format!("key/{key:06}"), "") }
}

/// Compacts all earlier writes. The compact revision itself stays readable, so it gets a small write.
async fn compact_all(client: &Client) -> Result<()> {
    client.compact_physically(client.set("last", "").await?).await?;
    Ok(())
}
