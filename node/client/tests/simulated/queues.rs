//! Producers and consumers of one queue.

use crate::world::{SETTLING, World};
use bytes::Bytes;
use quorate_client::{Client, Job, JobInfo, JobState, Push, Queue};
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
                match number {
                    0 | 1 => produce(client, world, ledger).await,
                    2 | 3 => consume(client, world, ledger).await,
                    _ => run_worker(client, world, ledger).await,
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
    let queue = queue(&client, &world);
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

async fn run_worker(client: Client, world: World, ledger: Shared) {
    let (world, ledger) = (&world, &ledger);
    let handle = |JobInfo { id, body, attempts, .. }| async move {
        let _owner = begin(world, ledger, &body, &id, attempts);
        sleep(length(world)).await;
        if world.dice.below(5) == 0 {
            return Err("the job fails");
        }
        ledger.lock().unwrap().finished.insert(body);
        Ok(())
    };
    let error = Box::pin(queue(&client, world).work(handle)).await;
    world.require(false, format_args!("the loop of a worker has ended: {error}"));
}

fn queue(client: &Client, world: &World) -> Queue {
    client.queue("work").unwrap().ttl(Duration::from_secs(5)).max_attempts(3).retry_delay(world.dice.ms(2))
}

/// Returns whether the work has ended before a doubt.
async fn work(world: &World, ledger: &Shared, job: &Job) -> bool {
    let _owner = begin(world, ledger, job.body(), job.id(), job.attempt());
    timeout(length(world), job.session().in_doubt()).await.is_err()
}

/// The caller owns the job as long as it keeps the result.
fn begin(world: &World, ledger: &Shared, body: &Bytes, id: &str, attempt: u32) -> Arc<()> {
    world.note(format_args!("attempt {attempt} of the job {body:?}"));
    check_id(world, ledger, body, id);
    let (owner, mut ledger) = (Arc::new(()), ledger.lock().unwrap());
    let other = ledger.owners.insert(body.clone(), Arc::downgrade(&owner)).and_then(|other| other.upgrade());
    world.require(other.is_none(), format_args!("the job {body:?} has two owners"));
    world.require(!ledger.deleted.contains(body), format_args!("the job {body:?} runs after its end"));
    owner
}

fn length(world: &World) -> Duration {
    world.dice.ms(if world.dice.below(8) == 0 { 12_000 } else { 200 })
}

fn check_id(world: &World, ledger: &Shared, body: &Bytes, id: &str) {
    let known = ledger.lock().unwrap().ids.insert(body.clone(), id.into());
    world.require(known.is_none_or(|known| known == id), format_args!("the job {body:?} was added twice"));
}
