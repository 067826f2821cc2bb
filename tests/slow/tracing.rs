//! OpenTelemetry spans of requests (`--enable-distributed-tracing`). `external` compares them with etcd's.

mod collector;

use collector::{CLIENT_SPAN, Collector, Span, traced};
use harness::prelude::*;

/// Every request is traced.
const ALWAYS: &str = "--distributed-tracing-sampling-rate=1000000";
const PUT: &str = "etcdserverpb.KV/Put";
/// The tolerance in nanoseconds when times are compared. The ends of phases and the ends of requests are
/// measured with different clocks.
const SLACK: u64 = 1_000_000;

async fn writes_have_their_phases(size: usize) -> Result<()> {
    let (collector, cluster) = Collector::with_cluster(Server::Quorate, size, &[]).await?;
    for (number, member) in cluster.running() {
        member.client.kv().put(traced(number, message::put("a", ""))).await?;
        let names = [PUT, "put", "queue", "replicate", "apply"];
        let found = collector.wait(number, &names).await?;
        let [rpc, put, queue, replicate, apply] = names.map(|name| &found[name]);
        let is_within = |inner: &Span, outer: &Span| {
            inner.parent == outer.id && outer.begin <= inner.begin + SLACK && inner.end <= outer.end + SLACK
        };
        assert!(rpc.parent == CLIENT_SPAN && is_within(put, rpc), "{found:#?}");
        assert!([queue, replicate, apply].iter().all(|phase| is_within(phase, put)), "{found:#?}");
        assert!(queue.end <= replicate.begin && replicate.end <= apply.begin, "{found:#?}");
        // Other members can commit a write before the disk of this one has it.
        let is_valid = |fsync: &Span| fsync.parent == replicate.id && fsync.begin < fsync.end;
        assert!(found.get("fsync").map_or(size > 1, is_valid), "{found:#?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_write_has_a_span_for_each_of_its_phases() -> Result<()> {
    writes_have_their_phases(1).await
}

#[tokio::test]
async fn writes_at_leaders_and_followers_have_these_spans() -> Result<()> {
    writes_have_their_phases(3).await
}

#[tokio::test]
async fn requests_are_traced_at_the_rate_of_the_flag() -> Result<()> {
    for (flags, expected) in [(&[][..], 1), (&[ALWAYS], 2)] {
        let (collector, cluster) = Collector::with_cluster(Server::Quorate, 1, flags).await?;
        cluster.set("a", "").await?;
        // All earlier spans have arrived when this one has.
        cluster.kv().put(traced(0, message::put("a", ""))).await?;
        collector.wait(0, &[PUT]).await?;
        assert_eq!(collector.spans().iter().filter(|span| span.name == PUT).count(), expected, "{flags:?}");
    }
    Ok(())
}

#[tokio::test]
async fn an_unreachable_collector_delays_no_request() -> Result<()> {
    /// These writes have three times as many spans as the queue to the collector holds. Waiting for a silent
    /// collector would take minutes.
    const WRITES: usize = 4_000;
    const WRITES_LIMIT: Duration = Duration::from_secs(60);
    // A refused connection fails at once. A collector that never responds makes the member wait.
    let silent = std::net::TcpListener::bind(free_address()?)?;
    for address in [free_address()?, silent.local_addr()?.to_string()] {
        let address = format!("--distributed-tracing-address={address}");
        let cluster =
            Cluster::start(Server::Quorate, 1, &["--enable-distributed-tracing", &address, ALWAYS]).await?;
        let put = async |_, _| Ok(cluster.set("a", "").await.map(drop)?);
        tokio::time::timeout(WRITES_LIMIT, load::run(8, load::Until::Operations(WRITES), put)).await??;
        let counts_them = async || Ok(cluster.metric("quorate_spans_dropped_total")? > 0.0);
        eventually("dropped spans are counted", counts_them).await?;
    }
    Ok(())
}
