//! gRPC calls by generated clients, mostly without sockets.

use crate::local::{CLUSTER, Local, MEMBER};
use crate::transport::{Routes, grpc_routes};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prometheus_client::registry::Registry;
use quorate_web::{
    Options, ServerContext,
    proto::{
        etcdserverpb::{
            self as pb, cluster_client::ClusterClient, compare::TargetUnion,
            downgrade_request::DowngradeAction, kv_client::KvClient, maintenance_client::MaintenanceClient,
            request_op::Request as Op, response_op::Response as OpAnswer, watch_client::WatchClient,
            watch_request::RequestUnion,
        },
        health::{HealthCheckRequest, health_client::HealthClient},
        mvccpb::KeyValue,
    },
};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, Streaming};
use tower::ServiceExt as _;

fn routes(local: &Local) -> Routes {
    let options = Options { election_timeout: Duration::from_millis(10), ..Options::default() };
    grpc_routes(local.clone(), &ServerContext::new(options, Registry::default()))
}

pub(crate) fn kv(local: &Local) -> KvClient<Routes> {
    KvClient::new(routes(local)).max_decoding_message_size(usize::MAX)
}

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..Default::default() }
}

pub(crate) fn prefix_range() -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        ..Default::default()
    }
}

fn op(op: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(op) }
}

#[tokio::test]
async fn ranges_return_a_put_value_and_a_full_header() {
    let mut kv = kv(&Local::new());
    let answer = kv.put(put("k", "v")).await.expect("put").into_inner();
    let header = pb::ResponseHeader { cluster_id: CLUSTER.0, member_id: MEMBER.0, revision: 2, raft_term: 2 };
    assert_eq!(answer, pb::PutResponse { header: Some(header), prev_kv: None });

    let answer = kv.put(pb::PutRequest { prev_kv: true, ..put("k", "w") }).await.expect("put").into_inner();
    let previous = answer.prev_kv.expect("there was one");
    assert_eq!((previous.value.as_ref(), previous.mod_revision, previous.version), (b"v".as_slice(), 2, 1));

    let answer = kv
        .range(pb::RangeRequest { key: "k".into(), ..Default::default() })
        .await
        .expect("range")
        .into_inner();
    assert_eq!((answer.count, answer.more, answer.header.expect("set").revision), (1, false, 3));
    assert_eq!(
        (answer.kvs[0].value.as_ref(), answer.kvs[0].create_revision, answer.kvs[0].version),
        (b"w".as_slice(), 2, 2)
    );
}

#[tokio::test]
async fn headers_inside_a_txn_have_only_a_revision() {
    let mut kv = kv(&Local::new());
    kv.put(put("k", "v")).await.expect("put");
    let compare = pb::Compare {
        result: 0,
        target: 2,
        key: "k".into(),
        target_union: Some(TargetUnion::ModRevision(2)),
        ..Default::default()
    };
    let success = vec![op(Op::RequestPut(put("k", "w"))), op(Op::RequestRange(prefix_range()))];
    let answer = kv
        .txn(pb::TxnRequest { compare: vec![compare], success, failure: vec![] })
        .await
        .expect("txn")
        .into_inner();
    assert!(answer.succeeded);
    assert_eq!(answer.header.expect("set").revision, 3);
    let Some(OpAnswer::ResponseRange(range)) = &answer.responses[1].response else { panic!("{answer:?}") };
    assert_eq!(range.header, Some(pb::ResponseHeader { revision: 3, ..Default::default() }));
    assert_eq!(range.kvs[0].value.as_ref(), b"w");
}

#[tokio::test]
async fn an_empty_txn_needs_no_quorum_but_a_range_does() {
    let mut kv = kv(&Local::without_leader());
    let answer = kv.txn(pb::TxnRequest::default()).await.expect("served").into_inner();
    assert!(answer.succeeded);
    let txn = |serializable| pb::TxnRequest {
        success: vec![op(Op::RequestRange(pb::RangeRequest { serializable, ..prefix_range() }))],
        ..Default::default()
    };
    kv.txn(txn(true)).await.expect("served locally");
    assert_eq!(kv.txn(txn(false)).await.expect_err("refused").message(), "etcdserver: request timed out");
}

async fn txn_error(txn: pb::TxnRequest) -> String {
    kv(&Local::new()).txn(txn).await.expect_err("refused").message().to_owned()
}

#[tokio::test]
async fn txn_errors_have_etcds_precedence() {
    let empty = || pb::RequestOp { request: None };
    let unsorted = || op(Op::RequestRange(pb::RangeRequest { sort_order: 9, ..prefix_range() }));
    let good = || op(Op::RequestPut(put("k", "v")));
    let keyless = || op(Op::RequestPut(put("", "v")));
    let of = |success: Vec<pb::RequestOp>| pb::TxnRequest { success, ..Default::default() };
    assert_eq!(txn_error(of(vec![empty(), keyless()])).await, "etcdserver: key not found");
    assert_eq!(txn_error(of(vec![keyless(), empty()])).await, "etcdserver: key is not provided");
    assert_eq!(txn_error(of(vec![unsorted(), keyless()])).await, "etcdserver: invalid sort option");
    assert_eq!(txn_error(of(vec![good(), good()])).await, "etcdserver: duplicate key given in txn request");
    assert_eq!(txn_error(of(vec![good(), good(), empty()])).await, "etcdserver: key not found");
    assert_eq!(
        txn_error(of((0..129).map(|_| empty()).collect())).await,
        "etcdserver: too many operations in txn request"
    );
    let nested = op(Op::RequestTxn(of(vec![keyless()])));
    assert_eq!(txn_error(of(vec![nested, empty()])).await, "etcdserver: key is not provided");
    let compare = pb::Compare { result: 7, key: "k".into(), ..Default::default() };
    assert_eq!(
        txn_error(pb::TxnRequest { compare: vec![compare], ..Default::default() }).await,
        "etcdserver: unknown result or target in compare"
    );
}

#[tokio::test]
async fn compacted_and_future_revisions_have_different_errors() {
    let mut kv = kv(&Local::new());
    for value in ["1", "2", "3"] {
        kv.put(put("k", value)).await.expect("put");
    }
    let answer = kv
        .compact(pb::CompactionRequest { revision: 3, physical: true })
        .await
        .expect("compacted")
        .into_inner();
    assert_eq!(answer.header.expect("set").revision, 4);
    let mut at = async |revision| {
        kv.range(pb::RangeRequest { revision, ..prefix_range() })
            .await
            .map(|a| a.into_inner().kvs[0].value.clone())
    };
    assert_eq!(at(3).await.expect("readable").as_ref(), b"2");
    let error = at(2).await.expect_err("gone");
    assert_eq!(
        (error.code(), error.message()),
        (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
    );
    let error = at(5).await.expect_err("not yet");
    assert_eq!(
        (error.code(), error.message()),
        (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
    );
}

/// Writes values that make several chunks, each of which is too large for the server to encode the next one
/// in advance. With the large chunks of a busy machine, that takes 700 values.
async fn fill(local: &Local, count: usize) {
    let mut kv = kv(local);
    for key in 0..count {
        kv.put(put(&format!("key-{key:04}"), &"value".repeat(1_000))).await.expect("put");
    }
}

async fn collect(local: &Local, request: pb::RangeRequest) -> Vec<pb::RangeResponse> {
    let chunks = kv(local).range_stream(request).await.expect("served").into_inner();
    chunks.map(|chunk| chunk.expect("chunk").range_response.expect("set")).collect().await
}

#[tokio::test]
async fn range_stream_chunks_add_up_to_the_range() {
    let local = Local::new();
    fill(&local, 700).await;
    for limit in [0, 1, 10, 37, 699, 700, 701] {
        let request = pb::RangeRequest { limit, ..prefix_range() };
        let whole = kv(&local).range(request.clone()).await.expect("range").into_inner();
        let chunks = collect(&local, request).await;
        let (last, before) = chunks.split_last().expect("at least one");
        assert!(
            before.iter().all(|chunk| chunk.header.is_none() && !chunk.more && chunk.count == 0),
            "limit {limit}"
        );
        let kvs: Vec<_> = chunks.iter().flat_map(|chunk| chunk.kvs.clone()).collect();
        assert_eq!(pb::RangeResponse { kvs, ..last.clone() }, whole, "limit {limit}");
    }
    assert!(collect(&local, prefix_range()).await.len() > 2, "was to make several chunks");
    let counted = collect(&local, pb::RangeRequest { count_only: true, ..prefix_range() }).await;
    assert_eq!((counted.len(), counted[0].count, counted[0].kvs.len()), (1, 700, 0));
    let nothing = collect(&local, pb::RangeRequest { key: "none".into(), ..Default::default() }).await;
    assert_eq!((nothing.len(), nothing[0].count), (1, 0));
    assert!(nothing[0].header.is_some());
}

#[tokio::test]
async fn compaction_ends_a_range_stream_at_an_older_revision() {
    let local = Local::new();
    fill(&local, 700).await;
    let mut chunks = kv(&local).range_stream(prefix_range()).await.expect("served").into_inner();
    chunks.next().await.expect("a chunk").expect("served");
    kv(&local).put(put("key-9999", "late")).await.expect("put");
    kv(&local).compact(pb::CompactionRequest { revision: 702, physical: false }).await.expect("compacted");
    let rest: Vec<_> = chunks.collect().await;
    let error = rest.last().expect("an end").as_ref().expect_err("compacted");
    assert_eq!(
        (error.code(), error.message()),
        (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted")
    );

    let mut chunks = kv(&local).range_stream(prefix_range()).await.expect("served").into_inner();
    let mut keys =
        chunks.next().await.expect("a chunk").expect("served").range_response.expect("set").kvs.len();
    kv(&local).put(put("key-99999", "later")).await.expect("put");
    while let Some(chunk) = chunks.next().await {
        keys += chunk.expect("served").range_response.expect("set").kvs.len();
    }
    assert_eq!(keys, 701, "the write made meanwhile is not seen");
}

#[tokio::test]
async fn range_streams_reject_sorting_and_filters() {
    let local = Local::new();
    fill(&local, 3).await;
    let whole = kv(&local).range(prefix_range()).await.expect("range").into_inner();
    let unsorted = (0..5).map(|target| (0, target));
    for (sort_order, sort_target) in unsorted.chain([(1, 0)]) {
        let chunks = collect(&local, pb::RangeRequest { sort_order, sort_target, ..prefix_range() }).await;
        assert_eq!(chunks, std::slice::from_ref(&whole), "order {sort_order}, target {sort_target}");
    }
    for (sort_order, sort_target) in [(2, 0), (1, 3), (2, 3)] {
        let request = pb::RangeRequest { sort_order, sort_target, ..prefix_range() };
        let error = kv(&local).range_stream(request).await.expect_err("refused");
        assert_eq!(
            (error.code(), error.message()),
            (Code::Unimplemented, "RangeStream does not support custom sort orders")
        );
    }
    let error = kv(&local)
        .range_stream(pb::RangeRequest { min_mod_revision: 3, ..prefix_range() })
        .await
        .expect_err("refused");
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unimplemented, "RangeStream does not support revision filters")
    );
}

#[tokio::test]
async fn request_limit_and_receive_limit_have_different_errors() {
    let mut kv = kv(&Local::new()).max_encoding_message_size(usize::MAX);
    let of = |bytes: usize| pb::PutRequest {
        key: "k".into(),
        value: vec![b'x'; bytes].into(),
        ..Default::default()
    };
    // The largest value that fits, because the size of the member's id counts (see `raft_request_bytes`).
    kv.put(of(1_572_840)).await.expect("fits");
    let error = kv.put(of(1_572_841)).await.expect_err("refused");
    assert_eq!((error.code(), error.message()), (Code::InvalidArgument, "etcdserver: request is too large"));
    let error = kv.put(of(2_200_000)).await.expect_err("refused");
    assert_eq!(
        (error.code(), error.message()),
        (Code::ResourceExhausted, "grpc: received message larger than max (2200008 vs. 2097152)")
    );
}

#[tokio::test]
async fn calls_that_require_a_leader_fail_at_once_without_one() {
    let local = Local::without_leader();
    let mut request = Request::new(pb::RangeRequest { serializable: true, ..prefix_range() });
    kv(&local)
        .range(pb::RangeRequest { serializable: true, ..prefix_range() })
        .await
        .expect("no leader needed");
    request.metadata_mut().insert("hasleader", "true".parse().expect("ascii"));
    let error = kv(&local).range(request).await.expect_err("refused");
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
}

#[tokio::test]
async fn learners_serve_only_status_and_serializable_ranges() {
    let local = Local::learner();
    kv(&local).range(pb::RangeRequest { serializable: true, ..prefix_range() }).await.expect("served");
    let status = MaintenanceClient::new(routes(&local))
        .status(pb::StatusRequest {})
        .await
        .expect("served")
        .into_inner();
    assert!(status.is_learner);
    for error in [
        kv(&local).range(prefix_range()).await.expect_err("refused"),
        kv(&local).put(put("", "v")).await.expect_err("refused"),
        kv(&local).txn(pb::TxnRequest::default()).await.expect_err("refused"),
        HealthClient::new(routes(&local)).check(HealthCheckRequest::default()).await.expect_err("refused"),
    ] {
        assert_eq!(
            (error.code(), error.message()),
            (Code::FailedPrecondition, "etcdserver: rpc not supported for learner")
        );
    }
}

#[tokio::test]
async fn unavailable_features_return_an_error() {
    let local = Local::new();
    let authenticate = pb::AuthenticateRequest { name: "root".into(), password: "p".into() };
    let error = pb::auth_client::AuthClient::new(routes(&local))
        .authenticate(authenticate)
        .await
        .expect_err("refused");
    assert_eq!(
        (error.code(), error.message()),
        (Code::FailedPrecondition, "etcdserver: authentication is not enabled")
    );
    let enable = pb::DowngradeRequest { action: DowngradeAction::Enable.into(), version: "3.6".into() };
    let error = MaintenanceClient::new(routes(&local)).downgrade(enable).await.expect_err("refused");
    assert_eq!(
        (error.code(), error.message()),
        (Code::Unimplemented, "Downgrade ENABLE is not supported by this release")
    );
}

#[tokio::test]
async fn errors_explain_invalid_paths_and_content_types() {
    let routes = routes(&Local::new());
    for (path, content, status, code, text) in [
        (
            "/etcdserverpb.KV/Nope",
            "application/grpc",
            200,
            Code::Unimplemented,
            "unknown method Nope for service etcdserverpb.KV",
        ),
        ("/foo.Bar/Nope", "application/grpc+proto", 200, Code::Unimplemented, "unknown service foo.Bar"),
        (
            "/health",
            "text/plain",
            415,
            Code::InvalidArgument,
            "invalid gRPC request content-type \"text/plain\": JSON and plain HTTP are served over HTTP/1.1",
        ),
    ] {
        let request = http::Request::post(path)
            .header("content-type", content)
            .body(tonic::body::Body::empty())
            .expect("a request");
        let response = routes.clone().oneshot(request).await.expect("served");
        let received = Status::from_header_map(response.headers()).expect("a status");
        assert_eq!(
            (response.status().as_u16(), received.code(), received.message()),
            (status, code, text),
            "{path}"
        );
    }
}

#[tokio::test]
async fn invalid_and_expired_timeouts_are_rejected_first() {
    let routes = routes(&Local::new());
    for (path, timeout, status, code, text) in [
        (
            "KV/Range",
            "5s",
            400,
            Code::Internal,
            "malformed grpc-timeout: transport: timeout unit is not recognized: \"5s\"",
        ),
        (
            "KV/Nope",
            "5",
            400,
            Code::Internal,
            "malformed grpc-timeout: transport: timeout string is too short: \"5\"",
        ),
        (
            "Auth/UserList",
            "-5S",
            400,
            Code::Internal,
            "malformed grpc-timeout: strconv.ParseUint: parsing \"-5\": invalid syntax",
        ),
        ("Maintenance/Status", "0S", 200, Code::DeadlineExceeded, "context deadline exceeded"),
    ] {
        let request =
            http::Request::post(format!("/etcdserverpb.{path}")).header("content-type", "application/grpc");
        // A message without fields.
        let body = tonic::body::Body::new(http_body_util::Full::new(bytes::Bytes::from_static(&[0; 5])));
        let response = routes
            .clone()
            .oneshot(request.header("grpc-timeout", timeout).body(body).expect("a request"))
            .await
            .expect("served");
        let received = Status::from_header_map(response.headers()).expect("a status");
        assert_eq!(
            (response.status().as_u16(), received.code(), received.message()),
            (status, code, text),
            "{path}"
        );
    }
}

#[tokio::test]
async fn member_lists_have_no_revision_in_the_header() {
    let mut cluster = ClusterClient::new(routes(&Local::new()));
    let answer =
        cluster.member_list(pb::MemberListRequest { linearizable: true }).await.expect("list").into_inner();
    assert_eq!(
        answer.header,
        Some(pb::ResponseHeader { cluster_id: CLUSTER.0, member_id: MEMBER.0, revision: 0, raft_term: 2 })
    );
    assert_eq!(answer.members.iter().map(|member| member.id).collect::<Vec<_>>(), [MEMBER.0]);
    assert_eq!(answer.members[0].peer_ur_ls, ["http://127.0.0.1:2380"]);
}

#[tokio::test]
async fn alarms_are_raised_listed_by_kind_and_cleared() {
    let local = Local::new();
    let mut maintenance = MaintenanceClient::new(routes(&local));
    let mut alarm = async |action, member_id, alarm| {
        maintenance
            .alarm(pb::AlarmRequest { action, member_id, alarm })
            .await
            .expect("served")
            .into_inner()
            .alarms
    };
    let raised = pb::AlarmMember { member_id: 7, alarm: 1 };
    assert_eq!(alarm(1, 7, 1).await, [raised]);
    assert_eq!(alarm(1, 7, 0).await, [], "no kind, no change");
    assert_eq!(alarm(0, 99, 0).await, [raised], "the member does not matter");
    assert_eq!(alarm(0, 0, 2).await, []);
    let status = MaintenanceClient::new(routes(&local))
        .status(pb::StatusRequest {})
        .await
        .expect("status")
        .into_inner();
    assert_eq!(status.errors, ["memberID:7 alarm:NOSPACE"]);
    let error = kv(&local).put(put("k", "v")).await.expect_err("no space");
    assert_eq!(
        (error.code(), error.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    assert_eq!(alarm(2, 7, 1).await, [raised]);
    assert_eq!(alarm(2, 7, 1).await, []);
}

#[tokio::test]
async fn status_contains_versions_sizes_and_indexes() {
    let local = Local::new();
    fill(&local, 3).await;
    let status = MaintenanceClient::new(routes(&local))
        .status(pb::StatusRequest {})
        .await
        .expect("status")
        .into_inner();
    assert_eq!(
        status,
        pb::StatusResponse {
            header: Some(pb::ResponseHeader {
                cluster_id: CLUSTER.0,
                member_id: MEMBER.0,
                revision: 4,
                raft_term: 2
            }),
            version: "3.7.5".into(),
            db_size: 20_480,
            leader: MEMBER.0,
            // One entry founded the cluster, one began the leader's term, and one announced its feature level.
            raft_index: 6,
            raft_term: 2,
            raft_applied_index: 6,
            errors: vec![],
            db_size_in_use: 20_480,
            is_learner: false,
            storage_version: "3.7.0".into(),
            db_size_quota: 2 << 30,
            downgrade_info: Some(pb::DowngradeInfo::default()),
        }
    );
    let local = Local::without_leader();
    let status = MaintenanceClient::new(routes(&local))
        .status(pb::StatusRequest {})
        .await
        .expect("status")
        .into_inner();
    assert_eq!((status.leader, status.errors), (0, vec!["etcdserver: no leader".into()]));
}

#[tokio::test]
async fn leadership_is_transferred_and_defragment_succeeds() {
    let local = Local::new();
    let mut maintenance = MaintenanceClient::new(routes(&local));
    let answer = maintenance
        .move_leader(pb::MoveLeaderRequest { target_id: MEMBER.0 })
        .await
        .expect("moved")
        .into_inner();
    assert_eq!(answer.header, None);
    let error = maintenance.move_leader(pb::MoveLeaderRequest { target_id: 1 }).await.expect_err("refused");
    assert_eq!(
        (error.code(), error.message()),
        (Code::FailedPrecondition, "etcdserver: bad leader transferee")
    );
    assert_eq!(
        maintenance.defragment(pb::DefragmentRequest {}).await.expect("done").into_inner().header,
        None
    );
}

#[tokio::test]
async fn hash_kv_returns_the_revision_of_its_hash() {
    let local = Local::new();
    fill(&local, 3).await;
    let mut maintenance = MaintenanceClient::new(routes(&local));
    let newest = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.expect("hash").into_inner();
    assert_eq!(
        (newest.hash_revision, newest.compact_revision, newest.header.expect("set").revision),
        (4, -1, 4)
    );
    let earlier = maintenance.hash_kv(pb::HashKvRequest { revision: 3 }).await.expect("hash").into_inner();
    assert_ne!(earlier.hash, newest.hash);
    assert_eq!(
        maintenance.hash_kv(pb::HashKvRequest { revision: 5 }).await.expect_err("future").code(),
        Code::OutOfRange
    );
}

#[tokio::test]
async fn every_applied_command_changes_the_hash() {
    let local = Local::new();
    let mut maintenance = MaintenanceClient::new(routes(&local));
    let mut hash = async || maintenance.hash(pb::HashRequest {}).await.expect("hash").into_inner().hash;
    let before = hash().await;
    assert_eq!(hash().await, before);
    fill(&local, 1).await;
    assert_ne!(hash().await, before);
}

#[tokio::test]
async fn health_checks_know_only_the_empty_service_name() {
    let mut health = HealthClient::new(routes(&Local::new()));
    assert_eq!(health.check(HealthCheckRequest::default()).await.expect("serves").into_inner().status, 1);
    let unknown = HealthCheckRequest { service: "x".into() };
    assert_eq!(health.check(unknown.clone()).await.expect_err("unknown").code(), Code::NotFound);
    let mut states = health.watch(unknown).await.expect("stream").into_inner();
    assert_eq!(states.next().await.expect("one").expect("told").status, 3);
}

/// The client's end of a watch stream.
struct Watching {
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
}

impl Watching {
    async fn open(local: &Local, has_leader: bool) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let mut request = Request::new(ReceiverStream::new(receiver));
        if has_leader {
            request.metadata_mut().insert("hasleader", "true".parse().expect("ascii"));
        }
        let mut client = WatchClient::new(routes(local)).max_decoding_message_size(usize::MAX);
        let answers = client.watch(request).await.expect("opened").into_inner();
        Self { requests, answers }
    }

    async fn send(&self, union: RequestUnion) {
        self.requests
            .send(pb::WatchRequest { request_union: Some(union) })
            .await
            .expect("the stream is open");
    }

    async fn create(&mut self, request: pb::WatchCreateRequest) -> pb::WatchResponse {
        self.send(RequestUnion::CreateRequest(request)).await;
        self.next_response().await
    }

    async fn next_response(&mut self) -> pb::WatchResponse {
        self.answers.next().await.expect("open").expect("served")
    }
}

fn watch_everything() -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { range_end: Bytes::from_static(b"\0"), ..Default::default() }
}

/// Puts values of 1 MiB, deletes them in the revision `count + 2`, and returns them.
pub(crate) async fn delete_large(local: &Local, count: usize) -> Vec<KeyValue> {
    for key in 0..count {
        kv(local).put(put(&key.to_string(), &"v".repeat(1 << 20))).await.expect("put");
    }
    let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: true };
    kv(local).delete_range(all).await.expect("deleted").into_inner().prev_kvs
}

#[tokio::test]
async fn large_previous_values_are_read_once_their_response_begins() {
    let local = Local::new();
    let deleted = delete_large(&local, 4).await;
    let watch = async |fragment: bool| {
        let mut watching = Watching::open(&local, false).await;
        let request =
            pb::WatchCreateRequest { prev_kv: true, start_revision: 6, fragment, ..watch_everything() };
        watching.create(request).await;
        watching
    };
    let previous = |response: pb::WatchResponse| {
        assert_eq!(response.header.expect("set").revision, 6);
        Vec::from_iter(response.events.into_iter().filter_map(|event| event.prev_kv))
    };
    assert!(previous(watch(false).await.next_response().await) == deleted);

    let mut watching = watch(true).await;
    let second = pb::WatchCreateRequest { prev_kv: true, start_revision: 6, ..watch_everything() };
    watching.send(RequestUnion::CreateRequest(second)).await;
    let mut received = previous(watching.next_response().await);
    kv(&local).compact(pb::CompactionRequest { revision: 6, physical: true }).await.expect("compacted");
    for has_more in [true, true, false] {
        let response = watching.next_response().await;
        assert_eq!(response.fragment, has_more);
        received.extend(previous(response));
    }
    assert!(received == deleted && watching.next_response().await.created);
    let late = watching.next_response().await;
    assert!(previous(late) == deleted);
}

#[tokio::test]
async fn watch_events_contain_previous_values_on_request() {
    let local = Local::new();
    let mut watching = Watching::open(&local, true).await;
    let created = watching.create(pb::WatchCreateRequest { prev_kv: true, ..watch_everything() }).await;
    assert_eq!((created.watch_id, created.created, created.header.expect("set").revision), (0, true, 1));
    kv(&local).put(put("k", "v")).await.expect("put");
    kv(&local)
        .delete_range(pb::DeleteRangeRequest { key: "k".into(), ..Default::default() })
        .await
        .expect("deleted");
    let first = watching.next_response().await;
    assert_eq!(
        (first.header.expect("set").revision, first.events[0].r#type, first.events[0].prev_kv.is_none()),
        (2, 0, true)
    );
    let second = watching.next_response().await;
    let event = &second.events[0];
    let (now, before) = (event.kv.as_ref().expect("set"), event.prev_kv.as_ref().expect("set"));
    assert_eq!((event.r#type, now.mod_revision, now.create_revision), (1, 3, 0));
    assert_eq!(before.value.as_ref(), b"v");
    watching.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    let progress = watching.next_response().await;
    assert_eq!(
        (progress.watch_id, progress.header.expect("set").revision, progress.events.len()),
        (-1, 3, 0)
    );
    assert!(local.drained() > 0, "responses that left are reported");
    watching.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 })).await;
    let canceled = watching.next_response().await;
    assert_eq!(
        (canceled.canceled, canceled.cancel_reason.as_str(), canceled.compact_revision),
        (true, "", 0)
    );
}

#[tokio::test]
async fn past_events_have_the_current_revision_in_their_header() {
    let local = Local::new();
    kv(&local).put(put("k", "1")).await.expect("put");
    kv(&local).put(put("k", "2")).await.expect("put");
    kv(&local).put(put("other", "3")).await.expect("put");
    let mut watching = Watching::open(&local, false).await;
    watching
        .create(pb::WatchCreateRequest { key: "k".into(), start_revision: 1, ..Default::default() })
        .await;
    let caught_up = watching.next_response().await;
    assert_eq!((caught_up.header.expect("set").revision, caught_up.events.len()), (4, 2));
    kv(&local).put(put("k", "4")).await.expect("put");
    let live = watching.next_response().await;
    assert_eq!((live.header.expect("set").revision, live.events.len()), (5, 1));
}

#[tokio::test]
async fn stopping_a_member_ends_its_watches_with_an_error() {
    let local = Local::new();
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch_everything())) };
    let mut client = WatchClient::new(grpc_routes(local.clone(), &server_context));
    let mut answers = client.watch(stream::iter([request])).await.expect("opened").into_inner();
    assert!(answers.next().await.expect("open").expect("served").created);
    server_context.stop();
    let error = answers.next().await.expect("an end").expect_err("stopped");
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: server stopped"));
}

#[tokio::test]
async fn a_watch_without_memory_is_rejected_until_another_ends() {
    let server = ServerContext::new(Options { streams: 0, ..Options::default() }, Registry::default());
    let (sender, requests) = mpsc::channel(1);
    let mut client = WatchClient::new(grpc_routes(Local::new(), &server));
    let mut responses = client.watch(ReceiverStream::new(requests)).await.expect("opened").into_inner();
    let create = || RequestUnion::CreateRequest(watch_everything());
    let cancel = RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 });
    let mut rejected = Vec::new();
    for request in [create(), create(), create(), cancel, create()] {
        sender.send(pb::WatchRequest { request_union: Some(request) }).await.expect("open");
        let response = responses.next().await.expect("open").expect("served");
        rejected.push(response.cancel_reason.contains("--memory-budget-bytes"));
    }
    assert_eq!(rejected, [false, true, true, false, false]);
}

#[tokio::test]
async fn invalid_watches_are_canceled_without_ending_the_stream() {
    let local = Local::new();
    fill(&local, 3).await;
    kv(&local).compact(pb::CompactionRequest { revision: 3, physical: false }).await.expect("compacted");
    let mut watching = Watching::open(&local, false).await;
    let rejected = watching
        .create(pb::WatchCreateRequest { key: "b".into(), range_end: "a".into(), ..Default::default() })
        .await;
    assert_eq!((rejected.watch_id, rejected.created, rejected.canceled), (-1, true, true));
    assert_eq!(rejected.cancel_reason, "mvcc: watcher range is empty");
    let rejected = watching.create(pb::WatchCreateRequest { start_revision: -1, ..watch_everything() }).await;
    assert_eq!(
        (rejected.watch_id, rejected.created, rejected.canceled, rejected.compact_revision),
        (-1, true, true, 0)
    );
    assert_eq!(rejected.cancel_reason, "etcdserver: mvcc: required revision has been compacted");
    let created = watching.create(pb::WatchCreateRequest { start_revision: 2, ..watch_everything() }).await;
    assert_eq!((created.watch_id, created.created, created.canceled), (0, true, false));
    let compacted = watching.next_response().await;
    assert_eq!((compacted.watch_id, compacted.canceled, compacted.compact_revision), (0, true, 3));
    assert_eq!((compacted.header.expect("set").revision, compacted.cancel_reason.as_str()), (0, ""));
}

#[tokio::test]
async fn losing_the_leader_ends_only_streams_that_require_one() {
    let local = Local::follower();
    let mut requiring = Watching::open(&local, true).await;
    let mut content = Watching::open(&local, false).await;
    requiring.create(watch_everything()).await;
    content.create(watch_everything()).await;
    local.lose_leader();
    let error = requiring.answers.next().await.expect("an end").expect_err("no leader");
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: no leader"));
    content.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {})).await;
    assert_eq!(content.next_response().await.watch_id, -1);
}

#[tokio::test]
async fn watches_continue_after_the_last_request() {
    let local = Local::new();
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch_everything())) };
    let mut answers =
        WatchClient::new(routes(&local)).watch(stream::iter([request])).await.expect("opened").into_inner();
    assert!(answers.next().await.expect("open").expect("served").created);
    kv(&local).put(put("k", "v")).await.expect("put");
    assert_eq!(answers.next().await.expect("open").expect("served").events.len(), 1);
}
