//! Counts the instructions of a put with valgrind, without quotas and with 1,000 of them.

use crate::callgrind::Counted;
use harness::{
    load::{Until, value},
    prelude::*,
};
use quorate_web::proto::quoratepb::{Quota, quotas_client::QuotasClient};

const QUOTAS: usize = 1_000;
const KEYS_PER_QUOTA: usize = 2;
const VALUE_BYTES: usize = 256;
/// With one client, each put has a batch of its own. With many, the batches share their fixed costs.
const LOADS: [(usize, usize); 2] = [(1, 300), (64, 2_000)];

pub async fn run() -> Result<()> {
    let without = instructions(0).await?;
    eprintln!("without quotas: {without:.0?}");
    let with = instructions(QUOTAS).await?;
    println!("| clients | instructions of a put | with {QUOTAS} quotas | more |\n|---|---|---|---|");
    for (((clients, _), without), with) in LOADS.into_iter().zip(without).zip(with) {
        println!("| {clients} | {without:.0} | {with:.0} | {:.1} % |", 100.0 * (with / without - 1.0));
    }
    Ok(())
}

/// The instructions of all threads of one member for each put, under each load. Each quota has all three limits, and
/// successive puts have different quotas.
async fn instructions(quotas: usize) -> Result<Vec<f64>> {
    let counted = Counted::start().await?;
    let cluster = &counted.cluster;
    for team in 0..quotas {
        let quota = Quota {
            prefix: format!("/teams/{team:04}/").into(),
            max_bytes: Some(100 << 20),
            max_keys: Some(10_000),
            max_written_bytes: Some(10 << 20),
            period_seconds: 60,
        };
        let set = async || Ok(Some(QuotasClient::new(cluster.channel()).set(quota.clone()).await?));
        eventually("the member takes a quota", set).await?;
    }
    let put = |number: usize| {
        let key = format!("/teams/{:04}/key-{}", number * 617 % QUOTAS, number / QUOTAS % KEYS_PER_QUOTA);
        PutRequest { value: value(number, VALUE_BYTES), ..message::put(&key, "") }
    };
    load::fill(cluster, QUOTAS * KEYS_PER_QUOTA, put).await?;
    let mut results = Vec::new();
    for (clients, puts) in LOADS {
        let put = async |_, number| Ok(cluster.put(put(number)).await.map(drop)?);
        let load = async { Ok(load::run(clients, Until::Operations(puts), put).await?.count()) };
        results.push(counted.each(load).await?.instructions);
    }
    Ok(results)
}
