//! Compaction and reads of older revisions.

use super::{
    Outcome, Setup, TestServer, claims, equal,
    message::{all, delete, op, put, range},
    rejected, require,
};
use quorate_web::proto::etcdserverpb::{CompactionRequest, HashKvRequest, RangeRequest};
use tonic::Code;

claims![
    Setup::Shared => [
        reads_below_the_compacted_revision_fail,
        the_newest_revision_can_be_compacted,
        compacting_a_compacted_revision_fails,
        compaction_keeps_the_latest_version_of_each_key,
        physical_compactions_return_the_compacted_revision,
    ],
    Setup::Own(1, &[]) => [
        killing_a_member_during_compaction_loses_no_revision,
        new_stores_start_at_revision_1_and_compact_0_once,
    ],
    // etcd continues this compaction for half a minute.
    Setup::Own(1, &["--compaction-batch-limit=10", "--compaction-sleep-interval=1s"]) => [
        compaction_does_not_block_writes,
    ],
];

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

async fn reads_below_the_compacted_revision_fail(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    server.set("a", "2").await?;
    server.set("a", "3").await?;
    server.compact(first + 1).await?;
    let at = |revision| RangeRequest { revision, ..range("a", "") };
    rejected(server.range(at(first)).await, Code::OutOfRange, COMPACTED)?;
    equal(&server.range(at(first + 1)).await?.kvs[0].value[..], &b"2"[..])?;
    equal(&server.range(at(first + 2)).await?.kvs[0].value[..], &b"3"[..])?;
    rejected(server.range(at(first + 3)).await, Code::OutOfRange, FUTURE)
}

async fn the_newest_revision_can_be_compacted(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "1").await?;
    equal(server.compact(revision).await?.header.unwrap_or_default().revision, revision)?;
    equal(server.range(RangeRequest { revision, ..range("a", "") }).await?.count, 1)
}

async fn compacting_a_compacted_revision_fails(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "1").await?;
    server.compact(revision).await?;
    rejected(server.compact(revision).await, Code::OutOfRange, COMPACTED)?;
    rejected(server.compact(revision - 1).await, Code::OutOfRange, COMPACTED)?;
    rejected(server.compact(revision + 1).await, Code::OutOfRange, FUTURE)
}

async fn compaction_keeps_the_latest_version_of_each_key(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    server.set("b", "1").await?;
    server.set("b", "2").await?;
    server.set("c", "1").await?;
    let revision = server.delete(delete("c", "")).await?.header.unwrap_or_default().revision;
    server.compact(revision).await?;
    equal(
        (server.value("a").await?, server.value("b").await?, server.get("c").await?),
        ("1".to_owned(), "2".to_owned(), None),
    )?;
    equal(server.get("b").await?.ok_or("it is gone")?.version, 2)
}

async fn physical_compactions_return_the_compacted_revision(server: &mut TestServer) -> Outcome {
    for _ in 0..200 {
        server.set("a", &"v".repeat(1_000)).await?;
    }
    let revision = server.revision().await?;
    let response = server.kv().compact(CompactionRequest { revision, physical: true }).await?.into_inner();
    equal((response.header.unwrap_or_default().revision, server.revision().await?), (revision, revision))
}

async fn killing_a_member_during_compaction_loses_no_revision(server: &mut TestServer) -> Outcome {
    for round in 0..40 {
        let puts: Vec<_> = (0..100).map(|key| op(put(&format!("a{key}"), &round.to_string()))).collect();
        server.txn(all(puts)).await?;
    }
    server.delete(delete("a0", "")).await?;
    let revision = server.revision().await?;
    server.compact(revision).await?;
    server.restart(0)?;
    equal(server.revision().await?, revision)?;
    rejected(
        server.range(RangeRequest { revision: revision - 1, ..range("a1", "") }).await,
        Code::OutOfRange,
        COMPACTED,
    )?;
    equal(server.range(RangeRequest { revision, ..range("a", "b") }).await?.count, 99)?;
    equal(
        server.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner().hash_revision,
        revision,
    )?;
    equal(server.set("a0", "").await?, revision + 1)
}

async fn new_stores_start_at_revision_1_and_compact_0_once(server: &mut TestServer) -> Outcome {
    equal(server.revision().await?, 1)?;
    server.compact(0).await?;
    rejected(server.compact(0).await, Code::OutOfRange, COMPACTED)?;
    equal(server.set("a", "").await?, 2)?;
    require(server.get("a").await?.is_some(), &"it is gone")
}

async fn compaction_does_not_block_writes(server: &mut TestServer) -> Outcome {
    for _ in 0..300 {
        server.set("a", "").await?;
    }
    let revision = server.revision().await?;
    server.compact(revision).await?;
    for count in 1..=20 {
        equal(server.set("a", "").await?, revision + count)?;
    }
    rejected(
        server.range(RangeRequest { revision: revision - 1, ..range("a", "") }).await,
        Code::OutOfRange,
        COMPACTED,
    )
}
