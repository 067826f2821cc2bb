//! Publishers and subscribers of one topic.

use crate::world::{SETTLING, World};
use bytes::Bytes;
use quorate_client::{Client, Delivery, Revision};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio::time::{sleep, timeout};

/// The disk of a subscriber.
#[derive(Default)]
struct Inbox {
    messages: Vec<(Revision, Bytes)>,
    /// For each gap: the position before it, and the highest revision that may have been compacted.
    gaps: Vec<(Revision, Revision)>,
    position: Revision,
}

pub async fn run(world: World) {
    let first = world.link().client().topic("news").subscribe().await.unwrap().position();
    let inboxes = [(); 2].map(|()| Arc::new(Mutex::new(Inbox { position: first, ..Inbox::default() })));
    let _subscribers = inboxes.clone().map(|inbox| {
        let inner = world.clone();
        world.supervise(move |client| subscribe(client, inner.clone(), Arc::clone(&inbox)))
    });
    let (mut published, more, ()) =
        tokio::join!(biased; publish(&world, "a"), publish(&world, "b"), world.inject_faults());
    published.extend(more);
    world.require(!published.is_empty(), "no message was published");
    sleep(SETTLING).await;
    for inbox in inboxes {
        let Inbox { messages, gaps, .. } = &*inbox.lock().unwrap();
        let distinct = BTreeSet::from_iter(messages.iter().map(|(_, text)| text));
        world.require(distinct.len() == messages.len(), "a message has arrived twice");
        world
            .require(messages.is_sorted_by(|one, next| one.0 < next.0), "messages have arrived out of order");
        for (revision, text) in published.clone() {
            let is_excused =
                gaps.iter().any(|(before, compacted)| *before < revision && revision < *compacted);
            let violation = format!("the message {text:?} of revision {revision} is lost");
            world.require(is_excused || messages.contains(&(revision, text)), violation);
        }
    }
}

async fn publish(world: &World, name: &str) -> BTreeMap<Revision, Bytes> {
    let (topic, mut published) = (world.unlucky_client().topic("news"), BTreeMap::new());
    for number in (0..).take_while(|_| !world.is_calm()) {
        let text = Bytes::from(format!("{name}{number}"));
        published.extend(topic.publish(&text).await.ok().map(|revision| (revision, text)));
        sleep(world.dice.ms(if number % 5 == 0 { 10_000 } else { 1_000 })).await;
    }
    published
}

async fn subscribe(client: Client, world: World, inbox: Arc<Mutex<Inbox>>) {
    let mut subscription = client.topic("news").resume(inbox.lock().unwrap().position);
    loop {
        let Ok(Ok(delivery)) = timeout(world.dice.ms(20_000), subscription.next()).await else { continue };
        world.note(format_args!("{delivery:?} at {}", subscription.position()));
        let inbox = &mut *inbox.lock().unwrap();
        match delivery {
            Delivery::Message(text) => inbox.messages.push((subscription.position(), text)),
            Delivery::Gap(_) => inbox.gaps.push((inbox.position, world.compacted())),
        }
        inbox.position = subscription.position();
    }
}
