//! Publish and subscribe: every subscriber receives every message once and in order. A subscriber that was
//! away too long is notified and reads the current state.

use super::{
    Scene, beside,
    watch::{Change, Scope, Watch},
};
use harness::{load::Until, prelude::*, wait::assert_within};
use std::cell::RefCell;
use tokio::time::interval;

const TOPIC: &str = "news";
/// 100 messages per second.
const PERIOD: Duration = Duration::from_millis(10);
const DELIVERY_LIMIT: Duration = Duration::from_secs(1);
/// Number of changes after which a watcher has missed some: the v2 API keeps the last 1,000 of all keys.
const LOST_AFTER: usize = 1_500;

play!(subscribers_receive_every_message_once_and_in_order);
async fn subscribers_receive_every_message_once_and_in_order(mut scene: Scene) -> Result<()> {
    let (subscribers, messages, around_kill) = sized((30, 100, 30), (300, 500, 100));
    let publisher = scene.client();
    let index = publisher.put(TOPIC, "0").await?;
    // The messages are the numbers from 1. Each has a time of sending, and a delay for each subscriber.
    let (sent, delays) = (RefCell::new(Vec::<Instant>::new()), RefCell::new(vec![Vec::new(); subscribers]));
    let subscribers = scene.clients(subscribers).into_iter().enumerate().map(async |(number, client)| {
        let scope = if number % 10 == 0 { Scope::LongPoll } else { Scope::Key };
        let mut watch = Watch::open(&client, TOPIC, scope, index + 1).await?;
        loop {
            let change = watch.next().await?;
            let delays = &mut delays.borrow_mut()[number];
            let next = (delays.len() + 1).to_string();
            ensure!(matches!(&change, Change::Put(put) if put.value == next), "expected {next}: {change:?}");
            delays.push(sent.borrow()[delays.len()].elapsed());
        }
    });
    let publish = async |count| {
        let mut ticks = interval(PERIOD);
        for _ in 0..count {
            ticks.tick().await;
            let last = sent.borrow().len();
            sent.borrow_mut().push(Instant::now());
            publisher.swap(TOPIC, &last.to_string(), &(last + 1).to_string()).await?;
        }
        let has_all = |delays: &Vec<_>| delays.len() == sent.borrow().len();
        eventually("all subscribers have all messages", async || Ok(delays.borrow().iter().all(has_all)))
            .await
    };
    beside(subscribers, async {
        // The first message shows that all subscribers are connected.
        publish(1).await?;
        publish(messages).await?;
        let longest = delays.borrow().iter().flat_map(|delays| &delays[1..]).copied().max();
        assert_within("each message arrives", longest.context("no message has arrived")?, DELIVERY_LIMIT);

        let kill = async {
            let goal = 1 + messages + around_kill;
            eventually("more messages are sent", async || Ok(sent.borrow().len() >= goal)).await?;
            scene.cluster.kill_leader().await
        };
        tokio::try_join!(publish(2 * around_kill), kill)?;
        publish(1).await
    })
    .await
}

play!(a_late_subscriber_learns_that_it_missed_messages: v2(V2));
async fn a_late_subscriber_learns_that_it_missed_messages(scene: Scene) -> Result<()> {
    let client = scene.client();
    let missed = client.put(TOPIC, "missed").await?;
    load::run(8, Until::Operations(LOST_AFTER), async |_, _| client.put("neighbour", "busy").await.map(drop))
        .await?;
    assert_eq!(Watch::open(&client, TOPIC, Scope::Key, missed).await?.next().await?, Change::HistoryLost);
    assert_eq!(client.get(TOPIC).await?.0.context("the topic is missing")?.value, "missed");
    Ok(())
}
