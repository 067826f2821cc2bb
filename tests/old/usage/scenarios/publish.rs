//! Publish and subscribe: every subscriber receives every message once and in order. A subscriber that was
//! away too long is notified and reads the current state.

use super::{
    BoxError, Figures, Fixture, Task,
    client::{Api, Client, Entry},
    spawn, until,
    watch::{Change, Scope, Watch},
};
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, interval};

const TOPIC: &str = "news";
const PERIOD: Duration = Duration::from_millis(10);
const DELIVERY_LIMIT: Duration = Duration::from_millis(100);
/// Number of changes after which a watcher has missed some: the v2 API keeps the last 1,000 of all keys.
const LOST_AFTER: usize = 1_500;

/// The messages that a subscriber received, with their times. Messages are numbered.
#[derive(Clone, Debug, Default)]
struct ReceivedMessages(Arc<Mutex<Vec<(usize, Instant)>>>);

impl ReceivedMessages {
    fn get(&self) -> MutexGuard<'_, Vec<(usize, Instant)>> {
        self.0.lock().expect("no thread panics with the lock")
    }
}

async fn subscribe(client: Client, from: u64, is_long_poll: bool, received: ReceivedMessages) {
    let mut watch = Watch::new(&client, TOPIC, Scope::One, from);
    watch.is_long_poll = is_long_poll;
    loop {
        match watch.next().await {
            Change::Put(entry) => {
                received.get().push((entry.value.parse().unwrap_or(usize::MAX), Instant::now()))
            }
            // Neither change may occur here, so both are recorded as an invalid message.
            Change::Deleted { .. } | Change::HistoryLost => received.get().push((usize::MAX, Instant::now())),
        }
    }
}

/// Publishes `number` messages at a steady rate; returns the time of each.
async fn publish(client: &Client, last: &mut Entry, number: usize) -> Result<Vec<Instant>, BoxError> {
    let (mut ticks, mut sent) = (interval(PERIOD), Vec::new());
    for _ in 0..number {
        ticks.tick().await;
        sent.push(Instant::now());
        let next = last.value.parse::<usize>()? + 1;
        *last = client.swap(last, &next.to_string()).await?.ok_or("another client has published")?;
    }
    Ok(sent)
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (subscribers, quiet, during_kill) = fixture.full_or_short((300, 500, 200), (50, 150, 100));
    let publisher = fixture.client()?;
    publisher.put(TOPIC, "0").await?;
    let (found, index) = publisher.get(TOPIC).await?;
    let mut last = found.ok_or("the topic is missing")?;
    let mut subscriptions: Vec<(ReceivedMessages, Task)> = Vec::new();
    for (number, client) in fixture.clients(subscribers)?.into_iter().enumerate() {
        let received = ReceivedMessages::default();
        // One in ten subscribers uses long polling, as with curl.
        let subscribe = subscribe(client, index + 1, number % 10 == 0, received.clone());
        subscriptions.push((received, spawn(subscribe)));
    }
    let all_received = async |number| {
        until(|| subscriptions.iter().all(|(received, _)| received.get().len() >= number)).await
    };

    // The first message shows that all subscribers are connected.
    publish(&publisher, &mut last, 1).await?;
    all_received(1).await;
    let sent = publish(&publisher, &mut last, quiet).await?;
    all_received(1 + quiet).await;
    let arrived = subscriptions.iter().flat_map(|(received, _)| received.get().clone());
    let mut delays: Vec<_> =
        arrived.filter_map(|(message, at)| Some(at - *sent.get(message.checked_sub(2)?)?)).collect();
    delays.sort_unstable();
    let of_hundred = |part: usize| delays.get(delays.len() * part / 100).copied().unwrap_or(Duration::MAX);
    figures.within("message to subscriber, median", of_hundred(50), DELIVERY_LIMIT);
    figures.within("message to subscriber, 99th percentile", of_hundred(99), DELIVERY_LIMIT);

    publish(&publisher, &mut last, during_kill / 2).await?;
    fixture.kill_leader().await?;
    publish(&publisher, &mut last, during_kill / 2).await?;
    let number = 1 + quiet + during_kill / 2 * 2;
    all_received(number).await;
    let whole = subscriptions
        .iter()
        .filter(|(received, _)| received.get().iter().map(|(message, _)| *message).eq(1..=number));
    figures.exactly("subscribers that received every message once and in order", whole.count(), subscribers);
    drop(subscriptions);
    fixture.restart_killed()?;
    test_late_subscriber(fixture, last, figures).await
}

/// A subscriber that was away for too long must be notified of the missed messages.
async fn test_late_subscriber(fixture: &Fixture, last: Entry, figures: &mut Figures) -> Result<(), BoxError> {
    let client = fixture.client()?;
    let missed = client.swap(&last, "missed").await?.ok_or("another client has published")?;
    let busy = fixture.clients(8)?.into_iter().map(async |other_client| {
        for _ in 0..LOST_AFTER / 8 {
            other_client.put("neighbour", "busy").await?;
        }
        other_client.put("neighbour", "done").await
    });
    let index = futures::future::try_join_all(busy).await?.into_iter().max().unwrap_or_default();
    if fixture.api == Api::V3 {
        client.compact(index).await?;
    }
    let mut watch = Watch::new(&client, TOPIC, Scope::One, missed.modified);
    let received = watch.next().await;
    figures.exactly(
        "late subscribers notified of missed messages",
        usize::from(received == Change::HistoryLost),
        1,
    );
    let found = client.get(TOPIC).await?.0;
    figures.exactly(
        "late subscribers that read the last message",
        usize::from(found.is_some_and(|found| found.value == "missed")),
        1,
    );
    Ok(())
}
