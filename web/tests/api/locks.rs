//! Locks and elections: the order of the queue, and clients that leave it.

use crate::local::Local;
use crate::transport::{Routes, grpc_routes};
use futures::StreamExt as _;
use prometheus_client::registry::Registry;
use quorate_web::{
    Options, ServerContext,
    proto::{
        etcdserverpb::{self as pb, kv_client::KvClient, lease_client::LeaseClient},
        v3electionpb::{
            CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
            ResignRequest, election_client::ElectionClient,
        },
        v3lockpb::{LockRequest, LockResponse, UnlockRequest, lock_client::LockClient},
    },
};
use std::time::Duration;
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};

fn routes(local: &Local) -> Routes {
    let options = Options { election_timeout: Duration::from_millis(10), ..Options::default() };
    grpc_routes(local.clone(), &ServerContext::new(options, Registry::default()))
}

/// A member with the leases 1 to 5.
async fn with_leases() -> Local {
    let local = Local::new();
    for id in 1..=5 {
        LeaseClient::new(routes(&local))
            .lease_grant(pb::LeaseGrantRequest { id, ttl: 60 })
            .await
            .expect("granted");
    }
    local
}

async fn lock(local: Local, lease: i64) -> Result<LockResponse, Status> {
    LockClient::new(routes(&local))
        .lock(LockRequest { name: "l".into(), lease })
        .await
        .map(tonic::Response::into_inner)
}

async fn unlock(local: &Local, lock: LockResponse) {
    LockClient::new(routes(local)).unlock(UnlockRequest { key: lock.key }).await.expect("unlocked");
}

fn campaign_request(lease: i64, value: &str) -> CampaignRequest {
    CampaignRequest { name: "e".into(), lease, value: value.to_owned().into() }
}

async fn campaign(local: Local, lease: i64, value: &str) -> Result<CampaignResponse, Status> {
    ElectionClient::new(routes(&local))
        .campaign(campaign_request(lease, value))
        .await
        .map(tonic::Response::into_inner)
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("text")
}

fn received<T: std::fmt::Debug>(result: Result<T, Status>) -> (Code, String) {
    let status = result.expect_err("refused");
    (status.code(), status.message().to_owned())
}

/// Returns the queue keys of a lock, oldest first.
async fn queue_keys(local: &Local, name: &str) -> Vec<String> {
    let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
    let request = pb::RangeRequest { key, range_end, sort_target: 2, sort_order: 1, ..Default::default() };
    let found = KvClient::new(routes(local)).range(request).await.expect("read").into_inner();
    found.kvs.iter().map(|kv| text(&kv.key).to_owned()).collect()
}

/// Runs other tasks until the queue has these keys.
async fn until_queue_is(local: &Local, name: &str, keys: &[&str]) {
    while queue_keys(local, name).await != keys {
        tokio::task::yield_now().await;
    }
}

/// Starts to acquire the lock, and returns when the client is in the queue.
async fn queue(local: &Local, lease: i64, queue_keys: &[&str]) -> JoinHandle<Result<LockResponse, Status>> {
    let waiting = tokio::spawn(lock(local.clone(), lease));
    until_queue_is(local, "l", queue_keys).await;
    waiting
}

#[tokio::test]
async fn locks_are_granted_in_order_with_rising_revisions() {
    let local = with_leases().await;
    let first = lock(local.clone(), 2).await.expect("free");
    assert_eq!((text(&first.key), first.header.expect("set").revision), ("l/2", 2));
    let second = queue(&local, 3, &["l/2", "l/3"]).await;
    let third = queue(&local, 1, &["l/2", "l/3", "l/1"]).await;
    unlock(&local, first).await;
    let second = second.await.expect("no panic").expect("its turn");
    assert_eq!((text(&second.key), second.header.expect("set").revision), ("l/3", 5));
    assert!(!third.is_finished());
    unlock(&local, second).await;
    assert_eq!(text(&third.await.expect("no panic").expect("its turn").key), "l/1");
}

#[tokio::test]
async fn a_lock_holder_can_acquire_its_lock_again() {
    let local = with_leases().await;
    let first = lock(local.clone(), 1).await.expect("free");
    let again = lock(local.clone(), 1).await.expect("its own");
    assert_eq!((&again.key, again.header.expect("set").revision), (&first.key, 2));
    assert_eq!(queue_keys(&local, "l").await, ["l/1"]);
}

#[tokio::test]
async fn a_client_that_disconnects_leaves_the_lock_queue() {
    let local = with_leases().await;
    let holder = lock(local.clone(), 1).await.expect("free");
    let leaving = queue(&local, 2, &["l/1", "l/2"]).await;
    let staying = queue(&local, 3, &["l/1", "l/2", "l/3"]).await;
    leaving.abort();
    until_queue_is(&local, "l", &["l/1", "l/3"]).await;
    assert!(!staying.is_finished());
    unlock(&local, holder).await;
    assert_eq!(text(&staying.await.expect("no panic").expect("its turn").key), "l/3");
}

#[tokio::test]
async fn a_client_leaves_the_lock_queue_at_its_deadline() {
    let local = with_leases().await;
    lock(local.clone(), 1).await.expect("free");
    let mut request = Request::new(LockRequest { name: "l".into(), lease: 2 });
    request.set_timeout(Duration::from_millis(500));
    let rejected = received(LockClient::new(routes(&local)).lock(request).await);
    assert_eq!(rejected, (Code::DeadlineExceeded, "context deadline exceeded".to_owned()));
    until_queue_is(&local, "l", &["l/1"]).await;
}

#[tokio::test]
async fn an_expired_lease_ends_waiting_for_a_lock_at_once() {
    let local = with_leases().await;
    lock(local.clone(), 1).await.expect("free");
    let waiting = queue(&local, 2, &["l/1", "l/2"]).await;
    LeaseClient::new(routes(&local)).lease_revoke(pb::LeaseRevokeRequest { id: 2 }).await.expect("revoked");
    assert_eq!(
        received(waiting.await.expect("no panic")),
        (Code::Unknown, "mutex: session is expired".to_owned())
    );
}

#[tokio::test]
async fn stopping_a_member_ends_waiting_for_locks() {
    let local = with_leases().await;
    lock(local.clone(), 1).await.expect("free");
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let mut client = LockClient::new(grpc_routes(local.clone(), &server_context));
    let waiting = tokio::spawn(async move { client.lock(LockRequest { name: "l".into(), lease: 2 }).await });
    until_queue_is(&local, "l", &["l/1", "l/2"]).await;
    server_context.stop();
    assert_eq!(
        received(waiting.await.expect("no panic")),
        (Code::Unavailable, "etcdserver: server stopped".to_owned())
    );
}

#[tokio::test]
async fn locks_without_a_lease_get_one_and_unknown_leases_fail() {
    let local = Local::new();
    let key = lock(local.clone(), 0).await.expect("free").key;
    let leases = LeaseClient::new(routes(&local))
        .lease_leases(pb::LeaseLeasesRequest {})
        .await
        .expect("listed")
        .into_inner()
        .leases;
    let [lease] = &leases[..] else { panic!("{leases:?}") };
    assert_eq!(text(&key), format!("l/{:x}", lease.id));
    assert_eq!(
        received(lock(local.clone(), 7).await),
        (Code::Unknown, "etcdserver: requested lease not found".to_owned())
    );
    let not_served = (Code::FailedPrecondition, "etcdserver: rpc not supported for learner".to_owned());
    assert_eq!(received(lock(Local::learner(), 7).await), not_served);
}

#[tokio::test]
async fn the_next_candidate_leads_when_a_leader_resigns() {
    let local = with_leases().await;
    let mut client = ElectionClient::new(routes(&local));
    let request = || LeaderRequest { name: "e".into() };
    assert_eq!(received(client.leader(request()).await), (Code::Unknown, "election: no leader".to_owned()));
    let first = campaign(local.clone(), 1, "a").await.expect("elected");
    let leader = first.leader.expect("set");
    assert_eq!(leader, LeaderKey { name: "e".into(), key: "e/1".into(), rev: 2, lease: 1 });
    let second = tokio::spawn(campaign(local.clone(), 2, "b"));
    until_queue_is(&local, "e", &["e/1", "e/2"]).await;

    client
        .proclaim(ProclaimRequest { leader: Some(leader.clone()), value: "aa".into() })
        .await
        .expect("it leads");
    let seen = client.leader(request()).await.expect("there is one").into_inner();
    assert_eq!((text(&seen.kv.expect("set").value), seen.header.expect("set").revision), ("aa", 4));
    client.resign(ResignRequest { leader: Some(leader.clone()) }).await.expect("resigned");
    client.resign(ResignRequest { leader: Some(leader.clone()) }).await.expect("twice is no harm");
    let not_leader = (Code::Unknown, "election: not leader".to_owned());
    assert_eq!(
        received(client.proclaim(ProclaimRequest { leader: Some(leader), value: "c".into() }).await),
        not_leader
    );
    let second = second.await.expect("no panic").expect("elected");
    assert_eq!((second.leader.expect("set").rev, second.header.expect("set").revision), (3, 3));

    let missing = (Code::Unknown, "\"leader\" field must be provided".to_owned());
    assert_eq!(received(client.proclaim(ProclaimRequest::default()).await), missing);
    assert_eq!(received(client.resign(ResignRequest::default()).await), missing);
}

#[tokio::test]
async fn a_repeated_campaign_replaces_the_value() {
    let local = with_leases().await;
    let first = campaign(local.clone(), 1, "a").await.expect("elected").leader.expect("set");
    let again = campaign(local.clone(), 1, "b").await.expect("elected").leader.expect("set");
    assert_eq!(again, first);
    let seen = ElectionClient::new(routes(&local))
        .leader(LeaderRequest { name: "e".into() })
        .await
        .expect("there is one")
        .into_inner();
    assert_eq!(text(&seen.kv.expect("set").value), "b");
}

#[tokio::test]
async fn observers_see_each_leader_and_its_values() {
    let local = with_leases().await;
    let mut client = ElectionClient::new(routes(&local));
    let mut leaders =
        client.observe(LeaderRequest { name: "e".into() }).await.expect("a stream").into_inner();
    let mut next = async || {
        let LeaderResponse { header, kv } = leaders.next().await.expect("it goes on").expect("no error");
        let kv = kv.expect("set");
        (text(&kv.key).to_owned(), text(&kv.value).to_owned(), header.expect("set").revision)
    };
    let mut client = ElectionClient::new(routes(&local));
    // The observer starts before there is a leader.
    let (seen, first) = tokio::join!(next(), campaign(local.clone(), 1, "a"));
    assert_eq!(seen, ("e/1".into(), "a".into(), 2));
    let first = first.expect("elected").leader;
    let second = tokio::spawn(campaign(local.clone(), 2, "b"));
    until_queue_is(&local, "e", &["e/1", "e/2"]).await;
    client.proclaim(ProclaimRequest { leader: first.clone(), value: "aa".into() }).await.expect("it leads");
    assert_eq!(next().await, ("e/1".into(), "aa".into(), 4));
    client.resign(ResignRequest { leader: first }).await.expect("resigned");
    assert_eq!(next().await, ("e/2".into(), "b".into(), 5));
    let second = second.await.expect("no panic").expect("elected").leader;
    client.resign(ResignRequest { leader: second }).await.expect("resigned");
    campaign(local.clone(), 3, "c").await.expect("elected");
    assert_eq!(next().await, ("e/3".into(), "c".into(), 7));
}
