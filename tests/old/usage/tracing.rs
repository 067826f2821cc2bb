//! OpenTelemetry spans of requests (`--enable-distributed-tracing`): equal to those of etcd, with the phases
//! of a write below them.

use crate::harness::{
    checks,
    collector::{Collector, Span},
    message,
    process::{Cluster, Server, free_port},
};
use quorate_web::proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, kv_client::KvClient,
    lease_client::LeaseClient,
};
use std::{
    collections::BTreeMap,
    error::Error,
    time::{Duration, Instant},
};
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

/// The span of the client in all traces of this suite.
const CLIENT_SPAN: &str = "00f067aa0ba902b7";
const LEASE: i64 = 7;
/// Every request is traced.
const ALWAYS: &str = "--distributed-tracing-sampling-rate=1000000";
/// Writes while the collector is unreachable, and the time in which they must succeed.
const WRITES: usize = 2_000;
const WRITES_LIMIT: Duration = Duration::from_secs(60);

/// The tolerance in nanoseconds when times are compared. The ends of phases and the ends of requests are
/// measured with different clocks.
const SLACK: u64 = 1_000_000;

type Outcome = Result<(), Box<dyn Error>>;

pub fn run() -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcomes = [
        ("requests have the spans and attributes of etcd", runtime.block_on(equal_to_etcd())),
        ("a write has a span for each of its phases", runtime.block_on(phases(1))),
        ("writes at leaders and followers have these spans", runtime.block_on(phases(3))),
        ("requests are traced at the rate of the flag", runtime.block_on(sampling())),
        ("an unreachable collector delays no request", runtime.block_on(without_collector())),
    ];
    let outcomes = outcomes
        .map(|(name, outcome)| outcome.map(|()| name.to_owned()).map_err(|error| format!("{name}: {error}")));
    Ok(checks::run("tracing", 1, outcomes.into_iter(), |outcome| [outcome]))
}

fn start(server: Server, size: usize, collector: &str, more: &[&str]) -> Result<Cluster, Box<dyn Error>> {
    let address = format!("--distributed-tracing-address={collector}");
    let flags = ["--enable-distributed-tracing", &address, "--distributed-tracing-instance-id=first"];
    Cluster::start(server, size, &[&flags[..], more].concat())
}

/// A trace of the client with this number, as 32 hexadecimal digits.
fn trace(number: usize) -> String {
    format!("4bf92f3577b34da6a3ce929d0e0e{number:04x}")
}

/// A request that belongs to the client's span in a trace.
fn traced<T>(number: usize, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let parent = format!("00-{}-{CLIENT_SPAN}-01", trace(number));
    request.metadata_mut().insert("traceparent", parent.parse().expect("digits"));
    request
}

async fn equal_to_etcd() -> Outcome {
    let (etcd, quorate) = (operations(Server::Etcd).await?, operations(Server::Quorate).await?);
    for (etcd, quorate) in etcd.iter().zip(&quorate) {
        if etcd != quorate {
            return Err(format!("etcd sends {etcd:#?}, quorate {quorate:#?}").into());
        }
    }
    Ok(())
}

/// The names, parents and attributes of the spans of one request of each kind.
async fn operations(server: Server) -> Result<Vec<Vec<String>>, Box<dyn Error>> {
    let collector = Collector::start()?;
    let cluster = start(server, 1, &collector.address, &[])?;
    let channel = cluster.members[0].endpoint()?.connect().await?;
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel));
    let txn = message::all([message::op(message::put("a", "b"))]);
    leases.lease_grant(traced(0, LeaseGrantRequest { id: LEASE, ttl: 60 })).await?;
    kv.put(traced(1, message::put("a", "b"))).await?;
    kv.range(traced(2, RangeRequest { limit: 3, ..message::range("a", "") })).await?;
    kv.txn(traced(3, txn)).await?;
    kv.delete_range(traced(4, message::delete("a", ""))).await?;
    kv.compact(traced(5, CompactionRequest { revision: 2, physical: false })).await?;
    leases.lease_revoke(traced(6, LeaseRevokeRequest { id: LEASE })).await?;
    kv.range(traced(7, RangeRequest::default())).await.expect_err("no key");
    let mut described = Vec::new();
    for (number, (rpc, operation)) in [
        ("Lease/LeaseGrant", "lease_grant"),
        ("KV/Put", "put"),
        ("KV/Range", "range"),
        ("KV/Txn", "txn"),
        ("KV/DeleteRange", "delete_range"),
        ("KV/Compact", "compact"),
        ("Lease/LeaseRevoke", "lease_revoke"),
        ("KV/Range", ""),
    ]
    .into_iter()
    .enumerate()
    {
        let rpc = format!("etcdserverpb.{rpc}");
        let names: Vec<&str> = [&rpc[..], operation].into_iter().filter(|name| !name.is_empty()).collect();
        let found = collector.wait(&trace(number), &names).await?;
        described.push(names.iter().map(|name| describe(&found[*name], &found)).collect());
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

async fn phases(size: usize) -> Outcome {
    let collector = Collector::start()?;
    let cluster = start(Server::Quorate, size, &collector.address, &[])?;
    for (number, member) in cluster.members.iter().enumerate() {
        let mut kv = KvClient::connect(format!("http://{}", member.client)).await?;
        kv.put(traced(number, message::put("a", ""))).await?;
        let names = ["etcdserverpb.KV/Put", "put", "queue", "replicate", "apply"];
        let found = collector.wait(&trace(number), &names).await?;
        let [rpc, put, queue, replicate, apply] = names.map(|name| &found[name]);
        let is_within = |inner: &Span, outer: &Span| {
            inner.parent == outer.id && outer.begin <= inner.begin + SLACK && inner.end <= outer.end + SLACK
        };
        let holds = [
            rpc.parent == CLIENT_SPAN,
            is_within(put, rpc),
            [queue, replicate, apply].iter().all(|phase| is_within(phase, put)),
            queue.end <= replicate.begin && replicate.end <= apply.begin,
            // Other members can commit a write before the disk of this one has it.
            found
                .get("fsync")
                .map_or(size > 1, |fsync| fsync.parent == replicate.id && fsync.begin < fsync.end),
        ];
        if holds.contains(&false) {
            return Err(format!("unexpected spans of {}: {holds:?}, {found:#?}", member.name).into());
        }
    }
    Ok(())
}

async fn sampling() -> Outcome {
    for (rate, expected) in [(&[][..], false), (&[ALWAYS][..], true)] {
        let collector = Collector::start()?;
        let cluster = start(Server::Quorate, 1, &collector.address, rate)?;
        let mut kv = connect(&cluster).await?;
        kv.put(message::put("a", "")).await?;
        // All earlier spans have arrived when this one has.
        kv.put(traced(0, message::put("a", ""))).await?;
        let of_one = collector.wait(&trace(0), &["etcdserverpb.KV/Put"]).await?.len();
        if (collector.count() > of_one) != expected {
            return Err(format!("{} spans with the flags {rate:?}", collector.count()).into());
        }
    }
    Ok(())
}

async fn without_collector() -> Outcome {
    let nobody = format!("127.0.0.1:{}", free_port()?);
    let cluster = start(Server::Quorate, 1, &nobody, &[ALWAYS])?;
    let (mut kv, begun) = (connect(&cluster).await?, Instant::now());
    for _ in 0..WRITES {
        kv.put(message::put("a", "")).await?;
    }
    if begun.elapsed() > WRITES_LIMIT {
        return Err(format!("{WRITES} writes took {:?}", begun.elapsed()).into());
    }
    let dropped = || -> Result<f64, Box<dyn Error>> {
        let metrics = ureq::get(format!("http://{}/metrics", cluster.members[0].client)).call()?;
        let text = metrics.into_body().read_to_string()?;
        let line = text.lines().find_map(|line| line.strip_prefix("quorate_spans_dropped_total "));
        Ok(line.ok_or("no metric for dropped spans")?.parse()?)
    };
    while dropped()? == 0.0 {
        if begun.elapsed() > WRITES_LIMIT {
            return Err("no dropped span was counted".into());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn connect(cluster: &Cluster) -> Result<KvClient<Channel>, Box<dyn Error>> {
    let endpoint: Endpoint = cluster.members[0].endpoint()?;
    Ok(KvClient::new(endpoint.connect().await?))
}
