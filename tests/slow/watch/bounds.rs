//! Opens the maximum number of watches on one stream and a few more; checks memory, the errors of the
//! rejected ones, and that no event is lost.

use super::{assert_own_events, watch_keys};
use harness::prelude::*;

/// Maximum number of watches on a stream (docs/reference/limits.md).
const WATCHES_MAX: usize = 100_000;
/// Number of watches created above the maximum.
const TOO_MANY: usize = 10;
/// Number of streams with one watch each, to measure the memory of a stream.
const STREAMS: usize = 1_000;
/// The allocator returns freed memory to the system within this time.
const DECAY: Duration = Duration::from_millis(1_500);
/// Maximum memory of an idle watch in bytes.
const WATCH_BYTES_MAX: u64 = 1_024;

fn key(watch: usize) -> String {
    format!("many/{watch:08}")
}

#[tokio::test]
async fn a_stream_serves_its_maximum_of_small_watches_and_no_more() -> Result<()> {
    let cluster = Cluster::start(Server::tested(), 1, &[]).await?;
    let member = &cluster.members[0];
    let settled_memory = async || {
        tokio::time::sleep(DECAY).await;
        member.resident_bytes()
    };
    // Opens and closes a few watches first, so that one-time allocations are not measured.
    watch_keys(&cluster, 100, key).await?;
    let before = settled_memory().await?;
    let _streams = futures::future::try_join_all((0..STREAMS).map(|_| watch_keys(&cluster, 1, key))).await?;
    println!("a stream needs {} bytes", settled_memory().await?.saturating_sub(before) / STREAMS as u64);

    let before = settled_memory().await?;
    let mut watcher = watch_keys(&cluster, WATCHES_MAX, key).await?;
    // etcd has neither limit.
    if cluster.is_quorate() {
        eventually("idle watches need little memory", async || {
            let bytes = settled_memory().await?.saturating_sub(before) / WATCHES_MAX as u64;
            println!("an idle watch needs {bytes} bytes");
            Ok(bytes <= WATCH_BYTES_MAX)
        })
        .await?;
        for _ in 0..TOO_MANY {
            watcher.create(message::watch(&key(0), ""));
            let response = watcher.next().await?;
            assert!(response.created && response.canceled && response.watch_id == -1, "{response:?}");
            assert_contains(&response.cancel_reason, &[&WATCHES_MAX.to_string()]);
        }
    }
    assert_own_events(&cluster, watcher, WATCHES_MAX, key).await
}
