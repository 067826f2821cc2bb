//! The thread that writes to the state store.

use super::{
    DIVERGED, Defragmented, FjallReader, SUSPECT, StateError, StateStore, StoreMetrics, metrics::timed,
    no_thread, receiving::Receiver, writer::StateWriter,
};
use crate::storage::{data_dir::StateDirectories, durable::sync_name};
use quorate_core::{
    kv::mvcc::Cleaning,
    member::{StoreDone, StoreWork},
    storage::WriteBatch,
    types::{BatchNumber, WriteNumber},
};
use std::{
    fs,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

/// The longest wait for a job while the writer has tasks, or files to delete.
const TEND_INTERVAL: Duration = Duration::from_millis(100);
/// Queued batches are merged into one atomic write up to this size.
const MERGE_BYTES: usize = 4 << 20;

type Done = StoreDone<FjallReader>;

enum Job {
    Store(StoreWork),
    Defragment(Cleaning, Defragmented),
}

/// Queues jobs for the thread. [`quorate_core::machine::MachineLimits`]'s `unpersisted_bytes` limits the
/// queue. When this is dropped, the thread finishes the queue and ends.
#[derive(Debug)]
pub struct Persister {
    jobs: mpsc::Sender<Job>,
    metrics: StoreMetrics,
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
        let thread = thread::Builder::new()
            .name("persister".into())
            .spawn(move || run(store, receiver, &queue, (&observed, &current), report))
            .map_err(no_thread)?;
        Ok(Self { jobs, metrics, path, thread })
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
        if let StoreWork::Persist { number, after, .. } = job {
            assert!(
                after <= durable,
                "batch {number} needs write {after} of the log, but only {durable} is durable"
            );
        }
        // If the thread has ended, it has reported `Failed`, which ends the process.
        let _ = self.jobs.send(Job::Store(job));
    }

    /// Queues a defragmentation. It stops any earlier one.
    pub(crate) fn defragment(&self, cleaning: Cleaning, done: Defragmented) {
        let _ = self.jobs.send(Job::Defragment(cleaning, done));
    }

    #[must_use]
    pub const fn metrics(&self) -> &StoreMetrics {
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
    queue: &mpsc::Receiver<Job>,
    (metrics, path): (&StoreMetrics, &Mutex<PathBuf>),
    mut report: impl FnMut(Done),
) {
    let failed = |error| Done::Failed(format!("the state store failed: {error}"));
    let mut writer = match StateWriter::new(store) {
        Ok(writer) => writer,
        Err(error) => return report(failed(error.to_string())),
    };
    metrics.readers.follow(&writer.store.readers);
    let mut waiting = None;
    // When the first row of the state that is being received arrived.
    let mut receiving = None;
    loop {
        match writer.tend() {
            Ok(false) => {}
            Ok(true) => report(Done::Cleaned { reader: writer.store.reader() }),
            Err(error) => return report(failed(writer.store.explain(&error))),
        }
        let job = match waiting
            .take()
            .map_or_else(|| next_job(queue, writer.is_idle() && receiver.is_idle()), Ok)
        {
            Ok(Job::Store(job)) => job,
            Ok(Job::Defragment(cleaning, done)) => match writer.defragment(cleaning, done) {
                Ok(()) => continue,
                Err(error) => return report(failed(writer.store.explain(&error))),
            },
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
                waiting = merge_next(queue, &mut number, &mut batch);
                timed(&metrics.write_seconds, || writer.write(number, batch))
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

/// Adds the batches that follow in the queue, up to [`MERGE_BYTES`]. Returns the job after them if it was
/// taken from the queue.
fn merge_next(queue: &mpsc::Receiver<Job>, number: &mut BatchNumber, batch: &mut WriteBatch) -> Option<Job> {
    while batch.bytes < MERGE_BYTES {
        match queue.try_recv().ok()? {
            Job::Store(StoreWork::Persist { number: later, batch: next, .. }) => {
                *number = later;
                batch.absorb(next);
            }
            other => return Some(other),
        }
    }
    None
}

/// Waits for a job, but only briefly while there is space to free.
fn next_job(queue: &mpsc::Receiver<Job>, is_idle: bool) -> Result<Job, RecvTimeoutError> {
    if is_idle { Ok(queue.recv()?) } else { queue.recv_timeout(TEND_INTERVAL) }
}
