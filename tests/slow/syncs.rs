//! The cost of work in syncs, and the requests that go on meanwhile. On a bad disk, each sync takes a second.

use harness::{files, prelude::*, slow_disk::SlowDisk};
use std::{path::PathBuf, thread};

const SYNC_TIME: Duration = Duration::from_millis(100);
const SEGMENT_BYTES: u64 = 32 << 20;

#[tokio::test]
async fn a_start_needs_few_syncs() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let disk = SlowDisk::under(&mut cluster.members)?;
    disk.delay(SYNC_TIME)?;
    let first = count(&disk, cluster.start_all()).await?;
    let again = count(&disk, cluster.members[0].restart()).await?;
    println!("the first start has made {first} syncs, and the next {again}");
    // The preparation of a segment runs meanwhile, and makes more syncs on a busy disk.
    assert!(first <= 60 && again <= 30);
    Ok(())
}

#[tokio::test]
async fn a_defragmentation_needs_few_syncs() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--memory-budget-bytes=268435456"])?;
    cluster.members[0].unset("--encryption-key-file");
    let disk = SlowDisk::under(&mut cluster.members)?;
    cluster.start_all().await?;
    let member = cluster.members[0].data_dir.join("member");
    eventually("the next segment is prepared", async || {
        let is_full = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() == SEGMENT_BYTES);
        Ok(files::list(&member.join("wal"))?.iter().any(is_full))
    })
    .await?;
    let defragment = async || Ok(cluster.maintenance().defragment(DefragmentRequest {}).await.map(drop)?);
    let is_in = |folder: &str, secret: &str| {
        let has_secret = |path: PathBuf| {
            files::content(&path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(secret))
        };
        anyhow::Ok(files::list(&member.join(folder))?.into_iter().any(has_secret))
    };
    let is_stored = |secret: &str| is_in("state", secret);
    let secret_goes = async |secret| {
        eventually("the state store has the secret", async || is_stored(secret)).await?;
        let syncs = count(&disk, defragment()).await?;
        ensure!(!is_stored(secret)?, "a file of the state store still has the {secret}");
        ensure!(!is_in("wal", secret)?, "a file of the log still has the {secret}");
        Ok(syncs)
    };

    cluster.set("key", "old secret").await?;
    let without_garbage = count(&disk, defragment()).await?;
    cluster.compact_physically(cluster.set("key", "new").await?).await?;
    let compacted = secret_goes("old secret").await?;
    let address = &cluster.address;
    let url = |key: &str, value: &str| format!("http://{address}/v2/keys/{key}?value={value}");
    for value in ["v2secret", "v2replaced"] {
        cluster.agent.put(url("key", value)).send_empty()?;
        eventually("the state store has the value", async || is_stored(value)).await?;
    }
    // The history of v2 has the last thousand changes.
    let client = &cluster.members[0].client;
    let forget = || (0..70).try_for_each(|_| client.agent.put(url("other", "1")).send_empty().map(drop));
    thread::scope(|scope| {
        [(); 16].map(|()| scope.spawn(forget)).into_iter().try_for_each(|put| put.join().unwrap())
    })?;
    let replaced = secret_goes("v2secret").await?;
    println!(
        "syncs without garbage {without_garbage}, after a compaction {compacted}, after v2 changes {replaced}"
    );
    assert!(without_garbage <= 10 && compacted.max(replaced) <= 100);
    Ok(())
}

/// The log takes these writes several times as fast as the state store.
#[tokio::test]
async fn reads_go_on_while_the_state_store_is_behind() -> Result<()> {
    const READS: usize = 100;
    let sync_time = 3 * SYNC_TIME;
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--memory-budget-bytes=268435456"])?;
    let disk = SlowDisk::under(&mut cluster.members)?;
    cluster.start_all().await?;
    disk.delay(sync_time)?;
    let client = cluster.reconnected();
    let put = PutRequest { value: load::value(0, 1_000_000), ..message::put("large", "") };
    let writes = Load::start(Pace::Clients(6, Duration::ZERO), async move |_, _| {
        Ok(client.put(put.clone()).await.map(drop)?)
    });
    writes.progress(20).await?;
    let mut waited = Duration::ZERO;
    for _ in 0..READS {
        tokio::time::sleep(SYNC_TIME).await;
        let begun = Instant::now();
        cluster.get("small").await?;
        waited += begun.elapsed().saturating_sub(sync_time);
    }
    disk.delay(Duration::ZERO)?;
    writes.stop().await?.ensure_success()?;
    harness::wait::assert_within("the long waits of all reads", waited, sync_time);
    Ok(())
}

async fn count(disk: &SlowDisk, work: impl Future<Output = Result<()>>) -> Result<u64> {
    let before = disk.syncs()?;
    work.await?;
    Ok(disk.syncs()? - before)
}
