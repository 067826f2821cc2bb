//! Queues in the v2 API: jobs are done in order, each exactly once, or at least once if workers are killed.

use super::{
    Scene, all, beside,
    client::{Client, Entry},
    session::Session,
    watch::{Scope, Watch},
};
use harness::{load::Until, prelude::*, random::Random, wait::assert_within};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};
use ureq::http::Method;

const QUEUE: &str = "jobs";
const TTL: Duration = Duration::from_secs(5);
/// Number of producers, and of consumers.
const CLIENTS: usize = 4;

/// The progress of all consumers.
#[derive(Default)]
struct Consumers {
    /// Completed jobs, in order.
    done: RefCell<Vec<String>>,
    /// Number of consumers that watch an empty queue.
    waiting: Cell<usize>,
}

impl Consumers {
    /// Takes the first job again and again. The consumer that deletes a job owns it.
    async fn consume(&self, client: Client) -> Result<()> {
        loop {
            let (jobs, index) = client.list(QUEUE).await?;
            if let Some(first) = jobs.first() {
                if client.delete(first).await? {
                    self.done.borrow_mut().push(first.value.clone());
                }
            } else {
                let mut watch = Watch::open(&client, QUEUE, Scope::Directory, index + 1).await?;
                self.waiting.set(self.waiting.get() + 1);
                watch.next().await?;
                self.waiting.set(self.waiting.get() - 1);
            }
        }
    }

    /// Claims a job with a session, does it, and then deletes it. Ends when the queue is empty. A worker that
    /// `is_killed` ends before it deletes its first job.
    async fn work(&self, client: Client, is_killed: bool) -> Result<()> {
        let claim_of = |job: &Entry| format!("claims/{}", job.key);

        loop {
            let ((claims, index), (jobs, _)) = (client.list("claims").await?, client.list(QUEUE).await?);
            if jobs.is_empty() {
                return Ok(());
            }
            let Some(job) = jobs.iter().find(|job| claims.iter().all(|claim| claim.key != claim_of(job)))
            else {
                Watch::open(&client, "claims", Scope::Directory, index + 1).await?.next().await?;
                continue;
            };
            let Ok(claim) = Session::create(&client, &claim_of(job), TTL).await? else { continue };
            if client.get(&job.key).await?.0.is_some() {
                self.done.borrow_mut().push(job.value.clone());
                if is_killed {
                    return Ok(());
                }
                client.delete(job).await?;
            }
            claim.release().await?;
        }
    }

    async fn wait_for(&self, jobs: usize) -> Result<()> {
        eventually(&format!("{jobs} jobs are done"), async || Ok(self.done.borrow().len() >= jobs)).await
    }

    /// The number of completed jobs, and of distinct ones among them.
    fn counts(&self) -> (usize, usize) {
        (self.done.borrow().len(), self.done.borrow().iter().collect::<BTreeSet<_>>().len())
    }
}

async fn push(client: &Client, job: &str) -> Result<()> {
    client.v2(Method::POST, QUEUE, &[("value", job)]).await.map(drop)
}

/// Pushes the numbers below `jobs`. One producer pushes them in order.
async fn produce(producers: &[Client], jobs: usize) -> Result<()> {
    let push = async |producer: usize, job: usize| push(&producers[producer], &job.to_string()).await;
    load::run(producers.len(), Until::Operations(jobs), push).await.map(drop)
}

play!(each_job_is_done_exactly_once: v2(V2));
async fn each_job_is_done_exactly_once(scene: Scene) -> Result<()> {
    let (jobs, consumers, producers) = (sized(100, 1_000), Consumers::default(), scene.clients(CLIENTS));
    beside(scene.clients(CLIENTS).into_iter().map(|client| consumers.consume(client)), async {
        produce(&producers, jobs).await?;
        consumers.wait_for(jobs).await?;
        eventually("all consumers wait", async || Ok(consumers.waiting.get() == CLIENTS)).await?;
        assert_eq!(consumers.counts(), (jobs, jobs));
        let pushed = Instant::now();
        push(&producers[0], "late").await?;
        consumers.wait_for(jobs + 1).await?;
        assert_within("a job in an empty queue is taken", pushed.elapsed(), Duration::from_millis(200));
        Ok(())
    })
    .await
}

play!(jobs_wait_until_there_are_enough: v2(V2));
async fn jobs_wait_until_there_are_enough(scene: Scene) -> Result<()> {
    const JOBS: usize = 100;
    let (consumers, counted, clients) = (Consumers::default(), Cell::new(0), scene.clients(2));
    clients[0].put("condition", &JOBS.to_string()).await?;
    let consumer = async {
        let client = clients[1].clone();
        let wanted: usize = client.get("condition").await?.0.context("no condition")?.value.parse()?;
        loop {
            let (jobs, index) = client.list(QUEUE).await?;
            if jobs.len() >= wanted {
                return consumers.consume(client).await;
            }
            counted.set(jobs.len());
            Watch::open(&client, QUEUE, Scope::Directory, index + 1).await?.next().await?;
        }
    };
    beside([consumer], async {
        produce(&clients[..1], JOBS - 1).await?;
        eventually("the consumer declines all jobs", async || Ok(counted.get() == JOBS - 1)).await?;
        assert_eq!(consumers.counts(), (0, 0));
        push(&clients[0], &(JOBS - 1).to_string()).await?;
        consumers.wait_for(JOBS).await
    })
    .await?;
    assert_eq!(consumers.done.take(), (0..JOBS).map(|job| job.to_string()).collect::<Vec<_>>());
    Ok(())
}

play!(jobs_are_done_in_order_of_priority: v2(V2));
async fn jobs_are_done_in_order_of_priority(scene: Scene) -> Result<()> {
    let (mut random, producers, consumers) =
        (Random::new(harness::seed(), 0), scene.clients(CLIENTS), Consumers::default());
    let mut jobs: Vec<_> =
        (0..sized(100, 1_000)).map(|job| format!("{:05}-{job}", random.below(100_000))).collect();
    let push = async |producer: usize, job: usize| {
        producers[producer].put(&format!("{QUEUE}/{}", jobs[job]), &jobs[job]).await.map(drop)
    };
    load::run(CLIENTS, Until::Operations(jobs.len()), push).await?;
    beside([consumers.consume(scene.client())], consumers.wait_for(jobs.len())).await?;
    jobs.sort();
    assert_eq!(consumers.done.take(), jobs);
    Ok(())
}

play!(jobs_of_killed_workers_are_done_again: v2(V2));
async fn jobs_of_killed_workers_are_done_again(mut scene: Scene) -> Result<()> {
    const KILLED: usize = 2;
    let (jobs, consumers, clients) = (sized(100, 1_000), Consumers::default(), scene.clients(CLIENTS));
    produce(&clients, jobs).await?;
    all((0..KILLED).map(|_| consumers.work(scene.client(), true))).await?;
    let work = |client| consumers.work(client, false);
    let workers = async { tokio::time::timeout(PATIENCE, all(clients.into_iter().map(work))).await? };
    let kill = async {
        consumers.wait_for(jobs / 2).await?;
        scene.cluster.kill_leader().await
    };
    tokio::try_join!(workers, kill)?;
    assert_eq!(consumers.counts(), (jobs + KILLED, jobs));
    Ok(())
}
