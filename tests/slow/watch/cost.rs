//! The cost of watches for writers: one watch far behind that catches up from disk, many that are never read,
//! and many idle ones.

use super::{assert_own_events, watch_keys, write};
use futures::{StreamExt as _, future::try_join_all, stream};
use harness::{
    load::Writer,
    prelude::*,
    statistics::median,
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
/// Minimum rate of the writers with watches, relative to their rate alone. Only the long form has this limit,
/// because the short form shares the machine with other tests.
const RATIO_LEAST: f64 = 0.8;

#[tokio::test]
async fn stalled_late_and_idle_watches_do_not_stop_other_clients() -> Result<()> {
    let (behind, rounds, pause) = sized((50_000, 1, Duration::from_millis(50)), (500_000, 5, Duration::ZERO));
    let cluster = Cluster::start(Server::tested(), 3, &["--quota-backend-bytes=8589934592"]).await?;
    let filler = write(Writer::new(&cluster.addresses()), Pace::Clients(4 * WRITERS, Duration::ZERO));
    filler.progress(behind as u64).await?;
    filler.stop().await?;
    let writers = write(Writer::new(&cluster.addresses()), Pace::Clients(WRITERS, pause));
    let rate = || {
        let writes = writers.take();
        writes.succeeded().count() as f64 / (writes.to - writes.from).as_secs_f64()
    };
    let leader = &cluster.members[cluster.leader().await?];
    let (mut alone, mut during) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        writers.take();
        tokio::time::sleep(Duration::from_secs(sized(1, 5))).await;
        alone.push(rate());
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
        during.push(rate());
        let growth = leader.resident_bytes()?.saturating_sub(memory) >> 20;
        println!(
            "the late watch caught up in {:?}; the leader's memory grew by {growth} MiB",
            start.elapsed()
        );
        drop(late);
        // These are more bytes than the window of a stalled watch allows.
        writers.progress(1_000).await?;
        if during.len() == rounds {
            let check = |(stream, watcher)| assert_own_events(&client, watcher, IDLE_WATCHES, key(stream));
            try_join_all(idle.into_iter().enumerate().map(check)).await?;
        }
    }
    println!("writes per second: {alone:.0?} alone, {during:.0?} with watches");
    assert!(median(during) / median(alone) > sized(0.0, RATIO_LEAST));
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
