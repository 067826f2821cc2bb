//! Limits of requests and responses, and the errors of clients that reach them.

use crate::transport::{Routes, grpc_routes};
use crate::{
    grpc::{kv, prefix_range, put},
    local::Local,
};
use bytes::Bytes;
use futures::StreamExt as _;
use prometheus_client::registry::Registry;
use quorate_web::{
    Connection, Options, Origin, ServerContext,
    proto::etcdserverpb::{self as pb, kv_client::KvClient},
};
use std::time::Duration;
use tonic::{Code, Request};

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
    refused(routes, request).await
}

async fn refused(routes: &Routes, request: http::Request<tonic::body::Body>) -> tonic::Status {
    let answer = tower::ServiceExt::oneshot(routes.clone(), request).await.expect("answered");
    tonic::Status::from_header_map(answer.headers()).expect("refused")
}

#[tokio::test]
async fn partly_received_requests_have_a_limit_and_complete_ones_pass() {
    let local = Local::new();
    let options = Options {
        received_bytes: 4 << 20,
        receive_timeout: Duration::from_secs(3_600),
        ..Options::default()
    };
    let mut routes = grpc_routes(local.clone(), &ServerContext::new(options, Registry::default()));
    let held: Vec<_> = (0..4)
        .map(|_| {
            let mut routes = routes.clone();
            let mut held =
                Box::pin(async move { put_unfinished(&mut routes, unfinished(1 << 20, 100)).await });
            let polled = futures::FutureExt::now_or_never(&mut held);
            assert!(polled.is_none(), "{polled:?}");
            held
        })
        .collect();
    let refused = futures::FutureExt::now_or_never(put_unfinished(&mut routes, unfinished(1 << 20, 100)))
        .expect("at once");
    assert_eq!(refused.message(), "etcdserver: too many requests");
    KvClient::new(routes.clone()).put(put("k", "v")).await.expect("what came whole needs no room");
    drop(held);
    let mut routes_again = routes.clone();
    let mut fits = Box::pin(put_unfinished(&mut routes_again, unfinished(1 << 20, 100)));
    assert!(futures::FutureExt::now_or_never(&mut fits).is_none(), "there is room again");
}

#[tokio::test]
async fn a_connection_may_fill_a_quarter_of_the_receive_budget() {
    let options = Options {
        received_bytes: 4 << 20,
        receive_timeout: Duration::from_secs(3_600),
        ..Options::default()
    };
    let server_context = ServerContext::new(options, Registry::default());
    let routes = grpc_routes(Local::new(), &server_context);
    let [one, other] = [(); 2].map(|()| server_context.connect(Origin::default()));
    let put = |connection: &Connection| {
        let request = http::Request::post("/etcdserverpb.KV/Put")
            .header("content-type", "application/grpc")
            .extension(connection.clone());
        Box::pin(refused(&routes, request.body(unfinished(1 << 20, 100)).expect("a request")))
    };
    let mut held = put(&one);
    assert!(futures::FutureExt::now_or_never(&mut held).is_none());
    let refused = futures::FutureExt::now_or_never(put(&one)).expect("at once");
    assert_eq!(refused.message(), "etcdserver: too many requests");
    assert!(futures::FutureExt::now_or_never(put(&other)).is_none(), "there is room for another connection");
}

#[tokio::test]
async fn more_connections_give_a_client_no_larger_share() {
    let options = Options {
        received_bytes: 4 << 20,
        receive_timeout: Duration::from_secs(3_600),
        ..Options::default()
    };
    let server_context = ServerContext::new(options, Registry::default());
    let routes = grpc_routes(Local::new(), &server_context);
    let put = |address: &str| {
        let origin = Origin { address: Some(address.parse().expect("an address")), ..Origin::default() };
        let request = http::Request::post("/etcdserverpb.KV/Put").header("content-type", "application/grpc");
        let request = request.extension(server_context.connect(origin));
        Box::pin(refused(&routes, request.body(unfinished(1 << 20, 100)).expect("a request")))
    };
    let mut held: Vec<_> = ["10.0.0.1:1", "10.0.0.1:2", "[::ffff:10.0.0.1]:3"].into_iter().map(put).collect();
    for put in &mut held {
        assert!(futures::FutureExt::now_or_never(put).is_none(), "each has a quarter");
    }
    let refused = futures::FutureExt::now_or_never(put("10.0.0.1:4")).expect("at once");
    assert_eq!(refused.message(), "etcdserver: too many requests");
    assert!(
        futures::FutureExt::now_or_never(put("10.0.0.2:1")).is_none(),
        "there is room for another client"
    );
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
    // Each response takes more than half of the budget of 4 MiB, so they can only be sent one after the
    // other.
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
async fn unread_responses_hold_memory_until_others_time_out() {
    let (local, server_context) = with_little_memory().await;
    let client =
        || KvClient::new(grpc_routes(local.clone(), &server_context)).max_decoding_message_size(usize::MAX);
    let mut held = client().range_stream(prefix_range()).await.expect("served").into_inner();
    held.next().await.expect("a chunk").expect("served");
    let error = client().range(with_short_timeout(prefix_range())).await.expect_err("there is no room");
    assert_eq!((error.code(), error.message()), (Code::DeadlineExceeded, "context deadline exceeded"));
    tokio::time::pause();
    let error = client().range(prefix_range()).await.expect_err("there is no room");
    assert_eq!(error.message(), "etcdserver: too many requests");
    tokio::time::resume();
    client()
        .range(pb::RangeRequest { keys_only: true, ..prefix_range() })
        .await
        .expect("a small answer needs no room");
    drop(held);
    let answer = client().range(prefix_range()).await.expect("there is room again").into_inner();
    assert_eq!(answer.kvs.len(), 3);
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

#[tokio::test]
async fn deletes_wait_for_memory_before_they_are_proposed() {
    let (local, server_context) = with_little_memory().await;
    let client =
        || KvClient::new(grpc_routes(local.clone(), &server_context)).max_decoding_message_size(usize::MAX);
    let mut held = client().range_stream(prefix_range()).await.expect("served").into_inner();
    held.next().await.expect("a chunk").expect("served");
    let all = || pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: true };
    let error = client().delete_range(with_short_timeout(all())).await.expect_err("there is no room");
    assert_eq!(error.code(), Code::DeadlineExceeded);
    let counted = client()
        .range(pb::RangeRequest { count_only: true, ..prefix_range() })
        .await
        .expect("served")
        .into_inner();
    assert_eq!(counted.count, 3, "nothing was deleted");
    drop(held);
    assert_eq!(client().delete_range(all()).await.expect("served").into_inner().prev_kvs.len(), 3);
}

fn on<T>(connection: &Connection, mut request: Request<T>) -> Request<T> {
    request.extensions_mut().insert(connection.clone());
    request
}

#[tokio::test]
async fn a_connection_may_use_a_quarter_of_the_response_memory() {
    let (local, _) = with_little_memory().await;
    let server_context =
        ServerContext::new(Options { response_bytes: 12 << 20, ..Options::default() }, Registry::default());
    let client =
        || KvClient::new(grpc_routes(local.clone(), &server_context)).max_decoding_message_size(usize::MAX);
    let [one, other] = [(); 2].map(|()| server_context.connect(Origin::default()));
    let mut held =
        client().range_stream(on(&one, Request::new(prefix_range()))).await.expect("served").into_inner();
    held.next().await.expect("a chunk").expect("served");
    let small = || pb::RangeRequest { key: "a".into(), ..Default::default() };
    let error = client().range(on(&one, with_short_timeout(small()))).await.expect_err("its quarter is held");
    assert_eq!(error.code(), Code::DeadlineExceeded);
    client().range(on(&other, Request::new(small()))).await.expect("there is room for another connection");
    drop(held);
    client().range(on(&one, Request::new(small()))).await.expect("there is room again");
}

#[tokio::test]
async fn stalled_responses_close_their_connection() {
    let (local, _) = with_little_memory().await;
    let server_context = ServerContext::new(
        Options { response_timeout: Duration::from_millis(10), ..Options::default() },
        Registry::default(),
    );
    let mut client = KvClient::new(grpc_routes(local, &server_context)).max_decoding_message_size(usize::MAX);
    let connection = server_context.connect(Origin::default());
    let mut held = client
        .range_stream(on(&connection, Request::new(prefix_range())))
        .await
        .expect("served")
        .into_inner();
    held.next().await.expect("a chunk").expect("served");
    let why = std::future::poll_fn(|context| connection.poll_close(context)).await;
    assert_eq!(why, "the client does not read the response to its request");
}
