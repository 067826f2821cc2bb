//! The endpoints of the web console, which etcd lacks.

use super::{
    Feature,
    data::{
        ALL,
        Data::{Keys, Leases, Users},
        FOLDERS, check_count, user,
    },
    http::{base64, post},
    store::{Cpu, Store},
};
use harness::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const FEATURES: &[Feature] = &[
    Keys.reads("console-folders", "one level", |store| Box::pin(folders(store))).not_in_etcd(),
    Keys.reads("console-keys", "all keys in pages", |store| Box::pin(keys(store))).not_in_etcd(),
    Keys.reads("console-history", "of single keys", |store| Box::pin(history(store))).not_in_etcd(),
    Keys.reads("console-past", "one level, earlier", |store| Box::pin(past(store))).not_in_etcd(),
    Keys.reads("console-deletions", "in all keys", |store| Box::pin(deletions(store))).not_in_etcd(),
    Keys.reads("console-search-keys", "one match", |store| Box::pin(search(store, false))).not_in_etcd(),
    Keys.reads("console-search-values", "one match", |store| Box::pin(search(store, true))).not_in_etcd(),
    Keys.reads("console-cluster", "one call", |store| Box::pin(has(store, "cluster", "members")))
        .not_in_etcd(),
    Keys.reads("console-timeline", "one call", |store| Box::pin(has(store, "timeline", "members")))
        .not_in_etcd(),
    Keys.reads("console-charts", "one call", |store| Box::pin(has(store, "charts", "members"))).not_in_etcd(),
    Keys.reads("console-bundle", "one call", |store| Box::pin(has(store, "bundle", "members"))).not_in_etcd(),
    Keys.reads("console-top", "one call", |store| Box::pin(has(store, "top", "prefixes"))).not_in_etcd(),
    Keys.reads("console-requests", "one call", |store| Box::pin(has(store, "requests", "clients")))
        .not_in_etcd(),
    Leases.reads("console-locks", "one call", |store| Box::pin(has(store, "locks", "locks"))).not_in_etcd(),
    Leases.reads("console-leases", "all in pages", |store| Box::pin(leases(store))).not_in_etcd(),
    Users.reads("console-users", "all users and roles", |store| Box::pin(users(store))).not_in_etcd(),
    Users.reads("console-access", "of each user", |store| Box::pin(access(store))).not_in_etcd(),
];

fn call(store: &Store, endpoint: &str, request: &Value) -> Result<Value> {
    post(store, &format!("/console/api/{endpoint}"), request)
}

/// The elements of a list on all pages.
fn pages(store: &Store, endpoint: &str, mut request: Value, list: &str) -> Result<Vec<Value>> {
    let (next, from) = if endpoint == "search" { ("cursor", "cursor") } else { ("next", "from") };
    let mut all = Vec::new();
    loop {
        let mut page = call(store, endpoint, &request)?;
        all.append(page[list].as_array_mut().with_context(|| format!("{endpoint} has no list {list}"))?);
        if page[next].is_null() {
            return Ok(all);
        }
        request[from] = page[next].take();
    }
}

/// Measures a list whose parts together must count this number of keys.
async fn counts_keys(store: &Store, endpoint: &str, request: Value, list: &str, keys: usize) -> Result<Cpu> {
    let read = async || {
        let parts = pages(store, endpoint, request.clone(), list)?;
        check_count("keys", parts.iter().filter_map(|part| part["keys"].as_u64()).sum::<u64>(), keys)
    };
    store.repeat(read).await
}

/// Measures a list that must have this length.
async fn lists(store: &Store, endpoint: &str, request: Value, list: &str, length: usize) -> Result<Cpu> {
    store
        .repeat(async || check_count(list, pages(store, endpoint, request.clone(), list)?.len(), length))
        .await
}

/// Measures an endpoint whose list depends on the moment, and not on the drawn data.
async fn has(store: &Store, endpoint: &str, list: &str) -> Result<Cpu> {
    store.repeat(async || pages(store, endpoint, json!({}), list).map(drop)).await
}

async fn folders(store: &Store) -> Result<Cpu> {
    lists(store, "keys", json!({ "prefix": base64(ALL[0]) }), "children", FOLDERS).await
}

async fn keys(store: &Store) -> Result<Cpu> {
    let request = json!({ "prefix": base64(ALL[0]), "flat": true });
    lists(store, "keys", request, "children", store.drawn.pairs.len()).await
}

async fn history(store: &Store) -> Result<Cpu> {
    let read = async |number: usize| {
        let request = json!({ "key": base64(&store.drawn.pairs[number].0) });
        check_count("changes", pages(store, "history", request, "changes")?.len(), 2)
    };
    store.calls(read).await
}

async fn past(store: &Store) -> Result<Cpu> {
    let request = json!({ "prefix": base64(ALL[0]), "revision": store.drawn.old_revision });
    counts_keys(store, "past", request, "children", store.drawn.pairs.len()).await
}

async fn deletions(store: &Store) -> Result<Cpu> {
    counts_keys(store, "deletions", json!({}), "deletions", store.drawn.calls).await
}

async fn search(store: &Store, in_values: bool) -> Result<Cpu> {
    let key = &store.drawn.pairs[0].0;
    let search = async || {
        let matches = pages(store, "search", json!({ "text": key, "in_values": in_values }), "matches")?;
        // A search may find a key twice.
        let keys: BTreeSet<_> = matches.iter().map(|found| found["key"].as_str()).collect();
        ensure!(keys.into_iter().eq([Some(&*base64(key))]), "the search for {key} has found {matches:?}");
        Ok(())
    };
    store.repeat(search).await
}

async fn leases(store: &Store) -> Result<Cpu> {
    lists(store, "leases", json!({}), "leases", store.drawn.calls).await
}

async fn users(store: &Store) -> Result<Cpu> {
    lists(store, "users", json!({}), "users", store.drawn.users).await
}

async fn access(store: &Store) -> Result<Cpu> {
    let ask = async |number: usize| {
        let request = json!({ "user": user(number), "key": base64(&store.drawn.pairs[number].0) });
        let found = call(store, "access", &request)?;
        ensure!(found["write"]["role"] == user(number), "{request} is not allowed: {found}");
        Ok(())
    };
    store.each(store.drawn.users, ask).await
}
