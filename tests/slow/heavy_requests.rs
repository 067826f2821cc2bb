//! Runs expensive requests under load. Other clients must be served meanwhile, and the leader must not
//! change.

use compare::{CompareResult, TargetUnion};
use harness::{prelude::*, statistics::median, wait::assert_within};

/// Maximum time between two responses to serializable reads.
const GAP_LIMIT: Duration = Duration::from_millis(200);
/// Longest election timeout: an election caused by the request has started by then.
const AFTERMATH: Duration = Duration::from_secs(2);
/// Pause of each client between its requests.
const PAUSE: Duration = Duration::from_millis(5);
/// A member that blocks reads does so in every round. A busy machine delays a read only in some.
const ROUNDS: usize = 3;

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
    others_are_served(async |client| {
        assert!(client.txn(txn.clone()).await?.succeeded, "every key has a version");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn a_delete_of_many_keys_does_not_stop_other_clients() -> Result<()> {
    others_are_served(async |client| {
        assert_eq!(client.delete(message::delete("h/", "h0")).await?.deleted as usize, keys());
        Ok(())
    })
    .await
}

/// Runs a request `ROUNDS` times, and checks in the median round that the reads do not wait for it.
async fn others_are_served(request: impl AsyncFn(&Client) -> Result<()>) -> Result<()> {
    let cluster = Cluster::start(Server::tested(), 3, &[]).await?;
    let mut shares = Vec::new();
    for _ in 0..ROUNDS {
        load::fill(&cluster, keys(), |key| message::put(&format!("h/{key:08}"), "v")).await?;
        shares.push(waiting_share(&cluster, &request).await?);
    }
    // A small store is fast enough to pass a fixed limit even if the request stops all reads.
    let limit = sized(0.5, 0.25);
    assert!(
        median(shares.clone()) <= limit,
        "reads waited for these shares of the request's time: {shares:.2?}"
    );
    Ok(())
}

/// Runs a request while other clients read and write, and checks the longest times between their responses.
/// Returns the longest wait of a read at the member that runs the request, divided by the time of the request.
async fn waiting_share(cluster: &Cluster, request: impl AsyncFn(&Client) -> Result<()>) -> Result<f64> {
    // Only one member is read, because the members apply the request at different times.
    let reader = cluster.reconnected();
    let reads = Load::start(Pace::Clients(1, PAUSE), async move |_, _| {
        reader.range(RangeRequest { serializable: true, ..message::range("h-load", "") }).await?;
        Ok(())
    });
    let writers: Vec<_> = cluster.members.iter().map(|member| member.client.reconnected()).collect();
    let writes = Load::start(Pace::Clients(writers.len(), PAUSE), async move |member, _| {
        Ok(writers[member].set("h-load", "v").await.map(drop)?)
    });
    tokio::try_join!(reads.progress(30), writes.progress(30))?;
    let (term, start) = (cluster.status().await?.raft_term, Instant::now());
    request(cluster).await?;
    let (took, end) = (start.elapsed(), Instant::now());
    tokio::time::sleep(AFTERMATH).await;
    let (reads, writes) = (reads.stop().await?, writes.stop().await?);
    reads.ensure_success().and(writes.ensure_success())?;
    let [read_gap, write_gap] = [&reads, &writes].map(|tally| tally.longest_gap_between(start, tally.to));
    let meanwhile = reads.succeeded().filter(|read| read.ended > start && read.due < end);
    // Without a read during the request, the round shows nothing.
    let wait = meanwhile.map(|read| read.ended - read.due).max().unwrap_or(took);
    println!("took {took:?}; a read waited {wait:?}; gaps of reads {read_gap:?}, of writes {write_gap:?}");
    assert_within("the next read is served", read_gap, GAP_LIMIT);
    // A write that follows the expensive request in the log waits until that request is applied.
    assert_within("the next write is acknowledged", write_gap, took + GAP_LIMIT);
    assert_eq!(cluster.status().await?.raft_term, term, "the leader has changed");
    Ok(wait.div_duration_f64(took))
}
