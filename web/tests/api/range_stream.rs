//! Range streams with an order other than that of the keys.

use crate::local::Local;
use crate::transport::grpc_routes;
use bytes::Bytes;
use futures::StreamExt as _;
use prometheus_client::registry::Registry;
use quorate_web::{
    Options, ServerContext,
    proto::etcdserverpb::{PutRequest, RangeRequest, kv_client::KvClient},
};

#[tokio::test]
async fn range_streams_can_sort_by_any_target() {
    let mut kv = KvClient::new(grpc_routes(
        Local::new(),
        &ServerContext::new(Options::default(), Registry::default()),
    ));
    // The first key is the newest, and there are more than fit into a chunk.
    let keys: Vec<Bytes> = (10..60).map(|number| format!("key-{number}").into()).collect();
    for key in keys.iter().rev() {
        kv.put(PutRequest { key: key.clone(), ..PutRequest::default() }).await.expect("put");
    }
    for sort_target in 0..5 {
        let request = RangeRequest {
            key: "key-".into(),
            range_end: "key.".into(),
            sort_target,
            ..RangeRequest::default()
        };
        let whole = kv.range(request.clone()).await.expect("served").into_inner();
        let mut chunks = kv.range_stream(request).await.expect("served").into_inner();
        let mut received = Vec::new();
        while let Some(chunk) = chunks.next().await {
            received.extend(chunk.expect("served").range_response.expect("set").kvs);
        }
        assert_eq!((received.len(), &received), (keys.len(), &whole.kvs), "target {sort_target}");
    }
}
