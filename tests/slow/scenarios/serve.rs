//! A reliable store: fast first start, many writers, and no acknowledged write lost after all members were
//! killed.

use super::{Scene, client::Api};
use harness::{load::Until, prelude::*, wait::assert_within};
use std::{collections::BTreeSet, sync::mpsc};

const CLIENTS: usize = 32;
const VALUE_BYTES: usize = 256;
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

play!(members_store_each_write_of_many_clients);
async fn members_store_each_write_of_many_clients(scene: Scene) -> Result<()> {
    let clients = scene.clients(CLIENTS);
    let value = "v".repeat(VALUE_BYTES);
    let writes = sized(1_000, 10_000);
    let put =
        async |client: usize, number| clients[client].put(&format!("load/{number}"), &value).await.map(drop);
    load::run(CLIENTS, Until::Operations(writes), put).await?;
    let (stored, _) = scene.client().list("load").await?;
    assert_eq!(stored.iter().filter(|entry| entry.value == value).count(), writes);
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
