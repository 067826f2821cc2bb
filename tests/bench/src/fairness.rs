//! The latency of a client with small requests beside demanding clients, on one member with authentication.

use crate::{
    Options,
    report::{Better, Label, Measure, Row, View},
    servers::{Contestant, Kept, mib, settle},
    session::Session,
};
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
/// Small puts and gets per second.
const RATE: u32 = 200;
const BUDGET_BYTES: u64 = 256 << 20;
/// The name of each folder, its number of keys, and the bytes of a value.
const FOLDERS: [(&str, usize, usize); 3] =
    [("pods", 4_000, 5_000), ("big", 1_000, 100_000), ("small", 100_000, 100)];
/// A smoke run divides the numbers of keys by this number.
const SMOKE_DIVISOR: usize = 100;

/// Clients that repeat a demanding request.
struct Neighbour {
    id: &'static str,
    name: &'static str,
    at_once: usize,
    connections: usize,
    logs_in: bool,
    demand: fn() -> Demand,
}

/// Each of the clients has its own connection.
const fn neighbour(
    id: &'static str,
    name: &'static str,
    clients: usize,
    demand: fn() -> Demand,
) -> Neighbour {
    Neighbour { id, name, at_once: clients, connections: clients, logs_in: true, demand }
}

static NEIGHBOURS: [Neighbour; 8] = [
    Neighbour {
        logs_in: false,
        ..neighbour("beside-anonymous", "txns of 32,768 ranges without a login", 2, || {
            let every_key = RangeRequest { keys_only: true, ..message::range("\0", "\0") };
            Demand::nested(message::op(every_key), &[32; 3]).as_json()
        })
    },
    neighbour("beside-lists", "64 lists of 20 MB", 64, || list("pods")),
    Neighbour {
        connections: 1,
        ..neighbour("beside-puts", "20 puts of 1 MB on one connection", 20, || {
            Demand::put("large", 1_000_000)
        })
    },
    neighbour("beside-slow-reader", "a reader of 100 MB at 500 kB/s", 1, || {
        list("big").as_json().read_at(500_000)
    }),
    neighbour("beside-timeouts", "12 reads of 100 MB that time out", 12, || {
        let descending = Demand::list("big", RangeRequest { sort_order: 2, ..Default::default() });
        descending.leaving_after(Duration::from_millis(500), true)
    }),
    neighbour("beside-json-txn", "a JSON txn that returns 300 MB", 1, || {
        Demand::nested(message::op(message::range("big/10", "big/11")), &[16, 17]).as_json()
    }),
    neighbour("beside-json-range", "a JSON range of 100 MB", 1, || list("big").as_json()),
    neighbour("beside-compares", "a txn that compares 3 million values", 1, || {
        let every_value = Compare {
            range_end: "small0".into(),
            ..message::compare("small/", CompareResult::NotEqual, TargetUnion::Value("x".into()))
        };
        Demand::new("Txn", &TxnRequest { compare: vec![every_value; 32], ..Default::default() })
    }),
];

fn list(folder: &str) -> Demand {
    Demand::list(folder, RangeRequest::default())
}

pub fn ids() -> Vec<&'static str> {
    NEIGHBOURS.iter().map(|neighbour| neighbour.id).collect()
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, rounds) = (session.options, session.options.rounds(1));
    let time = options.seconds.unwrap_or(Duration::from_millis(if options.smoke { 50 } else { 10_000 }));
    let neighbours: Vec<_> = NEIGHBOURS.iter().filter(|neighbour| options.selects(neighbour.id)).collect();
    session.expect(neighbours.len() * rounds);
    let mut members = Kept::new();
    for neighbour in neighbours {
        let turn = async |contestant: &Contestant| {
            let run = async |(cluster, token): &mut (Cluster, String)| {
                measure(cluster, token, neighbour, time).await
            };
            members.run(contestant, async || start(contestant, options).await, run).await
        };
        let mut row = session.row(neighbour.id, neighbour.name, 1);
        session.alternate(&mut row, rounds, turn).await;
        session.save(&[row])?;
    }
    Ok(())
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "One client sends 200 small requests per second, first alone and then beside demanding clients. \
        The member has a memory budget of 256 MiB. A small request or a probe of /livez fails after 5 s.";
    View::of_measures("Beside demanding clients", explanation, rows, Label::RowAndMeasure)
}

/// Returns a filled member with authentication, and a token.
async fn start(contestant: &Contestant, options: &Options) -> Result<(Cluster, String)> {
    let cluster = contestant.start(1, &[&format!("--memory-budget-bytes={BUDGET_BYTES}")]).await?;
    for (folder, keys, bytes) in FOLDERS {
        fill(&cluster, folder, if options.smoke { keys / SMOKE_DIVISOR } else { keys }, bytes).await?;
    }
    let token = users::enable(&cluster).await?;
    Ok((cluster, token))
}

fn p99_ms(tally: &Tally) -> f64 {
    tally.operations.iter().map(|done| done.ended - done.due).collect::<Latencies>().percentile_ms(99.0)
}

async fn measure(
    cluster: &Cluster,
    token: &str,
    neighbour: &Neighbour,
    time: Duration,
) -> Result<Vec<Measure>> {
    let (member, demand) = (&cluster.members[0], (neighbour.demand)());
    let [client, prober] = [(); 2].map(|()| cluster.reconnected().with_limit(LIMIT).with_token(token));
    let small = Load::start(Pace::PerSecond(RATE), async move |_, number| match number % 2 {
        0 => Ok(client.set("modest", "value").await.map(drop)?),
        _ => Ok(client.get("modest").await.map(drop)?),
    });
    let probes = Load::start(Pace::Clients(1, Duration::from_millis(100)), async move |_, _| {
        ensure!(prober.reconnected().get_page("/livez")?.0 == 200);
        Ok(())
    });
    let open = |_| Sender::open(&cluster.address, if neighbour.logs_in { token } else { "" });
    let senders = try_join_all((0..neighbour.connections).map(open)).await?;
    small.progress(1).await?;
    settle(cluster, time / 4).await;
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
        timeout(time, join_all(senders.iter().cycle().take(neighbour.at_once).map(repeat))).await;
    let (small, probes) = (small.take(), probes.take());
    let failed = |tally: &Tally| (tally.operations.len() - tally.succeeded().count()) as f64;
    Ok(vec![
        Measure::new("p99 alone, ms", quiet_ms),
        Measure::new("p99, ms", p99_ms(&small)),
        Measure::new("ratio of these two", p99_ms(&small) / quiet_ms),
        Measure::new("failed requests", failed(&small)),
        Measure::new("failed probes of /livez", failed(&probes)),
        Measure::new("demands that ended", ended.get().into()).with(Better::Neither),
        Measure::new("demands that were served", served.get().into()).with(Better::More),
        Measure::new("peak of the memory, MiB", mib(member.peak_bytes()?)),
    ])
}
