//! Leases: TTLs, attached keys, expiry and revocation.

use super::{
    Client, Outcome, Setup, TestServer, claims, equal, format_events,
    message::{put, watch},
    rejected, require,
};
use quorate_web::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseLeasesRequest, PutRequest};
use tonic::{Code, Status};

claims![
    Setup::Shared => [
        leases_get_the_requested_id_or_a_positive_one,
        lease_ttls_are_between_2_and_9_billion_seconds,
        remaining_ttls_are_rounded_down,
        one_of_several_concurrent_grants_with_one_id_succeeds,
        requests_for_unknown_leases_have_specific_results,
        revoking_a_lease_deletes_its_keys_in_one_revision,
        keys_are_attached_to_the_lease_of_their_last_put,
        keepalive_streams_continue_after_an_unknown_lease,
    ],
    Setup::SharedByThree => [every_member_accepts_lease_keepalives],
    Setup::Own(1, &[]) => [
        expired_leases_delete_their_keys_in_one_revision,
        keepalives_extend_leases_beyond_their_ttl,
        leases_keep_their_keys_after_a_restart,
    ],
    Setup::Own(3, &["--heartbeat-interval=50", "--election-timeout=500"]) => [
        leases_survive_a_leader_change_and_expire_later,
    ],
];

const NOT_FOUND: &str = "etcdserver: requested lease not found";

async fn held(client: &Client, key: &str, lease: i64) -> Result<i64, Status> {
    Ok(client.put(PutRequest { lease, ..put(key, "") }).await?.header.unwrap_or_default().revision)
}

async fn leases_get_the_requested_id_or_a_positive_one(server: &mut TestServer) -> Outcome {
    for id in [75, -75, i64::MAX, i64::MIN] {
        let granted = server.grant(id, 600).await?;
        equal((granted.id, granted.ttl, &granted.error[..]), (id, 600, ""))?;
        rejected(server.grant(id, 600).await, Code::FailedPrecondition, "etcdserver: lease already exists")?;
    }
    let chosen = server.grant(0, 600).await?.id;
    require(chosen > 0, &chosen)?;
    let listed = server.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases;
    let mut listed: Vec<_> = listed.iter().map(|lease| lease.id).filter(|id| *id != chosen).collect();
    listed.sort_unstable();
    equal(listed, [i64::MIN, -75, 75, i64::MAX])
}

async fn lease_ttls_are_between_2_and_9_billion_seconds(server: &mut TestServer) -> Outcome {
    rejected(server.grant(76, 9_000_000_001).await, Code::OutOfRange, "etcdserver: too large lease TTL")?;
    equal(server.grant(76, 9_000_000_000).await?.ttl, 9_000_000_000)?;
    for ttl in [1, 0, -5] {
        equal(server.grant(0, ttl).await?.ttl, 2)?;
    }
    Ok(())
}

async fn remaining_ttls_are_rounded_down(server: &mut TestServer) -> Outcome {
    for _ in 0..20 {
        let lease = server.grant(0, 90).await?.id;
        let time = server.time_to_live(lease).await?;
        equal((time.ttl, time.granted_ttl), (89, 90))?;
    }
    Ok(())
}

async fn one_of_several_concurrent_grants_with_one_id_succeeds(server: &mut TestServer) -> Outcome {
    let grants = futures::future::join_all((0..20).map(|_| server.grant(77, 600))).await;
    let won = grants.iter().filter(|grant| grant.is_ok()).count();
    let lost = grants.iter().filter_map(|grant| grant.as_ref().err());
    let lost = lost.filter(|status| status.message() == "etcdserver: lease already exists").count();
    equal((won, lost), (1, 19))
}

async fn requests_for_unknown_leases_have_specific_results(server: &mut TestServer) -> Outcome {
    rejected(server.revoke(16_031).await, Code::NotFound, NOT_FOUND)?;
    rejected(held(server, "a", 16_031).await, Code::NotFound, NOT_FOUND)?;
    server.grant(78, 600).await?;
    server.revoke(78).await?;
    for id in [78, 16_031] {
        let time = server.time_to_live(id).await?;
        equal((time.id, time.ttl, time.granted_ttl, time.keys.len()), (id, -1, 0, 0))?;
        let kept = server.keep_alive(id).await?;
        equal((kept.id, kept.ttl), (id, 0))?;
    }
    Ok(())
}

async fn revoking_a_lease_deletes_its_keys_in_one_revision(server: &mut TestServer) -> Outcome {
    server.grant(79, 600).await?;
    for key in ["b", "a"] {
        held(server, key, 79).await?;
    }
    let mut time = server.time_to_live(79).await?;
    time.keys.sort_unstable();
    equal((time.granted_ttl, &time.keys), (600, &vec!["a".into(), "b".into()]))?;
    require((590..=600).contains(&time.ttl), &time.ttl)?;
    let (mut watcher, created) = server.watch(watch("a", "z")).await?;
    let revision = created.header.unwrap_or_default().revision;
    equal(server.revoke(79).await?.header.unwrap_or_default().revision, revision + 1)?;
    equal(format_events(&watcher.next().await?.events), "-a -b")
}

async fn keys_are_attached_to_the_lease_of_their_last_put(server: &mut TestServer) -> Outcome {
    server.grant(80, 600).await?;
    server.grant(81, 600).await?;
    for key in ["moved", "freed", "held"] {
        held(server, key, 80).await?;
    }
    held(server, "moved", 81).await?;
    server.set("freed", "").await?;
    equal(server.time_to_live(80).await?.keys, ["held"])?;
    server.revoke(80).await?;
    let lease = async |key| Ok::<_, Status>(server.get(key).await?.map(|kv| kv.lease));
    equal([lease("moved").await?, lease("freed").await?, lease("held").await?], [Some(81), Some(0), None])?;
    server.revoke(81).await?;
    equal(lease("moved").await?, None)
}

async fn keepalive_streams_continue_after_an_unknown_lease(server: &mut TestServer) -> Outcome {
    server.grant(82, 600).await?;
    let requests = [16_031, 82, 16_031].map(|id| LeaseKeepAliveRequest { id });
    let mut responses = server.leases().lease_keep_alive(futures::stream::iter(requests)).await?.into_inner();
    for expected in [(16_031, 0), (82, 600), (16_031, 0)] {
        let response = responses.message().await?.ok_or("the stream ended")?;
        equal((response.id, response.ttl), expected)?;
    }
    Ok(())
}

async fn every_member_accepts_lease_keepalives(server: &mut TestServer) -> Outcome {
    server.grant(83, 600).await?;
    for client in &server.clients {
        equal(client.keep_alive(83).await?.ttl, 600)?;
        let time = client.time_to_live(83).await?;
        require((590..=600).contains(&time.ttl), &time.ttl)?;
    }
    Ok(())
}

async fn expired_leases_delete_their_keys_in_one_revision(server: &mut TestServer) -> Outcome {
    server.grant(84, 2).await?;
    for key in ["b", "a"] {
        held(server, key, 84).await?;
    }
    let (mut watcher, created) = server.watch(watch("a", "z")).await?;
    let response = watcher.next().await?;
    let revision = created.header.unwrap_or_default().revision + 1;
    equal(
        (format_events(&response.events), response.header.unwrap_or_default().revision),
        ("-a -b".to_owned(), revision),
    )?;
    equal((server.time_to_live(84).await?.ttl, server.keep_alive(84).await?.ttl), (-1, 0))
}

async fn keepalives_extend_leases_beyond_their_ttl(server: &mut TestServer) -> Outcome {
    server.grant(85, 2).await?;
    server.grant(86, 4).await?;
    held(server, "kept", 85).await?;
    held(server, "timer", 86).await?;
    let (mut watcher, _) = server.watch(watch("a", "z")).await?;
    // Repeats until the second lease, which is never renewed, has expired.
    loop {
        equal(server.keep_alive(85).await?.ttl, 2)?;
        if let Ok(response) =
            tokio::time::timeout(std::time::Duration::from_millis(300), watcher.next()).await
        {
            equal(format_events(&response?.events), "-timer")?;
            break;
        }
    }
    equal(format_events(&watcher.events(1).await?), "-kept")
}

async fn leases_keep_their_keys_after_a_restart(server: &mut TestServer) -> Outcome {
    for id in [87, 88, -89] {
        server.grant(id, 600).await?;
    }
    for key in ["held", "moved", "freed"] {
        held(server, key, 87).await?;
    }
    held(server, "moved", 88).await?;
    server.set("freed", "").await?;
    server.restart(0)?;
    equal(server.time_to_live(87).await?.keys, ["held"])?;
    equal(server.time_to_live(88).await?.keys, ["moved"])?;
    equal(server.time_to_live(-89).await?.granted_ttl, 600)?;
    server.revoke(87).await?;
    equal((server.get("held").await?, server.get("freed").await?.is_some()), (None, true))
}

async fn leases_survive_a_leader_change_and_expire_later(server: &mut TestServer) -> Outcome {
    let (leader, follower) = server.roles().await?;
    server.grant(90, 3).await?;
    held(server, "a", 90).await?;
    server.cluster.members[leader].kill()?;
    let client = &server.clients[follower];
    // Retries until the new leader responds.
    let time = loop {
        match client.time_to_live(90).await {
            Err(status) if status.code() == Code::Unavailable => {}
            response => break response?,
        }
    };
    require(time.ttl > 0 && time.granted_ttl == 3, &time)?;
    let (mut watcher, _) = client.watch(watch("a", "")).await?;
    equal(format_events(&watcher.events(1).await?), "-a")
}
