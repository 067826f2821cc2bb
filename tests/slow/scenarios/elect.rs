//! Leader election: one candidate leads, observers see every leader, the next candidate takes over, and
//! failed agents are detected.

use super::{
    Scene, beside,
    client::{Api, Client, Entry},
    discover::kill_instances,
    lock::{Form, acquire},
    session::Session,
    watch::{Change, Scope, Watch},
};
use harness::{prelude::*, wait::assert_within};
use quorate_web::proto::v3electionpb::{
    LeaderKey, LeaderRequest, ResignRequest, election_client::ElectionClient,
};
use std::{cell::RefCell, collections::VecDeque};
use tokio::time::timeout;

const TTL: Duration = Duration::from_secs(3);
const ELECTION: &str = "election";
const CANDIDATES: usize = 5;

/// Returns once the client has been elected.
async fn campaign(client: &Client) -> Result<Session> {
    let form = if client.api == Api::V2 { Form::Exclusive } else { Form::ElectionService };
    Ok(Box::pin(acquire(client, ELECTION, TTL, form)).await?.0)
}

async fn resign(client: &Client, session: Session) -> Result<()> {
    if client.api == Api::V2 {
        return session.release().await;
    }
    let (key, lease) = (message::bytes(&session.grant.entry.key), session.grant.lease);
    let leader = LeaderKey { name: ELECTION.into(), key, rev: session.token(), lease };
    let request = ResignRequest { leader: Some(leader) };
    client
        .retry(async |member| Ok(ElectionClient::new(member.channel()).resign(request.clone()).await?))
        .await
        .map(drop)
}

/// Reports the value of each leader.
async fn observe(client: &Client, from: i64, mut report: impl FnMut(String)) -> Result<()> {
    if client.api == Api::V2 {
        let mut watch = Watch::open(client, ELECTION, Scope::Key, from).await?;
        loop {
            if let Change::Put(entry) = watch.next().await? {
                report(entry.value);
            }
        }
    }
    let request = LeaderRequest { name: ELECTION.into() };
    let leaders = client
        .retry(async |member| Ok(ElectionClient::new(member.channel()).observe(request.clone()).await?));
    let mut leaders = leaders.await?.into_inner();
    while let Some(leader) = leaders.message().await? {
        report(Entry::from(leader.kv.unwrap_or_default()).value);
    }
    bail!("the stream of leaders has ended")
}

play!(observers_see_each_successor_of_a_leader);
async fn observers_see_each_successor_of_a_leader(scene: Scene) -> Result<()> {
    let (kills, observers) = sized((2, 10), (20, 50));
    let index = scene.client().put("before", "the first").await?;
    let (seen, elected) = (RefCell::new(vec![Vec::new(); observers]), RefCell::new(VecDeque::new()));
    let observers = scene.clients(observers).into_iter().enumerate().map(async |(number, client)| {
        observe(&client, index + 1, |leader| seen.borrow_mut()[number].push(leader)).await
    });
    // A new candidate takes the place of each elected one.
    let candidates = scene.clients(CANDIDATES).into_iter().map(async |client| {
        loop {
            let session = campaign(&client).await?;
            elected.borrow_mut().push_back((Instant::now(), session));
        }
    });
    let steps = async {
        let next =
            async || eventually("a candidate leads", async || Ok(elected.borrow_mut().pop_front())).await;
        let (mut leaders, (_, mut leader)) = (Vec::new(), next().await?);
        for turn in 0.. {
            leaders.push(leader.grant.entry.value.clone());
            // Observers may miss a leader that leads only briefly.
            let all_saw = async || Ok(seen.borrow().iter().all(|seen| *seen == leaders));
            eventually("all observers see all leaders in order", all_saw).await?;
            let (term, ended) = (leader.token(), Instant::now());
            let limit = if turn < kills {
                drop(leader);
                TTL + Duration::from_secs(1)
            } else if turn == kills {
                resign(&scene.client(), leader).await?;
                Duration::from_millis(300)
            } else {
                break;
            };
            let (since, successor) = next().await?;
            assert!(since > ended && successor.token() > term, "two candidates led at once");
            assert_within("the next candidate leads", since - ended, limit);
            leader = successor;
        }
        Ok(())
    };
    beside(observers, beside(candidates, steps)).await
}

play!(a_cut_off_leader_gives_up_before_its_successor_starts);
async fn a_cut_off_leader_gives_up_before_its_successor_starts(scene: Scene) -> Result<()> {
    let (mut leader, other) = (campaign(&scene.client_of(0)).await?, scene.client_of(1));
    let successor = async { timeout(PATIENCE, campaign(&other)).await?.map(|_| Instant::now()) };
    let cut_off = async {
        leader.renewed.changed().await?;
        scene.cluster.members[0].pause()?;
        Ok(Instant::now())
    };
    let (elected, paused) = tokio::try_join!(successor, cut_off)?;
    assert!(elected > paused.max(leader.certain_until()), "two candidates led at once");
    println!("time between the two leaders: {:?}", elected - leader.certain_until());
    Ok(())
}

play!(a_monitor_sees_exactly_the_killed_agents);
async fn a_monitor_sees_exactly_the_killed_agents(scene: Scene) -> Result<()> {
    kill_instances(scene, sized((30, 1, 3), (100, 1, 7)), async |_| Ok(())).await
}
