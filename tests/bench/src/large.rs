//! One member with five times as much data as it has memory, beside one with few keys.

use super::{
    Contestant, Options, Section, Session, cpu, footprint::mib, report::Large, settle, start_after_kill,
};
use harness::{
    load::{
        Until,
        connection::{Connection, Failure, PUT, RANGE, TXN},
        value,
    },
    prelude::*,
    statistics::median,
};

pub const ID: &str = "large";
const QUOTA: [&str; 2] = ["--quota-backend-bytes", "17179869184"];
const MEMORY_BYTES: u64 = 2_000_000_000;
const VALUE_BYTES: usize = 1_000;
const PUTS_PER_TXN: usize = 100;
const CLIENTS: usize = 100;
const ROUNDS: usize = 5;
const LIMIT: Duration = Duration::from_secs(60);

/// Number of runs of each contestant.
pub fn runs(options: &Options) -> usize {
    if options.selects(Section::Large, ID) { options.rounds(1) } else { 0 }
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let rounds = runs(session.options);
    if rounds == 0 {
        return Ok(());
    }
    let mut row = session.row(ID, "more data than memory", 1);
    session.alternate(&mut row, rounds, async |at| measure(session, &session.contestants[at]).await).await;
    session.report.large.push(row);
    session.save()
}

async fn measure(session: &Session<'_>, contestant: &Contestant) -> Result<Large> {
    let (few, many, memory, rounds, time) = match session.options.smoke {
        true => (100, 1_000, None, 1, Duration::from_millis(20)),
        false => (10_000, 10_000_000, Some(MEMORY_BYTES), ROUNDS, session.options.run_time()),
    };
    let filled = async |keys: usize| {
        let limited = contestant.start_within(1, &QUOTA, memory).await?;
        let puts = |txn: usize| {
            (txn * PUTS_PER_TXN..).take(PUTS_PER_TXN).map(|number| message::op(put(number, keys)))
        };
        let write = async |connection: &Connection, txn| {
            connection.discard(TXN, &message::all(puts(txn).collect::<Vec<_>>())).await
        };
        cpu_us(&limited.cluster, 16, Until::Operations(keys / PUTS_PER_TXN), write).await?;
        anyhow::Ok(limited)
    };
    let (small, mut large) = (filled(few).await?, filled(many).await?);
    let put_us = async |cluster: &Cluster, keys, round: usize| {
        let write = async |connection: &Connection, number| {
            connection.discard(PUT, &put(round * keys / rounds + number, keys)).await
        };
        cpu_us(cluster, CLIENTS, Until::Elapsed(time), write).await
    };
    let mut times = Vec::new();
    for round in 0..rounds {
        times.push((put_us(&small.cluster, few, round).await?, put_us(&large.cluster, many, round).await?));
    }
    let of = |figure: fn(&(f64, f64)) -> f64| median(times.iter().map(figure).collect());
    let read = async |connection: &Connection, number: usize| {
        // Another stride than that of the writes, so that neighbouring reads need distant rows.
        let key = put(number * 1_009, many).key;
        connection.discard(RANGE, &RangeRequest { key, ..RangeRequest::default() }).await
    };
    let get_us = cpu_us(&large.cluster, CLIENTS, Until::Elapsed(time), read).await?;
    let resident_mib = mib(large.cluster.members[0].resident_bytes()?);

    let start_s = start_after_kill(&mut large.cluster).await?.as_secs_f64();
    let count = RangeRequest { count_only: true, ..message::range("/", "0") };
    let found = large.cluster.range(count).await?.count;
    if usize::try_from(found)? != many {
        bail!("{found} of {many} keys are there after the restart");
    }
    Ok(Large {
        small_put_us: of(|times| times.0),
        put_us: of(|times| times.1),
        put_ratio: of(|times| times.1 / times.0),
        get_us,
        resident_mib,
        start_s,
    })
}

/// A key of 32 bytes. Neighbouring numbers give distant keys, and `keys` numbers give all keys.
fn put(number: usize, keys: usize) -> PutRequest {
    /// Has no factor in common with a power of ten.
    const STRIDE: usize = 6_180_339;
    let key = format!("/registry/objects/{:014}", number * STRIDE % keys);
    PutRequest { key: key.into(), value: value(number, VALUE_BYTES), ..PutRequest::default() }
}

/// Server CPU time for one operation, in microseconds, including work after the last response.
async fn cpu_us(
    cluster: &Cluster,
    clients: usize,
    until: Until,
    operation: impl AsyncFn(&Connection, usize) -> Result<u64, Failure>,
) -> Result<f64> {
    let before = cpu(cluster);
    let connections = Connection::open_many(&cluster.addresses(), 4).await?;
    let operation = async |client: usize, number| {
        operation(&connections[client % connections.len()], number).await?;
        Ok(())
    };
    let latencies = load::run(clients, until, operation).await?;
    settle(cluster, LIMIT).await;
    Ok((cpu(cluster) - before).as_secs_f64() * 1e6 / latencies.count() as f64)
}
