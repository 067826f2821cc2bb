//! Runs expensive requests under load. Other clients must be served meanwhile, and the leader must not
//! change.

use compare::{CompareResult, TargetUnion};
use harness::{prelude::*, wait::assert_within};

/// Maximum time between two responses to serializable reads.
const GAP_LIMIT: Duration = Duration::from_millis(200);
/// Longest election timeout: an election caused by the request has started by then.
const AFTERMATH: Duration = Duration::from_secs(2);
/// One reader and one writer for each member.
const PACE: Pace = Pace::Clients(3, Duration::from_millis(5));

fn keys() -> usize {
    sized(200_000, 400_000)
}

#[tokio::test]
async fn a_txn_at_the_cost_limit_does_not_stop_other_clients() -> Result<()> {
    let every_key = Compare {
        range_end: "h0".into(),
        ..message::compare("h/", CompareResult::Greater, TargetUnion::Version(0))
    };
    // Each compare visits every key. Together they are just below the limit for one command.
    let compare = vec![every_key; (keys() + 1_000_000) / keys()];
    let txn = TxnRequest { compare, ..message::all([message::op(message::put("h-txn", "v"))]) };
    // The limit keeps this request short in the long form, too: a quarter of it is less than a reader's pause
    // and one time slice of the kernel.
    others_are_served(3, async |client| {
        assert!(client.txn(txn.clone()).await?.succeeded, "every key has a version");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_delete_of_many_keys_does_not_stop_other_clients() -> Result<()> {
    others_are_served(sized(3, 1), async |client| {
        assert_eq!(client.delete(message::delete("h/", "h0")).await?.deleted as usize, keys());
        Ok(())
    })
    .await
}

/// Runs a request while other clients read and write, and checks the longest times between their responses.
/// No gap between reads may last longer than `quarters_max` quarters of the request.
async fn others_are_served(quarters_max: u32, request: impl AsyncFn(&Client) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(Server::tested(), 3, &[]).await?;
    let clients = || cluster.members.iter().map(|member| member.client.reconnected()).collect::<Vec<_>>();
    load::fill(&cluster, keys(), |key| message::put(&format!("h/{key:08}"), "v")).await?;
    let (readers, writers) = (clients(), clients());
    let reads = Load::start(PACE, async move |member, _| {
        readers[member].range(RangeRequest { serializable: true, ..message::range("h-load", "") }).await?;
        Ok(())
    });
    let writes =
        Load::start(PACE, async move |member, _| Ok(writers[member].set("h-load", "v").await.map(drop)?));
    tokio::try_join!(reads.progress(30), writes.progress(30))?;
    let (term, start) = (cluster.status().await?.raft_term, Instant::now());
    request(&cluster).await?;
    let (took, end) = (start.elapsed(), Instant::now());
    tokio::time::sleep(AFTERMATH).await;
    let (reads, writes) = (reads.stop().await?, writes.stop().await?);
    reads.ensure_success().and(writes.ensure_success())?;
    let [read_gap, write_gap] = [&reads, &writes].map(|tally| tally.longest_gap_between(start, tally.to));
    let during = reads.longest_gap_between(start, end);
    println!(
        "took {took:?}; gaps of reads {during:?} meanwhile and {read_gap:?} in all, of writes {write_gap:?}"
    );
    // A small store is fast enough to pass a fixed limit even if the request stops all reads.
    assert!(during <= took * quarters_max / 4, "reads had to wait for the request");
    assert_within("the next read is served", read_gap, GAP_LIMIT);
    // A write that follows the expensive request in the log waits until that request is applied.
    assert_within("the next write is acknowledged", write_gap, took + GAP_LIMIT);
    assert_eq!(cluster.status().await?.raft_term, term, "the leader has changed");
    Ok(())
}
