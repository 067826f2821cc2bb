//! Compaction and reads of older revisions.

use super::{COMPACTED, FUTURE, single, start};
use harness::{
    load::numbered_put,
    message::{delete, range},
    prelude::*,
};
use std::collections::BTreeSet;

/// Counts the slices of compactions, between which a member applies writes.
const SLICES: &str = "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds_count";
/// Counts the versions of keys that compactions have deleted since the start of the process.
const DELETED: &str = "etcd_debugging_mvcc_db_compaction_keys_total";
/// Gives etcd slices of the size that Quorate has. Quorate ignores the flag.
const SMALL_SLICES: &str = "--compaction-batch-limit=2000";
/// On a busy machine, a compaction may end before the test acts. The test then tries another one.
const ROUNDS_MAX: usize = 10;
/// Keys and versions of [`write_history`]. Their compaction has 5 slices.
const KEYS: usize = 100;
const VERSIONS: usize = 10_000;

/// Overwrites keys below `s/` many times, and returns the newest revision.
pub(super) async fn write_history(client: &Client) -> Result<i64> {
    load::fill(client, VERSIONS, |number| numbered_put(number, KEYS, 8)).await?;
    Ok(client.revision().await?)
}

/// As [`write_history`], for tests that act during the compaction. It has 30 slices.
async fn write_long_history(client: &Client) -> Result<i64> {
    load::fill(client, 6 * VERSIONS, |number| numbered_put(number, KEYS, 8)).await?;
    Ok(client.revision().await?)
}

/// Compacts, and waits until the old versions are deleted. Returns the revision of the response.
pub(super) async fn compact_physically(client: &Client, revision: i64) -> Result<i64> {
    let response = client.kv().compact(CompactionRequest { revision, physical: true }).await?;
    Ok(response.into_inner().header.unwrap_or_default().revision)
}

#[tokio::test]
async fn reads_below_the_compacted_revision_fail() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "1").await?;
    cluster.set("a", "2").await?;
    cluster.set("a", "3").await?;
    cluster.compact(first + 1).await?;
    let at = |revision| RangeRequest { revision, ..range("a", "") };
    assert_rejected(cluster.range(at(first)).await, Code::OutOfRange, COMPACTED);
    assert_eq!(&cluster.range(at(first + 1)).await?.kvs[0].value[..], &b"2"[..]);
    assert_eq!(&cluster.range(at(first + 2)).await?.kvs[0].value[..], &b"3"[..]);
    assert_rejected(cluster.range(at(first + 3)).await, Code::OutOfRange, FUTURE);
    Ok(())
}

#[tokio::test]
async fn the_newest_revision_can_be_compacted() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "1").await?;
    assert_eq!(cluster.compact(revision).await?.header.unwrap_or_default().revision, revision);
    assert_eq!(cluster.range(RangeRequest { revision, ..range("a", "") }).await?.count, 1);
    Ok(())
}

#[tokio::test]
async fn compacting_a_compacted_revision_fails() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "1").await?;
    cluster.compact(revision).await?;
    assert_rejected(cluster.compact(revision).await, Code::OutOfRange, COMPACTED);
    assert_rejected(cluster.compact(revision - 1).await, Code::OutOfRange, COMPACTED);
    assert_rejected(cluster.compact(revision + 1).await, Code::OutOfRange, FUTURE);
    Ok(())
}

#[tokio::test]
async fn compaction_keeps_the_latest_version_of_each_key() -> Result<()> {
    let cluster = single().await?;
    cluster.set("a", "1").await?;
    cluster.set("b", "1").await?;
    cluster.set("b", "2").await?;
    cluster.set("c", "1").await?;
    let revision = cluster.delete(delete("c", "")).await?.header.unwrap_or_default().revision;
    compact_physically(&cluster, revision).await?;
    assert_eq!(
        (cluster.value("a").await?, cluster.value("b").await?, cluster.get("c").await?),
        ("1".to_owned(), "2".to_owned(), None)
    );
    assert_eq!(cluster.get("b").await?.context("the key is missing")?.version, 2);
    Ok(())
}

#[tokio::test]
async fn physical_compactions_return_the_compacted_revision() -> Result<()> {
    let cluster = start(1, &[SMALL_SLICES]).await?;
    write_history(&cluster).await?;
    let revision = cluster.set("a", "").await?;
    assert_eq!(compact_physically(&cluster, revision).await?, revision);
    assert_eq!(cluster.metric(DELETED)?, (VERSIONS - KEYS) as f64);
    assert_eq!(cluster.revision().await?, revision);
    Ok(())
}

#[tokio::test]
async fn killing_a_member_during_compaction_loses_no_revision() -> Result<()> {
    let finished = |cluster: &Cluster| {
        cluster.members[0].log_text().map(|log| log.matches("finished scheduled compaction").count())
    };
    let mut cluster = start(1, &[SMALL_SLICES]).await?;
    for _ in 0..ROUNDS_MAX {
        write_long_history(&cluster).await?;
        let revision = cluster.delete(delete("s/00000000", "")).await?.header.unwrap_or_default().revision;
        let (finished_before, full_bytes) = (finished(&cluster)?, cluster.status().await?.db_size_in_use);
        cluster.compact(revision).await?;
        cluster.members[0].kill()?;
        let is_interrupted = finished(&cluster)? == finished_before;
        cluster.start_all().await?;
        assert_eq!(cluster.revision().await?, revision);
        let at = |revision| RangeRequest { revision, ..range("s/", "s0") };
        assert_rejected(cluster.range(at(revision - 1)).await, Code::OutOfRange, COMPACTED);
        assert_eq!(cluster.range(at(revision)).await?.kvs.len(), KEYS - 1);
        let hash = cluster.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner();
        assert_eq!(hash.hash_revision, revision);
        assert_eq!(cluster.set("a", "").await?, revision + 1);
        eventually("the compaction has freed the old versions", async || {
            // etcd counts free pages only at a write.
            cluster.set("a", "").await?;
            Ok(cluster.status().await?.db_size_in_use < full_bytes / 4)
        })
        .await?;
        if is_interrupted {
            return Ok(());
        }
    }
    bail!("all {ROUNDS_MAX} compactions ended before the kill")
}

#[tokio::test]
async fn new_stores_start_at_revision_1_and_compact_0_once() -> Result<()> {
    let cluster = single().await?;
    assert_eq!(cluster.revision().await?, 1);
    cluster.compact(0).await?;
    assert_rejected(cluster.compact(0).await, Code::OutOfRange, COMPACTED);
    assert_eq!(cluster.set("a", "").await?, 2);
    assert!(cluster.get("a").await?.is_some(), "the key is missing");
    Ok(())
}

/// One client writes from the request for a compaction until its end. Writes must be acknowledged between
/// several slices, and none may wait for most of the compaction.
#[tokio::test]
async fn compaction_does_not_block_writes() -> Result<()> {
    const INTERLEAVED_MIN: usize = 3;
    let cluster = start(1, &[SMALL_SLICES]).await?;
    let slices = || anyhow::Ok(cluster.metric(SLICES)? as u64);
    for _ in 0..ROUNDS_MAX {
        let (revision, client) = (write_long_history(&cluster).await?, Client::clone(&cluster));
        let (first, begun) = (slices()?, Instant::now());
        let compaction = tokio::spawn(async move { compact_physically(&client, revision).await });
        let (mut slices_after_writes, mut longest) = (BTreeSet::new(), Duration::ZERO);
        while !compaction.is_finished() {
            let sent = Instant::now();
            cluster.set("a", "").await?;
            slices_after_writes.insert(slices()?);
            longest = longest.max(sent.elapsed());
        }
        compaction.await??;
        let (took, last) = (begun.elapsed(), slices()?);
        let interleaved = slices_after_writes.iter().filter(|&&done| first < done && done < last).count();
        println!(
            "{} slices in {took:?}, {interleaved} writes between them, longest {longest:?}",
            last - first
        );
        if interleaved >= INTERLEAVED_MIN && longest < took / 2 {
            return Ok(());
        }
    }
    bail!("each of {ROUNDS_MAX} compactions blocked the writes")
}
