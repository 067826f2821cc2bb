//! Locks and elections.

use super::{Client, Outcome, Setup, TestServer, claims, equal, message::range, rejected, require};
use bytes::Bytes;
use quorate_web::proto::{
    v3electionpb::{
        CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
        election_client::ElectionClient,
    },
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use std::sync::Mutex;
use tonic::{Code, Status, transport::Channel};

claims![
    Setup::Shared => [
        locks_are_granted_in_request_order,
        locking_again_with_the_same_lease_returns_the_same_key,
        a_resigning_leader_is_followed_by_the_next_candidate,
        observers_of_an_election_see_every_leader,
        proclaiming_requires_the_current_leader_key,
    ],
];

async fn lock(client: &Client, name: &'static str, lease: i64) -> Result<Bytes, Status> {
    let request = LockRequest { name: name.into(), lease };
    Ok(LockClient::new(client.channel()).lock(request).await?.into_inner().key)
}

async fn unlock(client: &Client, key: Bytes) -> Result<(), Status> {
    LockClient::new(client.channel()).unlock(UnlockRequest { key }).await.map(drop)
}

/// Waits until `count` clients are in the queue.
async fn wait_queued(client: &Client, name: &str, count: i64) -> Result<(), Status> {
    while client.range(range(&format!("{name}/"), &format!("{name}0"))).await?.count < count {}
    Ok(())
}

async fn locks_are_granted_in_request_order(server: &mut TestServer) -> Outcome {
    for lease in [94, 95, 96] {
        server.grant(lease, 600).await?;
    }
    let first = lock(server, "l", 94).await?;
    equal(&first[..], b"l/5e")?;
    let turns = Mutex::new(Vec::new());
    let wait = async |lease: i64| {
        let key = lock(server, "l", lease).await?;
        turns.lock().expect("no thread panics with the lock").push(lease);
        unlock(server, key).await
    };
    let release = async {
        wait_queued(server, "l", 3).await?;
        unlock(server, first).await
    };
    let last = async {
        wait_queued(server, "l", 2).await?;
        wait(96).await
    };
    tokio::try_join!(wait(95), last, release)?;
    equal(turns.into_inner()?, [95, 96])
}

async fn locking_again_with_the_same_lease_returns_the_same_key(server: &mut TestServer) -> Outcome {
    server.grant(97, 600).await?;
    let key = lock(server, "l", 97).await?;
    equal(lock(server, "l", 97).await?, &key)?;
    // Without a lease, the lock gets a new one with a TTL of 60 seconds.
    let own = lock(server, "m", 0).await?;
    let lease = server.get(std::str::from_utf8(&own)?).await?.ok_or("no key")?.lease;
    equal(server.time_to_live(lease).await?.granted_ttl, 60)?;
    let unknown = lock(server, "l", 16_031).await;
    rejected(unknown, Code::Unknown, "etcdserver: requested lease not found")
}

fn elections(client: &Client) -> ElectionClient<Channel> {
    ElectionClient::new(client.channel())
}

async fn campaign(client: &Client, lease: i64, value: &'static str) -> Result<LeaderKey, Status> {
    let request = CampaignRequest { name: "e".into(), lease, value: value.into() };
    elections(client)
        .campaign(request)
        .await?
        .into_inner()
        .leader
        .ok_or_else(|| Status::unknown("no leader in the response"))
}

async fn leader(client: &Client) -> Result<Bytes, Status> {
    let response = elections(client).leader(LeaderRequest { name: "e".into() }).await?.into_inner();
    Ok(response.kv.unwrap_or_default().value)
}

async fn a_resigning_leader_is_followed_by_the_next_candidate(server: &mut TestServer) -> Outcome {
    for lease in [98, 99] {
        server.grant(lease, 600).await?;
    }
    rejected(leader(server).await, Code::Unknown, "election: no leader")?;
    let first = campaign(server, 98, "one").await?;
    equal(
        (&first.name[..], &first.key[..], first.lease, leader(server).await?),
        (&b"e"[..], &b"e/62"[..], 98, "one".into()),
    )?;
    elections(server).proclaim(ProclaimRequest { leader: Some(first.clone()), value: "two".into() }).await?;
    equal(leader(server).await?, "two")?;
    let resign = async {
        wait_queued(server, "e", 2).await?;
        elections(server).resign(ResignRequest { leader: Some(first) }).await
    };
    let (second, _) = tokio::try_join!(campaign(server, 99, "three"), resign)?;
    equal((second.lease, leader(server).await?), (99, "three".into()))
}

async fn observers_of_an_election_see_every_leader(server: &mut TestServer) -> Outcome {
    for lease in [100, 101] {
        server.grant(lease, 600).await?;
    }
    let first = campaign(server, 100, "one").await?;
    let mut seen = elections(server).observe(LeaderRequest { name: "e".into() }).await?.into_inner();
    let mut next = async || -> Result<Bytes, Status> {
        Ok(seen.message().await?.and_then(|response| response.kv).unwrap_or_default().value)
    };
    equal(next().await?, "one")?;
    elections(server).proclaim(ProclaimRequest { leader: Some(first.clone()), value: "two".into() }).await?;
    equal(next().await?, "two")?;
    elections(server).resign(ResignRequest { leader: Some(first) }).await?;
    campaign(server, 101, "three").await?;
    equal(next().await?, "three")
}

async fn proclaiming_requires_the_current_leader_key(server: &mut TestServer) -> Outcome {
    let missing = "\"leader\" field must be provided";
    rejected(elections(server).proclaim(ProclaimRequest::default()).await, Code::Unknown, missing)?;
    rejected(elections(server).resign(ResignRequest::default()).await, Code::Unknown, missing)?;
    server.grant(102, 600).await?;
    let former = campaign(server, 102, "one").await?;
    elections(server).resign(ResignRequest { leader: Some(former.clone()) }).await?;
    let late =
        elections(server).proclaim(ProclaimRequest { leader: Some(former), value: "two".into() }).await;
    rejected(late, Code::Unknown, "election: not leader")?;
    require(server.get("e/66").await?.is_none(), &"it is back")
}
