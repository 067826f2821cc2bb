//! The clients of a [`super::History`]. Each records all its operations.

use super::{recorder::Recorder, wire, witness};
use crate::{client::Client, message, random::Random, wait::eventually};
use anyhow::Result;
use quorate_checker::history::{
    ClientId, Compare, DeleteRange, Delivery, Keys, OpId, Outcome, Put, Range, Relation, Request, Response,
    Target, Txn, Watch,
};
use quorate_web::proto::etcdserverpb::WatchCreateRequest;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

const KEYS: u64 = 64;
/// After this time, a client abandons an operation and records its outcome as unknown.
const OPERATION_LIMIT: Duration = Duration::from_secs(5);
/// Probers time out sooner, to measure the end of an outage while other clients still wait for a dead member.
const PROBE_LIMIT: Duration = Duration::from_millis(200);
/// Pause of a client after a failed operation.
const BACKOFF: Duration = Duration::from_millis(100);
const COMPACTION_PERIOD: Duration = Duration::from_secs(2);
/// Number of recent revisions that compactions keep.
const COMPACTION_KEEPS: i64 = 500;

/// The operations that a client sends.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    Writer,
    Prober,
    /// Retries each write until it is acknowledged.
    Retrier,
    Reader,
    Compactor,
    /// With its number among the watchers.
    Watcher(usize),
}

/// A client with its own connection to each member, as a separate program would have.
#[derive(Debug)]
pub struct RecordedClient {
    number: ClientId,
    /// Minimum length of written values, reached by padding.
    pub value_bytes: usize,
    recorder: Arc<Recorder>,
    members: Vec<Client>,
    member: usize,
    random: Random,
    /// The member and its incarnation that served the last read.
    attached: Option<(usize, u64)>,
    /// The revision at which a watch resumes.
    next_revision: i64,
}

impl RecordedClient {
    pub fn new(number: ClientId, recorder: &Arc<Recorder>, members: &[Client]) -> Self {
        Self {
            number,
            value_bytes: 0,
            recorder: Arc::clone(recorder),
            members: members.iter().map(Client::reconnected).collect(),
            member: number as usize % members.len(),
            random: Random::new(crate::seed(), number.into()),
            attached: None,
            next_revision: 1,
        }
    }

    /// Performs one operation.
    ///
    /// # Errors
    /// A retrier could not write. For other roles, failures are only part of the history.
    pub async fn step(&mut self, role: Role) -> Result<()> {
        match role {
            Role::Writer => self.write(OPERATION_LIMIT).await,
            Role::Prober => self.write(PROBE_LIMIT).await,
            Role::Retrier => self.write_until_acknowledged(None).await?,
            Role::Reader => self.read().await,
            Role::Compactor => {
                sleep(COMPACTION_PERIOD).await;
                self.compact(COMPACTION_KEEPS).await;
            }
            Role::Watcher(watcher) => self.watch(watcher).await,
        }
        Ok(())
    }

    fn key(&mut self) -> Vec<u8> {
        format!("key{:02}", self.random.below(KEYS)).into_bytes()
    }

    /// A value that is unique to its operation.
    fn value(&self, op: OpId) -> Vec<u8> {
        // A long value is compressed, but only by a quarter.
        let text = format!("{op}:{}:", self.number);
        let mut value = crate::load::padded(&text, self.number as usize, self.value_bytes * 3 / 4);
        value.resize(value.len().max(self.value_bytes), b'.');
        value
    }

    async fn send(&self, limit: Duration, request: &Request) -> Outcome {
        timeout(limit, wire::send(&mut self.members[self.member].kv(), request))
            .await
            .unwrap_or(Outcome::Unknown)
    }

    /// Records the outcome, and returns whether the operation succeeded. After a failure, the client pauses
    /// and switches to the next member.
    async fn finish(&mut self, op: OpId, outcome: Outcome) -> bool {
        let is_served = matches!(outcome, Outcome::Ok { .. });
        self.recorder.returned(op, outcome);
        if !is_served {
            self.switch().await;
        }
        is_served
    }

    async fn switch(&mut self) {
        self.member = (self.member + 1) % self.members.len();
        sleep(BACKOFF).await;
    }

    /// Sends one operation and records it; returns whether it succeeded.
    pub async fn operate(&mut self, limit: Duration, request: impl FnOnce(&Self, OpId) -> Request) -> bool {
        let (op, request) = self.recorder.invoke(self.number, |op| request(self, op));
        let outcome = self.send(limit, &request).await;
        self.finish(op, outcome).await
    }

    /// Writes the key with this number, or else a key of this client.
    pub async fn write_until_acknowledged(&mut self, key: Option<u32>) -> Result<()> {
        // Readers do not list these keys, because their values may be large.
        let key = key.map_or_else(|| format!("first{}", self.number), |key| format!("fixed{key}"));
        let put = |client: &Self, op| {
            Request::Put(Put { key: key.clone().into_bytes(), value: client.value(op), ..Put::default() })
        };
        // A large value takes longer, and a paused member must not hold up the next attempt.
        let mut limit = if self.value_bytes == 0 { OPERATION_LIMIT / 10 } else { OPERATION_LIMIT };
        eventually("a write is acknowledged", async || {
            limit = (limit * 2).min(OPERATION_LIMIT * 4);
            Ok(self.operate(limit, put).await)
        })
        .await
    }

    async fn write(&mut self, limit: Duration) {
        let (kind, key, other) = (self.random.below(20), self.key(), self.key());
        self.operate(limit, |client, op| {
            let put =
                |key| Request::Put(Put { key, value: client.value(op), prev_kv: kind < 2, ..Put::default() });
            match kind {
                0..14 => put(key),
                14 => {
                    let end = Some(witness::mark(&key, op));
                    Request::DeleteRange(DeleteRange { keys: Keys { key, end }, prev_kv: true })
                }
                15 if key != other => {
                    Request::Txn(Txn { success: vec![put(key), put(other)], ..Txn::default() })
                }
                _ => {
                    let read = Request::Range(Range { keys: Keys::one(key.clone()), ..Range::default() });
                    let compare = Compare {
                        keys: Keys::one(key.clone()),
                        relation: Relation::Greater,
                        target: Target::Version(2),
                    };
                    Request::Txn(Txn {
                        compare: vec![compare],
                        success: vec![read.clone(), put(key)],
                        failure: vec![read],
                    })
                }
            }
        })
        .await;
    }

    /// Half of the reads are serializable: within one incarnation of a member their revisions must not go
    /// backwards.
    async fn read(&mut self) {
        let here = (self.member, self.recorder.incarnation(self.member));
        if self.attached.replace(here) != Some(here) {
            self.recorder.attached(self.number, here.0);
        }
        let kind = self.random.below(10);
        let keys =
            if kind == 0 { Keys { key: b"key".to_vec(), ..Keys::default() } } else { Keys::one(self.key()) };
        let limit = self.random.of(&[0, 10, 20]);
        let range = Range { keys, limit, serializable: kind % 2 == 1, ..Range::default() };
        let (op, request) = self.recorder.invoke(self.number, |_| Request::Range(range));
        let outcome = self.send(OPERATION_LIMIT, &request).await;
        // If the member was restarted meanwhile, the incarnation that responded is unknown.
        let is_known = self.recorder.incarnation(here.0) == here.1;
        self.finish(op, if is_known { outcome } else { Outcome::Unknown }).await;
    }

    /// Tries to compact all but the newest `keeps` revisions that clients have seen.
    pub async fn compact(&mut self, keeps: i64) {
        if let Some(revision) = self.recorder.next_compaction(keeps) {
            self.operate(OPERATION_LIMIT, |_, _| Request::Compact { revision }).await;
        }
    }

    /// Watches all keys until the stream breaks. The next call resumes on the next member.
    async fn watch(&mut self, number: usize) {
        let start_revision = self.next_revision;
        let watch = Watch { start_revision, prev_kv: true, ..Watch::default() };
        let (op, _) = self.recorder.invoke(self.number, |_| Request::Watch(watch));
        let create = WatchCreateRequest { prev_kv: true, ..message::watch_all(start_revision) };
        let opened = timeout(OPERATION_LIMIT, self.members[self.member].watch(create)).await;
        let opened = opened.ok().and_then(Result::ok).filter(|(_, first)| first.created && !first.canceled);
        let Some((mut watcher, created)) = opened else {
            self.finish(op, Outcome::Unknown).await;
            return;
        };
        let response = Response::Watch { revision: wire::revision_of(created.header.as_ref()) };
        self.recorder.returned(op, Outcome::Ok { response });
        loop {
            let next = &mut self.next_revision;
            let delivery = match watcher.next().await {
                Ok(response) if response.canceled && response.compact_revision > 0 => {
                    *next = response.compact_revision;
                    Delivery::Compacted { compact_revision: response.compact_revision }
                }
                Ok(response) if !response.canceled => {
                    let revision = wire::revision_of(response.header.as_ref());
                    let events: Vec<_> = response.events.into_iter().map(wire::from_event).collect();
                    let newest = events.iter().map(|event| event.kv.mod_revision).max();
                    *next = newest.map_or((*next).max(revision + 1), |newest| newest + 1);
                    if events.is_empty() {
                        Delivery::Progress { revision }
                    } else {
                        Delivery::Events { revision, events }
                    }
                }
                _ => Delivery::Closed,
            };
            let is_over = matches!(delivery, Delivery::Closed | Delivery::Compacted { .. });
            self.recorder.delivered(number, op, delivery);
            if is_over {
                return self.switch().await;
            }
        }
    }
}
