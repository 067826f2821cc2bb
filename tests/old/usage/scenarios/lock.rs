//! Locks in all usual forms. They protect a ledger that rejects writes with an old fencing token.

use super::{
    BoxError, Figures, Fixture, LIMIT,
    client::{self, Api, Client, Entry},
    session::Session,
    watch::until,
};
use quorate_web::proto::v3lockpb::{LockRequest, lock_client::LockClient};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout},
};

const TTL: Duration = Duration::from_secs(5);
/// Time spent while holding the lock, during which an incorrect lock would let others in.
const WORK: Duration = Duration::from_micros(500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// The client that creates the key holds the lock; all others wait for its deletion.
    Exclusive,
    /// Every client creates a key. The first holds the lock, and each other client waits for its predecessor.
    Queue,
    /// The server's lock service maintains the queue.
    Service,
}

impl Form {
    fn of(api: Api) -> [Self; 2] {
        match api {
            Api::V2 => [Self::Exclusive, Self::Queue],
            Api::V3 => [Self::Queue, Self::Service],
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive key",
            Self::Queue => "queue of keys",
            Self::Service => "lock service",
        }
    }
}

/// A held lock. The creation index of its session's entry is the fencing token.
#[derive(Debug)]
pub struct HeldLock {
    pub session: Session,
    /// Number of wake-ups before the lock was acquired.
    wake_ups: usize,
}

pub async fn acquire(
    client: &Client,
    name: &str,
    value: &str,
    ttl: Duration,
    form: Form,
) -> Result<HeldLock, BoxError> {
    let mut wake_ups = 0;
    loop {
        let session = match form {
            Form::Exclusive => match Session::create(client, name, value, ttl).await? {
                Ok(session) => Some(session),
                Err(existing) => {
                    until(client, name, false, existing.0 + 1).await;
                    wake_ups += 1;
                    None
                }
            },
            Form::Queue => {
                let session = Session::append(client, name, value, ttl).await?;
                let Entry { key, created, .. } = &session.entry;
                while let (Some(before), index) = client.last_before(name, *created).await? {
                    until(client, &before.key, false, index + 1).await;
                    wake_ups += 1;
                }
                // The own key may have expired while waiting.
                let is_there = client.get(key).await?.0.is_some_and(|found| found.created == *created);
                is_there.then_some(session)
            }
            Form::Service => {
                let mut session = Session::lease(client, ttl).await?;
                let served = tokio::select! {
                    served = lock_by_service(client, name, session.lease) => Some(served?),
                    () = session.lost() => None,
                };
                served.map(|entry| {
                    session.entry = entry;
                    session
                })
            }
        };
        // A client that is not certain to hold the lock releases it and tries again.
        match session {
            Some(session) if session.surely_holds() => return Ok(HeldLock { session, wake_ups }),
            Some(session) => session.release().await?,
            None => {}
        }
    }
}

/// Waits for the lock, without a time limit.
async fn lock_by_service(client: &Client, name: &str, lease: i64) -> Result<Entry, BoxError> {
    loop {
        let (turn, _, channel) = client.member();
        let request = LockRequest { name: name.to_owned().into(), lease };
        if let Ok(locked) = LockClient::new(channel).lock(request).await {
            let key = String::from_utf8(locked.into_inner().key.to_vec())?;
            if let Some(entry) = client.get(&key).await?.0 {
                return Ok(entry);
            }
        }
        client.turn_from(turn).await;
    }
}

/// The data that the lock protects.
#[derive(Clone, Copy, Debug, Default)]
struct Ledger {
    sum: usize,
    newest_token: u64,
}

impl Ledger {
    /// Returns whether the write was accepted.
    fn write(&mut self, token: u64, sum: usize) -> bool {
        let is_accepted = token >= self.newest_token;
        if is_accepted {
            *self = Self { sum, newest_token: token };
        }
        is_accepted
    }
}

/// A ledger that is written only with the lock, and counters of violations.
#[derive(Debug, Default)]
struct Protected {
    ledger: Mutex<Ledger>,
    is_busy: AtomicBool,
    overlaps: AtomicUsize,
    /// Number of fencing tokens that were not greater than the previous one.
    unordered_tokens: AtomicUsize,
    served: AtomicUsize,
    wake_ups: AtomicUsize,
}

impl Protected {
    fn ledger(&self) -> std::sync::MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no thread panics with the lock")
    }

    async fn lock_and_write(&self, client: &Client, name: &str, form: Form) -> Result<(), BoxError> {
        let held = acquire(client, name, &client::time_ordered_name(), TTL, form).await?;
        let token = held.session.entry.created;
        self.overlaps.fetch_add(usize::from(self.is_busy.swap(true, Ordering::SeqCst)), Ordering::Relaxed);
        let Ledger { sum, newest_token } = *self.ledger();
        self.unordered_tokens.fetch_add(usize::from(token <= newest_token), Ordering::Relaxed);
        sleep(WORK).await;
        self.ledger().write(token, sum + 1);
        self.is_busy.store(false, Ordering::SeqCst);
        self.wake_ups.fetch_add(held.wake_ups, Ordering::Relaxed);
        self.served.fetch_add(1, Ordering::Relaxed);
        held.session.release().await
    }
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    for form in Form::of(fixture.api) {
        figures.of(form.name());
        test_contention(fixture, figures, form).await?;
        test_paused_holder(fixture, figures, form).await?;
    }
    figures.of("both");
    test_leader_kills(fixture, figures).await
}

async fn test_contention(fixture: &Fixture, figures: &mut Figures, form: Form) -> Result<(), BoxError> {
    let (clients, times) = fixture.full_or_short((20, 50), (8, 10));
    let (protected, began) = (Arc::new(Protected::default()), Instant::now());
    let mut writers = JoinSet::new();
    for client in fixture.clients(clients)? {
        let protected = Arc::clone(&protected);
        writers.spawn(async move {
            for _ in 0..times {
                protected
                    .lock_and_write(&client, &format!("locks/{}", form.name().replace(' ', "-")), form)
                    .await?;
            }
            Ok::<_, BoxError>(())
        });
    }
    let results = timeout(LIMIT * 5, writers.join_all()).await.map_err(|_| "not all clients got the lock")?;
    results.into_iter().collect::<Result<(), _>>()?;
    let took = began.elapsed() / u32::try_from(clients * times)?;
    figures.exactly("holds that overlapped", protected.overlaps.load(Ordering::Relaxed), 0);
    figures.exactly("holds counted under the lock", protected.ledger().sum, clients * times);
    figures.exactly(
        "tokens not greater than the previous one",
        protected.unordered_tokens.load(Ordering::Relaxed),
        0,
    );
    let wake_ups = protected.wake_ups.load(Ordering::Relaxed);
    if form == Form::Queue {
        figures.at_most("wake-ups caused by all releases", wake_ups, clients * times);
    } else if form == Form::Exclusive {
        figures.report("wake-ups caused by all releases", wake_ups);
    }
    figures.report("time from one holder to the next", format!("{:.1} ms", took.as_secs_f64() * 1e3));
    Ok(())
}

/// A holder pauses until its session has expired, and then continues as if it still held the lock.
async fn test_paused_holder(fixture: &Fixture, figures: &mut Figures, form: Form) -> Result<(), BoxError> {
    let (protected, name) =
        (Arc::new(Protected::default()), format!("paused/{}", form.name().replace(' ', "-")));
    let (client_of_holder, other) = (fixture.client_for_thread(), fixture.client()?);
    let (sender, holds) = oneshot::channel();
    let moved = (Arc::clone(&protected), name.clone());
    let paused_holder = spawn_blocking(move || {
        let (protected, name) = moved;
        // All tasks of this client run on this thread, including renewals, so the pause stops them all.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let held = acquire(&client_of_holder()?, &name, "sleeper", TTL, form).await?;
            let token = held.session.entry.created;
            let is_accepted = protected.ledger().write(token, 1);
            let _ = sender.send(Instant::now());
            let end = Instant::now() + TTL * 2;
            while Instant::now() < end {
                std::thread::park_timeout(end - Instant::now());
            }
            Ok::<_, BoxError>((is_accepted, protected.ledger().write(token, 2)))
        })
    });
    let paused = holds.await?;
    let held = timeout(LIMIT, acquire(&other, &name, "other", TTL, form))
        .await
        .map_err(|_| "no client got the lock of a paused holder")??;
    figures.within(
        "time until another client got the lock of a paused holder",
        paused.elapsed(),
        TTL + Duration::from_secs(1),
    );
    let is_accepted = protected.ledger().write(held.session.entry.created, 3);
    let (before, after) = paused_holder.await??;
    figures.exactly(
        "accepted writes of the paused and the next holder",
        usize::from(before) + usize::from(is_accepted),
        2,
    );
    figures.exactly("accepted writes of the paused holder after its pause", usize::from(after), 0);
    held.session.release().await
}

async fn test_leader_kills(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (kills, clients) = fixture.full_or_short((12, 6), (1, 3));
    let is_over = Arc::new(AtomicBool::new(false));
    let protected_by_form = Form::of(fixture.api).map(|form| (form, Arc::new(Protected::default())));
    let mut writers = JoinSet::new();
    for (form, protected) in &protected_by_form {
        for client in fixture.clients(clients)? {
            let (form, protected, is_over) = (*form, Arc::clone(protected), Arc::clone(&is_over));
            writers.spawn(async move {
                while !is_over.load(Ordering::Relaxed) {
                    protected
                        .lock_and_write(&client, &format!("storm/{}", form.name().replace(' ', "-")), form)
                        .await?;
                }
                // One more visit shows that no client is stuck.
                protected
                    .lock_and_write(&client, &format!("storm/{}", form.name().replace(' ', "-")), form)
                    .await
            });
        }
    }
    for _ in 0..kills {
        fixture.kill_leader().await?;
        sleep(TTL / 2).await;
        fixture.restart_killed()?;
        sleep(TTL / 2).await;
    }
    is_over.store(true, Ordering::Relaxed);
    let results =
        timeout(LIMIT, writers.join_all()).await.map_err(|_| "a client still waits for the lock")?;
    results.into_iter().collect::<Result<(), _>>()?;
    let sum = |count: fn(&Protected) -> usize| {
        protected_by_form.iter().map(|(_, protected)| count(protected)).sum::<usize>()
    };
    let served = sum(|protected| protected.served.load(Ordering::Relaxed));
    figures.exactly(
        "holds that overlapped while leaders were killed",
        sum(|protected| protected.overlaps.load(Ordering::Relaxed)),
        0,
    );
    figures.exactly(
        "holds counted under the lock while leaders were killed",
        sum(|protected| protected.ledger().sum),
        served,
    );
    Ok(())
}
