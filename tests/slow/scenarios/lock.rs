//! Locks in all usual forms. They protect a counter, and their fencing tokens increase.

use super::{
    Scene, all, beside,
    client::{Client, Entry, unique_name},
    session::Session,
    watch::toggled,
};
use harness::{prelude::*, wait::assert_within};
use quorate_web::proto::{
    v3electionpb::{CampaignRequest, election_client::ElectionClient},
    v3lockpb::{LockRequest, lock_client::LockClient},
};
use std::cell::Cell;
use tokio::time::{sleep, timeout};

const NAME: &str = "lock";
const TTL: Duration = Duration::from_secs(5);
/// Time spent while holding the lock, during which an incorrect lock would let others in.
const WORK: Duration = Duration::from_micros(500);
/// Number of holds between two faults.
const HOLDS_BETWEEN: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// v2: the client that creates the key holds the lock; all others wait for its deletion.
    Exclusive,
    /// v2: every client creates a key. The first holds the lock, and each other waits for its predecessor.
    Queue,
    /// v3: the server's lock service maintains the queue.
    LockService,
    /// v3: the server's election service maintains the queue.
    ElectionService,
}

/// Waits for the lock; also returns how often a watch woke the client.
pub async fn acquire(client: &Client, name: &str, ttl: Duration, form: Form) -> Result<(Session, usize)> {
    let mut wake_ups = 0;
    loop {
        let session = match form {
            Form::Exclusive => match Session::create(client, name, ttl).await? {
                Ok(session) => session,
                Err(index) => {
                    toggled(client, name, true, index).await?;
                    continue;
                }
            },
            Form::Queue => {
                let session = Session::append(client, name, ttl).await?;
                loop {
                    let (queue, index) = client.list(name).await?;
                    let Some(before) = queue.iter().rfind(|entry| entry.created < session.token()) else {
                        break;
                    };
                    toggled(client, &before.key, true, index).await?;
                    wake_ups += 1;
                }
                session
            }
            Form::LockService | Form::ElectionService => {
                let mut session = Session::lease(client, ttl).await?;
                session.grant.entry = tokio::select! {
                    entry = wait_in_service(client, name, session.grant.lease, form) => entry?,
                    () = session.lost() => continue,
                };
                session
            }
        };
        // The session may have expired while the client waited.
        if Instant::now() < session.certain_until() {
            return Ok((session, wake_ups));
        }
        session.release().await?;
    }
}

async fn wait_in_service(client: &Client, name: &str, lease: i64, form: Form) -> Result<Entry> {
    let (name, value) = (message::bytes(name), message::bytes(&unique_name()));
    client
        .retry(async |member| {
            let key = if form == Form::LockService {
                let request = LockRequest { name: name.clone(), lease };
                LockClient::new(member.channel()).lock(request).await?.into_inner().key
            } else {
                let request = CampaignRequest { name: name.clone(), lease, value: value.clone() };
                let elected = ElectionClient::new(member.channel()).campaign(request).await?;
                elected.into_inner().leader.context("the response names no leader")?.key
            };
            Ok(member.get(str::from_utf8(&key)?).await?.context("the key is missing")?.into())
        })
        .await
}

/// A counter that is only correct if one client at a time increments it.
#[derive(Default)]
struct Counter {
    count: Cell<usize>,
    newest_token: Cell<i64>,
    wake_ups: Cell<usize>,
}

impl Counter {
    async fn increment(&self, client: &Client, form: Form) -> Result<()> {
        let (session, wake_ups) = timeout(PATIENCE, Box::pin(acquire(client, NAME, TTL, form))).await??;
        let (count, token) = (self.count.get(), session.token());
        assert!(self.newest_token.replace(token) < token, "the fencing token did not increase");
        sleep(WORK).await;
        assert_eq!(
            (self.count.replace(count + 1), self.newest_token.get()),
            (count, token),
            "holds overlapped"
        );
        self.wake_ups.set(self.wake_ups.get() + wake_ups);
        session.release().await
    }

    async fn progress(&self) -> Result<()> {
        let goal = self.count.get() + HOLDS_BETWEEN;
        eventually("the lock passes on", async || Ok(self.count.get() >= goal)).await
    }
}

macro_rules! play_all_forms {
    ($claim:ident) => {
        play!($claim:
            v2_exclusive(V2, Form::Exclusive), v2_queue(V2, Form::Queue), v3(V3, Form::LockService));
    };
}

play_all_forms!(holds_never_overlap);
async fn holds_never_overlap(scene: Scene, form: Form) -> Result<()> {
    let ((clients, times), counter, began) = (sized((8, 10), (20, 50)), Counter::default(), Instant::now());
    all(scene.clients(clients).into_iter().map(async |client| {
        for _ in 0..times {
            counter.increment(&client, form).await?;
        }
        Ok(())
    }))
    .await?;
    let (holds, wake_ups) = (clients * times, counter.wake_ups.get());
    println!("from one holder to the next: {:?}", began.elapsed() / u32::try_from(holds)?);
    assert_eq!(counter.count.get(), holds);
    assert!(
        form != Form::Queue || (1..=holds).contains(&wake_ups),
        "{holds} releases woke {wake_ups} clients"
    );
    Ok(())
}

play_all_forms!(a_paused_holder_loses_the_lock_and_is_fenced);
async fn a_paused_holder_loses_the_lock_and_is_fenced(scene: Scene, form: Form) -> Result<()> {
    let clients = scene.clients(2);
    let (session, _) = acquire(&clients[0], NAME, TTL, form).await?;
    let (paused, certain_until, paused_at) = (session.grant.clone(), session.certain_until(), Instant::now());
    drop(session);
    let (next, _) = timeout(PATIENCE, Box::pin(acquire(&clients[1], NAME, TTL, form))).await??;
    assert!(Instant::now() > certain_until, "the lock passed on before its TTL");
    assert_within("the lock passes on", paused_at.elapsed(), TTL + Duration::from_secs(1));
    assert!(paused.entry.created < next.token(), "the token of the paused holder is not outdated");
    assert!(!paused.renew().await?, "the paused holder got its lock back");
    Ok(())
}

play_all_forms!(holds_never_overlap_while_leaders_are_killed);
async fn holds_never_overlap_while_leaders_are_killed(mut scene: Scene, form: Form) -> Result<()> {
    let ((kills, clients), counter, is_over) = (sized((1, 3), (12, 6)), Counter::default(), Cell::new(false));
    let ended = Cell::new(0);
    let holders = scene.clients(clients).into_iter().map(async |client| {
        while !is_over.get() {
            counter.increment(&client, form).await?;
        }
        ended.set(ended.get() + 1);
        Ok(())
    });
    beside(holders, async {
        for _ in 0..kills {
            counter.progress().await?;
            scene.cluster.kill_leader().await?;
            counter.progress().await?;
            scene.cluster.start_all().await?;
        }
        is_over.set(true);
        eventually("no client waits for the lock", async || Ok(ended.get() == clients)).await
    })
    .await
}
