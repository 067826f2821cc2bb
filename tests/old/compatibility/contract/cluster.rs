//! Membership, learners, and clusters without a quorum.

use super::{
    Client, Outcome, RESPONSE_LIMIT, Setup, TestServer, claims, equal,
    message::{all, op, put, range, watch},
    rejected, require,
};
use crate::harness::process::Member;
use quorate_web::proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, LeaseLeasesRequest, Member as Listed, MemberAddRequest, MemberListRequest,
    MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest, MoveLeaderRequest, RangeRequest,
    WatchRequest, watch_request::RequestUnion,
};
use std::{error::Error, time::Duration};
use tonic::{Code, Request, Status, metadata::MetadataValue};

claims![
    Setup::Own(3, &["--heartbeat-interval=50", "--election-timeout=500"]) => [
        members_without_a_quorum_serve_only_local_reads,
        only_a_stopped_member_of_three_can_be_removed,
    ],
    Setup::Own(1, &[]) => [
        learners_serve_only_status_and_serializable_ranges,
        unstarted_learners_can_be_updated_but_not_promoted,
        removed_members_cannot_rejoin,
    ],
    Setup::SharedByThree => [
        all_members_return_the_same_hash_after_compactions,
        txns_with_ranges_return_the_same_on_every_member,
        only_the_leader_transfers_leadership_to_a_voter,
    ],
    Setup::Shared => [invalid_and_duplicate_peer_urls_are_rejected],
];

/// Election timeout of the first group of claims.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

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
async fn watching(
    client: &Client,
    needs_leader: bool,
) -> Result<tonic::Streaming<quorate_web::proto::etcdserverpb::WatchResponse>, Status> {
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch("a", ""))) };
    let requests = futures::StreamExt::chain(futures::stream::iter([create]), futures::stream::pending());
    let request = if needs_leader { with_leader(requests) } else { Request::new(requests) };
    let mut responses = quorate_web::proto::etcdserverpb::watch_client::WatchClient::new(client.channel())
        .watch(request)
        .await?
        .into_inner();
    responses.message().await?;
    Ok(responses)
}

async fn members_without_a_quorum_serve_only_local_reads(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    let client = server.clients[0].clone();
    // This read waits until the member has applied the put.
    equal(client.value("a").await?, "1")?;
    let mut needy = watching(&client, true).await?;
    let mut patient = watching(&client, false).await?;
    server.cluster.members[1].kill()?;
    server.cluster.members[2].kill()?;
    while client.status().await?.leader != 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    equal(client.status().await?.errors, ["etcdserver: no leader"])?;
    rejected(
        client.kv().range(with_leader(range("a", ""))).await,
        Code::Unavailable,
        "etcdserver: no leader",
    )?;
    rejected(needy.message().await, Code::Unavailable, "etcdserver: no leader")?;
    require(
        tokio::time::timeout(Duration::from_millis(100), patient.message()).await.is_err(),
        &"a watch that does not require a leader ended",
    )?;
    let local = client.range(RangeRequest { serializable: true, ..range("a", "") }).await?;
    equal(local.count, 1)?;
    let members =
        client.members().member_list(MemberListRequest { linearizable: false }).await?.into_inner().members;
    equal(members.len(), 3)?;
    equal(client.get_page("/health?serializable=true")?.0, 200)?;
    equal(
        client.get_page("/health")?,
        (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n".to_owned()),
    )?;
    let (range, put, members, kept) = tokio::join!(
        client.range(range("a", "")),
        client.set("a", "2"),
        listed(&client),
        client.keep_alive(1)
    );
    for failure in [range.err(), put.err(), members.err(), kept.err()] {
        let failure = failure.ok_or("a request succeeded without a quorum")?;
        // Depending on timing, etcd reports either error.
        let is_late = failure.code() == Code::DeadlineExceeded && !server.is_quorate();
        require(failure.code() == Code::Unavailable || is_late, &failure)?;
    }
    Ok(())
}

async fn remove(client: &Client, id: u64) -> Result<Vec<Listed>, Status> {
    Ok(client.members().member_remove(MemberRemoveRequest { id }).await?.into_inner().members)
}

async fn only_a_stopped_member_of_three_can_be_removed(server: &mut TestServer) -> Outcome {
    let (leader, follower) = server.roles().await?;
    let down = 3 - leader - follower;
    let mut ids = Vec::new();
    for client in &server.clients {
        ids.push(client.status().await?.header.unwrap_or_default().member_id);
    }
    server.cluster.members[down].kill()?;
    // A member counts as active if it was heard from within an election timeout.
    tokio::time::sleep(2 * ELECTION_TIMEOUT).await;
    let client = &server.clients[leader];
    rejected(remove(client, ids[follower]).await, Code::Unavailable, "etcdserver: unhealthy cluster")?;
    let add = MemberAddRequest { peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()], is_learner: false };
    rejected(client.members().member_add(add).await, Code::Unavailable, "etcdserver: unhealthy cluster")?;
    equal(remove(client, ids[down]).await?.len(), 2)
}

/// Adds a member to the cluster and configures its process, without starting it.
fn added(server: &TestServer, name: &str, learner: bool) -> Result<Member, Box<dyn Error>> {
    let mut member = server.cluster.single_member(name)?;
    let peer = format!("http://{}", member.peer);
    let mut arguments = vec!["member", "add", name, "--peer-urls", &peer];
    arguments.extend(learner.then_some("--learner"));
    member.join(&server.cluster.members[0].etcdctl(&arguments)?)?;
    Ok(member)
}

async fn learners_serve_only_status_and_serializable_ranges(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    let mut member = added(server, "learner", true)?;
    member.start()?;
    let learner = Client::new(&member.client, RESPONSE_LIMIT)?;
    let id = loop {
        match learner.status().await {
            Ok(status) if status.raft_applied_index > 0 && status.leader > 0 => {
                break status.header.unwrap_or_default().member_id;
            }
            _ => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let error = "etcdserver: rpc not supported for learner";
    equal(learner.status().await?.is_learner, true)?;
    while learner.range(RangeRequest { serializable: true, ..range("a", "") }).await?.count == 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    rejected(learner.range(range("a", "")).await, Code::FailedPrecondition, error)?;
    rejected(learner.set("a", "2").await, Code::FailedPrecondition, error)?;
    rejected(learner.txn(all([])).await, Code::FailedPrecondition, error)?;
    rejected(learner.leases().lease_leases(LeaseLeasesRequest {}).await, Code::FailedPrecondition, error)?;
    equal(learner.get_page("/readyz/non_learner")?.0, 503)?;
    let move_there = server.maintenance().move_leader(MoveLeaderRequest { target_id: id }).await;
    rejected(move_there, Code::FailedPrecondition, "etcdserver: bad leader transferee")?;
    // The learner may still have to catch up.
    while let Err(status) = server.members().member_promote(MemberPromoteRequest { id }).await {
        require(
            status.message().ends_with("in sync with leader")
                || status.message().ends_with("not enough started members"),
            &status,
        )?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    member.wait_ready()?;
    equal(learner.value("a").await?, "1")
}

async fn unstarted_learners_can_be_updated_but_not_promoted(server: &mut TestServer) -> Outcome {
    let add = |port: u16| MemberAddRequest {
        peer_ur_ls: vec![format!("http://127.0.0.1:{port}")],
        is_learner: true,
    };
    let mut members = server.members();
    let response = members.member_add(add(1)).await?.into_inner();
    equal((response.header.unwrap_or_default().revision, response.members.len()), (0, 2))?;
    let id = response.member.ok_or("no member")?.id;
    let too_many = "etcdserver: too many learner members in cluster";
    rejected(members.member_add(add(2)).await, Code::FailedPrecondition, too_many)?;
    let moved = MemberUpdateRequest { id, peer_ur_ls: vec!["http://127.0.0.1:3".to_owned()] };
    members.member_update(moved).await?;
    let found =
        listed(server).await?.into_iter().find(|member| member.id == id).ok_or("the member is not listed")?;
    equal(
        (found.is_learner, &found.name[..], found.client_ur_ls.len(), &found.peer_ur_ls[0][..]),
        (true, "", 0, "http://127.0.0.1:3"),
    )?;
    let promote = |id| MemberPromoteRequest { id };
    let behind = "etcdserver: can only promote a learner member which is in sync with leader";
    rejected(members.member_promote(promote(id)).await, Code::FailedPrecondition, behind)?;
    rejected(members.member_promote(promote(1)).await, Code::NotFound, "etcdserver: member not found")?;
    let voter = server.status().await?.leader;
    rejected(
        members.member_promote(promote(voter)).await,
        Code::FailedPrecondition,
        "etcdserver: can only promote a learner member",
    )?;
    equal(remove(server, id).await?.len(), 1)?;
    rejected(remove(server, id).await, Code::NotFound, "etcdserver: member not found")
}

async fn removed_members_cannot_rejoin(server: &mut TestServer) -> Outcome {
    let mut member = added(server, "second", false)?;
    member.start()?;
    member.wait_ready()?;
    let id =
        Client::new(&member.client, RESPONSE_LIMIT)?.status().await?.header.unwrap_or_default().member_id;
    while let Err(status) = remove(server, id).await {
        equal(status.message(), "etcdserver: unhealthy cluster")?;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    member.wait_end()?;
    member.start()?;
    equal(member.wait_ready_or_end()?, false)?;
    server.set("a", "").await?;
    equal(listed(server).await?.len(), 1)
}

/// The hash of every member at `revision`, after each has applied all committed entries.
async fn hashes_of_all_members(
    server: &TestServer,
    revision: i64,
) -> Result<Vec<HashKvResponse>, Box<dyn Error>> {
    let mut hashes = Vec::new();
    for client in &server.clients {
        client.revision().await?;
        hashes.push(client.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner());
    }
    Ok(hashes)
}

async fn all_members_return_the_same_hash_after_compactions(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    for value in ["2", "3"] {
        server.set("a", value).await?;
        server.set("b", value).await?;
    }
    let last = server.delete(super::message::delete("b", "")).await?.header.unwrap_or_default().revision;
    for compacted in [0, first + 1, last] {
        if compacted > 0 {
            server.compact(compacted).await?;
        }
        // Members finish a compaction at different times, and hashes are comparable only at the same
        // compacted revision.
        let mut hashes = hashes_of_all_members(server, last).await?;
        for _ in 0..100 {
            if hashes.iter().all(|hash| hash.compact_revision == hashes[0].compact_revision) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            hashes = hashes_of_all_members(server, last).await?;
        }
        let compared: Vec<_> =
            hashes.iter().map(|hash| (hash.hash, hash.compact_revision, hash.hash_revision)).collect();
        require(compared.iter().all(|hash| *hash == compared[0]), &compared)?;
        equal(compared[0].2, last)?;
    }
    let future = server.maintenance().hash_kv(HashKvRequest { revision: last + 9 }).await;
    rejected(future, Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")?;
    let gone = server.maintenance().hash_kv(HashKvRequest { revision: first }).await;
    rejected(gone, Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
}

async fn txns_with_ranges_return_the_same_on_every_member(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "0").await?;
    for (client, revision) in server.clients.iter().zip(first + 1..) {
        let past = RangeRequest { revision: first, ..range("a", "") };
        let response = client.txn(all([op(put("a", "1")), op(range("a", "")), op(past)])).await?;
        equal(response.header.unwrap_or_default().revision, revision)?;
        let values = response.responses.into_iter().filter_map(|op| match op.response? {
            quorate_web::proto::etcdserverpb::response_op::Response::ResponseRange(range) => {
                Some(range.kvs[0].value.clone())
            }
            _ => None,
        });
        equal(values.collect::<Vec<_>>(), ["1", "0"])?;
    }
    Ok(())
}

async fn only_the_leader_transfers_leadership_to_a_voter(server: &mut TestServer) -> Outcome {
    let (leader, follower) = server.roles().await?;
    let id = |status: quorate_web::proto::etcdserverpb::StatusResponse| {
        status.header.unwrap_or_default().member_id
    };
    let target_id = id(server.clients[follower].status().await?);
    let ask = |member: usize, target_id| {
        let mut maintenance = server.clients[member].maintenance();
        async move { maintenance.move_leader(MoveLeaderRequest { target_id }).await }
    };
    rejected(ask(follower, target_id).await, Code::FailedPrecondition, "etcdserver: not leader")?;
    rejected(ask(leader, 1).await, Code::FailedPrecondition, "etcdserver: bad leader transferee")?;
    equal(ask(leader, target_id).await?.into_inner().header, None)?;
    server.set("a", "").await?;
    equal(server.clients[follower].status().await?.leader, target_id)
}

async fn invalid_and_duplicate_peer_urls_are_rejected(server: &mut TestServer) -> Outcome {
    let own = format!("http://{}", server.cluster.members[0].peer);
    let add = |url: &str| MemberAddRequest { peer_ur_ls: vec![url.to_owned()], is_learner: true };
    for wrong in
        ["", "127.0.0.1:1", "http://127.0.0.1", "http://127.0.0.1:1/path", "ftp://127.0.0.1:1", "://"]
    {
        let response = server.members().member_add(add(wrong)).await;
        rejected(response, Code::InvalidArgument, "etcdserver: given member URLs are invalid")?;
    }
    rejected(
        server.members().member_add(add(&own)).await,
        Code::FailedPrecondition,
        "etcdserver: Peer URLs already exists",
    )?;
    let unknown = MemberUpdateRequest { id: 1, peer_ur_ls: vec!["http://127.0.0.1:1".to_owned()] };
    rejected(server.members().member_update(unknown).await, Code::NotFound, "etcdserver: member not found")?;
    rejected(remove(server, 1).await, Code::NotFound, "etcdserver: member not found")
}
