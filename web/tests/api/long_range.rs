//! Long ranges, which the server streams.

use crate::local::Local;
use crate::transport::{Routes, grpc_routes};
use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, Full};
use prometheus_client::registry::Registry;
use prost::Message as _;
use quorate_web::{
    Options, Runtime, ServerContext,
    proto::etcdserverpb::{
        CompactionRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
        kv_client::KvClient, request_op::Request, response_op::Response,
    },
};
use std::{
    cell::Cell,
    time::{Duration, Instant},
};
use tonic::body::Body;
use tower::Service as _;

/// A member with one value of 1 MiB and many small ones.
async fn filled() -> KvClient<Routes> {
    let routes = grpc_routes(Local::new(), &ServerContext::new(Options::default(), Registry::default()));
    let mut kv =
        KvClient::new(routes).max_decoding_message_size(usize::MAX).max_encoding_message_size(usize::MAX);
    for number in 0..100 {
        let length = if number % 10 == 0 { 1 << 20 } else { number };
        let value = vec![b'x'; length].into();
        kv.put(PutRequest { key: format!("key-{number:03}").into(), value, ..PutRequest::default() })
            .await
            .expect("put");
    }
    kv
}

fn all() -> RangeRequest {
    RangeRequest { key: "key-".into(), range_end: "key.".into(), ..RangeRequest::default() }
}

#[tokio::test]
async fn long_ranges_equal_the_sum_of_their_parts() {
    let mut kv = filled().await;
    let mut range = async |request| kv.range(request).await.expect("served").into_inner();
    for limit in [0, 50, 51, 99, 100, 101] {
        let response = range(RangeRequest { limit, ..all() }).await;
        let mut parts = Vec::new();
        for number in 0..response.kvs.len() {
            parts.extend(
                range(RangeRequest { key: format!("key-{number:03}").into(), ..RangeRequest::default() })
                    .await
                    .kvs,
            );
        }
        let most = if limit == 0 { 100 } else { limit.min(100) };
        assert_eq!(parts.len(), usize::try_from(most).expect("small"));
        // `assert_eq!` would print megabytes.
        assert!(
            response == RangeResponse { kvs: parts, more: most < 100, count: 100, header: response.header },
            "limit {limit}"
        );
        assert_eq!(response.header.expect("set").revision, 101);
    }
}

#[tokio::test]
async fn long_ranges_show_one_revision_and_can_be_sorted() {
    let mut kv = filled().await;
    let old = kv.range(RangeRequest { revision: 60, ..all() }).await.expect("served").into_inner();
    assert_eq!((old.kvs.len(), old.count, old.header.expect("set").revision), (59, 59, 101));
    let descending = kv.range(RangeRequest { sort_order: 2, ..all() }).await.expect("served").into_inner();
    assert!(descending.kvs.iter().rev().map(|kv| &kv.key).is_sorted() && descending.kvs.len() == 100);
    // A sort target without an order sorts in ascending order.
    let by_value = kv.range(RangeRequest { sort_target: 4, ..all() }).await.expect("served").into_inner();
    assert!(by_value.kvs.iter().map(|kv| &kv.value).is_sorted() && by_value.kvs.len() == 100);
    kv.compact(CompactionRequest { revision: 90, physical: true }).await.expect("compacted");
    let error = kv.range(RangeRequest { revision: 60, ..all() }).await.expect_err("gone");
    assert_eq!(error.message(), "etcdserver: mvcc: required revision has been compacted");
}

#[tokio::test]
async fn a_write_returns_the_top_of_a_long_sorted_range() {
    let mut kv = filled().await;
    let top = RangeRequest { sort_target: 4, sort_order: 1, limit: 3, ..all() };
    let put = PutRequest { key: "key-new".into(), ..PutRequest::default() };
    let ops = [Request::RequestPut(put), Request::RequestRange(top.clone())];
    let success = ops.map(|op| RequestOp { request: Some(op) }).into();
    let txn = kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.expect("served").into_inner();
    let Some(Response::ResponseRange(inner)) = &txn.responses[1].response else { panic!("no range") };
    let alone = kv.range(top).await.expect("served").into_inner();
    assert_eq!((&inner.kvs, inner.more, inner.count), (&alone.kvs, true, 101));
}

#[tokio::test]
async fn a_busy_member_sends_a_range_in_fewer_slices() {
    thread_local! {
        static NOW: Cell<Instant> = Cell::new(Instant::now());
        static DELAY_OF_TASK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        static TASKS: Cell<u32> = const { Cell::new(0) };
    }
    let mut kv = filled().await;
    let runtime = Runtime {
        now: || NOW.get(),
        spawn: |task| {
            NOW.set(NOW.get() + DELAY_OF_TASK.get());
            TASKS.set(TASKS.get() + 1);
            tokio::spawn(task);
        },
        wall_time: std::time::SystemTime::now,
        fill_random: |bytes| bytes.fill(1),
        sleep: |_| Box::pin(std::future::pending()),
    };
    runtime.replace_tokio();
    let mut range = async |delay_ms| {
        DELAY_OF_TASK.set(Duration::from_millis(delay_ms));
        (kv.range(all()).await.expect("served").into_inner(), TASKS.take())
    };
    let ((quiet, quiet_tasks), (busy, busy_tasks)) = (range(0).await, range(10).await);
    assert!(busy == quiet, "the responses differ");
    assert!(busy_tasks * 2 < quiet_tasks, "{busy_tasks} tasks, and {quiet_tasks} on a quiet member");
}

#[tokio::test]
async fn a_busy_member_gives_the_transport_fewer_frames_and_chunks() {
    thread_local! {
        static NOW: Cell<Instant> = Cell::new(Instant::now());
        static TICK: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    let runtime = Runtime {
        now: || NOW.replace(NOW.get() + TICK.get()),
        spawn: |task| drop(tokio::spawn(task)),
        wall_time: std::time::SystemTime::now,
        fill_random: |bytes| bytes.fill(1),
        sleep: |_| Box::pin(std::future::pending()),
    };
    runtime.replace_tokio();
    let mut routes = grpc_routes(Local::new(), &ServerContext::new(Options::default(), Registry::default()));
    let mut kv = KvClient::new(routes.clone());
    for number in 0..150 {
        let (key, value) = (format!("key-{number}").into(), vec![number; 10_000].into());
        kv.put(PutRequest { key, value, ..PutRequest::default() }).await.expect("put");
    }
    let mut read = async |tick_ms| {
        TICK.set(Duration::from_millis(tick_ms));
        let message = Bytes::from([vec![0; 4], all().encode_length_delimited_to_vec()].concat());
        let request =
            http::Request::post("/etcdserverpb.KV/Range").header("content-type", "application/grpc");
        let Ok(response) = routes.call(request.body(Body::new(Full::new(message))).expect("valid")).await;
        let frames: Vec<_> = response.into_data_stream().map(|frame| frame.expect("data")).collect().await;
        let chunks = kv.range_stream(all()).await.expect("served").into_inner();
        (frames, chunks.map(|chunk| chunk.expect("a chunk")).count().await)
    };
    let ((quiet, quiet_chunks), (busy, busy_chunks)) = (read(0).await, read(10).await);
    assert!(busy.concat() == quiet.concat(), "the responses differ");
    assert!(quiet.len() > 20 && quiet_chunks > 10, "{} frames, {quiet_chunks} chunks", quiet.len());
    assert_eq!((busy.len(), busy_chunks), (1, 2));
}
