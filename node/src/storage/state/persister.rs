//! The thread that writes to the state store.

use super::{
    DIVERGED, Defragmented, FjallReader, Keyspaces, SUSPECT, StateError, StateStore, StoreMetrics,
    backlog::Backlog, ingestion::Values, metrics::timed, no_thread, receiving::Receiver, unpersisted_bytes,
    writer::StateWriter,
};
use crate::storage::{data_dir::StateDirectories, durable::sync_name};
use quorate_core::{
    kv::mvcc::Cleaning,
    member::{StoreDone, StoreWork},
    storage::WriteBatch,
    types::{BatchNumber, Revision, WriteNumber},
};
use std::{
    collections::VecDeque,
    fs,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::Ordering::Relaxed,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

/// The longest wait for a job while the writer has tasks, or files to delete.
const TEND_INTERVAL: Duration = Duration::from_millis(100);
/// Queued batches are merged into one atomic write up to this size ...
const MERGE_BYTES: usize = 4 << 20;
/// ... or to this much for each millisecond since the previous write. A flush costs eight syncs whatever its size, and
/// fjall accepts no rows during six of them. So on a slow disk, only larger files raise the rate.
const MERGE_BYTES_PER_MS: usize = 64 << 10;

type Done = StoreDone<FjallReader>;

enum Job {
    Store(StoreWork),
    Defragment(Cleaning, Revision, Defragmented),
}

/// Queues jobs for the thread. [`quorate_core::machine::MachineLimits`]'s `unpersisted_bytes` limits the
/// queue. When this is dropped, the thread finishes the queue and ends.
#[derive(Debug)]
pub struct Persister {
    jobs: mpsc::Sender<Job>,
    metrics: StoreMetrics,
    backlog: Backlog,
    /// The directory of the current state.
    path: Arc<Mutex<PathBuf>>,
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
        report: impl FnMut(Done) + Send + 'static,
    ) -> Result<Self, StateError> {
        // The start has checked a suspect store completely. If the file remains, the next start does so again.
        let _ = fs::remove_file(store.path.join(SUSPECT));
        let path = Arc::new(Mutex::new(store.path.clone()));
        let receiver = Receiver::new(directories, store.memory);
        let (jobs, queue) = mpsc::channel();
        let metrics = StoreMetrics::default();
        let observed = metrics.clone();
        let current = Arc::clone(&path);
        let backlog = Backlog::new(store.memory);
        let queued = backlog.clone();
        let thread = thread::Builder::new()
            .name("persister".into())
            .spawn(move || run(store, receiver, (&queue, &queued), (&observed, &current), report))
            .map_err(no_thread)?;
        Ok(Self { jobs, metrics, backlog, path, thread })
    }

    /// Makes the next start check every file and row of the state. Call it before the member stops because of
    /// its state: otherwise damage that only a read finds would stop the member after each start.
    pub fn mark_suspect(&self) {
        self.mark(SUSPECT);
    }

    /// Keeps the files of the current state after its replacement.
    pub fn mark_diverged(&self) {
        self.mark(DIVERGED);
    }

    fn mark(&self, name: &str) {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner).join(name);
        if let Err(error) = fs::write(&path, []).and_then(|()| sync_name(&path)) {
            tracing::warn!(target: "quorate", %error, path = %path.display(), "could not mark the state");
        }
    }

    /// Queues a job. `durable` is the newest durable write of the log: the store must never be ahead of it.
    ///
    /// # Panics
    /// If a batch needs a later write. Continuing could lose acknowledged writes.
    pub fn queue(&self, job: StoreWork, durable: WriteNumber) {
        if let StoreWork::Persist { number, after, ref batch, .. } = job {
            self.backlog.add(batch.bytes);
            assert!(
                after <= durable,
                "batch {number} needs write {after} of the log, but only {durable} is durable"
            );
        }
        // If the thread has ended, it has reported `Failed`, which ends the process.
        let _ = self.jobs.send(Job::Store(job));
    }

    /// The size from which a write should wait now, see [`super::backlog`].
    pub(crate) fn held_write_bytes(&self) -> u64 {
        self.backlog.held_write_bytes()
    }

    /// Queues a defragmentation. It stops any earlier one.
    pub(crate) fn defragment(&self, cleaning: Cleaning, compacted: Revision, done: Defragmented) {
        let _ = self.jobs.send(Job::Defragment(cleaning, compacted, done));
    }

    #[must_use]
    pub(crate) const fn metrics(&self) -> &StoreMetrics {
        &self.metrics
    }

    /// Writes and syncs all queued jobs, and ends the thread.
    pub fn close(self) {
        let _ = self.jobs.send(Job::Store(StoreWork::Sync));
        drop(self.jobs);
        let _ = self.thread.join();
    }

    /// Writes all queued jobs and ends without a sync, like a process that is killed.
    #[cfg(test)]
    pub(super) fn abandon(self) {
        drop(self.jobs);
        self.thread.join().unwrap();
    }
}

fn run(
    store: StateStore,
    mut receiver: Receiver,
    (queue, backlog): (&mpsc::Receiver<Job>, &Backlog),
    (metrics, path): (&StoreMetrics, &Mutex<PathBuf>),
    mut report: impl FnMut(Done),
) {
    let failed = |error| Done::Failed(format!("the state store failed: {error}"));
    let mut writer = match StateWriter::new(store) {
        Ok(writer) => writer,
        Err(error) => return report(failed(error.to_string())),
    };
    metrics.readers.follow(&writer.store.readers);
    let mut waiting = VecDeque::new();
    let mut written_at = Instant::now();
    let merge_bytes_max = unpersisted_bytes(writer.store.memory) / 2;
    // When the first row of the state that is being received arrived.
    let mut receiving = None;
    loop {
        match writer.tend() {
            Ok(false) => {}
            Ok(true) => report(Done::Cleaned { reader: writer.store.reader() }),
            Err(error) => return report(failed(writer.store.explain(&error))),
        }
        let job = match waiting
            .pop_front()
            .map_or_else(|| next_job(queue, writer.is_idle() && receiver.is_idle()), Ok)
        {
            Ok(Job::Store(job)) => job,
            Ok(Job::Defragment(cleaning, compacted, done)) => {
                match writer.defragment(cleaning, compacted, done) {
                    Ok(()) => continue,
                    Err(error) => return report(failed(writer.store.explain(&error))),
                }
            }
            Err(RecvTimeoutError::Timeout) => {
                receiver.sweep();
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let not_stored = |error| Done::StateFailed(writer.store.explain(&error));
        let stored = |reader| Done::StateStored { reader };
        let done = match job {
            StoreWork::Persist { mut number, mut batch, .. } => {
                gather(queue, &mut waiting, &writer.store.keyspaces, (&mut number, &mut batch));
                timed(&metrics.write_seconds, || {
                    merge_next(queue, &mut waiting, MERGE_BYTES, (&mut number, &mut batch));
                    writer.wait_for_room(batch.bytes)?;
                    let waited_ms = std::mem::replace(&mut written_at, Instant::now()).elapsed().as_millis();
                    let bytes_max =
                        (waited_ms * MERGE_BYTES_PER_MS as u128).min(merge_bytes_max as u128) as usize;
                    merge_next(queue, &mut waiting, bytes_max, (&mut number, &mut batch));
                    let bytes = batch.bytes;
                    writer.write(number, batch).inspect(|_| backlog.remove(bytes))
                })
                .map(|number| Done::Persisted { number, reader: writer.store.reader() })
            }
            StoreWork::Sync => timed(&metrics.sync_seconds, || writer.sync()).map(Done::Synced),
            StoreWork::Clean(cleaning) => {
                writer.clean(cleaning);
                continue;
            }
            StoreWork::BeginState { state, anew } => {
                receiving = Some(Instant::now());
                Ok(receiver.begin(state, anew).map_or_else(not_stored, |reader| Done::StateBegun { reader }))
            }
            StoreWork::StoreRows { state, batch } => {
                Ok(receiver.store(state, batch).map_or_else(not_stored, stored))
            }
            StoreWork::SyncState { state } => {
                let synced = timed(&metrics.received_sync_seconds, || receiver.sync(state));
                if let (Ok(_), Some(begun)) = (&synced, receiving.take()) {
                    metrics.received_seconds.observe(begun.elapsed().as_secs_f64());
                }
                Ok(synced.map_or_else(not_stored, stored))
            }
            StoreWork::SwitchState { state } => receiver.switch(state, &mut writer).map(|()| {
                metrics.readers.follow(&writer.store.readers);
                path.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&writer.store.path);
                Done::Switched
            }),
            StoreWork::DropState { state } => {
                receiver.drop_state(state);
                continue;
            }
        };
        receiver.sweep();
        match done {
            Ok(done) => report(done),
            Err(error) => return report(failed(writer.store.explain(&error))),
        }
    }
}

/// Adds the batches that follow in the queue, up to `bytes_max`. Other jobs that it takes go to `waiting`. Batches may
/// pass a sync, which then covers them, too, and a cleaning, which touches no later row.
fn merge_next(
    queue: &mpsc::Receiver<Job>,
    waiting: &mut VecDeque<Job>,
    bytes_max: usize,
    (number, batch): (&mut BatchNumber, &mut WriteBatch),
) {
    while batch.bytes < bytes_max
        && waiting.back().is_none_or(|job| matches!(job, Job::Store(StoreWork::Sync | StoreWork::Clean(_))))
        && let Ok(job) = queue.try_recv()
    {
        waiting.extend(merge(job, number, batch));
    }
}

/// Waits for further batches while their values may fill a file, see [`super::ingestion`]. Any other job ends the wait.
fn gather(
    queue: &mpsc::Receiver<Job>,
    waiting: &mut VecDeque<Job>,
    keyspaces: &Keyspaces,
    (number, batch): (&mut BatchNumber, &mut WriteBatch),
) {
    let begun = Instant::now();
    let mut values = Values::of(batch, keyspaces);
    while waiting.is_empty()
        && let Some(patience) = values.patience(batch.bytes, begun.elapsed())
        && let Ok(job) = queue.recv_timeout(patience)
    {
        keyspaces.arrivals.fetch_add(1, Relaxed);
        waiting.extend(merge(job, number, batch));
        values.follow(batch);
    }
}

/// Returns the job unless it is a batch.
fn merge(job: Job, number: &mut BatchNumber, batch: &mut WriteBatch) -> Option<Job> {
    let Job::Store(StoreWork::Persist { number: later, batch: next, .. }) = job else { return Some(job) };
    *number = later;
    batch.absorb(next);
    None
}

/// Waits for a job, but only briefly while there is space to free.
fn next_job(queue: &mpsc::Receiver<Job>, is_idle: bool) -> Result<Job, RecvTimeoutError> {
    if is_idle { Ok(queue.recv()?) } else { queue.recv_timeout(TEND_INTERVAL) }
}
