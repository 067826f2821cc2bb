//! One member with five times as much data as it has memory, beside one with few keys.

use crate::{
    report::{Label, Measure, Row, View},
    servers::{Contestant, Kept, Limited, cpu, mib, settle, start_after_kill},
    session::Session,
};
use harness::{
    load::{
        Until,
        connection::{Connection, Failure, PUT, RANGE, TXN},
        value,
    },
    prelude::*,
};

const QUOTA: [&str; 2] = ["--quota-backend-bytes", "17179869184"];
const MEMORY_BYTES: u64 = 2_000_000_000;
const VALUE_BYTES: usize = 1_000;
const PUTS_PER_TXN: usize = 100;
const CLIENTS: usize = 100;
const ROUNDS: usize = 100;
/// The duration of each load in a round, without `--seconds`.
const RUN_TIME: Duration = Duration::from_millis(300);
const LIMIT: Duration = Duration::from_secs(60);

/// The contestants keep their members and take short turns, because the speed of a machine changes during a fill.
pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, rounds) = (session.options, session.options.rounds(ROUNDS));
    let (few, many, memory, time) = match options.smoke {
        true => (100, 1_000, None, Duration::from_millis(20)),
        false => (10_000, 10_000_000, Some(MEMORY_BYTES), options.seconds.unwrap_or(RUN_TIME)),
    };
    let mut stores = Kept::new();
    let run = async |(done, small, large): &mut (usize, Store, Store)| {
        let first = |store: &Store| *done * (store.keys / rounds);
        let small_us = small.put_us(first(small), time).await?;
        let large_us = large.put_us(first(large), time).await?;
        let mut measures = vec![
            Measure::new("CPU of a put with 10,000 keys, µs", small_us),
            Measure::new("CPU of a put with 10,000,000 keys, µs", large_us),
            Measure::new("ratio of these two", large_us / small_us),
            Measure::new("CPU of a get from the disk, µs", large.get_us(first(large), time).await?),
            Measure::new("resident memory, MiB", mib(large.member.cluster.members[0].resident_bytes()?)),
        ];
        *done += 1;
        if *done == rounds {
            measures.push(Measure::new("start after kill -9, s", large.restart().await?.as_secs_f64()));
        }
        Ok(measures)
    };
    let turn = async |contestant: &Contestant| {
        let fill = async |keys| Store::fill(contestant, keys, memory).await;
        stores.run(contestant, async || Ok((0, fill(few).await?, fill(many).await?)), &run).await
    };
    session.single_row("more data than memory", 1, ROUNDS, turn).await
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "One member with 2 GB of memory, and 10,000,000 keys of 32 B with values of 1 KB. The puts of \
        100 clients replace keys all over the store.";
    View::of_measures("More data than memory", explanation, rows, Label::Measure)
}

/// One member with this number of keys.
struct Store {
    member: Limited,
    keys: usize,
}

impl Store {
    async fn fill(contestant: &Contestant, keys: usize, memory_bytes: Option<u64>) -> Result<Self> {
        let member = Limited::start(contestant.prepare(1, &QUOTA)?, memory_bytes).await?;
        let puts = |txn: usize| {
            (txn * PUTS_PER_TXN..).take(PUTS_PER_TXN).map(|number| message::op(put(number, keys)))
        };
        let write = async |connection: &Connection, txn| {
            connection.discard(TXN, &message::all(puts(txn).collect::<Vec<_>>())).await
        };
        cpu_us(&member.cluster, 16, Until::Operations(keys / PUTS_PER_TXN), write).await?;
        Ok(Self { member, keys })
    }

    async fn put_us(&self, first: usize, time: Duration) -> Result<f64> {
        let write = async |connection: &Connection, number: usize| {
            connection.discard(PUT, &put(first + number, self.keys)).await
        };
        cpu_us(&self.member.cluster, CLIENTS, Until::Elapsed(time), write).await
    }

    async fn get_us(&self, first: usize, time: Duration) -> Result<f64> {
        let read = async |connection: &Connection, number: usize| {
            // The rows are in the order of their numbers. Near ones would be read ahead by the kernel.
            let key = put(scatter(first + number, self.keys), self.keys).key;
            connection.discard(RANGE, &RangeRequest { key, ..RangeRequest::default() }).await
        };
        cpu_us(&self.member.cluster, CLIENTS, Until::Elapsed(time), read).await
    }

    /// Returns the duration of a start after `kill -9`. Fails if a key is lost.
    async fn restart(&mut self) -> Result<Duration> {
        let time = start_after_kill(&mut self.member.cluster).await?;
        let count = RangeRequest { count_only: true, ..message::range("/", "0") };
        let (found, keys) = (self.member.cluster.range(count).await?.count, self.keys);
        ensure!(usize::try_from(found)? == keys, "{found} of {keys} keys are there after the restart");
        Ok(time)
    }
}

/// Neighbouring numbers give distant results, and `keys` numbers give all results below `keys`.
const fn scatter(number: usize, keys: usize) -> usize {
    /// Has no factor in common with a power of ten.
    const STRIDE: usize = 6_180_339;
    number * STRIDE % keys
}

/// A put with a key of 32 bytes.
fn put(number: usize, keys: usize) -> PutRequest {
    let key = format!("/registry/objects/{:014}", scatter(number, keys));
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
