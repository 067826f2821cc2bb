//! The cost of watches for writers: one watch far behind that catches up from disk, many that are never read,
//! and many idle ones.

use super::{assert_own_events, put, watch_keys, write};
use futures::{StreamExt as _, future::try_join_all, stream};
use harness::{
    load::{Until, Writer},
    prelude::*,
    wait::assert_within,
    watcher::{Sequence, Watcher},
};
use tonic::{Streaming, transport::Endpoint};

const WRITERS: usize = 64;
/// Number of streams that are never read, each on its own connection.
const STALLED: usize = 200;
/// The smallest default flow-control window of HTTP/2, to limit the buffers of the transport.
const WINDOW_BYTES: u32 = 65_535;
const IDLE_STREAMS: usize = 100;
const IDLE_WATCHES: usize = 100;
/// Maximum time between two acknowledged writes.
const GAP_LIMIT: Duration = Duration::from_secs(1);
/// Maximum growth of the leader's memory. The backlogs of the stalled watches are several times as large.
const GROWTH_MIB_MAX: u64 = 256;

#[tokio::test]
async fn stalled_late_and_idle_watches_do_not_stop_other_clients() -> Result<()> {
    let (behind, rounds, pause) = sized((50_000, 1, Duration::from_millis(50)), (500_000, 5, Duration::ZERO));
    let cluster = Cluster::start(Server::tested(), 3, &["--quota-backend-bytes=8589934592"]).await?;
    let filler = Writer::new(&cluster.addresses());
    let fill = async |_, number| filler.put_retrying(&put(number), number, PATIENCE).await;
    load::run(4 * WRITERS, Until::Operations(behind as usize), fill).await?;
    let writers = write(Writer::new(&cluster.addresses()), Pace::Clients(WRITERS, pause));
    let leader = &cluster.members[cluster.leader().await?];
    for round in 1..=rounds {
        writers.take();
        let (memory, newest, client) =
            (leader.resident_bytes()?, cluster.revision().await?, leader.client.reconnected());
        let mut sequence = Sequence { next: newest - behind + 1 };
        // Half of the stalled watches start now, the others with the whole backlog.
        let _stalled =
            try_join_all((0..STALLED).map(|number| stall(&client, [0, sequence.next][number % 2]))).await?;
        let key = |stream| move |watch| format!("idle/{stream}/{watch}");
        let idle =
            try_join_all((0..IDLE_STREAMS).map(|stream| watch_keys(&client, IDLE_WATCHES, key(stream))))
                .await?;
        let start = Instant::now();
        let mut late = Watcher::open(&client, message::watch_all(sequence.next)).await?;
        while sequence.next <= newest {
            sequence.take(&late.next().await?)?;
        }
        let growth = leader.resident_bytes()?.saturating_sub(memory) >> 20;
        println!(
            "the late watch caught up in {:?}; the leader's memory grew by {growth} MiB",
            start.elapsed()
        );
        assert!(growth <= GROWTH_MIB_MAX, "the leader keeps the backlogs in memory");
        drop(late);
        // These are more bytes than the window of a stalled watch allows.
        writers.progress(1_000).await?;
        let writes = writers.take();
        writes.ensure_success()?;
        assert_within("the next write is acknowledged", writes.longest_gap(), GAP_LIMIT);
        if round == rounds {
            let check = |(stream, watcher)| assert_own_events(&client, watcher, IDLE_WATCHES, key(stream));
            try_join_all(idle.into_iter().enumerate().map(check)).await?;
        }
    }
    Ok(())
}

/// Opens a watch on all keys, on a connection of its own that stalls unless the responses are read.
async fn stall(client: &Client, start_revision: i64) -> Result<Streaming<WatchResponse>> {
    let endpoint = Endpoint::from_shared(format!("http://{client}"))?
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES);
    let create = watch_request::RequestUnion::CreateRequest(message::watch_all(start_revision));
    let requests = stream::iter([WatchRequest { request_union: Some(create) }]).chain(stream::pending());
    Ok(watch_client::WatchClient::new(endpoint.connect().await?).watch(requests).await?.into_inner())
}
