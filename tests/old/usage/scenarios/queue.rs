//! Queues: jobs are done in order, each exactly once, or at least once if workers may be killed.

use super::{
    BoxError, Figures, Fixture, LIMIT, Task,
    client::{self, Client, Done, Entry, Order},
    session::{Session, push},
    spawn, until,
    watch::{Change, Scope, Watch},
};
use crate::harness::random::Random;
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(5);

/// Completed jobs, in order.
#[derive(Clone, Debug, Default)]
struct Log(Arc<Mutex<Vec<Entry>>>);

impl Log {
    fn get(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.0.lock().expect("no thread panics with the lock")
    }

    fn is_sorted(&self) -> bool {
        self.get().is_sorted_by(|one, next| one.created < next.created)
    }

    fn len(&self) -> usize {
        self.get().len()
    }

    /// Number of distinct jobs.
    fn jobs(&self) -> usize {
        self.get().iter().map(|job| &job.value).collect::<BTreeSet<_>>().len()
    }
}

/// Takes the first job, waiting if the queue is empty.
async fn take(client: &Client, queue: &str, order: Order, unknown: &AtomicUsize) -> Result<Entry, BoxError> {
    loop {
        let (first, index) = client.first(queue, order).await?;
        let Some(first) = first else {
            let mut watch = Watch::new(client, queue, Scope::Below, index + 1);
            while matches!(watch.next().await, Change::Deleted { .. }) {}
            continue;
        };
        match client.delete(&first).await? {
            Done::Yes => return Ok(first),
            Done::No => {}
            Done::Unknown => drop(unknown.fetch_add(1, Ordering::Relaxed)),
        }
    }
}

async fn consume(
    client: Client,
    queue: &'static str,
    order: Order,
    log: Log,
    unknown: Arc<AtomicUsize>,
) -> Result<(), BoxError> {
    loop {
        let job = take(&client, queue, order, &unknown).await?;
        log.get().push(job);
    }
}

async fn produce(fixture: &Fixture, queue: &str, producers: usize, jobs: usize) -> Result<(), BoxError> {
    let producing = fixture.clients(producers)?.into_iter().enumerate().map(async |(producer, client)| {
        for job in 0..jobs {
            push(&client, queue, &format!("{producer}:{job}")).await?;
        }
        Ok::<_, BoxError>(())
    });
    futures::future::try_join_all(producing).await.map(drop)
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    test_exactly_once(fixture, figures).await?;
    test_condition(fixture, figures).await?;
    test_priorities(fixture, figures).await?;
    test_worker_kills(fixture, figures).await
}

async fn test_exactly_once(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (producers, jobs) = fixture.full_or_short((4, 250), (4, 25));
    let (log, unknown) = (Log::default(), Arc::default());
    let consumers = fixture.clients(4)?.into_iter();
    let consumers: Vec<_> = consumers
        .map(|client| spawn(consume(client, "jobs", Order::Creation, log.clone(), Arc::clone(&unknown))))
        .collect();
    produce(fixture, "jobs", producers, jobs).await?;
    let all = producers * jobs;
    until(|| log.len() + unknown.load(Ordering::Relaxed) >= all).await;
    figures.exactly("distinct jobs done", log.jobs() + unknown.load(Ordering::Relaxed), all);
    figures.exactly("jobs done twice", log.len() - log.jobs(), 0);

    let waits = log.len();
    // Waits until all consumers wait again.
    sleep(Duration::from_millis(200)).await;
    let client = fixture.client()?;
    let pushed = Instant::now();
    push(&client, "jobs", "late").await?;
    until(|| log.len() > waits).await;
    figures.within(
        "time until a job in an empty queue was taken",
        pushed.elapsed(),
        Duration::from_millis(200),
    );
    drop(consumers);
    Ok(())
}

/// Jobs may only be taken once the required number is in the queue.
async fn test_condition(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    const JOBS: usize = 100;
    let (log, client) = (Log::default(), fixture.client()?);
    client.put("condition", &JOBS.to_string()).await?;
    let consumer = {
        let log = log.clone();
        async move {
            let wanted: usize =
                client.get("condition").await?.0.ok_or("the condition is missing")?.value.parse()?;
            loop {
                let listing = client.list("batch", Order::Creation).await?;
                if listing.entries.len() >= wanted {
                    break;
                }
                Watch::new(&client, "batch", Scope::Below, listing.index + 1).next().await;
            }
            consume(client, "batch", Order::Creation, log, Arc::default()).await
        }
    };
    let _consuming = spawn(consumer);
    produce(fixture, "batch", 1, JOBS - 1).await?;
    sleep(Duration::from_millis(200)).await;
    figures.exactly("jobs started before the condition was met", log.len(), 0);
    push(&fixture.client()?, "batch", "last").await?;
    until(|| log.len() == JOBS).await;
    figures.exactly(
        "jobs done in order after the condition was met",
        if log.is_sorted() { log.jobs() } else { 0 },
        JOBS,
    );
    Ok(())
}

async fn test_priorities(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let jobs = fixture.full_or_short(1_000, 100);
    let mut random = Random::new(1, 0);
    let pushing = fixture
        .clients(4)?
        .into_iter()
        .map(|client| (client, (0..jobs / 4).map(|_| random.below(100_000)).collect::<Vec<_>>()));
    let pushing = pushing.collect::<Vec<_>>().into_iter().map(async |(client, priorities)| {
        for priority in priorities {
            client.put(&format!("urgent/{priority:05}-{}", client::time_ordered_name()), "x").await?;
        }
        Ok::<_, BoxError>(())
    });
    futures::future::try_join_all(pushing).await?;
    let log = Log::default();
    let _consuming = spawn(consume(fixture.client()?, "urgent", Order::Name, log.clone(), Arc::default()));
    until(|| log.len() == jobs).await;
    let in_order = log.get().is_sorted_by(|one, next| one.key < next.key);
    figures.exactly("jobs done in order of priority", if in_order { log.len() } else { 0 }, jobs);
    Ok(())
}

/// Claims a job with a session, does it, and then deletes it.
async fn work(client: Client, log: Log, stop_after: Option<usize>) -> Result<(), BoxError> {
    let mut done = 0;
    loop {
        let (jobs, claims) =
            (client.list("tasks", Order::Creation).await?, client.list("claims", Order::Name).await?);
        let id = |entry: &Entry| entry.key.rsplit('/').next().unwrap_or_default().to_owned();
        let claimed: BTreeSet<_> = claims.entries.iter().map(id).collect();
        let Some(job) = jobs.entries.iter().find(|job| !claimed.contains(&id(job))) else {
            if jobs.entries.is_empty() {
                return Ok(());
            }
            // By then, a job was either completed or its claim has expired.
            let _ = tokio::time::timeout(
                TTL,
                Watch::new(&client, "claims", Scope::Below, claims.index + 1).next(),
            )
            .await;
            continue;
        };
        let Ok(claim) =
            Session::create(&client, &format!("claims/{}", id(job)), &client::time_ordered_name(), TTL)
                .await?
        else {
            continue;
        };
        if client.get(&job.key).await?.0.is_none() {
            claim.release().await?;
            continue;
        }
        log.get().push(job.clone());
        done += 1;
        if stop_after == Some(done) {
            // The worker is killed before it deletes the job.
            return Ok(());
        }
        client.delete(job).await?;
        claim.release().await?;
    }
}

async fn test_worker_kills(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    const KILLED: usize = 2;
    let (producers, jobs) = fixture.full_or_short((4, 250), (4, 25));
    produce(fixture, "tasks", producers, jobs).await?;
    let (log, all) = (Log::default(), producers * jobs);
    let workers = fixture.clients(4)?.into_iter().enumerate();
    let workers: Vec<Task> = workers
        .map(|(number, client)| spawn(work(client, log.clone(), (number < KILLED).then_some(all / 10))))
        .collect();
    until(|| log.len() > all / 2).await;
    fixture.kill_leader().await?;
    let client = fixture.client()?;
    let began = Instant::now();
    while !client.list("tasks", Order::Creation).await?.entries.is_empty() && began.elapsed() < LIMIT * 2 {
        sleep(Duration::from_millis(50)).await;
    }
    drop(workers);
    fixture.restart_killed()?;
    figures.exactly("jobs done despite kills of two workers and the leader", log.jobs(), all);
    figures.at_most("jobs done twice after these kills", log.len() - log.jobs(), KILLED);
    Ok(())
}
