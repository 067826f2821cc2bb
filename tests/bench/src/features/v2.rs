//! The features of the v2 API.

use super::{
    Feature,
    data::{ALL, Data::Tree, check_count},
    http::elements,
    store::{Cpu, Store},
};
use bytes::Bytes;
use harness::prelude::*;
use serde_json::Value;

const FILL_THREADS: usize = 8;

pub const FEATURES: &[Feature] = &[
    Tree.reads("v2-get", "single keys", |store| Box::pin(get(store, ""))),
    Tree.reads("v2-quorum", "single keys, linearizable", |store| Box::pin(get(store, "?quorum=true"))),
    Tree.reads("v2-list", "all keys, sorted", |store| Box::pin(list(store))),
    Tree.adds("v2-put", "single keys", |store| Box::pin(put(store, "/put", "", "set"))),
    Tree.adds("v2-create", "with a time to live", |store| {
        Box::pin(put(store, "/create", "?prevExist=false&ttl=86400", "create"))
    }),
    Tree.removes("v2-delete", "all keys", |store| Box::pin(delete(store))),
];

fn url(client: &Client, path: &str) -> String {
    format!("http://{client}/v2/keys{path}")
}

/// Fails unless the response reports this action.
fn parse(text: &str, action: &str) -> Result<Value> {
    let response: Value = serde_json::from_str(text)?;
    ensure!(response["action"] == action, "the response is no {action}: {response}");
    Ok(response)
}

fn read(client: &Client, path: &str) -> Result<Value> {
    parse(&client.get_page(&format!("/v2/keys{path}"))?.1, "get")
}

fn write(client: &Client, path: &str, value: &[u8], action: &str) -> Result<()> {
    let mut response = client.agent.put(url(client, path)).send_form([("value", str::from_utf8(value)?)])?;
    parse(&response.body_mut().read_to_string()?, action).map(drop)
}

/// The API has no transactions, so several clients share the syncs.
pub fn fill(client: &Client, pairs: &[(String, Bytes)]) -> Result<()> {
    let write_all = |part: &[(String, Bytes)]| {
        let client = client.reconnected();
        part.iter().try_for_each(|(key, value)| write(&client, key, value, "set"))
    };
    std::thread::scope(|scope| {
        let parts = pairs.chunks(pairs.len().div_ceil(FILL_THREADS));
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || write_all(part))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a fill does not panic"))
    })
}

async fn get(store: &Store, query: &str) -> Result<Cpu> {
    let get = async |number: usize| {
        let (key, value) = &store.drawn.pairs[number];
        let found = read(store, &format!("{key}{query}"))?;
        ensure!(found["node"]["value"] == str::from_utf8(value)?, "{key} has a wrong value");
        Ok(())
    };
    store.calls(get).await
}

async fn list(store: &Store) -> Result<Cpu> {
    let list = async || {
        let found = read(store, &format!("{}?recursive=true&sorted=true", ALL[0]))?;
        let keys = elements(&found["node"]["nodes"]).iter().map(|folder| elements(&folder["nodes"]).len());
        check_count("keys", keys.sum::<usize>(), store.drawn.pairs.len())
    };
    store.repeat(list).await
}

async fn put(store: &Store, prefix: &str, query: &str, action: &str) -> Result<Cpu> {
    let put = async |number: usize| {
        let (key, value) = &store.drawn.pairs[number];
        write(store, &format!("{prefix}{key}{query}"), value, action)
    };
    store.calls(put).await
}

async fn delete(store: &Store) -> Result<Cpu> {
    let delete = async {
        let mut response = store.agent.delete(url(store, &format!("{}?recursive=true", ALL[0]))).call()?;
        parse(&response.body_mut().read_to_string()?, "delete").map(drop)
    };
    let cpu = store.once(delete).await?;
    ensure!(store.get_page(&format!("/v2/keys{}", ALL[0]))?.0 == 404, "the deleted folder still exists");
    Ok(cpu)
}
