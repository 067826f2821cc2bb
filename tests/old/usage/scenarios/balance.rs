//! Load balancing: a balancer sends requests to the registered backends, using a table that it keeps current
//! with a watch.

use super::{
    BoxError, Figures, Fixture, LIMIT, Task,
    client::{self, Client, Entry},
    session::Session,
    spawn, until,
    watch::follow,
};
use crate::harness::process::Member;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::time::{Instant, interval, sleep};

const TTL: Duration = Duration::from_secs(3);
/// Time limit from the expiry of a registration until the balancer has removed the backend.
const NOTICE_LIMIT: Duration = Duration::from_millis(1_500);
/// 200 requests per second.
const PERIOD: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
struct Balancer {
    /// Once filled, the table never becomes empty: outdated backends are better than none.
    table: BTreeSet<String>,
    /// Backends that would respond.
    alive: BTreeSet<String>,
    /// Number of requests of each backend, and the time of its last one.
    served: BTreeMap<String, (usize, Instant)>,
    requests: usize,
    /// Number of requests without a live backend.
    lost: usize,
}

type Shared = Arc<Mutex<Balancer>>;

fn locked(balancer: &Shared) -> MutexGuard<'_, Balancer> {
    balancer.lock().expect("no thread panics with the lock")
}

async fn update(client: Client, balancer: Shared) -> Result<(), BoxError> {
    let report = |change: Result<&Entry, &str>| {
        let table = &mut locked(&balancer).table;
        match change {
            Ok(entry) => drop(table.insert(entry.key.clone())),
            Err(key) if table.len() > 1 => drop(table.remove(key)),
            Err(_) => {}
        }
    };
    follow(&client, "backends", report).await
}

/// Distributes requests over the backends in turn.
async fn route(balancer: Shared) {
    let mut ticks = interval(PERIOD);
    loop {
        ticks.tick().await;
        let balancer = &mut *locked(&balancer);
        let number = balancer.requests;
        balancer.requests += 1;
        let chosen = balancer
            .table
            .iter()
            .nth(number % balancer.table.len().max(1))
            .filter(|chosen| balancer.alive.contains(*chosen));
        let Some(chosen) = chosen else {
            balancer.lost += 1;
            continue;
        };
        let served = balancer.served.entry(chosen.clone()).or_insert((0, Instant::now()));
        *served = (served.0 + 1, Instant::now());
    }
}

/// Registers a backend, and registers it again whenever its session has expired.
async fn serve(client: Client, key: String) -> Result<(), BoxError> {
    loop {
        match Session::create(&client, &key, &client::time_ordered_name(), TTL).await? {
            Ok(session) => session.lost().await,
            // The key may still belong to the previous session.
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
}

fn start_backend(fixture: &Fixture, balancer: &Shared, number: usize) -> Result<(String, Task), BoxError> {
    let key = format!("backends/{number}");
    locked(balancer).alive.insert(key.clone());
    Ok((key.clone(), spawn(serve(fixture.client()?, key))))
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (steady, outage) = fixture
        .full_or_short((Duration::from_secs(20), Duration::from_secs(20)), (Duration::from_secs(2), TTL * 2));
    let balancer = Shared::default();
    let mut backends =
        (0..4).map(|number| start_backend(fixture, &balancer, number)).collect::<Result<Vec<_>, _>>()?;
    let _updating = spawn(update(fixture.client()?, Arc::clone(&balancer)));
    if !until(|| locked(&balancer).table.len() == 4).await {
        return Err(format!("the balancer did not discover all backends within {LIMIT:?}").into());
    }
    let _routing = spawn(route(Arc::clone(&balancer)));

    sleep(steady).await;
    let (fewest, most) = {
        let served = &locked(&balancer).served;
        let counts = || served.values().map(|(number, _)| *number);
        (counts().min().unwrap_or_default(), counts().max().unwrap_or_default())
    };
    figures.at_least(
        "requests of the least used backend, in percent of the most used one",
        fewest * 100 / most.max(1),
        80,
    );

    let (killed, task) = backends.swap_remove(1);
    drop(task);
    let killed_at = Instant::now();
    locked(&balancer).alive.remove(&killed);
    let is_deleted = until(|| !locked(&balancer).table.contains(&killed)).await;
    figures.exactly("killed backends that remain in the table", usize::from(!is_deleted), 0);
    figures.within(
        "time until a killed backend received no requests",
        killed_at.elapsed(),
        TTL + NOTICE_LIMIT,
    );

    let added_at = Instant::now();
    let (added, task) = start_backend(fixture, &balancer, 4)?;
    until(|| locked(&balancer).served.contains_key(&added)).await;
    figures.within(
        "time until a new backend received its first request",
        added_at.elapsed(),
        Duration::from_secs(1),
    );
    backends.push((added, task));

    let before = locked(&balancer).lost;
    fixture.kill_leader().await?;
    sleep(TTL * 2).await;
    fixture.restart_killed()?;
    fixture.cluster.members.iter_mut().try_for_each(Member::kill).map_err(super::sendable)?;
    let from = locked(&balancer).requests;
    sleep(outage).await;
    let served = locked(&balancer).requests - from;
    fixture.restart_killed()?;
    let all_back = until(|| locked(&balancer).table.len() == 4).await;
    sleep(TTL * 2).await;
    figures.at_least(
        "requests while all members were down",
        served,
        usize::try_from(outage.as_millis() / PERIOD.as_millis())? / 2,
    );
    figures.exactly(
        "requests lost during the kills of the leader and of all members",
        locked(&balancer).lost - before,
        0,
    );
    figures.exactly(
        "backends in the table afterwards",
        if all_back { locked(&balancer).table.len() } else { 0 },
        4,
    );
    Ok(())
}
