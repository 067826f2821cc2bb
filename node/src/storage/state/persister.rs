//! The thread that writes to the state store.

use super::{
    CURRENT_VERSION_BYTES_KEY, FjallReader, Keyspaces, PART_BYTES, PART_CLOSED_AT_RETIRE_BYTES, RETIRED_KEY,
    StateError, StateStore, StoreMetrics, Usage, long_key,
    metrics::timed,
    options, part_name,
    receiving::Receiver,
    reclaimer::Reclaimer,
    retired::{self, RetiredParts},
    sync_name,
};
use crate::storage::data_dir::StateDirectories;
use bytes::Bytes;
use fjall::{Keyspace, OwnedWriteBatch};
use quorate_core::{
    codec,
    member::StoreWork,
    storage::{RowOp, Table, WriteBatch, parse_revision_key, revision_key},
    types::{BatchNumber, RevisionId, StateNumber, WriteNumber},
};
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Instant,
};

/// Queued batches are merged into one atomic write up to this size.
const MERGE_BYTES: usize = 4 << 20;

/// The result of a job.
#[derive(Clone, Debug)]
pub enum StateEvent {
    /// Batches up to this one are written, but not synced. The reader includes them.
    Persisted(BatchNumber, FjallReader),
    /// A new reader without the retired rows. Use it in place of all earlier readers, which prevent disk
    /// space from being freed.
    Retired(FjallReader),
    /// Batches up to this one are on stable storage.
    Synced(BatchNumber),
    /// The directory for a snapshot is open.
    Begun(FjallReader),
    /// Rows of a snapshot are stored, or the whole snapshot is synced. The second value is its size in bytes.
    Stored(FjallReader, u64),
    /// The snapshot could not be stored. The current state is not affected.
    NotStored(String),
    /// The received snapshot is the current state.
    Switched,
    /// The store cannot be written. The thread has ended.
    Failed(String),
}

enum Job {
    Commit { number: BatchNumber, batch: WriteBatch },
    Sync,
    Retire { below: RevisionId },
    Begin { state: StateNumber, anew: bool },
    Store { state: StateNumber, batch: WriteBatch },
    SyncState { state: StateNumber },
    Switch { state: StateNumber },
    Drop { state: StateNumber },
}

/// Queues jobs for the thread. [`quorate_core::machine::MachineLimits`]'s `unpersisted_bytes` limits the
/// queue. When this is dropped, the thread finishes the queue and ends; [`Persister::close`] waits for that.
#[derive(Debug)]
pub struct Persister {
    jobs: mpsc::Sender<Job>,
    metrics: StoreMetrics,
    usage: Arc<Usage>,
    thread: thread::JoinHandle<()>,
}

impl Persister {
    /// Starts the thread. It calls `report` with each result, and stores snapshots in `directories`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(
        store: StateStore,
        directories: StateDirectories,
        report: impl FnMut(StateEvent) + Send + 'static,
    ) -> Result<Self, StateError> {
        let usage = store.usage();
        let receiver = Receiver::new(directories, store.memory);
        let (jobs, queue) = mpsc::channel();
        let metrics = StoreMetrics::default();
        let observed = metrics.clone();
        let thread = thread::Builder::new()
            .name("persister".into())
            .spawn(move || run(store, receiver, &queue, &observed, report))
            .map_err(|error: io::Error| {
                StateError::Failed(format!(
                    "cannot start a thread: {error}; check the limit of processes (ulimit -u)"
                ))
            })?;
        Ok(Self { jobs, metrics, usage, thread })
    }

    /// Queues a batch. `durable` is the newest durable write of the log, which must include `after`: the
    /// store must never be ahead of the log.
    ///
    /// # Panics
    /// If `after` is not durable. Continuing could lose acknowledged writes.
    pub fn commit(&self, number: BatchNumber, batch: WriteBatch, after: WriteNumber, durable: WriteNumber) {
        assert!(
            after <= durable,
            "batch {number} needs write {after} of the log, but only {durable} is durable"
        );
        self.usage.queued.fetch_add(batch.revision_bytes as u64, Ordering::Relaxed);
        self.send(Job::Commit { number, batch });
    }

    /// Size of the rows, including queued ones.
    #[must_use]
    pub fn usage(&self) -> Arc<Usage> {
        Arc::clone(&self.usage)
    }

    #[must_use]
    pub const fn metrics(&self) -> &StoreMetrics {
        &self.metrics
    }

    pub fn sync(&self) {
        self.send(Job::Sync);
    }

    pub fn retire(&self, below: RevisionId) {
        self.send(Job::Retire { below });
    }

    /// Queues work on a snapshot that is being received.
    ///
    /// # Panics
    /// For work on the current state.
    pub fn receive(&self, work: StoreWork) {
        self.send(match work {
            StoreWork::BeginState { state, anew } => Job::Begin { state, anew },
            StoreWork::StoreRows { state, batch } => Job::Store { state, batch },
            StoreWork::SyncState { state } => Job::SyncState { state },
            StoreWork::SwitchState { state } => Job::Switch { state },
            StoreWork::DropState { state } => Job::Drop { state },
            StoreWork::Persist { .. } | StoreWork::Sync | StoreWork::Retire { .. } => {
                unreachable!("work on the current state")
            }
        });
    }

    fn send(&self, job: Job) {
        // If the thread has ended, it has reported `Failed`, which ends the process.
        let _ = self.jobs.send(job);
    }

    /// Writes and syncs all queued jobs, and ends the thread.
    pub fn close(self) {
        self.send(Job::Sync);
        drop(self.jobs);
        let _ = self.thread.join();
    }
}

#[cfg(test)]
impl Persister {
    /// Writes all queued jobs and ends without a sync, like a process that is killed.
    pub(super) fn abandon(self) {
        drop(self.jobs);
        self.thread.join().unwrap();
    }
}

fn run(
    store: StateStore,
    mut receiver: Receiver,
    queue: &mpsc::Receiver<Job>,
    metrics: &StoreMetrics,
    mut report: impl FnMut(StateEvent),
) {
    let mut writer = match StateWriter::new(store) {
        Ok(writer) => writer,
        Err(error) => return report(StateEvent::Failed(error.to_string())),
    };
    metrics.readers.follow(&writer.store.readers);
    let mut waiting = None;
    // When the first row of the state that is being received arrived.
    let mut receiving = None;
    loop {
        match writer.free_space(Instant::now()) {
            Ok(false) => {}
            Ok(true) => report(StateEvent::Retired(writer.store.reader())),
            Err(error) => return report(StateEvent::Failed(writer.store.explain(&error))),
        }
        let job = match waiting.take().map_or_else(|| next_job(queue, &writer), Ok) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let done = match job {
            Job::Commit { mut number, mut batch } => {
                waiting = merge_next(queue, &mut number, &mut batch);
                timed(&metrics.write_seconds, || writer.commit(number, batch)).map(Done::Persisted)
            }
            Job::Sync => timed(&metrics.sync_seconds, || writer.sync()).map(Done::Synced),
            Job::Retire { below } => writer.retire(below).map(|()| Done::Retired),
            Job::Begin { state, anew } => {
                receiving = Some(Instant::now());
                Ok(Done::Received(receiver.begin(state, anew).map(StateEvent::Begun)))
            }
            Job::Store { state, batch } => {
                let stored = receiver.store(state, batch);
                Ok(Done::Received(stored.map(|(reader, bytes)| StateEvent::Stored(reader, bytes))))
            }
            Job::SyncState { state } => {
                let synced = timed(&metrics.received_sync_seconds, || receiver.sync(state));
                if let (Ok(_), Some(begun)) = (&synced, receiving.take()) {
                    metrics.received_seconds.observe(begun.elapsed().as_secs_f64());
                }
                Ok(Done::Received(synced.map(|(reader, bytes)| StateEvent::Stored(reader, bytes))))
            }
            Job::Switch { state } => receiver.switch(state, &mut writer).map(|()| {
                metrics.readers.follow(&writer.store.readers);
                Done::Switched
            }),
            Job::Drop { state } => {
                receiver.drop_state(state);
                continue;
            }
        };
        receiver.sweep();
        match done {
            Ok(Done::Persisted(number)) => report(StateEvent::Persisted(number, writer.store.reader())),
            Ok(Done::Synced(number)) => report(StateEvent::Synced(number)),
            Ok(Done::Received(Ok(event))) => report(event),
            Ok(Done::Received(Err(error))) => report(StateEvent::NotStored(writer.store.explain(&error))),
            Ok(Done::Switched) => report(StateEvent::Switched),
            Ok(Done::Retired) => report(StateEvent::Retired(writer.store.reader())),
            Err(error) => return report(StateEvent::Failed(writer.store.explain(&error))),
        }
    }
}

/// Adds the batches that follow in the queue, up to [`MERGE_BYTES`]. Returns the job after them if it was
/// taken from the queue.
fn merge_next(queue: &mpsc::Receiver<Job>, number: &mut BatchNumber, batch: &mut WriteBatch) -> Option<Job> {
    while batch.bytes < MERGE_BYTES {
        match queue.try_recv().ok()? {
            Job::Commit { number: later, batch: next } => {
                *number = later;
                batch.absorb(next);
            }
            other => return Some(other),
        }
    }
    None
}

/// Waits for a job, but only briefly while there is space to free.
fn next_job(queue: &mpsc::Receiver<Job>, writer: &StateWriter) -> Result<Job, RecvTimeoutError> {
    if writer.retired.is_empty() && writer.reclaimer.is_idle() {
        Ok(queue.recv()?)
    } else {
        queue.recv_timeout(retired::PAUSE)
    }
}

enum Done {
    Persisted(BatchNumber),
    Synced(BatchNumber),
    Retired,
    Received(Result<StateEvent, StateError>),
    Switched,
}

pub(super) struct StateWriter {
    pub(super) store: StateStore,
    written: BatchNumber,
    sizes: RevisionSizes,
    pub(super) retired: RetiredParts,
    pub(super) reclaimer: Reclaimer,
}

/// Sizes of ranges of revisions in `Revisions`. A small store has small ranges, so that a small quota works.
/// A large store has larger ranges, so that there are few of them.
#[derive(Default)]
struct RevisionSizes {
    /// By the first main revision of the range.
    steps: BTreeMap<i64, u64>,
    /// The sum of `steps`.
    bytes: u64,
    /// Size of the newest part.
    newest_bytes: u64,
    newest_main: i64,
    close_newest: bool,
}

/// Minimum size of a range: small in a small part, large in a large one.
const FINE_STEP_BYTES: u64 = 4 << 10;
const COARSE_STEP_BYTES: u64 = 256 << 10;
/// Format of the stored ranges of a part. If a part's stored ranges have another format, its sizes are
/// computed from its rows.
const STEPS_VERSION: u8 = 1;

impl RevisionSizes {
    /// No range spans two parts, so the ranges of a part can be stored when it is closed.
    fn begin_part(&mut self, first: i64) {
        self.steps.entry(first).or_default();
        (self.newest_bytes, self.close_newest) = (0, false);
    }

    fn count(&mut self, main: i64, bytes: u64) {
        let step =
            if self.newest_bytes < PART_CLOSED_AT_RETIRE_BYTES { FINE_STEP_BYTES } else { COARSE_STEP_BYTES };
        self.bytes += bytes;
        self.newest_bytes += bytes;
        self.newest_main = self.newest_main.max(main);
        // After a crash, the newest part may be empty, and rows of the part before it are written again.
        match self.steps.range_mut(..=main).next_back() {
            Some((first, sum)) if *first == main || *sum < step => *sum += bytes,
            _ => {
                self.steps.insert(main, bytes);
            }
        }
    }

    /// Removes the ranges that are completely below a revision, and returns the remaining size.
    fn retire(&mut self, below: i64) -> u64 {
        while let Some((first, _)) = self.steps.first_key_value().map(|(first, bytes)| (*first, *bytes)) {
            let next = self.steps.range(first + 1..).next().map_or(self.newest_main + 1, |(next, _)| *next);
            if next > below {
                break;
            }
            self.bytes -= self.steps.remove(&first).unwrap_or(0);
        }
        self.bytes
    }
}

impl StateWriter {
    /// Computes the size of `Revisions`. Reads the rows only of parts whose sizes are not stored.
    pub(super) fn new(store: StateStore) -> Result<Self, StateError> {
        let mut sizes = RevisionSizes::default();
        let retired = revision_key(store.keyspaces.retired);
        for (first, part) in &store.keyspaces.revisions {
            sizes.begin_part(*first);
            let stored = store.host.get(part_name(*first))?;
            let decode =
                |steps: &[u8]| codec::decode::<Vec<(i64, u64)>>(STEPS_VERSION, steps, usize::MAX).ok();
            if let Some((steps, _)) = stored.as_deref().and_then(decode) {
                sizes.bytes += steps.iter().map(|(_, bytes)| bytes).sum::<u64>();
                sizes.steps.extend(steps);
                continue;
            }
            for row in part.range(retired.as_slice()..) {
                let (key, value) = row.into_inner()?;
                let id = parse_revision_key(&key)
                    .ok_or_else(|| StateError::Failed("malformed key in the revision table".into()))?;
                sizes.count(id.main.0, key.len() as u64 + store.keyspaces.value_bytes(value.len() as u64));
            }
        }
        store.usage.revisions.store(sizes.retire(store.keyspaces.retired.main.0), Ordering::Relaxed);
        let (retired, reclaimer) = (RetiredParts::default(), Reclaimer::new(Instant::now()));
        Ok(Self { store, written: BatchNumber::default(), sizes, retired, reclaimer })
    }

    fn commit(&mut self, number: BatchNumber, rows: WriteBatch) -> Result<BatchNumber, StateError> {
        let queued = rows.revision_bytes as u64;
        let written = self.write(number, rows)?;
        self.store.usage.queued.fetch_sub(queued, Ordering::Relaxed);
        Ok(written)
    }

    pub(super) fn write(&mut self, number: BatchNumber, rows: WriteBatch) -> Result<BatchNumber, StateError> {
        let mut batch = self.store.database.batch();
        let (mut meta, mut current_versions) = (Vec::new(), Vec::new());
        for row in rows.rows {
            match row {
                RowOp::Put { table: Table::Meta, key, value } => meta.push((key, Some(value))),
                RowOp::Delete { table: Table::Meta, key } => meta.push((key, None)),
                RowOp::Put { table: Table::CurrentVersions, key, value } => {
                    current_versions.push((key, Some(value)))
                }
                RowOp::Delete { table: Table::CurrentVersions, key } => current_versions.push((key, None)),
                RowOp::Put { table: Table::Revisions, key, value } => {
                    let main = main_of(&key)?;
                    let part = self.part(main, &mut batch)?;
                    self.sizes.count(main, (key.len() + value.len()) as u64);
                    // Unless the value is encrypted, this is the same allocation that readers have in memory.
                    let value = self.store.keyspaces.seal(Table::Revisions, &key, value);
                    batch.insert(&part, key, value);
                }
                RowOp::Delete { table: Table::Revisions, key } => {
                    let part = self.part(main_of(&key)?, &mut batch)?;
                    batch.remove(&part, key);
                }
            }
        }
        for (key, value) in last_changes(meta) {
            match value {
                Some(value) => {
                    let value = self.store.keyspaces.seal(Table::Meta, &key, value);
                    batch.insert(&self.store.keyspaces.meta, key, value);
                }
                None => batch.remove(&self.store.keyspaces.meta, key),
            }
        }
        if !current_versions.is_empty() {
            self.write_current_versions(last_changes(current_versions), &mut batch)?;
            self.reclaimer.restart(Instant::now());
        }
        batch.commit()?;
        self.written = number;
        self.store.usage.revisions.store(self.sizes.bytes, Ordering::Relaxed);
        Ok(number)
    }

    /// Updates the size of `current_versions` in the same atomic write.
    fn write_current_versions(
        &self,
        rows: Vec<Change>,
        batch: &mut OwnedWriteBatch,
    ) -> Result<(), StateError> {
        let table = &self.store.keyspaces.current_versions;
        let mut bytes = self.store.usage.current_versions.load(Ordering::Relaxed);
        for (key, value) in rows {
            let (key, value) = if key.len() >= long_key::LONG {
                (
                    long_key::stored_key(&key).into(),
                    value.map(|value| long_key::stored_value(&key, &value).into()),
                )
            } else {
                (key, value)
            };
            if let Some(size) = table.size_of(&key)? {
                bytes = bytes
                    .saturating_sub(key.len() as u64 + self.store.keyspaces.value_bytes(u64::from(size)));
            }
            match value {
                Some(value) => {
                    bytes += (key.len() + value.len()) as u64;
                    let value = self.store.keyspaces.seal(Table::CurrentVersions, &key, value);
                    batch.insert(table, key, value);
                }
                None => batch.remove(table, key),
            }
        }
        batch.insert(&self.store.host, CURRENT_VERSION_BYTES_KEY, bytes.to_le_bytes());
        self.store.usage.current_versions.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// The part that contains a revision. All rows of a revision are in one part. If this closes the newest
    /// part, `batch` stores its sizes, so that a start need not read its rows for them.
    fn part(&mut self, main: i64, batch: &mut OwnedWriteBatch) -> Result<Keyspace, StateError> {
        let full = self.sizes.newest_bytes >= PART_BYTES || self.sizes.close_newest;
        if let Some((first, part)) = self.store.keyspaces.revisions.range(..=main).next_back() {
            let is_newest = self.store.keyspaces.revisions.range(main + 1..).next().is_none();
            if !(full && is_newest && main > self.sizes.newest_main) {
                return Ok(part.clone());
            }
            let steps: Vec<_> = self.sizes.steps.range(first..).collect();
            batch.insert(&self.store.host, part_name(*first), codec::encoded(STEPS_VERSION, &steps));
        }
        let part = self.store.database.keyspace(&part_name(main), || options(self.store.memory))?;
        sync_name(part.path())?;
        self.change_keyspaces(|keyspaces| drop(keyspaces.revisions.insert(main, part.clone())));
        self.sizes.begin_part(main);
        Ok(part)
    }

    fn change_keyspaces(&mut self, change: impl FnOnce(&mut Keyspaces)) {
        let mut keyspaces = Keyspaces::clone(&self.store.keyspaces);
        change(&mut keyspaces);
        self.retired.add(std::mem::replace(&mut self.store.keyspaces, Arc::new(keyspaces)));
    }

    /// Deletes a part that is empty and has no reader, or does the next step of the [`Reclaimer`]. Returns
    /// whether all readers must be replaced by new ones.
    pub(super) fn free_space(&mut self, now: Instant) -> Result<bool, StateError> {
        self.retired.sweep(&self.store.keyspaces, now);
        let renews = self.retired.is_empty() && self.reclaimer.step(&mut self.store, now)?;
        if renews {
            // Add the current keyspaces to `retired`, so that `retired` stays non-empty until the earlier
            // readers are gone.
            self.change_keyspaces(|_| {});
        }
        Ok(renews)
    }

    pub(super) fn sync(&mut self) -> Result<BatchNumber, StateError> {
        self.store.sync()?;
        Ok(self.written)
    }

    /// Stores the retired revision first, then deletes the parts. After a crash in between, the next call
    /// deletes the remaining parts.
    pub(super) fn retire(&mut self, below: RevisionId) -> Result<(), StateError> {
        if below <= self.store.keyspaces.retired {
            return Ok(());
        }
        self.store.host.insert(RETIRED_KEY, revision_key(below))?;
        self.store.sync()?;
        let firsts: Vec<i64> = self.store.keyspaces.revisions.keys().copied().collect();
        let gone: Vec<i64> =
            firsts.windows(2).filter(|pair| pair[1] <= below.main.0).map(|pair| pair[0]).collect();
        let mut deleted = Vec::new();
        self.change_keyspaces(|keyspaces| {
            keyspaces.retired = below;
            deleted = gone.iter().filter_map(|first| keyspaces.revisions.remove(first)).collect();
        });
        for part in deleted {
            self.store.host.remove(part.name().as_bytes())?;
            self.store.database.delete_keyspace(part)?;
        }
        self.sizes.close_newest |= self.sizes.newest_bytes >= PART_CLOSED_AT_RETIRE_BYTES;
        self.reclaimer.restart(Instant::now());
        let left = self.sizes.retire(below.main.0);
        self.store.usage.revisions.store(left, Ordering::Relaxed);
        Ok(())
    }
}

/// A key with its new value; `None` deletes it.
type Change = (Bytes, Option<Bytes>);

/// Keeps only the last change of each key, because an atomic write must contain a key only once. The changes
/// are sorted, because fjall finds keys faster in order.
fn last_changes(mut rows: Vec<Change>) -> Vec<Change> {
    rows.reverse();
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    rows.dedup_by(|(later, _), (kept, _)| later == kept);
    rows
}

fn main_of(key: &[u8]) -> Result<i64, StateError> {
    parse_revision_key(key)
        .map(|id| id.main.0)
        .ok_or_else(|| StateError::Failed("a key in the revision table is not a revision".into()))
}
