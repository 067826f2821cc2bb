//! The latency of a client with small requests beside demanding clients, on one member with authentication.

use crate::QUOTA;
use compare::{CompareResult, TargetUnion};
use futures::future::{join_all, try_join_all};
use harness::{
    demand::{Demand, Sender, fill},
    load::Tally,
    prelude::*,
    statistics::Latencies,
    users,
};
use std::cell::Cell;
use tokio::time::{sleep, timeout};

/// The time limit of small requests and of `/livez`, as in etcdctl.
const LIMIT: Duration = Duration::from_secs(5);

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Duration of each row, and of the quiet time before it.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Small puts and gets per second.
    #[arg(long, default_value_t = 200)]
    rate: u32,
    /// The memory budget of Quorate, in MiB.
    #[arg(long, default_value_t = 256)]
    budget_mib: u64,
    /// Measure only the rows whose name contains one of these texts.
    #[arg(long, value_delimiter = ',', default_value = "")]
    rows: Vec<String>,
    /// Measure etcd instead, for comparison. It needs several GB of memory.
    #[arg(long)]
    etcd: bool,
}

/// Each with its name, the number of requests at once, and the number of connections.
fn rows() -> Vec<(&'static str, usize, usize, Demand)> {
    let list = |folder| Demand::list(folder, RangeRequest::default());
    let descending = Demand::list("big", RangeRequest { sort_order: 2, ..Default::default() });
    let every_key = message::op(RangeRequest { keys_only: true, ..message::range("\0", "\0") });
    let every_value = Compare {
        range_end: "small0".into(),
        ..message::compare("small/", CompareResult::NotEqual, TargetUnion::Value("x".into()))
    };
    let slow_txn = Demand::new("Txn", &TxnRequest { compare: vec![every_value; 32], ..Default::default() });
    vec![
        ("txns of 32,768 ranges without a login", 2, 2, Demand::nested(every_key, &[32; 3]).as_json()),
        ("64 lists of 20 MB", 64, 64, list("pods")),
        ("20 puts of 1 MB on one connection", 20, 1, Demand::put("large", 1_000_000)),
        ("a reader of 100 MB at 500 kB/s", 1, 1, list("big").as_json().read_at(500_000)),
        (
            "12 reads of 100 MB that time out",
            12,
            12,
            descending.leaving_after(Duration::from_millis(500), true),
        ),
        (
            "a JSON txn that returns 300 MB",
            1,
            1,
            Demand::nested(message::op(message::range("big/10", "big/11")), &[16, 17]).as_json(),
        ),
        ("a JSON range of 100 MB", 1, 1, list("big").as_json()),
        ("a txn that compares 3 million values", 1, 1, slow_txn),
    ]
}

fn p99_ms(tally: &Tally) -> f64 {
    tally.operations.iter().map(|done| done.ended - done.due).collect::<Latencies>().percentile_ms(99.0)
}

/// Prints a table in Markdown.
pub async fn run(options: &Options) -> Result<()> {
    let budget = format!("--memory-budget-bytes={}", options.budget_mib << 20);
    let cluster = match options.etcd {
        true => Cluster::start(Server::Etcd, 1, &QUOTA).await?,
        false => Cluster::start(Server::Quorate, 1, &[&budget]).await?,
    };
    for (folder, count, bytes) in [("pods", 4_000, 5_000), ("big", 1_000, 100_000), ("small", 100_000, 100)] {
        fill(&cluster, folder, count, bytes).await?;
    }
    let (token, member) = (users::enable(&cluster).await?, &cluster.members[0]);
    let [client, prober] = [(); 2].map(|()| cluster.reconnected().with_limit(LIMIT).with_token(&token));
    let small = Load::start(Pace::PerSecond(options.rate), async move |_, number| match number % 2 {
        0 => Ok(client.set("modest", "value").await.map(drop)?),
        _ => Ok(client.get("modest").await.map(drop)?),
    });
    let probes = Load::start(Pace::Clients(1, Duration::from_millis(100)), async move |_, _| {
        ensure!(prober.reconnected().get_page("/livez")?.0 == 200);
        Ok(())
    });
    let time = Duration::from_secs(options.seconds);
    println!(
        "| beside | quiet p99, ms | p99, ms | ratio | failed | failed /livez | demands served | peak, MiB |"
    );
    println!("|---|--:|--:|--:|--:|--:|--:|--:|");
    for (name, at_once, connections, demand) in rows() {
        if !options.rows.iter().any(|part| name.contains(part)) {
            continue;
        }
        let token = if name.contains("without a login") { "" } else { &token };
        let senders = try_join_all((0..connections).map(|_| Sender::open(&cluster.address, token))).await?;
        crate::settle(&cluster, time / 4).await;
        small.take();
        sleep(time).await;
        let (quiet_ms, served, ended) = (p99_ms(&small.take()), Cell::new(0), Cell::new(0));
        member.forget_peak()?;
        let repeat = async |sender: &Sender| loop {
            let is_served = sender.send(&demand).await.is_ok();
            served.set(served.get() + u32::from(is_served));
            ended.set(ended.get() + 1);
        };
        let _: Result<Vec<()>, _> =
            timeout(time, join_all(senders.iter().cycle().take(at_once).map(repeat))).await;
        let tallies = [small.take(), probes.take()];
        let [failed, dead] =
            tallies.each_ref().map(|tally| tally.operations.len() - tally.succeeded().count());
        let (busy_ms, peak_mib) = (p99_ms(&tallies[0]), member.peak_bytes()? >> 20);
        let (ratio, served, ended) = (busy_ms / quiet_ms, served.get(), ended.get());
        println!(
            "| {name} | {quiet_ms:.1} | {busy_ms:.1} | {ratio:.1} | {failed} | {dead} | {served} of {ended} | \
             {peak_mib} |"
        );
    }
    Ok(())
}
