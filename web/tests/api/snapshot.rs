//! Snapshots as clients download them.

use crate::local::Local;
use crate::transport::{Routes, grpc_routes};
use aws_lc_rs::digest::{self, SHA256};
use prometheus_client::registry::Registry;
use quorate_core::types::Revision;
use quorate_etcd::{DIGEST_BYTES, Database, FileBytes, Summary};
use quorate_web::{
    Options, SNAPSHOTS_MAX, ServerContext,
    proto::etcdserverpb::{self as pb, kv_client::KvClient, maintenance_client::MaintenanceClient},
};
use tonic::{Code, Status, Streaming};

const VALUE_BYTES: usize = 100_000;

fn routes(local: &Local) -> Routes {
    grpc_routes(local.clone(), &ServerContext::new(Options::default(), Registry::default()))
}

async fn put(local: &Local, key: String) {
    let request =
        pb::PutRequest { key: key.into(), value: vec![7; VALUE_BYTES].into(), ..Default::default() };
    KvClient::new(routes(local)).put(request).await.expect("put");
}

async fn begin(routes: Routes) -> Result<Streaming<pb::SnapshotResponse>, Status> {
    Ok(MaintenanceClient::new(routes).snapshot(pb::SnapshotRequest {}).await?.into_inner())
}

struct File(Vec<u8>);

impl FileBytes for File {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        let start = usize::try_from(offset).expect("a small file");
        self.0.get(start..start + bytes).map(<[u8]>::to_vec).ok_or_else(|| "beyond the end".into())
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }
}

fn summary(file: Vec<u8>) -> Summary {
    Database::open(File(file)).and_then(|database| database.summarise()).expect("a valid file")
}

#[tokio::test]
async fn snapshots_contain_one_state_and_end_with_a_digest() {
    let local = Local::new();
    for key in 0..20 {
        put(&local, format!("before-{key}")).await;
    }
    let mut responses = begin(routes(&local)).await.expect("a stream");
    let (mut file, mut remaining) = (Vec::new(), None);
    let digest = loop {
        let response = responses.message().await.expect("no error").expect("it ends with the digest");
        assert_eq!((response.header, response.version.as_str()), (None, "3.7.0"));
        if remaining == Some(0) {
            break response.blob;
        }
        assert!(response.blob.len() <= 32 << 10);
        assert!(
            remaining.is_none_or(|before| before == response.remaining_bytes + response.blob.len() as u64),
            "what remains is known"
        );
        remaining = Some(response.remaining_bytes);
        file.extend_from_slice(&response.blob);
        // This write belongs to a later state.
        put(&local, format!("meanwhile-{}", file.len())).await;
    };
    assert_eq!(responses.message().await.expect("no error"), None);
    assert_eq!((digest.as_ref(), digest.len()), (digest::digest(&SHA256, &file).as_ref(), DIGEST_BYTES));
    // etcd's clients recognise the digest by this remainder.
    assert_eq!((file.len() + digest.len()) % 512, 32);
    let summary = summary(file);
    assert_eq!((summary.revision, summary.keys, summary.version.as_str()), (Revision(21), 20, "3.7.0"));
}

#[tokio::test]
async fn concurrent_snapshots_are_limited_and_learners_serve_them() {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let routes = grpc_routes(Local::learner(), &server_context);
    let mut saving = Vec::new();
    for _ in 0..SNAPSHOTS_MAX {
        saving.push(begin(routes.clone()).await.expect("a stream"));
    }
    let rejected = begin(routes.clone()).await.expect_err("one more");
    assert_eq!((rejected.code(), rejected.message()), (Code::Unknown, "etcdserver: too many requests"));
    saving.pop();
    begin(routes).await.expect("a stream");
}
