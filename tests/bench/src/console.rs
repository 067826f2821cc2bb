//! Measures the console's reads with 1,000,000 keys and 300 MB of values, alone and beside as many puts as
//! three members can take.

use crate::harness::{
    client::Client,
    closed_loop::{self, Until, value},
    generator::{Connection, PUT, TXN},
    message,
    process::{Cluster, Server},
};
use quorate_web::proto::etcdserverpb::PutRequest;
use serde_json::{Value, json};
use std::{
    error::Error,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use tokio::runtime::Runtime;

const KEYS: usize = 1_000_000;
const VALUE_BYTES: usize = 300;
const PUTS_PER_TXN: usize = 100;
/// One key and one value have this text.
const WANTED: &str = "needle";
const CLIENTS: usize = 64;
/// The load runs in turns with and without a search, because the speed of a machine drifts.
const TURNS: usize = 30;
const TURN: Duration = Duration::from_millis(600);
const LIMIT: Duration = Duration::from_secs(60);

type Failed = Box<dyn Error>;

pub fn run() -> Result<bool, Failed> {
    let cluster = Cluster::start(Server::Quorate, 3, &["--quota-backend-bytes", "17179869184"])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let connections = runtime.block_on(Connection::open_many(&cluster.addresses(), 6))?;
    let client = runtime.block_on(async { Client::new(&cluster.members[0].client, LIMIT) })?;
    let fill = async |at: usize, txn: usize| {
        let puts = (txn * PUTS_PER_TXN..).take(PUTS_PER_TXN).map(|number| message::op(object(number)));
        connections[at % connections.len()]
            .discard(TXN, &message::all(puts.collect::<Vec<_>>()))
            .await
            .map(drop)
    };
    runtime.block_on(closed_loop::run(8, Until::Operations(KEYS / PUTS_PER_TXN), fill))?;
    runtime.block_on(client.set(&format!("/objects/{WANTED}"), "key"))?;
    runtime.block_on(client.set("/objects/value", WANTED))?;

    // The prefix is `/objects/`.
    let begun = Instant::now();
    let level = call(&client, "keys", &json!({ "prefix": "L29iamVjdHMv" }))?;
    println!("one level of a folder with {} keys: {:.3} s", level["keys"], begun.elapsed().as_secs_f64());
    for (in_values, name) in [(false, "keys"), (true, "keys and values")] {
        let alone = search(&client, in_values, &AtomicBool::new(false))?.unwrap_or_default();
        let loaded =
            beside_load(&runtime, &connections, || search(&client, in_values, &AtomicBool::new(false)))?;
        println!(
            "search through {name}: {alone:.2} s alone, {:.2} s beside puts",
            loaded.unwrap_or_default()
        );
    }
    for (in_values, name) in [(false, "keys"), (true, "keys and values")] {
        let mut shares = Vec::new();
        for turn in 0..TURNS {
            let mut rates = [0.0; 2];
            for searches in [turn % 2 == 0, turn % 2 == 1] {
                rates[usize::from(searches)] =
                    rate(&runtime, &connections, searches.then_some((&client, in_values)))?;
            }
            shares.push(f64::ln(rates[1] / rates[0]));
        }
        let mean = shares.iter().sum::<f64>() / TURNS as f64;
        let error = shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>().sqrt() / TURNS as f64;
        let percent = format!("{:.1} ± {:.1} %", 100.0 * mean.exp(), 100.0 * error);
        println!("rate of puts beside a search through {name}: {percent}");
    }
    Ok(true)
}

/// Neighbouring numbers give distant keys, so the order of the keys is not that of their revisions.
fn object(number: usize) -> PutRequest {
    let key = format!("/objects/{:012}", number * 6_180_339 % KEYS);
    PutRequest { key: key.into(), value: value(number, VALUE_BYTES), ..PutRequest::default() }
}

fn call(client: &Client, endpoint: &str, request: &Value) -> Result<Value, String> {
    match client.post(&format!("/console/api/{endpoint}"), &request.to_string()) {
        Ok((200, response)) => Ok(response),
        other => Err(format!("{endpoint}: {other:?}")),
    }
}

/// Searches all keys and checks the result. Returns the seconds, or `None` if the search was stopped.
fn search(client: &Client, in_values: bool, is_stopped: &AtomicBool) -> Result<Option<f64>, String> {
    let (begun, mut cursor, mut found) = (Instant::now(), Value::Null, 0);
    while !is_stopped.load(Ordering::Relaxed) {
        let mut slice =
            call(client, "search", &json!({ "text": WANTED, "in_values": in_values, "cursor": cursor }))?;
        found += slice["matches"].as_array().map_or(0, Vec::len);
        cursor = slice["cursor"].take();
        match (cursor.is_null(), found == 1 + usize::from(in_values)) {
            (false, _) => {}
            (true, true) => return Ok(Some(begun.elapsed().as_secs_f64())),
            (true, false) => return Err(format!("the search has found {found} keys")),
        }
    }
    Ok(None)
}

/// Puts per second in one turn, with or without searches beside them.
fn rate(
    runtime: &Runtime,
    connections: &[Connection],
    searching: Option<(&Client, bool)>,
) -> Result<f64, Failed> {
    let is_stopped = AtomicBool::new(false);
    thread::scope(|scope| {
        let searcher = scope.spawn(|| {
            let Some((client, in_values)) = searching else { return Ok(()) };
            while search(client, in_values, &is_stopped)?.is_some() {}
            Ok::<_, String>(())
        });
        let rate = puts_per_second(runtime, connections, TURN);
        is_stopped.store(true, Ordering::Relaxed);
        searcher.join().map_err(|_| "the search has panicked")??;
        rate
    })
}

/// Runs `work` on another thread, and puts until it has ended.
fn beside_load<T: Send>(
    runtime: &Runtime,
    connections: &[Connection],
    work: impl FnOnce() -> Result<T, String> + Send,
) -> Result<T, Failed> {
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() {
            puts_per_second(runtime, connections, TURN / 3)?;
        }
        Ok(worker.join().map_err(|_| "the search has panicked")??)
    })
}

fn puts_per_second(runtime: &Runtime, connections: &[Connection], time: Duration) -> Result<f64, Failed> {
    let put = async |at: usize, number: usize| {
        let (key, value) = (format!("/load/{}", number % 1_000).into(), value(number, VALUE_BYTES));
        connections[at % connections.len()]
            .discard(PUT, &PutRequest { key, value, ..PutRequest::default() })
            .await
            .map(drop)
    };
    let begun = Instant::now();
    let latencies = runtime.block_on(closed_loop::run(CLIENTS, Until::Elapsed(time), put))?;
    Ok(latencies.count() as f64 / begun.elapsed().as_secs_f64())
}
