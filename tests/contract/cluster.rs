//! Membership, learners, and clusters without a quorum.

use super::{COMPACTED, FUTURE, assert_invalid, assert_unmet, compaction::compact_physically, single, start};
use futures::{FutureExt as _, StreamExt as _, stream};
use harness::{
    message::{all, delete, op, put, range, watch},
    prelude::*,
};
use quorate_web::proto::etcdserverpb::{
    Member as Listed, response_op::Response, watch_client::WatchClient, watch_request::RequestUnion,
};
use tonic::{Request, Streaming, metadata::MetadataValue};

/// The default of `--election-timeout`.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
const NO_LEADER: &str = "etcdserver: no leader";
const NOT_FOUND: &str = "etcdserver: member not found";

/// Writes a value, also if an election intervenes. Returns its revision.
async fn set_retrying(client: &Client, key: &str, value: &str) -> Result<i64> {
    eventually("a put is acknowledged", async || Ok(Some(client.set(key, value).await?))).await
}

/// Marks a request to fail immediately when there is no leader.
fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    request
}

async fn listed(client: &Client) -> Result<Vec<Listed>, Status> {
    Ok(client.members().member_list(MemberListRequest { linearizable: true }).await?.into_inner().members)
}

/// Opens a watch. With `needs_leader`, the stream ends when there is no leader.
async fn watching(client: &Client, needs_leader: bool) -> Result<Streaming<WatchResponse>, Status> {
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch("a", ""))) };
    let requests = stream::iter([create]).chain(stream::pending());
    let request = if needs_leader { with_leader(requests) } else { Request::new(requests) };
    let mut responses = WatchClient::new(client.channel()).watch(request).await?.into_inner();
    responses.message().await?;
    Ok(responses)
}

#[tokio::test]
async fn members_without_a_quorum_serve_only_local_reads() -> Result<()> {
    // Requests time out after 5 seconds and two election timeouts.
    let mut cluster = start(3, &["--heartbeat-interval=50", "--election-timeout=500"]).await?;
    let client = Client::clone(&cluster);
    set_retrying(&client, "a", "1").await?;
    let open = async || Ok(Some((watching(&client, true).await?, watching(&client, false).await?)));
    let (mut needy, mut patient) = eventually("the watches are created", open).await?;
    cluster.members[1].kill()?;
    cluster.members[2].kill()?;
    eventually("the member has no leader", async || Ok(client.status().await?.leader == 0)).await?;
    assert_eq!(client.status().await?.errors, [NO_LEADER]);
    assert_rejected(client.kv().range(with_leader(range("a", ""))).await, Code::Unavailable, NO_LEADER);
    assert_eq!(client.range(RangeRequest { serializable: true, ..range("a", "") }).await?.count, 1);
    let local = client.members().member_list(MemberListRequest { linearizable: false }).await?;
    assert_eq!(local.into_inner().members.len(), 3);
    assert_eq!(client.get_page("/health?serializable=true")?.0, 200);
    let unhealthy = "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n";
    assert_eq!(client.get_page("/health")?, (503, unhealthy.to_owned()));
    let (range, put, members, kept) =
        tokio::join!(client.get("a"), client.set("a", "2"), listed(&client), client.keep_alive(1));
    for failure in [range.err(), put.err(), members.err(), kept.err()] {
        let failure = failure.context("a request succeeded without a quorum")?;
        // Depending on timing, etcd reports either error.
        let is_late = failure.code() == Code::DeadlineExceeded && !cluster.is_quorate();
        assert!(failure.code() == Code::Unavailable || is_late, "{failure:?}");
    }
    assert_rejected(tokio::time::timeout(PATIENCE, needy.message()).await?, Code::Unavailable, NO_LEADER);
    assert!(patient.message().now_or_never().is_none(), "a watch that does not require a leader ended");
    Ok(())
}

async fn remove(client: &Client, id: u64) -> Result<Vec<Listed>, Status> {
    Ok(client.members().member_remove(MemberRemoveRequest { id }).await?.into_inner().members)
}

#[tokio::test]
async fn only_a_stopped_member_of_three_can_be_removed() -> Result<()> {
    let mut cluster = start(3, &[]).await?;
    let (leader, follower) = cluster.roles().await?;
    let down = 3 - leader - follower;
    let (running_id, down_id) = (cluster.members[follower].id().await?, cluster.members[down].id().await?);
    cluster.members[down].kill()?;
    // A member counts as active if it was heard from within an election timeout.
    tokio::time::sleep(2 * ELECTION_TIMEOUT).await;
    let (client, unhealthy) =
        (&cluster.members[cluster.leader().await?].client, "etcdserver: unhealthy cluster");
    assert_rejected(remove(client, running_id).await, Code::Unavailable, unhealthy);
    let add = MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()], is_learner: false };
    assert_rejected(client.members().member_add(add).await, Code::Unavailable, unhealthy);
    cluster.remove(down_id).await?;
    eventually("two members are left", async || Ok(listed(client).await?.len() == 2)).await
}

/// Adds a second member to the cluster and spawns its process. Returns its ID.
async fn add_second(cluster: &mut Cluster, is_learner: bool) -> Result<u64> {
    cluster.members.push(cluster.new_member("second")?);
    let id = cluster.add(1, is_learner).await?;
    cluster.members[1].spawn()?;
    Ok(id)
}

#[tokio::test]
async fn learners_serve_only_status_and_serializable_ranges() -> Result<()> {
    let mut cluster = single().await?;
    cluster.set("a", "1").await?;
    let id = add_second(&mut cluster, true).await?;
    let (learner, local) =
        (&cluster.members[1].client, RangeRequest { serializable: true, ..range("a", "") });
    eventually("the learner has the key", async || Ok(learner.range(local.clone()).await?.count == 1))
        .await?;
    eventually("the member knows that it is a learner", async || Ok(learner.status().await?.is_learner))
        .await?;
    let error = "etcdserver: rpc not supported for learner";
    assert_unmet(learner.range(range("a", "")).await, error);
    assert_unmet(learner.set("a", "2").await, error);
    assert_unmet(learner.txn(all([])).await, error);
    assert_unmet(learner.leases().lease_leases(LeaseLeasesRequest {}).await, error);
    assert_eq!(learner.get_page("/readyz/non_learner")?.0, 503);
    let move_there = cluster.maintenance().move_leader(MoveLeaderRequest { target_id: id }).await;
    assert_unmet(move_there, "etcdserver: bad leader transferee");
    cluster.promote(id).await?;
    eventually("the promoted member serves reads", async || Ok(learner.value("a").await? == "1")).await?;
    Ok(())
}

#[tokio::test]
async fn unstarted_learners_can_be_updated_but_not_promoted() -> Result<()> {
    let cluster = single().await?;
    let add = |port: u16| MemberAddRequest {
        peer_ur_ls: vec![format!("http://127.0.0.1:{port}")],
        is_learner: true,
    };
    let mut members = cluster.members();
    let response = members.member_add(add(1)).await?.into_inner();
    assert_eq!((response.header.unwrap_or_default().revision, response.members.len()), (0, 2));
    let id = response.member.context("no member")?.id;
    let too_many = "etcdserver: too many learner members in cluster";
    assert_unmet(members.member_add(add(2)).await, too_many);
    let moved = MemberUpdateRequest { id, peer_ur_ls: vec!["http://127.0.0.1:3".to_owned()] };
    members.member_update(moved).await?;
    let found = listed(&cluster)
        .await?
        .into_iter()
        .find(|member| member.id == id)
        .context("the member is not listed")?;
    assert_eq!(
        (found.is_learner, &found.name[..], found.client_ur_ls.len(), &found.peer_ur_ls[0][..]),
        (true, "", 0, "http://127.0.0.1:3")
    );
    let promote = |id| MemberPromoteRequest { id };
    let behind = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_unmet(members.member_promote(promote(id)).await, behind);
    assert_rejected(members.member_promote(promote(1)).await, Code::NotFound, NOT_FOUND);
    let voter = cluster.status().await?.leader;
    assert_unmet(
        members.member_promote(promote(voter)).await,
        "etcdserver: can only promote a learner member",
    );
    assert_eq!(remove(&cluster, id).await?.len(), 1);
    assert_rejected(remove(&cluster, id).await, Code::NotFound, NOT_FOUND);
    Ok(())
}

#[tokio::test]
async fn removed_members_cannot_rejoin() -> Result<()> {
    let mut cluster = single().await?;
    let id = add_second(&mut cluster, false).await?;
    cluster.members[1].wait_ready().await?;
    cluster.remove(id).await?;
    let removed = &mut cluster.members[1];
    removed.wait_end().await?;
    removed.spawn()?;
    assert!(!removed.wait_ready_or_end().await?, "the removed member is ready");
    set_retrying(&cluster, "a", "").await?;
    assert_eq!(listed(&cluster).await?.len(), 1);
    Ok(())
}

/// The hash of each member, with its compacted revision and its revision.
async fn hashes(cluster: &Cluster, revision: i64) -> Result<Vec<(u32, i64, i64)>> {
    let mut hashes = Vec::new();
    for Member { client, .. } in &cluster.members {
        let hash = client.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner();
        hashes.push((hash.hash, hash.compact_revision, hash.hash_revision));
    }
    Ok(hashes)
}

#[tokio::test]
async fn all_members_return_the_same_hash_after_compactions() -> Result<()> {
    let cluster = start(3, &[]).await?;
    let first = set_retrying(&cluster, "a", "1").await?;
    for (key, value) in [("a", "2"), ("b", "2"), ("a", "3"), ("b", "3")] {
        set_retrying(&cluster, key, value).await?;
    }
    let delete = async || Ok(cluster.delete(delete("b", "")).await?.header);
    let last = eventually("a key is deleted", delete).await?.revision;
    let revision = set_retrying(&cluster, "c", "").await?;
    // A store that was never compacted reports the compacted revision -1.
    for compacted in [-1, first + 1, last] {
        eventually("all members have compacted", async || {
            if compacted > 0 {
                // This fails if an earlier attempt has compacted, which the hashes show.
                let _ = compact_physically(&cluster, compacted).await;
            }
            Ok(hashes(&cluster, revision).await?.iter().all(|hash| hash.1 == compacted))
        })
        .await?;
        for revision in [last, revision] {
            // etcd reports the previous compacted revision with the hash that a compaction has calculated.
            let found = eventually("the hashes are comparable", async || {
                let found = hashes(&cluster, revision).await?;
                Ok(found.iter().all(|hash| hash.1 == found[0].1).then_some(found))
            })
            .await?;
            assert_eq!(found, [(found[0].0, found[0].1, revision); 3]);
        }
    }
    let future = cluster.maintenance().hash_kv(HashKvRequest { revision: revision + 9 }).await;
    assert_rejected(future, Code::OutOfRange, FUTURE);
    let gone = cluster.maintenance().hash_kv(HashKvRequest { revision: first }).await;
    assert_rejected(gone, Code::OutOfRange, COMPACTED);
    Ok(())
}

#[tokio::test]
async fn txns_with_ranges_return_the_same_on_every_member() -> Result<()> {
    let cluster = start(3, &[]).await?;
    let first = set_retrying(&cluster, "a", "0").await?;
    let past = RangeRequest { revision: first, ..range("a", "") };
    let txn = all([op(put("a", "1")), op(range("a", "")), op(past)]);
    for Member { client, .. } in &cluster.members {
        let send = async || Ok(Some((client.revision().await?, client.txn(txn.clone()).await?)));
        let (before, response) = eventually("the transaction is acknowledged", send).await?;
        assert_eq!(response.header.unwrap_or_default().revision, before + 1);
        let values = response.responses.into_iter().filter_map(|op| match op.response? {
            Response::ResponseRange(range) => Some(range.kvs[0].value.clone()),
            _ => None,
        });
        assert_eq!(values.collect::<Vec<_>>(), ["1", "0"]);
    }
    Ok(())
}

#[tokio::test]
async fn only_the_leader_transfers_leadership_to_a_voter() -> Result<()> {
    let cluster = start(3, &[]).await?;
    let ask = async |member: usize, target_id| {
        cluster.members[member].client.maintenance().move_leader(MoveLeaderRequest { target_id }).await
    };
    let (at_follower, to_stranger, transferred) =
        eventually("the follower takes over without another election", async || {
            let term = cluster.status().await?.raft_term;
            let (leader, follower) = cluster.roles().await?;
            let target_id = cluster.members[follower].id().await?;
            let responses =
                (ask(follower, target_id).await, ask(leader, 1).await, ask(leader, target_id).await?);
            let status = cluster.members[follower].client.status().await?;
            Ok((status.leader == target_id && status.raft_term == term + 1).then_some(responses))
        })
        .await?;
    assert_unmet(at_follower, "etcdserver: not leader");
    assert_unmet(to_stranger, "etcdserver: bad leader transferee");
    assert_eq!(transferred.into_inner().header, None);
    set_retrying(&cluster, "a", "").await.map(drop)
}

#[tokio::test]
async fn invalid_and_duplicate_peer_urls_are_rejected() -> Result<()> {
    let cluster = single().await?;
    let own = cluster.members[0].peer_url();
    let add = |url: &str| MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner: true };
    for wrong in
        ["", "127.0.0.1:1", "http://127.0.0.1", "http://127.0.0.1:1/path", "ftp://127.0.0.1:1", "://"]
    {
        let response = cluster.members().member_add(add(wrong)).await;
        assert_invalid(response, "etcdserver: given member URLs are invalid");
    }
    assert_unmet(cluster.members().member_add(add(&own)).await, "etcdserver: Peer URLs already exists");
    let unknown = MemberUpdateRequest { id: 1, peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()] };
    assert_rejected(cluster.members().member_update(unknown).await, Code::NotFound, NOT_FOUND);
    assert_rejected(remove(&cluster, 1).await, Code::NotFound, NOT_FOUND);
    Ok(())
}

#[tokio::test]
async fn the_peer_port_serves_the_version_and_the_members() -> Result<()> {
    let cluster = start(1, &[]).await?;
    let peer = Client::new(&cluster.members[0].peer);
    assert_contains(&peer.get_page("/version")?.1, &[r#""etcdserver":"3."#]);
    let members: serde_json::Value = serde_json::from_str(&peer.get_page("/members")?.1)?;
    assert_eq!(members[0]["id"], cluster.members[0].id().await?);
    assert_eq!(members[0]["peerURLs"][0], cluster.members[0].peer_url());
    Ok(())
}
