//! Cancels watches immediately after their creation. Each must receive exactly one cancellation and nothing
//! after it.

use harness::{prelude::*, watcher::Watcher};
use std::collections::BTreeSet;

/// Number of watches on a stream before it is closed.
const WATCHES: i64 = 30;

/// Opens and cancels the watches of one stream. One third of them starts now, one third at the revision
/// `past`, and one third at a revision that may be compacted, which also ends the watch.
///
/// # Errors
/// The stream has ended, as it does when its member is killed. A wrong response panics.
pub async fn cancel_all(client: &Client, past: i64) -> Result<(), Status> {
    let request = |watch: i64| message::watch_all([0, past, 1][watch as usize % 3]);
    let mut watcher = Watcher::open(client, request(0)).await?;
    let mut ended = BTreeSet::new();
    // The last cancellation arrives after all other responses of the stream.
    while !ended.contains(&(WATCHES - 1)) {
        let WatchResponse { watch_id, created, canceled, .. } = watcher.next().await?;
        assert!(!ended.contains(&watch_id), "watch {watch_id} received a response after its cancellation");
        if canceled {
            ended.insert(watch_id);
        } else if created {
            watcher.cancel(watch_id);
            if watch_id + 1 < WATCHES {
                watcher.create(request(watch_id + 1));
            }
        }
    }
    assert_eq!(ended.len() as i64, WATCHES, "a cancelled watch received no cancellation");
    Ok(())
}
