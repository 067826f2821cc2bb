//! A reliable store: fast first start, steady load, and no acknowledged write lost after all members were
//! killed.

use super::{Scene, client::Api};
use harness::{load::Until, prelude::*, wait::assert_within};
use std::{collections::BTreeSet, sync::mpsc};

const CLIENTS: usize = 32;
const VALUE_BYTES: usize = 256;
const WRITES_PER_SECOND: u64 = 1_000;
/// Number of acknowledged writes before the kill, and after it.
const WRITES_AROUND_KILL: u64 = 1_000;

play!(a_new_member_accepts_a_write_over_plain_http);
async fn a_new_member_accepts_a_write_over_plain_http(scene: Scene) -> Result<()> {
    let (mut cold, began) = (scene.cluster.single("cold")?, Instant::now());
    cold.members[0].spawn()?;
    eventually("the member accepts a write", async || {
        Ok(match scene.api {
            Api::V2 => {
                cold.agent
                    .put(format!("http://{}/v2/keys/first", cold.address))
                    .send_form([("value", "1")])?
                    .status()
                    == 201
            }
            Api::V3 => cold.post("/v3/kv/put", r#"{"key":"Zmlyc3Q=","value":"MQ=="}"#)?.0 == 200,
        })
    })
    .await?;
    assert_within("a new member accepts a write", began.elapsed(), Duration::from_secs(2));
    Ok(())
}

play!(members_accept_a_steady_load);
async fn members_accept_a_steady_load(scene: Scene) -> Result<()> {
    let (clients, seconds, value) = (scene.clients(CLIENTS), sized(1, 60), "v".repeat(VALUE_BYTES));
    let put = async |client: usize, _| clients[client].put(&format!("load/{client}"), &value).await.map(drop);
    let latencies = load::run(CLIENTS, Until::Elapsed(Duration::from_secs(seconds)), put).await?;
    let second = Duration::from_secs(1);
    let pace = second.mul_f64((WRITES_PER_SECOND * seconds) as f64 / latencies.count() as f64);
    assert_within("1,000 writes are acknowledged", pace, second);
    let slow = Duration::from_secs_f64(latencies.percentile_ms(99.0) / 1e3);
    assert_within("99 % of the writes are acknowledged", slow, Duration::from_millis(100));
    Ok(())
}

play!(killing_all_members_loses_no_acknowledged_write);
async fn killing_all_members_loses_no_acknowledged_write(mut scene: Scene) -> Result<()> {
    let (clients, (sender, acknowledged)) = (scene.clients(CLIENTS), mpsc::channel());
    let load = Load::start(Pace::Clients(CLIENTS, Duration::ZERO), async move |client, number| {
        let key = format!("kept/{number}");
        clients[client].put(&key, "kept").await?;
        Ok(sender.send(key)?)
    });
    load.progress(WRITES_AROUND_KILL).await?;
    scene.cluster.kill_all()?;
    scene.cluster.start_all().await?;
    load.progress(WRITES_AROUND_KILL).await?;
    load.stop().await?.ensure_success()?;
    let found: BTreeSet<_> =
        scene.client().list("kept").await?.0.into_iter().map(|entry| entry.key).collect();
    let lost: Vec<_> = acknowledged.try_iter().filter(|key| !found.contains(key)).collect();
    assert!(lost.is_empty(), "lost: {lost:?}");
    Ok(())
}
