//! The thread that writes to the state store.

use super::{
    FjallReader, SUSPECT, StateError, StateStore, StoreMetrics, metrics::timed, no_thread,
    receiving::Receiver, writer::StateWriter,
};
use crate::storage::data_dir::StateDirectories;
use quorate_core::{
    kv::mvcc::Cleaning,
    member::StoreWork,
    storage::WriteBatch,
    types::{BatchNumber, StateNumber, WriteNumber},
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

/// The result of a job.
#[derive(Clone, Debug)]
pub enum StateEvent {
    /// Batches up to this one are written, but not synced. The reader includes them.
    Persisted(BatchNumber, FjallReader),
    /// The files have changed. Use this reader in place of all earlier ones, which keep the earlier files on
    /// disk.
    Cleaned(FjallReader),
    /// Batches up to this one are on stable storage.
    Synced(BatchNumber),
    /// The directory for a snapshot is open.
    Begun(FjallReader),
    /// Rows of a snapshot are stored, or the whole snapshot is synced.
    Stored(FjallReader),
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
    Clean(Cleaning),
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
        report: impl FnMut(StateEvent) + Send + 'static,
    ) -> Result<Self, StateError> {
        // The start has checked a suspect store completely. If the file remains, the next start does so again.
        let _ = fs::remove_file(store.path.join(SUSPECT));
        let path = Arc::new(Mutex::new(store.path.clone()));
        let receiver = Receiver::new(directories, store.memory);
        let (jobs, queue) = mpsc::channel();
        let metrics = StoreMetrics::default();
        let (observed, current) = (metrics.clone(), Arc::clone(&path));
        let thread = thread::Builder::new()
            .name("persister".into())
            .spawn(move || run(store, receiver, &queue, (&observed, &current), report))
            .map_err(no_thread)?;
        Ok(Self { jobs, metrics, path, thread })
    }

    /// Makes the next start check every file and row of the state. Call it before the member stops because of
    /// its state: otherwise damage that only a read finds would stop the member after each start.
    pub fn mark_suspect(&self) {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner).join(SUSPECT);
        if let Err(error) = fs::write(&path, []) {
            tracing::warn!(target: "quorate", %error, path = %path.display(), "could not mark the state for a check");
        }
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
        self.send(Job::Commit { number, batch });
    }

    #[must_use]
    pub const fn metrics(&self) -> &StoreMetrics {
        &self.metrics
    }

    pub fn sync(&self) {
        self.send(Job::Sync);
    }

    pub fn clean(&self, cleaning: Cleaning) {
        self.send(Job::Clean(cleaning));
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
            StoreWork::Persist { .. } | StoreWork::Sync | StoreWork::Clean(_) => {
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
    (metrics, path): (&StoreMetrics, &Mutex<PathBuf>),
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
        match writer.tend() {
            Ok(false) => {}
            Ok(true) => report(StateEvent::Cleaned(writer.store.reader())),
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
                timed(&metrics.write_seconds, || writer.write(number, batch)).map(Done::Persisted)
            }
            Job::Sync => timed(&metrics.sync_seconds, || writer.sync()).map(Done::Synced),
            Job::Clean(cleaning) => {
                writer.clean(cleaning);
                continue;
            }
            Job::Begin { state, anew } => {
                receiving = Some(Instant::now());
                Ok(Done::Received(receiver.begin(state, anew).map(StateEvent::Begun)))
            }
            Job::Store { state, batch } => {
                Ok(Done::Received(receiver.store(state, batch).map(StateEvent::Stored)))
            }
            Job::SyncState { state } => {
                let synced = timed(&metrics.received_sync_seconds, || receiver.sync(state));
                if let (Ok(_), Some(begun)) = (&synced, receiving.take()) {
                    metrics.received_seconds.observe(begun.elapsed().as_secs_f64());
                }
                Ok(Done::Received(synced.map(StateEvent::Stored)))
            }
            Job::Switch { state } => receiver.switch(state, &mut writer).map(|()| {
                metrics.readers.follow(&writer.store.readers);
                path.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&writer.store.path);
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
    if writer.is_idle() { Ok(queue.recv()?) } else { queue.recv_timeout(TEND_INTERVAL) }
}

enum Done {
    Persisted(BatchNumber),
    Synced(BatchNumber),
    Received(Result<StateEvent, StateError>),
    Switched,
}
