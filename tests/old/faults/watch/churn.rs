//! Cancels watches immediately after their creation. Each must receive exactly one cancellation and nothing
//! after it.

use super::{completeness::Run, writers::PAUSE};
use crate::harness::stream::{Stream, everything};
use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};
use tokio::time::sleep;
use tonic::{Status, transport::Channel};

/// Number of watches on a stream before it is closed.
const WATCHES: i64 = 30;
/// Number of revisions in the past at which some watches start.
const BEHIND: i64 = 2_000;

pub async fn churn(run: Arc<Run>, channel: Channel) {
    while run.is_running() {
        // A stream that ends because its member was killed is not a failure.
        let _ = cancel_all(&run, &channel).await;
        sleep(PAUSE).await;
    }
}

/// One third of the watches starts now, one third in the past, and one third at a revision that may be
/// compacted, which also ends the watch.
async fn cancel_all(run: &Run, channel: &Channel) -> Result<(), Status> {
    let start = |watch: i64| match watch % 3 {
        0 => 0,
        1 => (run.newest.load(Ordering::Relaxed) - BEHIND).max(1),
        _ => 1,
    };
    let mut stream = Stream::open(channel, everything(start(0))).await?;
    let mut ended = BTreeSet::new();
    // The last cancellation arrives after all other responses of the stream.
    while !ended.contains(&(WATCHES - 1)) {
        let response = stream.next().await?;
        let watch = response.watch_id;
        if ended.contains(&watch) {
            run.add_failure(format!(
                "a watch received a response after its cancellation: {}",
                if response.canceled { "a second cancellation" } else { "events" }
            ));
        }
        if response.canceled {
            ended.insert(watch);
            run.cancelled.fetch_add(1, Ordering::Relaxed);
        } else if response.created {
            stream.cancel(watch);
            if watch + 1 < WATCHES {
                stream.create(everything(start(watch + 1)));
            }
        }
    }
    if ended.len() as i64 != WATCHES {
        run.add_failure("a cancelled watch received no cancellation".into());
    }
    Ok(())
}
