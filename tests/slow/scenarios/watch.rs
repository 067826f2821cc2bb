//! Watches that continue on other members after failures.

use super::client::{Api, Client, Entry};
use bytes::Bytes;
use harness::{prelude::*, watcher::Watcher};
use http_body_util::{BodyExt as _, combinators::BoxBody};
use quorate_web::proto::mvccpb::{Event, event::EventType};
use serde_json::Value;
use std::collections::{BTreeSet, VecDeque};

/// The v2 API's error code for discarded events.
const FORGOTTEN: u64 = 401;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    Put(Entry),
    /// The entry was deleted or has expired.
    Deleted(Entry),
    /// Events were discarded: the state must be read again.
    HistoryLost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Key,
    /// One key. The v2 API gets a new request for every change, as from curl.
    LongPoll,
    Directory,
}

/// Passes on every event that a member sends, so that a repeated event is noticed.
pub struct Watch<'a> {
    client: &'a Client,
    key: &'a str,
    scope: Scope,
    /// The first index that was not yet received.
    from: i64,
    source: Source,
    ready: VecDeque<Change>,
}

enum Source {
    /// The body, and the start of its next line.
    V2(BoxBody<Bytes, anyhow::Error>, Vec<u8>),
    V3(Box<Watcher>),
    Forgotten,
}

impl<'a> Watch<'a> {
    /// Returns once a member has accepted the watch.
    pub async fn open(client: &'a Client, key: &'a str, scope: Scope, from: i64) -> Result<Self> {
        let source = client.retry(async |member| {
            if client.api == Api::V3 {
                let keys = match scope {
                    Scope::Directory => message::watch(&format!("{key}/"), &format!("{key}0")),
                    _ => message::watch(key, ""),
                };
                let (watcher, _) = member.watch(WatchCreateRequest { start_revision: from, ..keys }).await?;
                return Ok(Source::V3(Box::new(watcher)));
            }
            let (recursive, stream) = (scope == Scope::Directory, scope != Scope::LongPoll);
            let query = format!("wait=true&waitIndex={from}&recursive={recursive}&stream={stream}");
            let response = client.http.get(format!("http://{member}/v2/keys/{key}?{query}").parse()?).await?;
            if response.status().is_success() {
                return Ok(Source::V2(response.into_body().map_err(Into::into).boxed(), Vec::new()));
            }
            let error: Value = serde_json::from_slice(&response.into_body().collect().await?.to_bytes())?;
            ensure!(error["errorCode"] == FORGOTTEN, "watching {key} failed: {error}");
            Ok(Source::Forgotten)
        });
        Ok(Self { client, key, scope, from, source: source.await?, ready: VecDeque::new() })
    }

    pub async fn next(&mut self) -> Result<Change> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                if let Change::Put(entry) | Change::Deleted(entry) = &change {
                    self.from = entry.modified + 1;
                }
                return Ok(change);
            }
            match self.source.read().await {
                Some(changes) => self.ready.extend(changes),
                None => *self = Self::open(self.client, self.key, self.scope, self.from).await?,
            }
        }
    }
}

impl Source {
    /// `None`: a long poll has ended, or the member has failed.
    async fn read(&mut self) -> Option<Vec<Change>> {
        match self {
            Self::V2(body, read) => {
                read.extend(body.frame().await?.ok()?.into_data().unwrap_or_default());
                let end = read.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                let lines: Vec<u8> = read.drain(..end).collect();
                serde_json::Deserializer::from_slice(&lines)
                    .into_iter()
                    .map(|line| line.ok().map(v2_change))
                    .collect()
            }
            Self::V3(watcher) => Some(watcher.next().await.ok()?.events.into_iter().map(v3_change).collect()),
            Self::Forgotten => Some(vec![Change::HistoryLost]),
        }
    }
}

fn v2_change(event: Value) -> Change {
    match event["action"].as_str() {
        Some("delete" | "expire" | "compareAndDelete") => Change::Deleted(Entry::from(&event["node"])),
        Some(_) => Change::Put(Entry::from(&event["node"])),
        None => Change::HistoryLost,
    }
}

fn v3_change(event: Event) -> Change {
    let change = if event.r#type() == EventType::Delete { Change::Deleted } else { Change::Put };
    change(event.kv.unwrap_or_default().into())
}

/// Reports each key of a directory that appears (`true`) or disappears (`false`), until dropped.
pub async fn follow(client: &Client, directory: &str, mut report: impl FnMut(&str, bool)) -> Result<()> {
    let mut known = BTreeSet::new();
    loop {
        let (entries, index) = client.list(directory).await?;
        let found: BTreeSet<_> = entries.into_iter().map(|entry| entry.key).collect();
        known.symmetric_difference(&found).for_each(|key| report(key, found.contains(key)));
        known = found;
        let mut watch = Watch::open(client, directory, Scope::Directory, index + 1).await?;
        loop {
            match watch.next().await? {
                Change::Put(entry) => {
                    report(&entry.key, true);
                    known.insert(entry.key);
                }
                Change::Deleted(entry) => {
                    report(&entry.key, false);
                    known.remove(&entry.key);
                }
                Change::HistoryLost => break,
            }
        }
    }
}

/// Waits until a key is created or deleted. At `index`, it was in the opposite state.
pub async fn toggled(client: &Client, key: &str, was_there: bool, index: i64) -> Result<()> {
    let mut watch = Watch::open(client, key, Scope::Key, index + 1).await?;
    loop {
        let is_there = match watch.next().await? {
            Change::Put(_) => true,
            Change::Deleted(_) => false,
            Change::HistoryLost => {
                let (found, index) = client.get(key).await?;
                watch = Watch::open(client, key, Scope::Key, index + 1).await?;
                found.is_some()
            }
        };
        if is_there != was_there {
            return Ok(());
        }
    }
}
