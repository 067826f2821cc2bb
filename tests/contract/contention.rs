//! Locks and elections.

use super::single;
use bytes::Bytes;
use harness::{client::Channel, message::range, prelude::*};
use quorate_web::proto::{
    v3electionpb::{
        CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
        election_client::ElectionClient,
    },
    v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
};
use std::cell::RefCell;

async fn lock(client: &Client, name: &'static str, lease: i64) -> Result<Bytes, Status> {
    let request = LockRequest { name: name.into(), lease };
    Ok(LockClient::new(client.channel()).lock(request).await?.into_inner().key)
}

async fn unlock(client: &Client, key: Bytes) -> Result<()> {
    LockClient::new(client.channel()).unlock(UnlockRequest { key }).await?;
    Ok(())
}

/// Waits until `count` clients are in the queue.
async fn wait_queued(client: &Client, name: &str, count: i64) -> Result<()> {
    let queue = range(&format!("{name}/"), &format!("{name}0"));
    eventually("the clients are queued", async || Ok(client.range(queue.clone()).await?.count >= count)).await
}

#[tokio::test]
async fn locks_are_granted_in_request_order() -> Result<()> {
    let cluster = single().await?;
    for lease in [94, 95, 96] {
        cluster.grant(lease, 600).await?;
    }
    let first = lock(&cluster, "l", 94).await?;
    assert_eq!(&first[..], b"l/5e");
    let turns = RefCell::new(Vec::new());
    let wait = async |lease: i64| {
        let key = lock(&cluster, "l", lease).await?;
        turns.borrow_mut().push(lease);
        unlock(&cluster, key).await
    };
    let release = async {
        wait_queued(&cluster, "l", 3).await?;
        unlock(&cluster, first).await
    };
    let last = async {
        wait_queued(&cluster, "l", 2).await?;
        wait(95).await
    };
    // The order of the requests differs from the order of the leases and their keys.
    tokio::try_join!(wait(96), last, release)?;
    assert_eq!(turns.into_inner(), [96, 95]);
    Ok(())
}

#[tokio::test]
async fn locking_again_with_the_same_lease_returns_the_same_key() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(97, 600).await?;
    let key = lock(&cluster, "l", 97).await?;
    assert_eq!(lock(&cluster, "l", 97).await?, &key);
    // Without a lease, the lock gets a new one with a TTL of 60 seconds.
    let own = lock(&cluster, "m", 0).await?;
    let lease = cluster.get(std::str::from_utf8(&own)?).await?.context("no key")?.lease;
    assert_eq!(cluster.time_to_live(lease).await?.granted_ttl, 60);
    let unknown = lock(&cluster, "l", 16_031).await;
    assert_rejected(unknown, Code::Unknown, "etcdserver: requested lease not found");
    Ok(())
}

fn elections(client: &Client) -> ElectionClient<Channel> {
    ElectionClient::new(client.channel())
}

async fn campaign(client: &Client, lease: i64, value: &'static str) -> Result<LeaderKey> {
    let request = CampaignRequest { name: "e".into(), lease, value: value.into() };
    elections(client).campaign(request).await?.into_inner().leader.context("no leader in the response")
}

async fn leader(client: &Client) -> Result<Bytes, Status> {
    let response = elections(client).leader(LeaderRequest { name: "e".into() }).await?.into_inner();
    Ok(response.kv.unwrap_or_default().value)
}

#[tokio::test]
async fn a_resigning_leader_is_followed_by_the_next_candidate() -> Result<()> {
    let cluster = single().await?;
    for lease in [98, 99] {
        cluster.grant(lease, 600).await?;
    }
    assert_rejected(leader(&cluster).await, Code::Unknown, "election: no leader");
    let first = campaign(&cluster, 98, "one").await?;
    assert_eq!(
        (&first.name[..], &first.key[..], first.lease, leader(&cluster).await?),
        (&b"e"[..], &b"e/62"[..], 98, "one".into())
    );
    elections(&cluster)
        .proclaim(ProclaimRequest { leader: Some(first.clone()), value: "two".into() })
        .await?;
    assert_eq!(leader(&cluster).await?, "two");
    let resign = async {
        wait_queued(&cluster, "e", 2).await?;
        Ok(elections(&cluster).resign(ResignRequest { leader: Some(first) }).await?)
    };
    let (second, _) = tokio::try_join!(campaign(&cluster, 99, "three"), resign)?;
    assert_eq!((second.lease, leader(&cluster).await?), (99, "three".into()));
    Ok(())
}

#[tokio::test]
async fn observers_of_an_election_see_every_leader() -> Result<()> {
    let cluster = single().await?;
    for lease in [100, 101] {
        cluster.grant(lease, 600).await?;
    }
    let first = campaign(&cluster, 100, "one").await?;
    let mut seen = elections(&cluster).observe(LeaderRequest { name: "e".into() }).await?.into_inner();
    let mut next = async || -> Result<Bytes, Status> {
        Ok(seen.message().await?.and_then(|response| response.kv).unwrap_or_default().value)
    };
    assert_eq!(next().await?, "one");
    elections(&cluster)
        .proclaim(ProclaimRequest { leader: Some(first.clone()), value: "two".into() })
        .await?;
    assert_eq!(next().await?, "two");
    elections(&cluster).resign(ResignRequest { leader: Some(first) }).await?;
    campaign(&cluster, 101, "three").await?;
    assert_eq!(next().await?, "three");
    Ok(())
}

#[tokio::test]
async fn proclaiming_requires_the_current_leader_key() -> Result<()> {
    let cluster = single().await?;
    let missing = "\"leader\" field must be provided";
    assert_rejected(elections(&cluster).proclaim(ProclaimRequest::default()).await, Code::Unknown, missing);
    assert_rejected(elections(&cluster).resign(ResignRequest::default()).await, Code::Unknown, missing);
    cluster.grant(102, 600).await?;
    let former = campaign(&cluster, 102, "one").await?;
    elections(&cluster).resign(ResignRequest { leader: Some(former.clone()) }).await?;
    let late =
        elections(&cluster).proclaim(ProclaimRequest { leader: Some(former), value: "two".into() }).await;
    assert_rejected(late, Code::Unknown, "election: not leader");
    assert!(cluster.get("e/66").await?.is_none(), "the key of the former leader exists again");
    Ok(())
}
