//! Sends the same random mix of demanding requests to etcd and to Quorate. `QUORATE_SEED` selects the mix.

use futures::future::{join_all, try_join_all};
use harness::{
    demand::{Demand, Sender, fill},
    memory_limit::MemoryLimit,
    prelude::*,
    random::Random,
    users,
};
use prost::Message as _;
use std::process::Command;

const MIB: u64 = 1 << 20;
const CLIENTS: u64 = 64;
const CONNECTIONS: usize = 6;
/// The memory beyond the budget: 64 MiB, and the index of some thousand keys.
const OVERHEAD_BYTES: u64 = 65 * MIB;

/// The requests of each client.
fn draw(seed: u64) -> Vec<Vec<Demand>> {
    let list = |options| Demand::list("pods", options);
    let (all, page) =
        (list(RangeRequest::default()), list(RangeRequest { limit: 200, ..Default::default() }));
    let get = message::range("objects/0", "");
    let update =
        PutRequest { prev_kv: true, value: load::value(1, 300_000), ..message::put("watched/update", "") };
    let kinds = [
        Demand::put("watched/small", 100),
        Demand::put("watched/medium", 50_000),
        Demand::put("watched/large", 1_000_000),
        Demand::put("large", 1_400_000),
        Demand::new("Range", &get),
        Demand::new("Txn", &message::all([message::op(update), message::op(get.clone())])),
        Demand::nested(message::op(get), &[10, 10]),
        list(RangeRequest { sort_order: 2, sort_target: 3, limit: 1_000, ..Default::default() }),
        list(RangeRequest { sort_order: 1, sort_target: 4, keys_only: true, ..Default::default() }),
        page.read_at(500_000),
        // No server can finish these three.
        all.read_at(500_000).leaving_after(Duration::from_secs(2), false),
        all.read_at(1).leaving_after(Duration::from_secs(3), false),
        all.read_at(20_000_000).leaving_after(Duration::from_millis(200), true),
        all.leaving_after(PATIENCE, true),
        page,
    ];
    let of_client = |client| {
        let mut random = Random::new(seed, client);
        let mut next = || {
            let kind = random.of(&kinds.each_ref());
            if random.one_in(4) { kind.as_json() } else { kind.clone() }
        };
        (0..sized(3, 8)).map(|_| next()).collect()
    };
    (0..CLIENTS).map(of_client).collect()
}

/// Returns the result of each request, and the peak of the member's memory.
async fn run(
    server: Server,
    memory_bytes: Option<u64>,
    plan: &[Vec<Demand>],
) -> Result<(Vec<Result<()>>, u64)> {
    // Declared first, because it must outlive the member.
    let _limit;
    let mut cluster = Cluster::prepare(server, 1, &[users::FAST_LOGINS])?;
    _limit = memory_bytes.map(|bytes| MemoryLimit::set(&mut cluster.members[0], bytes)).transpose()?;
    cluster.start_all().await?;
    fill(&cluster, "pods", 4_000, 5_000).await?;
    fill(&cluster, "objects", 1, 40_000).await?;
    let token = users::enable(&cluster).await?;
    let root = cluster.with_token(&token);
    let senders = try_join_all((0..CONNECTIONS).map(|_| Sender::open(&cluster.address, &token))).await?;
    let watch = WatchCreateRequest { prev_kv: true, ..message::watch("watched/", "watched0") };
    let watchers = try_join_all((0..2).map(async |_| root.reconnected().watch(watch.clone()).await)).await?;
    let _never_read = root.reconnected().watch(watch).await?;
    let watching = try_join_all(watchers.into_iter().map(async |(mut watcher, _)| {
        loop {
            let response = watcher.next().await?;
            ensure!(!response.canceled && (server == Server::Etcd || response.encoded_len() < 4 << 20));
            if response.events.iter().flat_map(|event| &event.kv).any(|kv| kv.key == "watched/end") {
                return Ok(());
            }
        }
    }));
    let send = async |(demands, sender): (&Vec<Demand>, &Sender)| {
        let mut results = Vec::new();
        for demand in demands {
            results.push(sender.send(demand).await.context(demand.method));
        }
        results
    };
    let sending = async {
        let results = join_all(plan.iter().zip(senders.iter().cycle()).map(send)).await;
        root.set("watched/end", "").await?;
        Ok(results.into_iter().flatten().collect::<Vec<_>>())
    };
    let begun = Instant::now();
    let (results, peak) = (tokio::try_join!(sending, watching)?.0, cluster.members[0].peak_bytes()?);
    let (name, served) = (server.name(), results.iter().flatten().count());
    println!(
        "{name}: {served} of {} served in {:.0?}, with {} MiB",
        results.len(),
        begun.elapsed(),
        peak / MIB
    );
    Ok((results, peak))
}

#[tokio::test]
async fn every_request_that_etcd_serves_is_served_within_the_budget() -> Result<()> {
    let (plan, processors) = (draw(harness::seed()), std::thread::available_parallelism()?.get());
    for busy_loops in sized(vec![0], vec![0, processors]) {
        let busy = |_| Process::spawn(Command::new("sh").args(["-c", "while :; do :; done"]));
        let _busy = (0..busy_loops).map(busy).collect::<Result<Vec<_>>>()?;
        let (expected, _) = run(Server::Etcd, None, &plan).await?;
        assert!(expected.iter().flatten().count() > expected.len() / 2, "{expected:?}");
        for (memory_bytes, budget_bytes) in
            [(Some(512 * MIB), 256 * MIB), (None, 2_048 * MIB)].into_iter().take(sized(1, 2))
        {
            let (results, peak) = run(Server::Quorate, memory_bytes, &plan).await?;
            results
                .into_iter()
                .zip(&expected)
                .filter(|(_, etcd)| etcd.is_ok())
                .try_for_each(|(result, _)| result)?;
            assert!(peak < budget_bytes + OVERHEAD_BYTES, "{} MiB", peak / MIB);
        }
    }
    Ok(())
}
