//! OpenTelemetry spans of requests (`--enable-distributed-tracing`) are equal to those of etcd.

#[path = "../slow/tracing/collector.rs"]
mod collector;

use collector::{Collector, Span, traced};
use harness::prelude::*;
use std::collections::BTreeMap;

const LEASE: i64 = 7;
/// The spans of each request, in the order of the requests.
const SPANS: [&[&str]; 8] = [
    &["etcdserverpb.Lease/LeaseGrant", "lease_grant"],
    &["etcdserverpb.KV/Put", "put"],
    &["etcdserverpb.KV/Range", "range"],
    &["etcdserverpb.KV/Txn", "txn"],
    &["etcdserverpb.KV/DeleteRange", "delete_range"],
    &["etcdserverpb.KV/Compact", "compact"],
    &["etcdserverpb.Lease/LeaseRevoke", "lease_revoke"],
    &["etcdserverpb.KV/Range"],
];

#[tokio::test]
async fn requests_have_the_spans_and_attributes_of_etcd() -> Result<()> {
    let etcd = spans_of(Server::Etcd).await.context("etcd")?;
    for (etcd, quorate) in etcd.into_iter().zip(spans_of(Server::Quorate).await?) {
        assert_eq!(etcd, quorate);
    }
    Ok(())
}

/// The names, parents and attributes of the spans of one request of each kind.
async fn spans_of(server: Server) -> Result<Vec<String>> {
    let (collector, cluster) = Collector::with_cluster(server, 1, &[]).await?;
    let (mut kv, mut leases) = (cluster.kv(), cluster.leases());
    leases.lease_grant(traced(0, LeaseGrantRequest { id: LEASE, ttl: 60 })).await?;
    kv.put(traced(1, message::put("a", "b"))).await?;
    kv.range(traced(2, RangeRequest { limit: 3, ..message::range("a", "") })).await?;
    kv.txn(traced(3, message::all([message::op(message::put("a", "b"))]))).await?;
    kv.delete_range(traced(4, message::delete("a", ""))).await?;
    kv.compact(traced(5, CompactionRequest { revision: 2, physical: false })).await?;
    leases.lease_revoke(traced(6, LeaseRevokeRequest { id: LEASE })).await?;
    kv.range(traced(7, RangeRequest::default())).await.expect_err("no key");
    let mut described = Vec::new();
    for (number, names) in SPANS.into_iter().enumerate() {
        let found = collector.wait(number, names).await?;
        described.extend(names.iter().map(|name| describe(&found[*name], &found)));
    }
    Ok(described)
}

fn describe(span: &Span, others: &BTreeMap<String, Span>) -> String {
    let parent = others.values().find(|other| other.id == span.parent);
    let parent = parent.map_or(&span.parent, |parent| &parent.name);
    let service = span.resource.get("service.name").zip(span.resource.get("service.instance.id"));
    // etcd has the address of the member, Quorate that of the client.
    let is_address = |name: &str| name.starts_with("server.") || name.starts_with("client.");
    let attributes: Vec<_> = span.attributes.iter().filter(|(name, _)| !is_address(name)).collect();
    format!("{} below {parent} of {service:?}: {attributes:?}", span.name)
}
