//! One member with five times as much data as it has memory, beside one with few keys.

use super::{Contestant, Options, Section, Session, footprint::mib, report::Large, settle};
use crate::harness::{
    client::Client,
    closed_loop::{self, Until, value},
    generator::{Connection, PUT, RANGE, TXN},
    message,
    process::Cluster,
    statistics::median,
};
use quorate_web::proto::etcdserverpb::{PutRequest, RangeRequest};
use std::{
    error::Error,
    time::{Duration, Instant},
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

pub fn run(session: &mut Session) -> Result<(), Box<dyn Error>> {
    let rounds = runs(session.options);
    if rounds == 0 {
        return Ok(());
    }
    let mut row = session.row(ID, "more data than memory", 1);
    session.alternate(&mut row, rounds, |at| measure(session, &session.contestants[at]));
    session.report.large.push(row);
    session.save()
}

fn measure(session: &Session, contestant: &Contestant) -> Result<Large, Box<dyn Error>> {
    let (few, many, memory, rounds, time) = match session.options.smoke {
        true => (100, 1_000, None, 1, Duration::from_millis(20)),
        false => (10_000, 10_000_000, Some(MEMORY_BYTES), ROUNDS, session.options.seconds),
    };
    let filled = |keys: usize| {
        let limited = contestant.start_within(1, &QUOTA, memory)?;
        let puts = |txn: usize| {
            (txn * PUTS_PER_TXN..).take(PUTS_PER_TXN).map(|number| message::op(put(number, keys)))
        };
        let write = async |connection: &Connection, txn| {
            connection.discard(TXN, &message::all(puts(txn).collect::<Vec<_>>())).await
        };
        cpu_us(session, &limited.cluster, 16, Until::Operations(keys / PUTS_PER_TXN), write)?;
        Ok::<_, Box<dyn Error>>(limited)
    };
    let (small, mut large) = (filled(few)?, filled(many)?);
    let put_us = |cluster, keys, round: usize| {
        let write = async |connection: &Connection, number| {
            connection.discard(PUT, &put(round * keys / rounds + number, keys)).await
        };
        cpu_us(session, cluster, CLIENTS, Until::Elapsed(time), write)
    };
    let mut times = Vec::new();
    for round in 0..rounds {
        times.push((put_us(&small.cluster, few, round)?, put_us(&large.cluster, many, round)?));
    }
    let of = |figure: fn(&(f64, f64)) -> f64| median(times.iter().map(figure).collect());
    let read = async |connection: &Connection, number: usize| {
        // Another stride than that of the writes, so that neighbouring reads need distant rows.
        let key = put(number * 1_009, many).key;
        connection.discard(RANGE, &RangeRequest { key, ..RangeRequest::default() }).await
    };
    let get_us = cpu_us(session, &large.cluster, CLIENTS, Until::Elapsed(time), read)?;
    let resident_mib = mib(large.cluster.members[0].resident_bytes()?);

    large.cluster.members[0].kill()?;
    let start = Instant::now();
    large.cluster.start_all()?;
    let start_s = start.elapsed().as_secs_f64();
    let count = RangeRequest { count_only: true, ..message::range("/", "0") };
    let found =
        session.runtime.block_on(Client::new(&large.cluster.members[0].client, LIMIT)?.range(count))?.count;
    if usize::try_from(found)? != many {
        return Err(format!("{found} of {many} keys are there after the restart").into());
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
fn cpu_us(
    session: &Session,
    cluster: &Cluster,
    clients: usize,
    until: Until,
    operation: impl AsyncFn(&Connection, usize) -> Result<u64, String>,
) -> Result<f64, Box<dyn Error>> {
    let before = cluster.cpu();
    let latencies = session.runtime.block_on(async {
        let connections = Connection::open_many(&cluster.addresses(), 4).await?;
        let operation = async |client: usize, number| {
            operation(&connections[client % connections.len()], number).await.map(drop)
        };
        closed_loop::run(clients, until, operation).await
    })?;
    settle(cluster, LIMIT);
    Ok((cluster.cpu() - before).as_secs_f64() * 1e6 / latencies.count() as f64)
}
