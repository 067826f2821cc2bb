//! Leader election: one candidate leads, observers see every leader, the next candidate takes over, and
//! failed agents are detected.

use super::{
    BoxError, Figures, Fixture, LIMIT,
    client::{self, Api, Client, Entry},
    discover::Registry,
    lock::{Form, acquire},
    session::Session,
    spawn, until,
    watch::{Change, Scope, Watch},
};
use nix::sys::signal::Signal;
use quorate_web::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ResignRequest, election_client::ElectionClient,
};
use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

const TTL: Duration = Duration::from_secs(3);
const ELECTION: &str = "election";

/// Returns once the client has been elected.
async fn win_election(client: &Client, election: &str) -> Result<Session, BoxError> {
    let value = client::time_ordered_name();
    if client.api() == Api::V2 {
        return Ok(acquire(client, election, &value, TTL, Form::Exclusive).await?.session);
    }
    loop {
        let mut session = Session::lease(client, TTL).await?;
        session.entry = tokio::select! {
            elected = campaign(client, election, &value, session.lease) => elected?,
            () = session.lost() => continue,
        };
        return Ok(session);
    }
}

/// Waits until elected, without a time limit.
async fn campaign(client: &Client, election: &str, value: &str, lease: i64) -> Result<Entry, BoxError> {
    loop {
        let (turn, _, channel) = client.member();
        let request =
            CampaignRequest { name: election.to_owned().into(), lease, value: value.to_owned().into() };
        if let Ok(elected) = ElectionClient::new(channel).campaign(request).await {
            let leader = elected.into_inner().leader.ok_or("the response names no leader")?;
            let (key, created) = (String::from_utf8(leader.key.to_vec())?, leader.rev.unsigned_abs());
            return Ok(Entry { key, value: value.to_owned(), created, modified: created });
        }
        client.turn_from(turn).await;
    }
}

async fn resign(client: &Client, election: &str, session: Session) -> Result<(), BoxError> {
    if client.api() == Api::V2 {
        return session.release().await;
    }
    let Entry { key, created, .. } = &session.entry;
    let (name, key, rev) = (election.to_owned().into(), key.clone().into(), i64::try_from(*created)?);
    let request = ResignRequest { leader: Some(LeaderKey { name, key, rev, lease: session.lease }) };
    ElectionClient::new(client.member().2).resign(request).await?;
    Ok(())
}

/// The leaders that an observer has seen.
#[derive(Clone, Debug, Default)]
struct SeenLeaders(Arc<Mutex<Vec<String>>>);

impl SeenLeaders {
    fn get(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().expect("no thread panics with the lock")
    }

    /// Ignores repetitions, which occur when an observer reconnects.
    fn add(&self, leader: String) {
        let mut seen = self.get();
        if seen.last() != Some(&leader) {
            seen.push(leader);
        }
    }
}

async fn observe(client: Client, from: u64, seen: SeenLeaders) {
    if client.api() == Api::V2 {
        let mut watch = Watch::new(&client, ELECTION, Scope::One, from);
        loop {
            if let Change::Put(entry) = watch.next().await {
                seen.add(entry.value);
            }
        }
    }
    loop {
        let (turn, _, channel) = client.member();
        if let Ok(leaders) =
            ElectionClient::new(channel).observe(LeaderRequest { name: ELECTION.into() }).await
        {
            let mut leaders = leaders.into_inner();
            while let Ok(Some(leader)) = leaders.message().await {
                seen.add(Entry::from(leader.kv.unwrap_or_default()).value);
            }
        }
        client.turn_from(turn).await;
    }
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    test_succession(fixture, figures).await?;
    test_paused_member(fixture, figures).await?;
    let (agents, silent) = fixture.full_or_short((100, 7), (30, 3));
    Registry::start(fixture, "agents", agents, 1).await?.kill(silent, figures).await;
    Ok(())
}

async fn test_succession(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (kills, observers) = fixture.full_or_short((20, 50), (3, 10));
    let index = fixture.client()?.put("before", "the first").await?;
    let (seen, observing): (Vec<_>, Vec<_>) = fixture
        .clients(observers)?
        .into_iter()
        .map(|client| {
            let seen = SeenLeaders::default();
            (seen.clone(), spawn(observe(client, index + 1, seen)))
        })
        .unzip();
    let (sender, mut elected) = mpsc::channel(8);
    let candidate = |client: Client| {
        let sender = sender.clone();
        spawn(async move {
            let session = win_election(&client, ELECTION).await;
            let _ = sender.send((Instant::now(), client, session)).await;
        })
    };
    let mut candidates = fixture.clients(5)?.into_iter().map(candidate).collect::<Vec<_>>();
    let (mut leaders, mut terms, mut slowest, mut ended) = (Vec::new(), Vec::new(), Duration::ZERO, None);
    for turn in 0..=kills + 1 {
        let (since, client, session) = timeout(LIMIT, elected.recv())
            .await
            .map_err(|_| "no candidate was elected")?
            .ok_or("there are no candidates")?;
        let session = session?;
        leaders.push(session.entry.value.clone());
        terms.push(session.entry.created);
        // The last leader needs a successor, too.
        candidates.push(candidate(fixture.client()?));
        let took = ended.map_or(Duration::ZERO, |ended| since.saturating_duration_since(ended));
        if turn <= kills {
            slowest = slowest.max(took);
        } else {
            figures.within("time to the next leader after a resignation", took, Duration::from_millis(300));
        }
        // Observers may miss a leader that leads only briefly.
        until(|| seen.iter().all(|seen| seen.get().len() == leaders.len())).await;
        ended = Some(Instant::now());
        if turn < kills {
            drop(session);
        } else if turn == kills {
            resign(&client, ELECTION, session).await?;
        }
    }
    figures.within("longest time to the next leader after a kill", slowest, TTL + Duration::from_secs(1));
    figures.exactly(
        "elections with a higher term than the previous one",
        terms.windows(2).filter(|pair| pair[0] < pair[1]).count(),
        kills + 1,
    );
    let right = seen.iter().filter(|seen| *seen.get() == leaders);
    figures.exactly("observers that saw every leader in order", right.count(), observers);
    drop(observing);
    Ok(())
}

/// A leader that is connected only to a paused member must stop assuming that it leads before the next leader
/// is elected.
async fn test_paused_member(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let [paused, other] = [fixture.client_of(0)?, fixture.client_of(1)?];
    let leading = win_election(&paused, "frozen").await?;
    let next = tokio::spawn(async move { win_election(&other, "frozen").await });
    sleep(TTL).await;
    fixture.cluster.members[0].signal(Signal::SIGSTOP).map_err(super::sendable)?;
    let (mut certain_until, began) = (Instant::now(), Instant::now());
    while !next.is_finished() && began.elapsed() < LIMIT {
        if leading.surely_holds() {
            certain_until = Instant::now();
        }
        sleep(Duration::from_millis(2)).await;
    }
    let (is_double, between) = (leading.surely_holds(), certain_until.elapsed());
    fixture.cluster.members[0].signal(Signal::SIGCONT).map_err(super::sendable)?;
    let next =
        timeout(LIMIT, next).await.map_err(|_| "no candidate replaced the partitioned leader")???;
    figures.exactly("old leaders still certain when the next one was elected", usize::from(is_double), 0);
    figures.report("time between the two leaders", format!("{:.0} ms", between.as_secs_f64() * 1e3));
    next.release().await
}
