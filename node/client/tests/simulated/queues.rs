//! Producers and consumers of one queue.

use crate::world::{SETTLING, World};
use bytes::Bytes;
use quorate_client::{Client, Job, JobState, Push};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, Weak},
    time::Duration,
};
use tokio::time::{sleep, timeout};

#[derive(Default)]
struct Ledger {
    pushes: u64,
    acknowledged: BTreeSet<Bytes>,
    ids: BTreeMap<Bytes, String>,
    /// Each lives while a consumer works on the job.
    owners: BTreeMap<Bytes, Weak<()>>,
    finished: BTreeSet<Bytes>,
    /// The cluster has confirmed that these are done.
    deleted: BTreeSet<Bytes>,
}

type Shared = Arc<Mutex<Ledger>>;

pub async fn run(world: World) {
    let (ledger, client) = (Shared::default(), world.link().client());
    let _processes = [0, 1, 2, 3, 4].map(|number| {
        let (inner, ledger) = (world.clone(), Arc::clone(&ledger));
        world.supervise(move |client| {
            let (world, ledger) = (inner.clone(), Arc::clone(&ledger));
            async move {
                if number < 2 {
                    produce(client, world, ledger).await
                } else {
                    consume(client, world, ledger).await
                }
            }
        })
    });
    // The faults begin once the cluster has served.
    client.queue("work").unwrap().push("first").await.unwrap();
    ledger.lock().unwrap().acknowledged.insert("first".into());
    world.inject_faults().await;
    sleep(SETTLING).await;
    let queue = client.queue("work").unwrap();
    // A queue that is never drained makes the run exceed its limit.
    let dead = loop {
        let left = queue.list().await.unwrap();
        if left.iter().all(|job| job.state == JobState::Dead) {
            break left;
        }
        sleep(Duration::from_secs(5)).await;
    };
    let Ledger { acknowledged, finished, .. } = &*ledger.lock().unwrap();
    world.note(format_args!("{} jobs were finished, and {} are dead", finished.len(), dead.len()));
    for body in acknowledged.difference(finished) {
        world.require(dead.iter().any(|job| job.body == body), format_args!("the job {body:?} is lost"));
    }
}

async fn produce(client: Client, world: World, ledger: Shared) {
    let (queue, dice) = (client.queue("work").unwrap(), &world.dice);
    while !world.is_calm() {
        let body = {
            let pushes = &mut ledger.lock().unwrap().pushes;
            *pushes += 1;
            Bytes::from(pushes.to_string())
        };
        let delay = if dice.below(5) == 0 { dice.ms(4_000) } else { Duration::ZERO };
        if let Ok(id) = queue.push_with(&body, Push { priority: dice.below(2) as u16, delay }).await {
            check_id(&world, &ledger, &body, &id);
            ledger.lock().unwrap().acknowledged.insert(body);
        }
        sleep(dice.ms(2_500)).await;
    }
}

async fn consume(client: Client, world: World, ledger: Shared) {
    let dice = &world.dice;
    let queue =
        client.queue("work").unwrap().ttl(Duration::from_secs(5)).max_attempts(3).retry_delay(dice.ms(2));
    loop {
        let Ok(Ok(job)) = timeout(dice.ms(30_000), queue.take()).await else { continue };
        let body = job.body().clone();
        let is_finished = work(&world, &ledger, &job).await;
        match dice.below(10) {
            0 => drop(job),
            1 | 2 => drop(job.fail().await),
            choice if choice == 3 || !is_finished => drop(job.give_back().await),
            _ => {
                ledger.lock().unwrap().finished.insert(body.clone());
                let done = job.done().await;
                ledger.lock().unwrap().deleted.extend(done.ok().map(|()| body));
            }
        }
    }
}

/// Returns whether the work has ended before a doubt.
async fn work(world: &World, ledger: &Shared, job: &Job) -> bool {
    let (body, owner) = (job.body(), Arc::new(()));
    world.note(format_args!("attempt {} of the job {body:?}", job.attempt()));
    check_id(world, ledger, body, job.id());
    {
        let mut ledger = ledger.lock().unwrap();
        let other =
            ledger.owners.insert(body.clone(), Arc::downgrade(&owner)).and_then(|other| other.upgrade());
        world.require(other.is_none(), format_args!("the job {body:?} has two owners"));
        world.require(!ledger.deleted.contains(body), format_args!("the job {body:?} runs after its end"));
    }
    let length = world.dice.ms(if world.dice.below(8) == 0 { 12_000 } else { 200 });
    timeout(length, job.session().in_doubt()).await.is_err()
}

fn check_id(world: &World, ledger: &Shared, body: &Bytes, id: &str) {
    let known = ledger.lock().unwrap().ids.insert(body.clone(), id.into());
    world.require(known.is_none_or(|known| known == id), format_args!("the job {body:?} was added twice"));
}
