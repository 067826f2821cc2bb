//! The clients of a [`super::History`]. Each records all its operations.

use super::{recorder::Recorder, session::Session, witness};
use crate::{client::Client, random::Random, wait::eventually};
use anyhow::Result;
use quorate_checker::history::{
    ClientId, Compare, DeleteRange, Keys, OpId, Outcome, Put, Range, Relation, Request, Target, Txn, Watch,
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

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

/// A client that changes to the next member after each failure.
#[derive(Debug)]
pub struct RecordedClient {
    number: ClientId,
    /// Minimum length of written values, reached by padding.
    pub value_bytes: usize,
    recorder: Arc<Recorder>,
    session: Session,
    random: Random,
    /// The revision at which a watch resumes.
    next_revision: i64,
}

impl RecordedClient {
    pub fn new(number: ClientId, recorder: &Arc<Recorder>, members: &[Client]) -> Self {
        Self {
            number,
            value_bytes: 0,
            recorder: Arc::clone(recorder),
            session: Session::new(number, recorder, members),
            random: Random::new(crate::seed(), number.into()),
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
                self.compact(COMPACTION_KEEPS.max(self.recorder.unwatched())).await;
            }
            Role::Watcher(watcher) => self.watch(watcher).await,
        }
        Ok(())
    }

    fn key(&mut self) -> Vec<u8> {
        format!("key{:02}", self.random.below(KEYS)).into_bytes()
    }

    /// Makes values that are unique to their operation.
    fn values(&self) -> impl Fn(OpId) -> Vec<u8> + Copy + use<> {
        let Self { number, value_bytes, .. } = *self;
        move |op| {
            // A long value is compressed, but only by a quarter.
            let mut value =
                crate::load::padded(&format!("{op}:{number}:"), number as usize, value_bytes * 3 / 4);
            value.resize(value.len().max(value_bytes), b'.');
            value
        }
    }

    async fn switch(&mut self) {
        self.session.switch();
        sleep(BACKOFF).await;
    }

    /// Sends one operation and records it; returns whether it succeeded.
    pub async fn operate(&mut self, limit: Duration, request: impl FnOnce(OpId) -> Request) -> bool {
        let is_served = matches!(self.session.operate(limit, request).await, Outcome::Ok { .. });
        if !is_served {
            self.switch().await;
        }
        is_served
    }

    /// Writes the key with this number, or else a key of this client.
    pub async fn write_until_acknowledged(&mut self, key: Option<u32>) -> Result<()> {
        // Readers do not list these keys, because their values may be large.
        let key = key.map_or_else(|| format!("first{}", self.number), |key| format!("fixed{key}"));
        let value = self.values();
        let put =
            |op| Request::Put(Put { key: key.clone().into_bytes(), value: value(op), ..Put::default() });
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
        let value = self.values();
        self.operate(limit, |op| {
            let put = |key| Request::Put(Put { key, value: value(op), prev_kv: kind < 2, ..Put::default() });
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
        let kind = self.random.below(10);
        let keys =
            if kind == 0 { Keys { key: b"key".to_vec(), ..Keys::default() } } else { Keys::one(self.key()) };
        let limit = self.random.of(&[0, 10, 20]);
        let range = Range { keys, limit, serializable: kind % 2 == 1, ..Range::default() };
        self.operate(OPERATION_LIMIT, |_| Request::Range(range)).await;
    }

    /// Tries to compact all but the newest `keeps` revisions that clients have seen.
    pub async fn compact(&mut self, keeps: i64) {
        if let Some(revision) = self.recorder.next_compaction(keeps) {
            self.operate(OPERATION_LIMIT, |_| Request::Compact { revision }).await;
        }
    }

    /// Watches all keys until the stream breaks. The next call resumes on the next member.
    async fn watch(&mut self, number: usize) {
        let watch = Watch { start_revision: self.next_revision, prev_kv: true, ..Watch::default() };
        if let Some(mut stream) = self.session.watch(OPERATION_LIMIT, watch).await {
            while stream.next().await.through().is_some() {
                self.recorder.set_watched(number, stream.next_revision - 1);
            }
            self.next_revision = stream.next_revision;
        }
        self.switch().await;
    }
}
