//! Measures the console's reads with 1,000,000 keys and 300 MB of values, alone and beside as many puts as
//! three members can take.

use harness::{
    load::{Writer, numbered_put, value},
    prelude::*,
};
use serde_json::{Value, json};
use tokio::time::sleep;

const KEYS: usize = 1_000_000;
const VALUE_BYTES: usize = 300;
/// One key and one value have this text.
const WANTED: &str = "needle";
const CLIENTS: usize = 64;
/// The load runs in turns with and without a search, because the speed of a machine drifts.
const TURNS: usize = 30;
const TURN: Duration = Duration::from_millis(600);

pub async fn run() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 3, &["--quota-backend-bytes", "17179869184"]).await?;
    load::fill(&cluster, KEYS, object).await?;
    cluster.set(&format!("/objects/{WANTED}"), "key").await?;
    cluster.set("/objects/value", WANTED).await?;

    // The prefix is `/objects/`.
    let begun = Instant::now();
    let level = call(&cluster, "keys", &json!({ "prefix": "L29iamVjdHMv" }))?;
    println!("one level of a folder with {} keys: {:.3} s", level["keys"], begun.elapsed().as_secs_f64());
    for (in_values, name) in [(false, "keys"), (true, "keys and values")] {
        let alone = search(&cluster, in_values, PATIENCE)?.context("the search does not end")?;
        let writer = Writer::new(&[cluster.addresses(), cluster.addresses()].concat());
        let load = Load::start(Pace::Clients(CLIENTS, Duration::ZERO), async move |client, number| {
            writer.put(&numbered_put(number, 1_000, VALUE_BYTES), client).await
        });
        let loaded = search(&cluster, in_values, PATIENCE)?.context("the search does not end")?;
        println!("search through {name}: {alone:.2} s alone, {loaded:.2} s beside puts");
        let mut shares = Vec::new();
        for turn in 0..TURNS {
            let mut rates = [0.0; 2];
            for searches in [turn % 2 == 0, turn % 2 == 1] {
                let (before, begun) = (load.successes(), Instant::now());
                while searches && search(&cluster, in_values, TURN.saturating_sub(begun.elapsed()))?.is_some()
                {
                }
                sleep(TURN.saturating_sub(begun.elapsed())).await;
                rates[usize::from(searches)] =
                    (load.successes() - before) as f64 / begun.elapsed().as_secs_f64();
            }
            shares.push(f64::ln(rates[1] / rates[0]));
        }
        load.stop().await?.ensure_success()?;
        let mean = shares.iter().sum::<f64>() / TURNS as f64;
        let error = shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>().sqrt() / TURNS as f64;
        let percent = format!("{:.1} ± {:.1} %", 100.0 * mean.exp(), 100.0 * error);
        println!("rate of puts beside a search through {name}: {percent}");
    }
    Ok(())
}

/// Neighbouring numbers give distant keys, so the order of the keys is not that of their revisions.
fn object(number: usize) -> PutRequest {
    let key = format!("/objects/{:012}", number * 6_180_339 % KEYS);
    PutRequest { key: key.into(), value: value(number, VALUE_BYTES), ..PutRequest::default() }
}

fn call(client: &Client, endpoint: &str, request: &Value) -> Result<Value> {
    match client.post(&format!("/console/api/{endpoint}"), &request.to_string()) {
        Ok((200, response)) => Ok(response),
        other => bail!("{endpoint}: {other:?}"),
    }
}

/// Searches all keys and checks the result. Returns the seconds, or `None` if `limit` has passed.
fn search(client: &Client, in_values: bool, limit: Duration) -> Result<Option<f64>> {
    let (begun, mut cursor, mut found) = (Instant::now(), Value::Null, 0);
    while begun.elapsed() < limit {
        let mut slice =
            call(client, "search", &json!({ "text": WANTED, "in_values": in_values, "cursor": cursor }))?;
        found += slice["matches"].as_array().map_or(0, Vec::len);
        cursor = slice["cursor"].take();
        match (cursor.is_null(), found == 1 + usize::from(in_values)) {
            (false, _) => {}
            (true, true) => return Ok(Some(begun.elapsed().as_secs_f64())),
            (true, false) => bail!("the search has found {found} keys"),
        }
    }
    Ok(None)
}
