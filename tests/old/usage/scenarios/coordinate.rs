//! Coordination: barriers for groups of workers, a gate, and accounts with concurrent transfers.

use super::{
    BoxError, Figures, Fixture, LIMIT,
    client::{Client, Order},
    session::Session,
    watch::until,
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

const TTL: Duration = Duration::from_secs(5);
const ACCOUNTS: usize = 10;
const SUM: usize = 1_000;

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    rounds(fixture, figures).await?;
    gate(fixture, figures).await?;
    bank(fixture, figures).await
}

/// Enters a double barrier; returns once all workers have entered.
async fn enter(client: &Client, round: &str, worker: usize, workers: usize) -> Result<Session, BoxError> {
    let (inside, ready) = (format!("{round}/inside"), format!("{round}/ready"));
    let session = Session::create(client, &format!("{inside}/{worker}"), &worker.to_string(), TTL).await?;
    let session = session.map_err(|_| "a worker entered twice")?;
    let (is_ready, index) = client.get(&ready).await?;
    if client.list(&inside, Order::Creation).await?.entries.len() == workers {
        client.put(&ready, "yes").await?;
    } else if is_ready.is_none() {
        until(client, &ready, true, index + 1).await;
    }
    Ok(session)
}

/// Leaves a double barrier; returns once all workers have left. Each worker waits for one other at a time.
async fn leave(client: &Client, round: &str, session: Session) -> Result<(), BoxError> {
    session.release().await?;
    while let (Some(other), index) = client.first(&format!("{round}/inside"), Order::Creation).await? {
        until(client, &other.key, false, index + 1).await;
    }
    Ok(())
}

async fn rounds(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (workers, rounds) = fixture.full_or_short((30, 20), (10, 4));
    let entered = Arc::new((0..=rounds).map(|_| AtomicUsize::new(0)).collect::<Vec<_>>());
    let early = Arc::new(AtomicUsize::new(0));
    let began = Instant::now();
    let mut working = JoinSet::new();
    for (worker, client) in fixture.clients(workers)?.into_iter().enumerate() {
        let (entered, early) = (Arc::clone(&entered), Arc::clone(&early));
        working.spawn(async move {
            for (round, entered) in entered.iter().enumerate() {
                let name = format!("rounds/{round}");
                entered.fetch_add(1, Ordering::Relaxed);
                let session = enter(&client, &name, worker, workers).await?;
                early.fetch_add(usize::from(entered.load(Ordering::Relaxed) < workers), Ordering::Relaxed);
                if round == rounds && worker == 0 {
                    // This worker is killed inside the barrier.
                    return Ok(Instant::now());
                }
                leave(&client, &name, session).await?;
            }
            Ok::<_, BoxError>(Instant::now())
        });
    }
    let ended =
        timeout(LIMIT * 3, working.join_all()).await.map_err(|_| "not all workers completed all rounds")?;
    let ended = ended.into_iter().collect::<Result<Vec<_>, _>>()?;
    figures.exactly("workers that started a round before all had entered", early.load(Ordering::Relaxed), 0);
    let (killed, last) =
        (ended.iter().min().copied().unwrap_or(began), ended.iter().max().copied().unwrap_or(began));
    figures.within(
        "duration of a round",
        (killed - began) / u32::try_from(rounds + 1)?,
        Duration::from_secs(1),
    );
    figures.within(
        "time until the others continued without a killed worker",
        last - killed,
        TTL + Duration::from_secs(2),
    );
    Ok(())
}

async fn gate(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let waiters = fixture.full_or_short(200, 40);
    let keeper = fixture.client()?;
    let index = keeper.put("gate", "closed").await?;
    let passed = Arc::new(AtomicUsize::new(0));
    let mut waiting = JoinSet::new();
    for client in fixture.clients(waiters)? {
        let passed = Arc::clone(&passed);
        waiting.spawn(async move {
            until(&client, "gate", false, index + 1).await;
            passed.fetch_add(1, Ordering::Relaxed);
            Instant::now()
        });
    }
    fixture.kill_leader().await?;
    keeper.put("elsewhere", "a new leader was elected").await?;
    fixture.restart_killed()?;
    figures.exactly("clients that passed the closed gate", passed.load(Ordering::Relaxed), 0);
    let closed = keeper.get("gate").await?.0.ok_or("the gate is missing")?;
    let opened = Instant::now();
    keeper.delete(&closed).await?;
    let passed =
        timeout(LIMIT, waiting.join_all()).await.map_err(|_| "not all clients passed the open gate")?;
    let last = passed.into_iter().max().unwrap_or(opened);
    figures.within("time until the last client passed the open gate", last - opened, Duration::from_secs(1));
    Ok(())
}

/// All accounts, and the last transfer of each teller, which shows after a lost response whether that
/// transfer was done.
struct Accounts {
    balances: Vec<usize>,
    last_transfers: Vec<usize>,
}

impl Accounts {
    fn read(text: &str) -> Option<Self> {
        let numbers =
            |text: &str| text.split(' ').map(|number| number.parse().ok()).collect::<Option<Vec<usize>>>();
        let (balances, last_transfers) = text.split_once(" | ")?;
        Some(Self { balances: numbers(balances)?, last_transfers: numbers(last_transfers)? })
    }

    fn text(&self) -> String {
        let text = |numbers: &[usize]| numbers.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        format!("{} | {}", text(&self.balances), text(&self.last_transfers))
    }
}

async fn bank(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (tellers, transfers) = fixture.full_or_short((8, 500), (4, 50));
    let first = Accounts { balances: vec![SUM / ACCOUNTS; ACCOUNTS], last_transfers: vec![0; tellers] };
    let client = fixture.client()?;
    client.put("bank", &first.text()).await?;
    let tries = Arc::new(AtomicUsize::new(0));
    let mut working = JoinSet::new();
    for (teller, client) in fixture.clients(tellers)?.into_iter().enumerate() {
        let tries = Arc::clone(&tries);
        working.spawn(async move {
            for transfer in 1..=transfers {
                loop {
                    let entry = client.get("bank").await?.0.ok_or("the accounts are missing")?;
                    let mut accounts = Accounts::read(&entry.value).ok_or("the accounts are invalid")?;
                    if accounts.balances.iter().sum::<usize>() != SUM {
                        return Err(BoxError::from(format!(
                            "the sum of all accounts has changed: {}",
                            entry.value
                        )));
                    }
                    if accounts.last_transfers[teller] == transfer {
                        break;
                    }
                    let (from, to) =
                        ((teller + transfer) % ACCOUNTS, (teller * 3 + transfer * 7 + 1) % ACCOUNTS);
                    let amount = accounts.balances[from].min(transfer % 9);
                    accounts.balances[from] -= amount;
                    accounts.balances[to] += amount;
                    accounts.last_transfers[teller] = transfer;
                    tries.fetch_add(1, Ordering::Relaxed);
                    if client.swap(&entry, &accounts.text()).await?.is_some() {
                        break;
                    }
                }
            }
            Ok(())
        });
    }
    super::until(|| tries.load(Ordering::Relaxed) > tellers * transfers / 2).await;
    fixture.kill_leader().await?;
    let done = timeout(LIMIT * 3, working.join_all()).await.map_err(|_| "not all transfers were done")?;
    done.into_iter().collect::<Result<(), _>>()?;
    fixture.restart_killed()?;
    let accounts = client
        .get("bank")
        .await?
        .0
        .and_then(|entry| Accounts::read(&entry.value))
        .ok_or("the accounts are missing")?;
    figures.exactly("sum of all accounts", accounts.balances.iter().sum(), SUM);
    figures.exactly("recorded transfers", accounts.last_transfers.iter().sum(), tellers * transfers);
    let tries = tries.load(Ordering::Relaxed) * 10 / (tellers * transfers);
    figures.report("attempts per transfer", format!("{}.{}", tries / 10, tries % 10));
    Ok(())
}
