//! The membership over gRPC and over JSON.

use crate::local::{CLUSTER, Local, MEMBER};
use crate::transport::{Routes, grpc_routes};
use prometheus_client::registry::Registry;
use quorate_web::{
    Options, ServerContext,
    proto::etcdserverpb::{self as pb, cluster_client::ClusterClient},
};
use tonic::{Code, Status};

const OWN_URL: &str = "http://127.0.0.1:2380";

fn client(local: &Local) -> ClusterClient<Routes> {
    ClusterClient::new(grpc_routes(
        local.clone(),
        &ServerContext::new(Options::default(), Registry::default()),
    ))
}

fn texts(urls: &[&str]) -> Vec<String> {
    urls.iter().copied().map(str::to_owned).collect()
}

async fn add(local: &Local, urls: &[&str], is_learner: bool) -> Result<pb::MemberAddResponse, Status> {
    let request = pb::MemberAddRequest { peer_ur_ls: texts(urls), is_learner };
    client(local).member_add(request).await.map(tonic::Response::into_inner)
}

async fn update(local: &Local, id: u64, urls: &[&str]) -> Result<pb::MemberUpdateResponse, Status> {
    let request = pb::MemberUpdateRequest { id, peer_ur_ls: texts(urls) };
    client(local).member_update(request).await.map(tonic::Response::into_inner)
}

fn error_of(result: Result<impl std::fmt::Debug, Status>) -> (Code, String) {
    let status = result.expect_err("refused");
    (status.code(), status.message().to_owned())
}

fn error(code: Code, text: &str) -> (Code, String) {
    (code, format!("etcdserver: {text}"))
}

#[tokio::test]
async fn membership_changes_return_all_members() {
    let local = Local::new();
    let added = add(&local, &["http://b:2", "http://a:1"], true).await.expect("added");
    let learner = added.member.expect("it is named");
    assert_eq!(
        (learner.peer_ur_ls.clone(), learner.is_learner),
        (texts(&["http://a:1", "http://b:2"]), true)
    );
    assert_eq!(
        added.header,
        Some(pb::ResponseHeader { cluster_id: CLUSTER.0, member_id: MEMBER.0, revision: 0, raft_term: 2 })
    );
    let urls =
        |members: &[pb::Member]| members.iter().map(|member| member.peer_ur_ls.join(" ")).collect::<Vec<_>>();
    assert_eq!(urls(&added.members), ["http://a:1 http://b:2", OWN_URL]);
    let updated = update(&local, learner.id, &["http://c:3"]).await.expect("moved").members;
    assert_eq!((urls(&updated), updated[0].is_learner), (texts(&["http://c:3", OWN_URL]), true));
    let listed = client(&local)
        .member_list(pb::MemberListRequest { linearizable: true })
        .await
        .expect("listed")
        .into_inner();
    assert_eq!(listed.members, updated);
    let left = client(&local)
        .member_remove(pb::MemberRemoveRequest { id: learner.id })
        .await
        .expect("removed")
        .into_inner();
    assert_eq!(urls(&left.members), [OWN_URL]);
    let gone = client(&local).member_remove(pb::MemberRemoveRequest { id: learner.id }).await;
    assert_eq!(error_of(gone), error(Code::NotFound, "member not found"));
}

#[tokio::test]
async fn unix_peer_urls_are_rejected_with_advice() {
    let local = Local::started().await;
    let advice = (Code::InvalidArgument, quorate_web::url::NO_UNIX_PEERS.to_owned());
    for urls in [&["unix://a"][..], &["http://a:1", "unixs://a"]] {
        assert_eq!(error_of(add(&local, urls, false).await), advice, "{urls:?}");
        assert_eq!(error_of(update(&local, MEMBER.0, urls).await), advice, "{urls:?}");
    }
}

#[tokio::test]
async fn invalid_membership_changes_return_etcds_errors() {
    let local = Local::started().await;
    let bad_urls = error(Code::InvalidArgument, "given member URLs are invalid");
    for urls in [
        &[][..],
        &["a"],
        &["http://a"],
        &["ftp://a:1"],
        &["http://a:1/path"],
        &["https://a"],
        &["http://a:1", ""],
    ] {
        assert_eq!(error_of(add(&local, urls, false).await), bad_urls, "{urls:?}");
        assert_eq!(error_of(update(&local, MEMBER.0, urls).await), bad_urls, "{urls:?}");
    }
    let taken = error(Code::FailedPrecondition, "Peer URLs already exists");
    assert_eq!(error_of(add(&local, &["http://a:1", OWN_URL], true).await), taken);
    assert_eq!(error_of(update(&local, 5, &["http://a:1"]).await), error(Code::NotFound, "member not found"));
    let learner = add(&local, &["http://a:1"], true).await.expect("added").member.expect("named").id;
    assert_eq!(error_of(update(&local, MEMBER.0, &["http://a:1"]).await), taken);
    let too_many = error(Code::FailedPrecondition, "too many learner members in cluster");
    assert_eq!(error_of(add(&local, &["http://b:1"], true).await), too_many);
    for (id, code, text) in [
        (learner, Code::FailedPrecondition, "can only promote a learner member which is in sync with leader"),
        (MEMBER.0, Code::FailedPrecondition, "can only promote a learner member"),
        (5, Code::NotFound, "member not found"),
    ] {
        assert_eq!(
            error_of(client(&local).member_promote(pb::MemberPromoteRequest { id }).await),
            error(code, text)
        );
    }
    let last = client(&local).member_remove(pb::MemberRemoveRequest { id: MEMBER.0 }).await;
    assert_eq!(
        error_of(last),
        error(Code::Unknown, "re-configuration failed due to not enough started members")
    );
}

#[tokio::test]
async fn learners_reject_membership_changes() {
    let local = Local::learner();
    let learner = error(Code::FailedPrecondition, "rpc not supported for learner");
    assert_eq!(error_of(add(&local, &["http://a:1"], false).await), learner);
    assert_eq!(error_of(update(&local, 5, &["http://a:1"]).await), learner);
    assert_eq!(error_of(client(&local).member_remove(pb::MemberRemoveRequest { id: 5 }).await), learner);
    assert_eq!(error_of(client(&local).member_promote(pb::MemberPromoteRequest { id: 5 }).await), learner);
    assert_eq!(
        error_of(client(&local).member_list(pb::MemberListRequest { linearizable: false }).await),
        learner
    );
}
