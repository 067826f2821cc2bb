//! Leases: TTLs, attached keys, expiry and revocation.

use super::{assert_unmet, single, start, watch::since};
use harness::{
    client::format_events,
    message::{all, op, put, watch},
    prelude::*,
    watcher::Watcher,
};

const NOT_FOUND: &str = "etcdserver: requested lease not found";

async fn held(client: &Client, key: &str, lease: i64) -> Result<PutResponse, Status> {
    client.put(PutRequest { lease, ..put(key, "") }).await
}

/// Grants a short lease and attaches keys to it. Returns its ID, and a watch on the keys from then on.
async fn short_lease(client: &Client, ttl: i64, keys: &[&str]) -> Result<(i64, Watcher)> {
    eventually("the keys are attached before their lease expires", async || {
        let lease = client.grant(0, ttl).await?.id;
        let puts: Vec<_> = keys.iter().map(|key| op(PutRequest { lease, ..put(key, "") })).collect();
        let start_revision = client.txn(all(puts)).await?.header.unwrap_or_default().revision + 1;
        Ok(Some((lease, client.watch(since(start_revision, "a", "z")).await?.0)))
    })
    .await
}

/// Panics unless the remaining time fits a lease of 600 seconds that was granted after `begun`.
#[track_caller]
fn assert_remaining(time: &LeaseTimeToLiveResponse, begun: Instant) {
    let passed = begun.elapsed().as_secs().cast_signed();
    assert!(time.granted_ttl == 600 && (599 - passed..600).contains(&time.ttl), "after {passed} s: {time:?}");
}

#[tokio::test]
async fn leases_get_the_requested_id_or_a_positive_one() -> Result<()> {
    let cluster = single().await?;
    for id in [75, -75, i64::MAX, i64::MIN] {
        let granted = cluster.grant(id, 600).await?;
        assert_eq!((granted.id, granted.ttl, &granted.error[..]), (id, 600, ""));
        assert_unmet(cluster.grant(id, 600).await, "etcdserver: lease already exists");
    }
    let chosen = cluster.grant(0, 600).await?.id;
    assert!(chosen > 0, "{chosen:?}");
    let listed = cluster.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
    let mut listed: Vec<_> = listed.iter().map(|lease| lease.id).filter(|id| *id != chosen).collect();
    listed.sort_unstable();
    assert_eq!(listed, [i64::MIN, -75, 75, i64::MAX]);
    Ok(())
}

#[tokio::test]
async fn lease_ttls_are_between_2_and_9_billion_seconds() -> Result<()> {
    let cluster = single().await?;
    assert_rejected(
        cluster.grant(76, 9_000_000_001).await,
        Code::OutOfRange,
        "etcdserver: too large lease TTL",
    );
    assert_eq!(cluster.grant(76, 9_000_000_000).await?.ttl, 9_000_000_000);
    for ttl in [1, 0, -5] {
        assert_eq!(cluster.grant(0, ttl).await?.ttl, 2);
    }
    Ok(())
}

#[tokio::test]
async fn remaining_ttls_are_rounded_down() -> Result<()> {
    let cluster = single().await?;
    for _ in 0..20 {
        let begun = Instant::now();
        let lease = cluster.grant(0, 600).await?.id;
        assert_remaining(&cluster.time_to_live(lease).await?, begun);
    }
    Ok(())
}

#[tokio::test]
async fn one_of_several_concurrent_grants_with_one_id_succeeds() -> Result<()> {
    let cluster = single().await?;
    let grants = futures::future::join_all((0..20).map(|_| cluster.grant(77, 600))).await;
    let won = grants.iter().filter(|grant| grant.is_ok()).count();
    let lost = grants.iter().filter_map(|grant| grant.as_ref().err());
    let lost = lost.filter(|status| status.message() == "etcdserver: lease already exists").count();
    assert_eq!((won, lost), (1, 19));
    Ok(())
}

#[tokio::test]
async fn requests_for_unknown_leases_have_specific_results() -> Result<()> {
    let cluster = single().await?;
    assert_rejected(cluster.revoke(16_031).await, Code::NotFound, NOT_FOUND);
    assert_rejected(held(&cluster, "a", 16_031).await, Code::NotFound, NOT_FOUND);
    cluster.grant(78, 600).await?;
    cluster.revoke(78).await?;
    for id in [78, 16_031] {
        let time = cluster.time_to_live(id).await?;
        assert_eq!((time.id, time.ttl, time.granted_ttl, time.keys.len()), (id, -1, 0, 0));
        let kept = cluster.keep_alive(id).await?;
        assert_eq!((kept.id, kept.ttl), (id, 0));
    }
    Ok(())
}

#[tokio::test]
async fn revoking_a_lease_deletes_its_keys_in_one_revision() -> Result<()> {
    let cluster = single().await?;
    let begun = Instant::now();
    cluster.grant(79, 600).await?;
    for key in ["b", "a"] {
        held(&cluster, key, 79).await?;
    }
    let mut time = cluster.time_to_live(79).await?;
    time.keys.sort_unstable();
    assert_eq!(time.keys, ["a", "b"]);
    assert_remaining(&time, begun);
    let (mut watcher, created) = cluster.watch(watch("a", "z")).await?;
    let revision = created.header.unwrap_or_default().revision;
    assert_eq!(cluster.revoke(79).await?.header.unwrap_or_default().revision, revision + 1);
    assert_eq!(format_events(&watcher.next().await?.events), "-a -b");
    Ok(())
}

#[tokio::test]
async fn keys_are_attached_to_the_lease_of_their_last_put() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(80, 600).await?;
    cluster.grant(81, 600).await?;
    for key in ["moved", "freed", "held"] {
        held(&cluster, key, 80).await?;
    }
    held(&cluster, "moved", 81).await?;
    cluster.set("freed", "").await?;
    assert_eq!(cluster.time_to_live(80).await?.keys, ["held"]);
    cluster.revoke(80).await?;
    let lease = async |key| Ok::<_, Status>(cluster.get(key).await?.map(|kv| kv.lease));
    assert_eq!(
        [lease("moved").await?, lease("freed").await?, lease("held").await?],
        [Some(81), Some(0), None]
    );
    cluster.revoke(81).await?;
    assert_eq!(lease("moved").await?, None);
    Ok(())
}

#[tokio::test]
async fn keepalive_streams_continue_after_an_unknown_lease() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(82, 600).await?;
    let requests = [16_031, 82, 16_031].map(|id| LeaseKeepAliveRequest { id });
    let mut responses =
        cluster.leases().lease_keep_alive(futures::stream::iter(requests)).await?.into_inner();
    for expected in [(16_031, 0), (82, 600), (16_031, 0)] {
        let response = responses.message().await?.context("the stream ended")?;
        assert_eq!((response.id, response.ttl), expected);
    }
    Ok(())
}

#[tokio::test]
async fn every_member_accepts_lease_keepalives() -> Result<()> {
    let cluster = start(3, &[]).await?;
    let lease = eventually("a lease is granted", async || Ok(Some(cluster.grant(0, 600).await?.id))).await?;
    for Member { client, .. } in &cluster.members {
        let renew = async || Ok(Some((client.keep_alive(lease).await?, client.time_to_live(lease).await?)));
        let begun = Instant::now();
        let (kept, time) = eventually("the member responds", renew).await?;
        assert_eq!((kept.ttl, time.granted_ttl), (600, 600));
        assert!(time.ttl >= 599 - begun.elapsed().as_secs().cast_signed(), "{time:?}");
    }
    Ok(())
}

#[tokio::test]
async fn expired_leases_delete_their_keys_in_one_revision() -> Result<()> {
    let cluster = single().await?;
    let (lease, mut watcher) = short_lease(&cluster, 2, &["b", "a"]).await?;
    let response = watcher.next().await?;
    assert_eq!(format_events(&response.events), "-a -b");
    // Revision 2 has written the keys.
    assert_eq!(response.header.unwrap_or_default().revision, 3);
    assert_eq!((cluster.time_to_live(lease).await?.ttl, cluster.keep_alive(lease).await?.ttl), (-1, 0));
    Ok(())
}

#[tokio::test]
async fn keepalives_extend_leases_beyond_their_ttl() -> Result<()> {
    const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(200);
    let cluster = single().await?;
    // On a busy machine a keepalive may be late, and the test starts again.
    let mut watcher = eventually("a renewed lease outlives a longer lease", async || {
        let mut renewed = Instant::now();
        let (kept, _) = short_lease(&cluster, 2, &["kept"]).await?;
        let (_, mut watcher) = short_lease(&cluster, 4, &["timer"]).await?;
        loop {
            let sent = Instant::now();
            let ttl = cluster.keep_alive(kept).await?.ttl;
            ensure!(renewed.elapsed() < Duration::from_secs(2), "a keepalive was late");
            assert_eq!(ttl, 2, "the renewed lease has expired");
            renewed = sent;
            if let Ok(response) = tokio::time::timeout(KEEPALIVE_INTERVAL, watcher.next()).await {
                return Ok((format_events(&response?.events) == "-timer").then_some(watcher));
            }
        }
    })
    .await?;
    assert_eq!(format_events(&watcher.events(1).await?), "-kept");
    Ok(())
}

#[tokio::test]
async fn leases_keep_their_keys_after_a_restart() -> Result<()> {
    let mut cluster = single().await?;
    for id in [87, 88, -89] {
        cluster.grant(id, 600).await?;
    }
    for key in ["held", "moved", "freed"] {
        held(&cluster, key, 87).await?;
    }
    held(&cluster, "moved", 88).await?;
    cluster.set("freed", "").await?;
    cluster.members[0].restart().await?;
    assert_eq!(cluster.time_to_live(87).await?.keys, ["held"]);
    assert_eq!(cluster.time_to_live(88).await?.keys, ["moved"]);
    assert_eq!(cluster.time_to_live(-89).await?.granted_ttl, 600);
    cluster.revoke(87).await?;
    assert_eq!((cluster.get("held").await?, cluster.get("freed").await?.is_some()), (None, true));
    Ok(())
}

#[tokio::test]
async fn leases_survive_a_leader_change_and_expire_later() -> Result<()> {
    const TTL: i64 = 5;
    let mut cluster = start(3, &[]).await?;
    let (leader, follower) = cluster.roles().await?;
    let client = cluster.members[follower].client.clone();
    let (lease, mut watcher) = short_lease(&client, TTL, &["a"]).await?;
    let killed = Instant::now();
    cluster.members[leader].kill()?;
    let time =
        eventually("the new leader responds", async || Ok(Some(client.time_to_live(lease).await?))).await?;
    assert_eq!(time.granted_ttl, TTL);
    assert_eq!(format_events(&watcher.events(1).await?), "-a");
    // The new leader has started the lease anew.
    assert!(killed.elapsed().as_secs().cast_signed() >= TTL, "expired after {:?}", killed.elapsed());
    Ok(())
}
