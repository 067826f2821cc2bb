//! etcdctl's own test of speed. It always lasts a minute, and limits the latency of every request.

use harness::prelude::*;

#[tokio::test]
async fn etcdctl_check_perf_passes() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    assert_contains(&cluster.members[0].etcdctl(&["check", "perf"])?, &["\nPASS\n"]);
    let own = programs::run_quorate(&["check", "perf", "--endpoints", &cluster.address])?;
    assert_contains(&own, &["\nPASS\n"]);
    Ok(())
}
