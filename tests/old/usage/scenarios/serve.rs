//! A reliable store: fast first start, steady load, and no acknowledged write lost after all members were
//! killed.

use super::{
    BoxError, Figures, Fixture,
    client::{Api, Client, Order},
    sendable,
};
use crate::harness::process::Member;
use std::{
    collections::BTreeSet,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

const CLIENTS: usize = 32;
const VALUE_BYTES: usize = 256;
const WRITES_PER_SECOND: usize = 1_000;

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    test_first_write(fixture, figures)?;
    test_rate(fixture, figures).await?;
    test_durability(fixture, figures).await
}

/// Starts a new member and writes with curl until it responds.
fn test_first_write(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let mut member = fixture.cluster.single_member("cold").map_err(sendable)?;
    let (path, form, created) = match fixture.api {
        Api::V2 => ("v2/keys/first", ["-XPUT", "-dvalue=1"], "201"),
        Api::V3 => ("v3/kv/put", ["-XPOST", r#"-d{"key":"Zmlyc3Q=","value":"MQ=="}"#], "200"),
    };
    let began = Instant::now();
    member.start()?;
    let mut curl = Command::new("curl");
    curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}"])
        .args(form)
        .arg(format!("http://{}/{path}", member.client));
    while curl.output()?.stdout != created.as_bytes() {
        if began.elapsed() > super::LIMIT {
            return Err("a new member accepts no write".into());
        }
    }
    figures.within(
        "time from the start of a new member to its first write with curl",
        began.elapsed(),
        Duration::from_secs(2),
    );
    Ok(())
}

async fn test_rate(fixture: &Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let time = fixture.full_or_short(Duration::from_secs(60), Duration::from_secs(3));
    let (end, mut writing) = (Instant::now() + time, JoinSet::new());
    for (number, client) in fixture.clients(CLIENTS)?.into_iter().enumerate() {
        writing.spawn(async move {
            let (key, value, mut delays) = (format!("load/{number}"), "v".repeat(VALUE_BYTES), Vec::new());
            while Instant::now() < end {
                let began = Instant::now();
                client.put(&key, &value).await?;
                delays.push(began.elapsed());
            }
            Ok::<_, BoxError>(delays)
        });
    }
    let mut delays = writing.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    delays.sort_unstable();
    let rate = delays.len() / usize::try_from(time.as_secs())?;
    figures.rate("writes per second of 32 clients", rate, WRITES_PER_SECOND);
    figures.within("a write, 99th percentile", delays[delays.len() * 99 / 100], Duration::from_millis(100));
    Ok(())
}

/// Writes until stopped, each time to a new key; records the acknowledged keys.
async fn write(
    client: Client,
    number: usize,
    is_over: Arc<AtomicBool>,
    written: Arc<Mutex<BTreeSet<String>>>,
) {
    let mut count = 0;
    while !is_over.load(Ordering::Relaxed) {
        let key = format!("kept/{number}-{count}");
        if client.put(&key, "kept").await.is_ok() {
            written.lock().expect("no thread panics with the lock").insert(key);
        }
        count += 1;
    }
}

async fn test_durability(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (is_over, written) = (Arc::new(AtomicBool::new(false)), Arc::default());
    let mut writing = JoinSet::new();
    for (number, client) in fixture.clients(CLIENTS)?.into_iter().enumerate() {
        writing.spawn(write(client, number, Arc::clone(&is_over), Arc::clone(&written)));
    }
    sleep(Duration::from_secs(2)).await;
    fixture.cluster.members.iter_mut().try_for_each(Member::kill).map_err(sendable)?;
    let before = written.lock().expect("no thread panics with the lock").len();
    fixture.restart_killed()?;
    sleep(Duration::from_secs(1)).await;
    is_over.store(true, Ordering::Relaxed);
    writing.join_all().await;
    let found: BTreeSet<_> = fixture
        .client()?
        .list("kept", Order::Name)
        .await?
        .entries
        .into_iter()
        .map(|entry| entry.key)
        .collect();
    let written = written.lock().expect("no thread panics with the lock");
    figures.at_least("writes acknowledged before all members were killed", before, 1);
    figures.exactly("acknowledged writes lost", written.difference(&found).count(), 0);
    Ok(())
}
