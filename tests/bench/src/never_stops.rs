//! The longest pause of three members during maintenance, demanding clients and failures, while a client
//! writes at a constant rate.

mod events;
pub mod table;

use crate::{
    Options,
    report::percentiles_ms,
    servers::{Contestant, Kept, QUOTA, fill, settle},
    session::Session,
};
use events::{EVENTS, Event, Store, grant_leases};
use harness::{
    load::{Operation, Writer, numbered_put, value},
    prelude::*,
    statistics::Latencies,
};
use table::Pause;

const MEMBERS: usize = 3;
/// Number of writes per second.
const RATE: u32 = 2_000;
const WRITTEN_KEYS: usize = 10_000;
const VALUE_BYTES: usize = 256;
const LARGE_VALUE_BYTES: usize = 64 << 10;
/// Number of points in the plot of an event.
const TIMELINE_POINTS: u32 = 200;

#[derive(Clone, Copy, Debug)]
struct Sizes {
    keys: usize,
    revisions: usize,
    stalled_streams: usize,
    large_values: usize,
    readers: usize,
    leases: usize,
    /// Duration of an event that has no end of its own.
    hold: Duration,
    /// Duration of the writes before and after an event.
    margin: Duration,
    /// Time limit of a write with its retries; in full runs that of etcdctl.
    write_limit: Duration,
    settle_limit: Duration,
}

impl Sizes {
    fn of(options: &Options) -> Self {
        if options.smoke {
            return Self {
                keys: 400,
                revisions: 500,
                stalled_streams: 2,
                large_values: 16,
                readers: 2,
                leases: 100,
                hold: Duration::from_millis(50),
                margin: Duration::from_millis(20),
                write_limit: Duration::from_millis(500),
                settle_limit: Duration::ZERO,
            };
        }
        Self {
            keys: 400_000,
            revisions: 500_000,
            stalled_streams: 200,
            large_values: (1 << 30) / LARGE_VALUE_BYTES,
            readers: 50,
            leases: 100_000,
            hold: options.event_seconds,
            margin: Duration::from_millis(500),
            write_limit: Duration::from_secs(5),
            settle_limit: Duration::from_secs(5),
        }
    }
}

pub fn ids() -> Vec<&'static str> {
    EVENTS.iter().map(|event| event.id).collect()
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, sizes) = (session.options, Sizes::of(session.options));
    let events: Vec<_> = EVENTS.iter().filter(|event| options.selects(event.id)).collect();
    let repeats = |event: &Event| if options.smoke { 1 } else { event.repeats };
    session.expect(events.iter().map(|event| repeats(event)).sum::<usize>() * options.rounds(1));
    let mut rows: Vec<_> = events.iter().map(|event| session.row(event.id, event.name, MEMBERS)).collect();
    for _ in 0..options.rounds(1) {
        let (mut clusters, mut store) = (Kept::new(), None);
        for (event, row) in events.iter().zip(&mut rows) {
            // Filling takes a minute, so consecutive events on the same store share their clusters.
            if store.replace(event.store) != Some(event.store) {
                clusters = Kept::new();
            }
            let run = async |cluster: &mut Cluster| {
                crate::disk::wait_until_quiet(session).await?;
                let pause = measure(cluster, event, sizes).await?;
                // Otherwise the background work of one server could disturb the next.
                cluster.start_all().await?;
                settle(cluster, sizes.settle_limit).await;
                Ok(pause)
            };
            let turn = async |contestant: &Contestant| {
                let prepare = async || prepare(session, contestant, event.store, sizes).await;
                clusters.run(contestant, prepare, &run).await
            };
            session.alternate(row, repeats(event), turn).await;
            session.save(std::slice::from_ref(row))?;
        }
    }
    Ok(())
}

async fn prepare(
    session: &Session<'_>,
    contestant: &Contestant,
    store: Store,
    sizes: Sizes,
) -> Result<Cluster> {
    let cluster = contestant.start(MEMBERS, &QUOTA).await?;
    let (puts, keys, value_bytes, clients) = match store {
        Store::ManyKeys => (sizes.revisions, sizes.keys, VALUE_BYTES, 1_000),
        Store::LargeValues => (sizes.large_values, sizes.large_values, LARGE_VALUE_BYTES, 32),
        Store::Leases => return Ok(cluster),
    };
    session.show(&format!("{MEMBERS} x {}: writing {keys} keys of {value_bytes} B", contestant.name));
    fill(&cluster, puts, clients, |number| PutRequest {
        key: format!("k/{:08}", number % keys).into(),
        value: value(number, value_bytes),
        ..PutRequest::default()
    })
    .await?;
    settle(&cluster, sizes.settle_limit).await;
    Ok(cluster)
}

async fn measure(cluster: &mut Cluster, event: &Event, sizes: Sizes) -> Result<Pause> {
    if event.store == Store::Leases {
        grant_leases(cluster, sizes).await?;
    }
    let writer = Writer::new(&cluster.addresses());
    let sender = writer.clone();
    let load = Load::start(Pace::PerSecond(RATE), async move |_, number| {
        sender.put_retrying(&numbered_put(number, WRITTEN_KEYS, VALUE_BYTES), number, sizes.write_limit).await
    });
    let write_margin = async || {
        let writes = (f64::from(RATE) * sizes.margin.as_secs_f64()) as u64;
        tokio::join!(load.progress(writes), tokio::time::sleep(sizes.margin)).0
    };
    write_margin().await?;
    let (first_term, begin, retried) = (cluster.term().await?, Instant::now(), writer.retried());
    let note = (event.run)(cluster, sizes).await?;
    let event_s = begin.elapsed().as_secs_f64();
    write_margin().await?;
    let end = Instant::now();
    let tally = load.stop().await?;
    let (start, writes) = (tally.from, &tally.operations);
    let during = || writes.iter().filter(|write| write.ended >= begin);
    let latencies: Latencies = during().map(|write| write.ended - write.due).collect();
    Ok(Pause {
        gap_ms: tally.longest_gap_between(begin, end).as_secs_f64() * 1e3,
        p99_ms: latencies.percentile_ms(99.0),
        longest_ms: latencies.percentile_ms(100.0),
        percentiles_ms: percentiles_ms(&latencies),
        writes: latencies.count(),
        retried: usize::try_from(writer.retried() - retried)?,
        failed: during().filter(|write| !write.is_ok).count(),
        elections: cluster.term().await? - first_term,
        event_s,
        note,
        timeline: timeline(writes, start, begin, end),
    })
}

/// Seconds since `begin`, each with the longest wait of the writes that were due then, in milliseconds.
fn timeline(writes: &[Operation], start: Instant, begin: Instant, end: Instant) -> Vec<(f32, f32)> {
    let step = (end - start) / TIMELINE_POINTS;
    let mut longest = vec![None; TIMELINE_POINTS as usize];
    for write in writes {
        if let Some(wait) = longest.get_mut((write.due - start).div_duration_f64(step) as usize) {
            *wait = Some(write.ended - write.due).max(*wait);
        }
    }
    let second = |point: u32| (step * point).as_secs_f32() - (begin - start).as_secs_f32();
    (0..).zip(longest).filter_map(|(point, wait)| Some((second(point), wait?.as_secs_f32() * 1e3))).collect()
}
