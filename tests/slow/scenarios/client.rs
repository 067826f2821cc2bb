//! A client with the same functions for both APIs, so that each scenario is written once.

use bytes::Bytes;
use harness::{client::Client as MemberClient, prelude::*};
use http_body_util::{BodyExt as _, Full};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::TokioExecutor,
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_web::proto::{
    etcdserverpb::compare::{CompareResult, TargetUnion},
    mvccpb::KeyValue,
};
use serde_json::Value;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use tokio::time::timeout;
use ureq::http::{Method, Request};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Api {
    V2,
    V3,
}

/// Uses one member until it does not respond, then the next. Clones share the connections.
#[derive(Clone, Debug)]
pub struct Client {
    pub api: Api,
    pub http: legacy::Client<HttpConnector, Full<Bytes>>,
    members: Arc<[MemberClient]>,
    /// Selects the current member, modulo the number of members.
    turn: Arc<AtomicUsize>,
    limit: Duration,
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Entry {
    pub key: String,
    pub value: String,
    /// Index (v2) or revision (v3) of the creation.
    pub created: i64,
    pub modified: i64,
}

/// A response of the v2 API.
#[derive(Debug)]
pub struct V2Response {
    /// `false`: the key is missing, or a condition does not hold.
    pub is_done: bool,
    pub index: i64,
    pub node: Value,
}

impl Client {
    /// `first` is the index of the first member to use.
    pub fn new(api: Api, addresses: &[String], first: usize) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        Self {
            api,
            http: legacy::Client::builder(TokioExecutor::new()).build(connector),
            members: addresses.iter().map(|address| MemberClient::new(address)).collect(),
            turn: Arc::new(first.into()),
            limit: PATIENCE,
        }
    }

    /// The same client with a shorter time limit for each attempt.
    pub fn with_limit(&self, limit: Duration) -> Self {
        Self { limit, ..self.clone() }
    }

    /// Sends a request to one member after another until it succeeds. Failed attempts may take effect, too.
    pub async fn retry<T>(&self, request: impl AsyncFn(&MemberClient) -> Result<T>) -> Result<T> {
        eventually("a member responds", async || {
            let turn = self.turn.load(Ordering::Relaxed);
            let attempt = timeout(self.limit, Box::pin(request(&self.members[turn % self.members.len()])));
            let response = attempt.await.unwrap_or_else(|elapsed| Err(elapsed.into()));
            if response.is_err() {
                // Several requests may fail at the same member.
                self.turn.fetch_max(turn + 1, Ordering::Relaxed);
            }
            response.map(Some)
        })
        .await
    }

    /// Sends a request to the v2 API.
    pub async fn v2(&self, method: Method, key: &str, fields: &[(&str, &str)]) -> Result<V2Response> {
        let encode =
            |(name, value): &(&str, &str)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        let form = fields.iter().map(encode).collect::<Vec<_>>().join("&");
        let (query, body) =
            if [Method::PUT, Method::POST].contains(&method) { ("", &*form) } else { (&*form, "") };
        let (head, body) = self
            .retry(async |member| {
                let request = Request::builder()
                    .method(&method)
                    .uri(format!("http://{member}/v2/keys/{key}?{query}"))
                    .header("content-type", "application/x-www-form-urlencoded");
                let response = self.http.request(request.body(Full::from(body.to_owned()))?).await?;
                ensure!(!response.status().is_server_error(), "the status is {}", response.status());
                let (head, body) = response.into_parts();
                Ok((head, serde_json::from_slice::<Value>(&body.collect().await?.to_bytes())?))
            })
            .await?;
        ensure!(matches!(head.status.as_u16(), 200 | 201 | 404 | 412), "{method} {key}: {body}");
        let index = head.headers["x-etcd-index"].to_str()?.parse()?;
        Ok(V2Response { is_done: head.status.is_success(), index, node: body["node"].clone() })
    }

    /// Reads a key; also returns the index of the read.
    pub async fn get(&self, key: &str) -> Result<(Option<Entry>, i64)> {
        let (mut entries, index) = self.read(key, message::range(key, "")).await?;
        Ok((entries.pop(), index))
    }

    /// Lists all entries below a directory, sorted by key; also returns the index of the read.
    pub async fn list(&self, directory: &str) -> Result<(Vec<Entry>, i64)> {
        self.read(directory, message::range(&format!("{directory}/"), &format!("{directory}0"))).await
    }

    async fn read(&self, key: &str, range: RangeRequest) -> Result<(Vec<Entry>, i64)> {
        if self.api == Api::V2 {
            let fields = ["recursive", "sorted", "quorum"].map(|name| (name, "true"));
            let response = self.v2(Method::GET, key, &fields).await?;
            return Ok((files(&response.node), response.index));
        }
        let response = self.retry(async |member| Ok(member.range(range.clone()).await?)).await?;
        Ok((
            response.kvs.into_iter().map(Entry::from).collect(),
            response.header.unwrap_or_default().revision,
        ))
    }

    /// Writes unconditionally, and returns the index of the write.
    pub async fn put(&self, key: &str, value: &str) -> Result<i64> {
        if self.api == Api::V2 {
            let response = self.v2(Method::PUT, key, &[("value", value)]).await?;
            ensure!(response.is_done, "{key} was not written");
            return Ok(response.index);
        }
        self.retry(async |member| Ok(member.set(key, value).await?)).await
    }

    /// Writes if the key has the value `old`, so that a repeated attempt has no effect.
    pub async fn swap(&self, key: &str, old: &str, value: &str) -> Result<()> {
        if self.api == Api::V2 {
            return self.v2(Method::PUT, key, &[("prevValue", old), ("value", value)]).await.map(drop);
        }
        let is_old = message::compare(key, CompareResult::Equal, TargetUnion::Value(message::bytes(old)));
        let txn =
            TxnRequest { compare: vec![is_old], ..message::all([message::op(message::put(key, value))]) };
        self.retry(async |member| Ok(member.txn(txn.clone()).await?)).await.map(drop)
    }

    /// v2: deletes an entry unless it has changed since it was read.
    pub async fn delete(&self, entry: &Entry) -> Result<bool> {
        Ok(self.v2(Method::DELETE, &entry.key, &[("prevIndex", &entry.modified.to_string())]).await?.is_done)
    }
}

/// A name that no other call returns.
pub fn unique_name() -> String {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed).to_string()
}

impl From<KeyValue> for Entry {
    fn from(kv: KeyValue) -> Self {
        let [key, value] = [kv.key, kv.value].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Self { key, value, created: kv.create_revision, modified: kv.mod_revision }
    }
}

/// Parses a node of the v2 API.
impl From<&Value> for Entry {
    fn from(node: &Value) -> Self {
        let [key, value] = ["key", "value"].map(|name| node[name].as_str().unwrap_or_default());
        let [created, modified] =
            ["createdIndex", "modifiedIndex"].map(|name| node[name].as_i64().unwrap_or_default());
        Self { key: key.trim_start_matches('/').to_owned(), value: value.to_owned(), created, modified }
    }
}

fn files(node: &Value) -> Vec<Entry> {
    match node["nodes"].as_array() {
        Some(nodes) => nodes.iter().flat_map(files).collect(),
        None => node.get("value").map(|_| node.into()).into_iter().collect(),
    }
}
