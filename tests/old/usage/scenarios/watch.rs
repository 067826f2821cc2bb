//! Watches that continue on other members after failures.

use super::{
    BoxError,
    client::{Api, Client, Entry, Order, below},
};
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use quorate_web::proto::{
    etcdserverpb::{
        WatchCreateRequest, WatchRequest, WatchResponse, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
    mvccpb::event::EventType,
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};
use tokio::{sync::mpsc, time::timeout};
use tonic::{Streaming, transport::Channel};
use ureq::http::Request;

/// Time limit for opening a watch.
const OPEN_LIMIT: Duration = Duration::from_secs(2);
/// The v2 API's error code for discarded events.
const FORGOTTEN: u64 = 401;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Put(Entry),
    /// The entry was deleted or has expired.
    Deleted {
        key: String,
        index: u64,
    },
    /// Events were discarded or compacted: the state must be read again.
    HistoryLost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    One,
    Below,
}

#[derive(Debug)]
pub struct Watch {
    client: Client,
    key: String,
    scope: Scope,
    /// The first index that was not yet received.
    from: u64,
    /// v2: use a new request for every change.
    pub is_long_poll: bool,
    source: Option<Source>,
    ready: VecDeque<Change>,
}

#[derive(Debug)]
enum Source {
    V2 { body: BoxBody<Bytes, BoxError>, read: Vec<u8> },
    V3 { stream: Box<Streaming<WatchResponse>>, _requests: mpsc::Sender<WatchRequest> },
}

impl Watch {
    pub fn new(client: &Client, key: &str, scope: Scope, from: u64) -> Self {
        let (client, key) = (client.clone(), key.to_owned());
        Self { client, key, scope, from, is_long_poll: false, source: None, ready: VecDeque::new() }
    }

    /// Waits for the next change. Cancelling this future loses no change.
    pub async fn next(&mut self) -> Change {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return change;
            }
            let (turn, address, channel) = self.client.member();
            let address = address.to_owned();
            let received = match &mut self.source {
                None => match timeout(OPEN_LIMIT, self.open(&address, channel)).await {
                    Ok(Ok(Some(source))) => {
                        self.source = Some(source);
                        continue;
                    }
                    Ok(Ok(None)) => return Change::HistoryLost,
                    _ => None,
                },
                Some(Source::V2 { body, read }) => match body.frame().await {
                    Some(Ok(frame)) => {
                        read.extend(frame.into_data().unwrap_or_default());
                        Some(v2_changes(read))
                    }
                    // A long poll ends after one change.
                    None => {
                        self.source = None;
                        continue;
                    }
                    Some(Err(_)) => None,
                },
                Some(Source::V3 { stream, .. }) => match stream.message().await {
                    Ok(Some(response)) => Some(v3_changes(response)),
                    _ => None,
                },
            };
            let Some(changes) = received else {
                self.source = None;
                self.client.turn_from(turn).await;
                continue;
            };
            // A member may repeat changes that another one has sent.
            let is_new = |change: &Change| change.index().is_none_or(|index| index >= self.from);
            self.ready.extend(changes.into_iter().filter(is_new));
            self.from =
                self.ready.iter().filter_map(Change::index).max().map_or(self.from, |index| index + 1);
        }
    }

    /// Opens the watch. Returns `None` if its first events were discarded.
    async fn open(&self, address: &str, channel: Channel) -> Result<Option<Source>, BoxError> {
        let Self { key, scope, from, is_long_poll, .. } = self;
        match self.client.api() {
            Api::V2 => {
                let (recursive, stream) = (*scope == Scope::Below, !is_long_poll);
                let uri = format!(
                    "http://{address}/v2/keys/{key}\
                     ?wait=true&waitIndex={from}&recursive={recursive}&stream={stream}"
                );
                let response = self.client.http().request(Request::get(uri).body(Full::default())?).await?;
                let (status, body) =
                    (response.status(), response.into_body().map_err(BoxError::from).boxed());
                if status.is_success() {
                    return Ok(Some(Source::V2 { body, read: Vec::new() }));
                }
                let error: Value = serde_json::from_slice(&body.collect().await?.to_bytes())?;
                if error["errorCode"] == FORGOTTEN {
                    Ok(None)
                } else {
                    Err(format!("watching {key} failed: {error}").into())
                }
            }
            Api::V3 => {
                let range = if *scope == Scope::Below { below(key) } else { Default::default() };
                let key = if *scope == Scope::Below { range.key } else { key.clone().into() };
                let create = WatchCreateRequest {
                    key,
                    range_end: range.range_end,
                    start_revision: i64::try_from(*from)?,
                    ..Default::default()
                };
                let (requests, queue) = mpsc::channel(1);
                requests
                    .try_send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
                let queue = stream::unfold(queue, async |mut queue| {
                    queue.recv().await.map(|request| (request, queue))
                });
                let mut stream = Box::new(WatchClient::new(channel).watch(queue).await?.into_inner());
                match stream.message().await? {
                    Some(response) if response.compact_revision > 0 => Ok(None),
                    Some(response) if response.created => {
                        Ok(Some(Source::V3 { stream, _requests: requests }))
                    }
                    other => Err(format!("watching {} failed: {other:?}", self.key).into()),
                }
            }
        }
    }
}

impl Change {
    fn index(&self) -> Option<u64> {
        match self {
            Self::Put(entry) => Some(entry.modified),
            Self::Deleted { index, .. } => Some(*index),
            Self::HistoryLost => None,
        }
    }
}

/// Removes and parses the complete lines of a v2 stream.
fn v2_changes(read: &mut Vec<u8>) -> Vec<Change> {
    let end = read.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    let whole: Vec<u8> = read.drain(..end).collect();
    let received =
        whole.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Value>(line).ok());
    let change = |received: Value| {
        let entry = Entry::from(&received["node"]);
        let is_deleted =
            matches!(received["action"].as_str(), Some("delete" | "expire" | "compareAndDelete"));
        if is_deleted {
            Change::Deleted { key: entry.key, index: entry.modified }
        } else {
            Change::Put(entry)
        }
    };
    received.map(change).collect()
}

fn v3_changes(response: WatchResponse) -> Vec<Change> {
    if response.compact_revision > 0 {
        return vec![Change::HistoryLost];
    }
    let received = response.events.into_iter().filter_map(|event| {
        let (is_deleted, entry) = (event.r#type() == EventType::Delete, Entry::from(event.kv?));
        Some(if is_deleted {
            Change::Deleted { key: entry.key, index: entry.modified }
        } else {
            Change::Put(entry)
        })
    });
    received.collect()
}

/// Reports all additions and removals in a directory, until dropped.
pub async fn follow(
    client: &Client,
    directory: &str,
    mut report: impl FnMut(Result<&Entry, &str>),
) -> Result<(), BoxError> {
    let mut known = BTreeMap::new();
    loop {
        let listing = client.list(directory, Order::Name).await?;
        let found: BTreeMap<_, _> =
            listing.entries.into_iter().map(|entry| (entry.key.clone(), entry)).collect();
        known.keys().filter(|key| !found.contains_key(*key)).for_each(|key: &String| report(Err(key)));
        found
            .values()
            .filter(|entry| known.get(&entry.key).is_none_or(|known: &Entry| known.value != entry.value))
            .for_each(|entry| report(Ok(entry)));
        known = found;
        let mut watch = Watch::new(client, directory, Scope::Below, listing.index + 1);
        loop {
            match watch.next().await {
                Change::Put(entry) => {
                    report(Ok(&entry));
                    known.insert(entry.key.clone(), entry);
                }
                Change::Deleted { key, .. } => {
                    if known.remove(&key).is_some() {
                        report(Err(&key));
                    }
                }
                Change::HistoryLost => break,
            }
        }
    }
}

/// Waits until a key exists or does not exist. At `from`, the opposite was true.
pub async fn until(client: &Client, key: &str, is_there: bool, from: u64) {
    let mut watch = Watch::new(client, key, Scope::One, from);
    loop {
        match watch.next().await {
            Change::Put(_) if is_there => return,
            Change::Deleted { .. } if !is_there => return,
            Change::HistoryLost => match client.get(key).await {
                Ok((found, _)) if found.is_some() == is_there => return,
                Ok((_, index)) => watch = Watch::new(client, key, Scope::One, index + 1),
                Err(_) => {}
            },
            _ => {}
        }
    }
}
