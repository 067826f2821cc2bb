//! The longest pause of three members during maintenance, demanding clients and failures, while a client
//! writes at a constant rate.

mod events;

use super::{
    Contestant, Limited, Options, QUOTA, Section, Session,
    footprint::fill,
    report::{Pause, percentiles_ms},
    settle,
};
use crate::harness::{
    closed_loop::value,
    open_loop::{Load, RATE, Write, longest_gap},
    process::Cluster,
    statistics::Latencies,
};
use events::{EVENTS, Event, Scene, Store};
use quorate_web::proto::etcdserverpb::PutRequest;
use std::{
    error::Error,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

const MEMBERS: usize = 3;
const WRITTEN_KEYS: usize = 10_000;
const VALUE_BYTES: usize = 256;
const LARGE_VALUE_BYTES: usize = 64 << 10;
/// Memory of each member in the section `little-memory`.
const LITTLE_MEMORY_BYTES: u64 = 512_000_000;
const POLL: Duration = Duration::from_millis(20);
/// Time limit for each step of an event.
const STEP_LIMIT: Duration = Duration::from_secs(180);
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
    /// `None` in a smoke run, which must not need root.
    little_memory_bytes: Option<u64>,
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
                little_memory_bytes: None,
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
            little_memory_bytes: Some(LITTLE_MEMORY_BYTES),
            hold: options.event_seconds,
            margin: Duration::from_millis(500),
            write_limit: Duration::from_secs(5),
            settle_limit: Duration::from_secs(5),
        }
    }
}

pub fn ids() -> impl Iterator<Item = &'static str> {
    EVENTS.iter().map(|event| event.id)
}

/// The selected events, each with its number of runs in a round.
fn selected(options: &Options) -> impl Iterator<Item = (&'static Event, usize)> {
    let section = |event: &Event| {
        if event.store == Store::LittleMemory { Section::LittleMemory } else { Section::NeverStops }
    };
    let events = EVENTS.iter().filter(move |event| options.selects(section(event), event.id));
    events.map(|event| (event, if options.smoke { 1 } else { event.repeats }))
}

/// Number of runs of each contestant.
pub fn runs(options: &Options) -> usize {
    selected(options).map(|(_, repeats)| repeats).sum::<usize>() * options.rounds(1)
}

pub fn run(session: &mut Session) -> Result<(), Box<dyn Error>> {
    let (options, sizes) = (session.options, Sizes::of(session.options));
    session.report.never_stops =
        selected(options).map(|(event, _)| session.row(event.id, event.name, MEMBERS)).collect();
    // A worker thread closes dropped connections at once. Open ones would delay the stop of a member.
    let runtime = own_thread()?;
    for _ in 0..options.rounds(1) {
        let mut clusters: Vec<Option<Limited>> = session.contestants.iter().map(|_| None).collect();
        let mut store = None;
        for (number, (event, repeats)) in selected(options).enumerate() {
            // Filling takes a minute, so consecutive events on the same store share their clusters.
            if store.replace(event.store) != Some(event.store) {
                clusters.fill_with(|| None);
            }
            let mut row = session.report.never_stops.remove(number);
            session.alternate(&mut row, repeats, |at| {
                let prepare = || prepare(session, &runtime, &session.contestants[at], event.store, sizes);
                let mut limited = clusters[at].take().map_or_else(prepare, Ok)?;
                let pause = measure(&runtime, &mut limited.cluster, event, sizes)?;
                // Otherwise the background work of one server could disturb the next.
                limited.cluster.start_all()?;
                settle(&limited.cluster, sizes.settle_limit);
                clusters[at] = Some(limited);
                Ok(pause)
            });
            session.report.never_stops.insert(number, row);
            session.save()?;
        }
    }
    Ok(())
}

fn own_thread() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

fn prepare(
    session: &Session,
    runtime: &Runtime,
    contestant: &Contestant,
    store: Store,
    sizes: Sizes,
) -> Result<Limited, Box<dyn Error>> {
    let memory_bytes = sizes.little_memory_bytes.filter(|_| store == Store::LittleMemory);
    let limited = contestant.start_within(MEMBERS, &QUOTA, memory_bytes)?;
    let (puts, keys, value_bytes, clients) = match store {
        Store::ManyKeys => (sizes.revisions, sizes.keys, VALUE_BYTES, 1_000),
        Store::LargeValues | Store::LittleMemory => {
            (sizes.large_values, sizes.large_values, LARGE_VALUE_BYTES, 32)
        }
        Store::Empty => return Ok(limited),
    };
    session.show(&format!("{MEMBERS} x {}: writing {keys} keys of {value_bytes} B", contestant.name));
    runtime.block_on(fill(&limited.cluster, puts, clients, |number| PutRequest {
        key: format!("k/{:08}", number % keys).into(),
        value: value(number, value_bytes),
        ..PutRequest::default()
    }))?;
    settle(&limited.cluster, sizes.settle_limit);
    Ok(limited)
}

fn measure(
    runtime: &Runtime,
    cluster: &mut Cluster,
    event: &Event,
    sizes: Sizes,
) -> Result<Pause, Box<dyn Error>> {
    let mut scene = Scene { cluster, runtime, sizes };
    (event.prepare)(&mut scene)?;
    // The writer has its own thread, so that the clients of an event cannot delay it.
    let writer = own_thread()?;
    let load =
        Load::start(&writer, &scene.cluster.addresses(), WRITTEN_KEYS, VALUE_BYTES, Some(sizes.write_limit))?;
    let write_margin = || {
        let acknowledged = || load.acknowledged.load(Ordering::Relaxed);
        let (start, goal) =
            (Instant::now(), acknowledged() + (RATE as f64 * sizes.margin.as_secs_f64()) as u64);
        wait_until("writes were not acknowledged", || {
            Ok(acknowledged() >= goal && start.elapsed() >= sizes.margin)
        })
    };
    write_margin()?;
    let (term, begin) = (scene.term()?, Instant::now());
    let note = (event.run)(&mut scene)?;
    let event_s = begin.elapsed().as_secs_f64();
    write_margin()?;
    let end = Instant::now();
    load.end();
    wait_until("writes did not end", || Ok(load.pending.load(Ordering::Relaxed) == 0))?;
    let (start, writes) = load.take_writes();
    let during = || writes.iter().filter(|write| write.ended >= begin);
    let latencies: Latencies = during().map(|write| write.ended - write.due).collect();
    Ok(Pause {
        gap_ms: longest_gap(&writes, begin, end).as_secs_f64() * 1e3,
        p99_ms: latencies.percentile_ms(99.0),
        longest_ms: latencies.percentile_ms(100.0),
        percentiles_ms: percentiles_ms(&latencies),
        writes: latencies.count(),
        retried: during().filter(|write| write.is_retried).count(),
        failed: during().filter(|write| !write.is_acknowledged).count(),
        elections: scene.term()? - term,
        event_s,
        note,
        timeline: timeline(&writes, start, begin, end),
    })
}

/// Seconds since `begin`, each with the longest wait of the writes that were due then, in milliseconds.
fn timeline(writes: &[Write], start: Instant, begin: Instant, end: Instant) -> Vec<(f32, f32)> {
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

fn wait_until(
    otherwise: &str,
    mut is_done: impl FnMut() -> Result<bool, Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    while !is_done()? {
        if start.elapsed() > STEP_LIMIT {
            return Err(format!("{otherwise} within {STEP_LIMIT:?}").into());
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}
