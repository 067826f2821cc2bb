//! Watches, and the compactions that they must cope with.

use super::{Worker, keys::some_keys};
use harness::history::session::RecordedWatch;
use quorate_checker::history::{Delivery, Request, Store, Watch};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A short watch starts at most this number of revisions before or after the newest one.
const PAST_REVISIONS: u64 = 30;
const FUTURE_REVISIONS: u64 = 10;
/// Longest life of a short watch, and longest pause between two of them.
const LIFE_MS: u64 = 400;
const PAUSE_MS: u64 = 600;
/// Longest time between two compactions.
const COMPACTION_PERIOD_MS: u64 = 1_500;

async fn open(worker: &mut Worker<'_>, watch: Watch) -> Option<RecordedWatch> {
    worker.clients.pace().await;
    let stream = Box::pin(worker.session.watch(worker.clients.request_limit(), watch)).await;
    if stream.is_none() {
        worker.back_off().await;
    }
    stream
}

/// Watches all keys at one member for ever. Its events tell the checker which uncertain writes have happened.
pub async fn follow(mut worker: Worker<'_>, mut start_revision: i64) {
    let clients = worker.clients;
    // Only the faults of a user can leave a dead connection. Otherwise a silent watch must stay silent, to be found.
    let silence = if clients.store == Store::Shared { clients.request_limit() } else { Duration::MAX };
    loop {
        let watch = Watch {
            keys: clients.all_keys(),
            start_revision,
            prev_kv: worker.random.one_in(2),
            ..Watch::default()
        };
        let Some(mut stream) = open(&mut worker, watch).await else { continue };
        while let Ok(delivery) = timeout(silence, stream.next()).await
            && let Some(through) = delivery.through()
        {
            clients.recorder.set_watched(worker.session.member, through);
            if let Delivery::Events { events, .. } = delivery
                && let Some(deletion) = events.iter().rfind(|event| event.deleted)
            {
                clients.deletion.update(|newest| newest.max(deletion.kv.mod_revision));
            }
        }
        start_revision = stream.next_revision;
    }
}

/// Runs one short watch. Returns a value if it has delivered events, or progress if it asks for that.
pub async fn step(worker: &mut Worker<'_>, asks_progress: bool) -> Option<()> {
    let (clients, random) = (worker.clients, &mut worker.random);
    clients.pause(Duration::from_millis(random.below(PAUSE_MS))).await;
    let newest = clients.recorder.newest_revision();
    let start_revision = match random.below(8) {
        0 => newest + 1 + random.below(FUTURE_REVISIONS) as i64,
        1 | 2 if clients.compacted.get() > 0 => clients.compacted.get(),
        _ => (newest - random.below(PAST_REVISIONS) as i64).max(1),
    };
    let keys = if random.one_in(3) { clients.all_keys() } else { some_keys(clients, random) };
    let (prev_kv, no_put, no_delete) = (random.one_in(2), random.one_in(5), random.one_in(5));
    let life = Duration::from_millis(LIFE_MS / 2 + random.below(LIFE_MS / 2));
    let mut stream = open(worker, Watch { keys, start_revision, prev_kv, no_put, no_delete }).await?;
    let mut has_worked = false;
    // The first request for progress meets a watch that is behind, and the second one a watch that is not.
    for _ in 0..2 {
        if asks_progress {
            stream.ask_progress();
        }
        let receive = async {
            while let delivery @ (Delivery::Events { .. } | Delivery::Progress { .. }) = stream.next().await {
                has_worked |= asks_progress == matches!(delivery, Delivery::Progress { .. });
            }
        };
        if timeout(life / 2, receive).await.is_ok() {
            break;
        }
    }
    has_worked.then_some(())
}

/// Compacts for ever, but only revisions that some watcher has received.
pub async fn compact(mut worker: Worker<'_>) {
    let (clients, recorder) = (worker.clients, &worker.clients.recorder);
    loop {
        sleep(Duration::from_millis(worker.random.below(COMPACTION_PERIOD_MS))).await;
        worker.session.switch();
        // The newest revision and a tombstone are the edge cases of a compaction.
        let choices = [0, recorder.newest_revision() - clients.deletion.get(), PAST_REVISIONS as i64];
        if let Some(revision) = recorder.next_compaction(worker.random.of(&choices).max(recorder.unwatched()))
            && worker.send(|_, _| Request::Compact { revision }).await.is_some()
        {
            clients.compacted.set(revision);
        }
    }
}
