//! Watches on real members: the cost of late and unread watches for writers, the memory of idle ones, and
//! whether each watch receives every event exactly once during kills, compactions and snapshots.

mod bounds;
mod churn;
mod completeness;
mod cost;

use harness::{
    load::{Writer, numbered_put},
    prelude::*,
    watcher::Watcher,
};

fn put(number: usize) -> PutRequest {
    numbered_put(number, 6_400, 100)
}

/// Writes small values. Each write creates its own revision.
fn write(writer: Writer, pace: Pace) -> Load {
    Load::start(pace, async move |_, number| writer.put(&put(number), number).await)
}

/// Opens a stream with watches on one key each. Their ids count from 0.
async fn watch_keys(client: &Client, watches: usize, key: impl Fn(usize) -> String) -> Result<Watcher> {
    let mut watcher = Watcher::open(client, message::watch(&key(0), "")).await?;
    (1..watches).for_each(|watch| watcher.create(message::watch(&key(watch), "")));
    for watch in 0..watches {
        let response = watcher.next().await?;
        assert!(response.created && !response.canceled && response.watch_id == watch as i64, "{response:?}");
    }
    Ok(watcher)
}

/// Writes the keys of [`watch_keys`] once. Each watch must receive exactly the event of its own key.
async fn assert_own_events(
    client: &Client,
    mut watcher: Watcher,
    watches: usize,
    key: impl Fn(usize) -> String,
) -> Result<()> {
    let read = async {
        let mut has_received = vec![false; watches];
        for _ in 0..watches {
            let response = watcher.next().await?;
            let watch = usize::try_from(response.watch_id)?;
            assert_eq!(harness::client::format_events(&response.events), format!("+{}", key(watch)));
            assert!(!std::mem::replace(&mut has_received[watch], true), "watch {watch} has a second event");
        }
        Ok(())
    };
    tokio::try_join!(load::fill(client, watches, |watch| message::put(&key(watch), "")), read).map(drop)
}
