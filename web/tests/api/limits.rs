//! Limits of requests and responses, and the errors of clients that reach them.

use crate::transport::{Routes, grpc_routes};
use crate::{
    grpc::{kv, prefix_range, put},
    local::Local,
};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use prometheus_client::registry::Registry;
use prost::Message;
use quorate_web::{
    Connection, Options, Origin, ResponseBody, ServerContext,
    proto::etcdserverpb::{self as pb, kv_client::KvClient},
};
use std::time::Duration;
use tonic::{Code, Request};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn metadata_above_the_limit_is_rejected_with_a_status() {
    let local = Local::new();
    let mut request = Request::new(prefix_range());
    request.metadata_mut().insert("x-large", "h".repeat(quorate_web::METADATA_BYTES).parse().expect("ascii"));
    let error = kv(&local).range(request).await.expect_err("refused");
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert!(error.message().starts_with("the request metadata is too large ("), "{error:?}");
}

/// Sends these parts and never ends the body.
struct Unfinished(Vec<Bytes>);

impl http_body::Body for Unfinished {
    type Data = Bytes;
    type Error = tonic::Status;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<http_body::Frame<Bytes>, tonic::Status>>> {
        self.0.pop().map_or(std::task::Poll::Pending, |bytes| {
            std::task::Poll::Ready(Some(Ok(http_body::Frame::data(bytes))))
        })
    }
}

/// A body that announces a message of `message_bytes` and sends only `given` of them.
fn unfinished(message_bytes: u32, given: usize) -> tonic::body::Body {
    let prefix = [&[0][..], &message_bytes.to_be_bytes()].concat();
    tonic::body::Body::new(Unfinished(vec![vec![0; given].into(), prefix.into()]))
}

async fn put_unfinished(routes: &mut Routes, body: tonic::body::Body) -> tonic::Status {
    let request = http::Request::post("/etcdserverpb.KV/Put")
        .header("content-type", "application/grpc")
        .body(body)
        .expect("a request");
    rejected(routes, request).await
}

async fn rejected(routes: &Routes, request: http::Request<tonic::body::Body>) -> tonic::Status {
    let answer = tower::ServiceExt::oneshot(routes.clone(), request).await.expect("answered");
    tonic::Status::from_header_map(answer.headers()).expect("refused")
}

#[tokio::test(start_paused = true)]
async fn a_large_request_waits_for_memory_until_a_stalled_one_loses_it() {
    let options = Options { received_bytes: 1 << 20, receive_timeout: HOUR, ..Options::default() };
    let mut routes = grpc_routes(Local::new(), &ServerContext::new(options, Registry::default()));
    let (mut kv, begun) = (KvClient::new(routes.clone()), tokio::time::Instant::now());
    let others = async {
        let large = || put("k", "v".repeat(1 << 20).leak());
        kv.put(put("k", "v")).await.expect("a small request needs no room");
        let error = kv.put(with_short_timeout(large())).await.expect_err("there is no room");
        assert_eq!(error.code(), Code::DeadlineExceeded);
        kv.put(large()).await.expect("it waits");
    };
    let (stalled, ()) = tokio::join!(put_unfinished(&mut routes, unfinished(1 << 20, 100)), others);
    assert!(stalled.code() == Code::DeadlineExceeded && begun.elapsed() < HOUR);
}

#[tokio::test]
async fn stalled_requests_are_rejected_after_a_timeout() {
    let options = Options { receive_timeout: Duration::from_millis(10), ..Options::default() };
    let mut routes = grpc_routes(Local::new(), &ServerContext::new(options, Registry::default()));
    for given in [0, 100, (1 << 20) - 1] {
        let error = put_unfinished(&mut routes, unfinished(1 << 20, given)).await;
        assert_eq!(
            (error.code(), error.message()),
            (Code::DeadlineExceeded, "no data of the request body was received for 10ms")
        );
    }
}

#[tokio::test]
async fn large_responses_arrive_complete_and_release_their_memory() {
    let local = Local::new();
    let options = Options { response_bytes: 4 << 20, ..Options::default() };
    let server_context = ServerContext::new(options, Registry::default());
    let incoming =
        tonic::transport::server::TcpIncoming::bind("127.0.0.1:0".parse().expect("address")).expect("bound");
    let address = incoming.local_addr().expect("bound");
    let routes = grpc_routes(local.clone(), &server_context);
    let serving = tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(routes, incoming));
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{address}"))
        .expect("uri")
        .connect()
        .await
        .expect("connected");
    let mut kv =
        KvClient::new(channel).max_decoding_message_size(usize::MAX).max_encoding_message_size(usize::MAX);
    let value = vec![b'x'; 1 << 20];
    for key in ["a", "b", "c"] {
        kv.put(pb::PutRequest { key: key.into(), value: value.clone().into(), ..Default::default() })
            .await
            .expect("put");
    }
    let ranges = (0..4).map(|_| {
        let mut kv = kv.clone();
        async move { kv.range(prefix_range()).await.expect("range").into_inner() }
    });
    for answer in futures::future::join_all(ranges).await {
        assert_eq!(answer.kvs.iter().map(|kv| kv.value.len()).collect::<Vec<_>>(), [1 << 20; 3]);
    }
    serving.abort();
}

/// A server with little memory for responses, and a member with three values of 1 MiB each.
async fn with_little_memory() -> (Local, ServerContext) {
    let local = Local::new();
    let mut kv = kv(&local).max_encoding_message_size(usize::MAX);
    for key in ["a", "b", "c"] {
        kv.put(pb::PutRequest { key: key.into(), value: vec![b'x'; 1 << 20].into(), ..Default::default() })
            .await
            .expect("put");
    }
    (
        local,
        ServerContext::new(Options { response_bytes: 7 << 20, ..Options::default() }, Registry::default()),
    )
}

/// Only for a request that is to time out: on a busy machine, any request may take this long.
fn with_short_timeout<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_millis(50));
    request
}

#[tokio::test]
async fn reads_end_at_the_deadline_of_their_caller() {
    let mut kv = kv(&Local::follower());
    let request = |timeout| {
        let mut request = Request::new(prefix_range());
        request.set_timeout(timeout);
        request
    };
    let error = kv.range(request(Duration::ZERO)).await.expect_err("there is nobody to ask");
    assert_eq!((error.code(), error.message()), (Code::DeadlineExceeded, "context deadline exceeded"));
    let error = kv.range(request(Duration::from_secs(60))).await.expect_err("there is nobody to ask");
    assert_eq!((error.code(), error.message()), (Code::Unavailable, "etcdserver: request timed out"));
}

fn on<T>(connection: &Connection, mut request: Request<T>) -> Request<T> {
    request.extensions_mut().insert(connection.clone());
    request
}

/// Sends a request, and returns its body after the first data of the message.
async fn begin_to_read(
    routes: Routes,
    connection: &Connection,
    method: &str,
    message: impl Message,
) -> (Bytes, ResponseBody) {
    let bytes = Bytes::from([&[0, 0, 0, 0][..], &message.encode_length_delimited_to_vec()].concat());
    let service = if method == "Snapshot" { "Maintenance" } else { "KV" };
    let request = http::Request::post(format!("/etcdserverpb.{service}/{method}"))
        .header("content-type", "application/grpc");
    let request = request.extension(connection.clone()).body(tonic::body::Body::new(Unfinished(vec![bytes])));
    let mut body = tower::ServiceExt::oneshot(routes, request.unwrap()).await.unwrap().into_body();
    // The frame holds the memory of its slice. It begins with the five bytes before a message.
    (body.frame().await.unwrap().unwrap().into_data().unwrap().slice(5..), body)
}

#[tokio::test]
async fn unread_responses_delay_only_their_own_connection() {
    let (local, server_context) = with_little_memory().await;
    let routes = || grpc_routes(local.clone(), &server_context);
    let [one, other] = [(); 2].map(|()| server_context.connect(Origin::default()));
    let held =
        futures::future::join_all([(); 4].map(|()| begin_to_read(routes(), &one, "Range", prefix_range())))
            .await;
    let read =
        async |connection| KvClient::new(routes()).range(on(connection, Request::new(prefix_range()))).await;
    let mut waiting = Box::pin(read(&one));
    for _ in 0..3 {
        tokio::select! {
            _ = &mut waiting => panic!("its connection holds half of the memory"),
            served = read(&other) => drop(served.expect("there is room for another connection")),
        }
    }
    drop(held);
    waiting.await.expect("there is room again");
}

#[tokio::test(start_paused = true)]
async fn the_newest_short_response_passes_stalled_readers() {
    let (local, _) = with_little_memory().await;
    let server = ServerContext::new(Options { response_bytes: 1, ..Options::default() }, Registry::default());
    let read = async |range: pb::RangeRequest| {
        begin_to_read(grpc_routes(local.clone(), &server), &server.connect(Origin::default()), "Range", range)
            .await
    };
    let get = || pb::RangeRequest { key: "a".into(), ..Default::default() };
    let _stalled_list = read(prefix_range()).await;
    let (_stalled_get, closed_get) = (read(get()).await, read(get()).await);
    let mut waiting = [get(), get(), prefix_range()].map(|range| Box::pin(read(range)));
    for reader in &mut waiting {
        assert!(tokio::time::timeout(Duration::from_secs(1), reader).await.is_err());
    }
    drop(closed_get);
    assert_eq!(futures::future::select_all(waiting).await.1, 1);
}

#[tokio::test]
async fn a_response_that_has_begun_survives_a_compaction() {
    let (local, server_context) = with_little_memory().await;
    let (routes, connection) =
        (grpc_routes(local.clone(), &server_context), server_context.connect(Origin::default()));
    let all = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: true };
    let (first, rest) = begin_to_read(routes, &connection, "DeleteRange", all).await;
    let revision = kv(&local).put(put("c", "new")).await.unwrap().into_inner().header.unwrap().revision;
    kv(&local).compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let message = [first, rest.collect().await.unwrap().to_bytes()].concat();
    let deleted = pb::DeleteRangeResponse::decode(&message[..]).unwrap().prev_kvs;
    assert_eq!(deleted.iter().map(|kv| kv.value.len()).collect::<Vec<_>>(), [1 << 20; 3]);
}

#[tokio::test(start_paused = true)]
async fn the_reader_of_a_snapshot_may_pause_for_minutes() {
    let (local, server_context) = with_little_memory().await;
    let connection = server_context.connect(Origin::default());
    let routes = grpc_routes(local, &server_context);
    let (_first, mut rest) = begin_to_read(routes, &connection, "Snapshot", pb::SnapshotRequest {}).await;
    let _held = rest.frame().await;
    let mut closed = std::future::poll_fn(|context| connection.poll_close(context));
    assert!(tokio::time::timeout(Duration::from_secs(300), &mut closed).await.is_err());
    assert!(tokio::time::timeout(HOUR, closed).await.is_ok());
}

#[tokio::test]
async fn stalled_responses_close_their_connection() {
    let (local, _) = with_little_memory().await;
    let server_context = ServerContext::new(
        Options { response_timeout: Duration::from_millis(10), ..Options::default() },
        Registry::default(),
    );
    let connection = server_context.connect(Origin::default());
    let _held =
        begin_to_read(grpc_routes(local, &server_context), &connection, "Range", prefix_range()).await;
    let why = std::future::poll_fn(|context| connection.poll_close(context)).await;
    assert_eq!(why, "the client does not read the response to its request");
}
