//! The features of the JSON gateway, and the pages for monitoring.

use super::{
    Feature,
    data::{
        Data::{Keys, Leases},
        TENTH, check_count, check_stored, lease,
    },
    store::{Cpu, Store},
};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use harness::prelude::*;
use serde_json::{Deserializer, Value, json};
use std::io::BufReader;

pub const FEATURES: &[Feature] = &[
    Keys.reads("json-get", "single keys", |store| Box::pin(get(store))),
    Keys.reads("json-range", "a tenth of the keys", |store| Box::pin(range(store))),
    Keys.adds("json-put", "single keys", |store| Box::pin(put(store))),
    Keys.adds("json-txn", "compare and put", |store| Box::pin(txn(store))),
    Keys.reads("json-watch", "the history of a tenth", |store| Box::pin(watch(store))),
    Leases.reads("json-lease-list", "all leases", |store| Box::pin(list_leases(store))),
    Leases.reads("json-lease-ttl", "each with its key", |store| Box::pin(time_to_live(store))),
    Keys.reads("http-metrics", "one scrape", |store| {
        Box::pin(page(store, "/metrics", "etcd_server_has_leader 1"))
    }),
    Keys.reads("http-health", "one probe", |store| Box::pin(page(store, "/health", r#""health":"true""#))),
];

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The elements of a list. The gateway omits an empty one.
pub fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Posts a request of any size, and fails if the response is an error.
pub fn post(client: &Client, path: &str, request: &Value) -> Result<Value> {
    let response: Value =
        serde_json::from_str(&std::io::read_to_string(client.open(path, &request.to_string())?)?)?;
    ensure!(response["code"].is_null(), "{path}: {response}");
    Ok(response)
}

fn put_request(store: &Store, prefix: &str, number: usize) -> Value {
    let put = store.drawn.put(prefix, number);
    json!({ "key": base64(put.key), "value": base64(put.value) })
}

async fn get(store: &Store) -> Result<Cpu> {
    let get = async |number: usize| {
        let (key, value) = &store.drawn.pairs[number];
        let response = post(store, "/v3/kv/range", &json!({ "key": base64(key) }))?;
        ensure!(response["kvs"][0]["value"] == base64(value), "{key} has a wrong value");
        Ok(())
    };
    store.calls(get).await
}

async fn range(store: &Store) -> Result<Cpu> {
    let request = json!({ "key": base64(TENTH[0]), "range_end": base64(TENTH[1]) });
    let keys = store.drawn.within(TENTH).count();
    let read =
        async || check_count("keys", elements(&post(store, "/v3/kv/range", &request)?["kvs"]).len(), keys);
    store.repeat(read).await
}

async fn put(store: &Store) -> Result<Cpu> {
    let put = async |number| post(store, "/v3/kv/put", &put_request(store, "/json-put", number)).map(drop);
    let cpu = store.calls(put).await?;
    check_stored(store, "/json-put/", store.drawn.calls).await.map(|()| cpu)
}

async fn txn(store: &Store) -> Result<Cpu> {
    let create = async |number| {
        let put = put_request(store, "/json-txn", number);
        let is_new = json!({ "key": put["key"], "target": "VERSION", "result": "EQUAL", "version": "0" });
        let txn = json!({ "compare": [is_new], "success": [{ "request_put": put }] });
        ensure!(post(store, "/v3/kv/txn", &txn)?["succeeded"] == true, "a comparison has failed");
        Ok(())
    };
    store.calls(create).await
}

async fn watch(store: &Store) -> Result<Cpu> {
    let kvs = store.range(message::range(TENTH[0], TENTH[1])).await?.kvs;
    let puts = usize::try_from(kvs.iter().map(|kv| kv.version).sum::<i64>())?;
    let create = json!({ "key": base64(TENTH[0]), "range_end": base64(TENTH[1]), "start_revision": "1" });
    let watch = async {
        let body = store.open("/v3/watch", &json!({ "create_request": create }).to_string())?;
        let (mut responses, mut events) = (Deserializer::from_reader(BufReader::new(body)).into_iter(), 0);
        while events < puts {
            let response: Value = responses.next().context("the watch has ended")??;
            events += elements(&response["result"]["events"]).len();
        }
        check_count("events", events, puts)
    };
    store.once(watch).await
}

async fn list_leases(store: &Store) -> Result<Cpu> {
    let list = async || {
        let list = post(store, "/v3/lease/leases", &json!({}))?;
        check_count("leases", elements(&list["leases"]).len(), store.drawn.calls)
    };
    store.repeat(list).await
}

async fn time_to_live(store: &Store) -> Result<Cpu> {
    let ask = async |number| {
        let found = post(store, "/v3/lease/timetolive", &json!({ "ID": lease(number), "keys": true }))?;
        check_count("keys", elements(&found["keys"]).len(), 1)
    };
    store.calls(ask).await
}

async fn page(store: &Store, path: &str, part: &str) -> Result<Cpu> {
    let get = async || {
        let (status, text) = store.get_page(path)?;
        ensure!(status == 200 && text.contains(part), "{path} has the status {status}, or lacks {part}");
        Ok(())
    };
    store.repeat(get).await
}
