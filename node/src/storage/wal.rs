//! Executes WAL operations on files: on one thread, in order, without retries. `quorate_core::wal` chooses
//! the operations.
//!
//! Segments have their full size before they are written, so that `fdatasync` has no metadata to commit.
//! Filling a new segment with zeros takes long. A second thread does this in advance, under a temporary name,
//! and a rename turns the file into a segment.

mod deleter;
mod preparer;

use crate::{
    storage::{aside, durable},
    telemetry::{durations::disk_seconds, throttle::Throttle},
};
use deleter::Deleter;
use nix::errno::Errno;
use preparer::{FillSync, Preparer, StopPreparer, zero_filled};
use prometheus_client::{
    metrics::{gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};
use quorate_core::{
    storage::WalOp,
    types::{SegmentId, WriteNumber},
    wal::{Batch, segment_file_name},
};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

/// Maximum number of queued writes. Above this, callers block.
pub const QUEUED_WRITES: usize = 1_024;
/// Total size of the segments above which a warning is logged: one and a half times the maximum kept for slow
/// followers ([`quorate_core::consensus::Limits::kept_bytes_max`]). Above this, either the syncs of the state
/// store or the applied index are far behind.
pub const KEPT_LOG_ALARM_BYTES: u64 = 3 << 31;
/// Minimum interval between two such warnings.
const ALARM_INTERVAL: Duration = Duration::from_secs(60);
/// Ignored in the log directory: `mkfs` creates it in the root of a file system, which may be mounted here.
pub const LOST_AND_FOUND: &str = "lost+found";

/// A failed operation with its file and the error of the system. It is never retried: after a failed sync,
/// the kernel may have discarded data that was written before.
#[derive(Clone, Debug, thiserror::Error)]
#[error("write-ahead log: cannot {operation} {path}: {message}")]
pub struct WalError {
    /// The verb after "cannot" in the text.
    pub operation: &'static str,
    /// The segment or directory.
    pub path: PathBuf,
    /// Tells a full disk from other failures, for example.
    pub kind: io::ErrorKind,
    /// The text of the system's error.
    pub message: String,
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> WalError {
    move |error| WalError { operation, path: path.to_owned(), kind: error.kind(), message: error.to_string() }
}

/// Metrics of the WAL.
#[derive(Debug)]
pub struct WalMetrics {
    /// Since the start of the process, without the zeros that fill new segments.
    pub written_bytes: Gauge<u64, AtomicU64>,
    /// Successful calls of `fdatasync` on segments.
    pub syncs: AtomicU64,
    write_seconds: Histogram,
    sync_seconds: Histogram,
    /// Size of all segments on disk, including spare ones.
    pub kept_bytes: Gauge<u64, AtomicU64>,
}

impl Default for WalMetrics {
    fn default() -> Self {
        let (written_bytes, syncs, kept_bytes) = Default::default();
        Self { written_bytes, syncs, write_seconds: disk_seconds(), sync_seconds: disk_seconds(), kept_bytes }
    }
}

impl WalMetrics {
    /// Uses the names of etcd where it has the same metric.
    pub fn register(&self, metrics: &mut Registry) {
        let kept = "Size of the write-ahead log on disk in bytes, including spare segments";
        metrics.register_with_unit("quorate_wal_kept", kept, Unit::Bytes, self.kept_bytes.clone());
        let help = "Bytes written to the write-ahead log";
        metrics.register("etcd_disk_wal_write_bytes_total", help, self.written_bytes.clone());
        let help = "Duration of writes to the write-ahead log";
        metrics.register("etcd_disk_wal_write_duration_seconds", help, self.write_seconds.clone());
        let help = "Duration of syncs of the write-ahead log";
        metrics.register("etcd_disk_wal_fsync_duration_seconds", help, self.sync_seconds.clone());
    }
}

/// Receives the results of writes, on the WAL thread.
pub trait WalListener: Send + 'static {
    /// A batch of writes begins. It ends with [`Self::durable`] or [`Self::failed`].
    fn writing(&mut self) {}
    /// This write and all before it are on stable storage.
    fn durable(&mut self, number: WriteNumber);
    /// No further write will become durable.
    fn failed(&mut self, error: WalError);
    /// An `fdatasync` of a segment took this long.
    fn synced(&mut self, _took: Duration) {}
    /// The size of the segments exceeds [`KEPT_LOG_ALARM_BYTES`]. Called at most once per minute.
    fn grown(&mut self, kept_bytes: u64) {
        tracing::warn!(
            target: "quorate", kept_bytes, limit_bytes = KEPT_LOG_ALARM_BYTES,
            "the write-ahead log exceeds its expected size and may fill the disk, because writes to the \
             state store are behind; check the disk"
        );
    }
}

/// Reads segments, and queues writes for the WAL thread. Clones use the same thread.
#[derive(Clone, Debug)]
pub struct Wal {
    directory: Arc<PathBuf>,
    writes: mpsc::SyncSender<(WriteNumber, Vec<WalOp>)>,
    preparer: Arc<Preparer>,
    metrics: Arc<WalMetrics>,
}

/// The threads of a WAL. They end after an error, or when the last [`Wal`] is dropped.
#[derive(Debug)]
pub struct WalThreads {
    writer: JoinHandle<()>,
    preparer: JoinHandle<()>,
    deleter: JoinHandle<()>,
}

impl WalThreads {
    /// Waits until all queued writes are done. Every [`Wal`] must be dropped before.
    pub fn join(self) {
        for thread in [self.writer, self.preparer, self.deleter] {
            if let Err(panic) = thread.join() {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

/// The files in the directory of the WAL.
#[derive(Debug, Default)]
pub struct Listing {
    /// By segment id. [`quorate_core::wal::Recovery`] reads them in this order.
    pub segments: Vec<(SegmentId, PathBuf)>,
    /// Segments that were being prepared or deleted when the process ended.
    unfinished: Vec<PathBuf>,
    /// Files that do not belong to the WAL. They are left alone.
    pub foreign: Vec<PathBuf>,
}

/// Whether the directory has segments. It may also have other files.
#[must_use]
pub fn has_segments(directory: &Path) -> bool {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| file.file_name().into_string().ok()).any(|name| parse_name(&name).is_some())
}

/// Whether a file of this segment or of an earlier one may be left, even if it is being deleted. Files are deleted in
/// the order in which they have left the log.
#[must_use]
pub(crate) fn has_files_through(directory: &Path, segment: SegmentId) -> bool {
    let is_released = |path: &PathBuf| {
        let stem = path.file_name().and_then(|name| name.to_str()?.strip_suffix(deleter::RELEASED));
        stem.and_then(|stem| parse_name(&format!("{stem}wal"))).is_some_and(|id| id <= segment)
    };
    // A listing can miss a file while it is renamed, but that happens to each file only once.
    (0..2).any(|_| {
        list(directory).ok().is_none_or(|found| {
            found.segments.iter().any(|(id, _)| *id <= segment) || found.unfinished.iter().any(is_released)
        })
    })
}

/// Lists the directory without changing it.
///
/// # Errors
/// Errors of the file system, and files that look like segments with a wrong name.
pub fn list(directory: &Path) -> Result<Listing, WalError> {
    let mut found = Listing::default();
    for file in fs::read_dir(directory).map_err(failed("list", directory))? {
        let path = file.map_err(failed("list", directory))?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let is_numbered = name.split('.').next().is_some_and(|first| u64::from_str_radix(first, 16).is_ok());
        if let Some(segment) = parse_name(name) {
            found.segments.push((segment, path));
        } else if is_numbered && name.ends_with(".tmp") {
            found.unfinished.push(path);
        } else if is_numbered && name.ends_with(".wal") {
            // Without this file, the end of the log might be missing.
            let message = "not a file of the write-ahead log; move the file out of the directory".to_owned();
            return Err(WalError { operation: "open", path, kind: io::ErrorKind::InvalidData, message });
        } else if name != LOST_AND_FOUND && !name.starts_with(aside::FOLDER) {
            found.foreign.push(path);
        }
    }
    found.segments.sort_unstable();
    Ok(found)
}

impl Listing {
    /// Removes segments that were being prepared or deleted. Only the member that has locked the data
    /// directory may call this.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove_unfinished(&self) -> Result<(), WalError> {
        self.unfinished.iter().try_for_each(|path| fs::remove_file(path).map_err(failed("remove", path)))
    }

    /// The files of the segments.
    pub fn paths(&self) -> impl Iterator<Item = PathBuf> {
        self.segments.iter().map(|(_, path)| path.clone())
    }
}

/// Writes and syncs these records at once. The WAL thread writes them again when it starts.
///
/// # Errors
/// Errors of the file system.
pub fn write_ahead(directory: &Path, rewrites: &[WalOp]) -> Result<(), WalError> {
    for op in rewrites {
        if let WalOp::WriteAt { segment, offset, bytes } = op {
            let path = directory.join(segment_file_name(*segment));
            let file = OpenOptions::new().write(true).open(&path).map_err(failed("open", &path))?;
            file.write_all_at(bytes, *offset)
                .and_then(|()| file.sync_data())
                .map_err(failed("write", &path))?;
        }
    }
    sync_directory(directory)
}

fn parse_name(name: &str) -> Option<SegmentId> {
    let segment = SegmentId(u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok()?);
    (segment_file_name(segment) == name).then_some(segment)
}

impl Wal {
    /// Starts the threads.
    ///
    /// # Errors
    /// A directory that cannot be opened, or a thread that cannot be started.
    pub fn start(directory: &Path, listener: impl WalListener) -> Result<(Self, WalThreads), WalError> {
        Self::start_with(directory, listener, KEPT_LOG_ALARM_BYTES, true)
    }

    /// As [`Self::start`], without any sync: a power failure loses writes that were reported as durable.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_unsynced(
        directory: &Path,
        listener: impl WalListener,
    ) -> Result<(Self, WalThreads), WalError> {
        Self::start_with(directory, listener, KEPT_LOG_ALARM_BYTES, false)
    }

    fn start_with(
        directory: &Path,
        listener: impl WalListener,
        alarm_bytes: u64,
        syncs: bool,
    ) -> Result<(Self, WalThreads), WalError> {
        let preparer = Arc::new(Preparer::default());
        let metrics = Arc::new(WalMetrics::default());
        for (_, path) in list(directory)?.segments {
            metrics.kept_bytes.inc_by(fs::metadata(&path).map_err(failed("read the size of", &path))?.len());
        }
        let (writes, queue) = mpsc::sync_channel(QUEUED_WRITES);
        let (deleter, deleting) = Deleter::start().map_err(failed("start thread for", directory))?;
        let writer = WalWriter {
            directory: directory.to_owned(),
            directory_file: File::open(directory).map_err(failed("open", directory))?,
            files: BTreeMap::new(),
            preparer: preparer.clone(),
            deleter,
            metrics: metrics.clone(),
            alarm_bytes,
            syncs,
            alarms: Throttle::new(1, ALARM_INTERVAL, Instant::now()),
            listener,
        };
        let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
        let ending = StopPreparer(preparer.clone());
        let writer = thread("wal")
            .spawn(move || {
                let _ending = ending;
                writer.run(queue);
            })
            .map_err(failed("start thread for", directory))?;
        let background = preparer.clone();
        let home = directory.to_owned();
        let background = thread("wal-prepare")
            .spawn(move || background.run(&home))
            .map_err(failed("start thread for", directory))?;
        let wal = Self { directory: Arc::new(directory.to_owned()), writes, preparer, metrics };
        Ok((wal, WalThreads { writer, preparer: background, deleter: deleting }))
    }

    /// Queues a write. Blocks while [`QUEUED_WRITES`] are queued.
    ///
    /// # Errors
    /// The thread has ended, and has reported the reason to the listener.
    pub fn write(&self, number: WriteNumber, ops: Vec<WalOp>) -> Result<(), WalStopped> {
        self.writes.send((number, ops)).map_err(|_| WalStopped)
    }

    /// Prepares a segment in the background. If that fails, [`WalOp::Create`] creates the segment and reports
    /// the error.
    pub fn prepare(&self, segment: SegmentId, length: u64) {
        self.preparer.request(segment, length);
    }

    /// Reads from a segment on the calling thread. Returns fewer bytes at the end of the file, and none if
    /// the segment was deleted meanwhile.
    ///
    /// # Errors
    /// Other errors of the file system.
    pub fn read(&self, segment: SegmentId, offset: u64, length: u32) -> Result<bytes::Bytes, WalError> {
        let path = self.directory.join(segment_file_name(segment));
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(bytes::Bytes::new()),
            Err(error) => return Err(failed("open", &path)(error)),
        };
        let mut buffer = vec![0; length as usize];
        let mut filled = 0;
        while filled < buffer.len() {
            match file.read_at(&mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // The caller treats unreadable sectors like missing data.
                Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => break,
                Err(error) => return Err(failed("read", &path)(error)),
            }
        }
        buffer.truncate(filled);
        Ok(buffer.into())
    }

    #[must_use]
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    #[must_use]
    pub(crate) fn metrics(&self) -> &WalMetrics {
        &self.metrics
    }
}

/// The WAL thread has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the write-ahead log has stopped")]
pub struct WalStopped;

struct WalWriter<L> {
    directory: PathBuf,
    directory_file: File,
    files: BTreeMap<SegmentId, File>,
    preparer: Arc<Preparer>,
    deleter: Deleter,
    metrics: Arc<WalMetrics>,
    alarm_bytes: u64,
    syncs: bool,
    alarms: Throttle,
    listener: L,
}

impl<L: WalListener> WalWriter<L> {
    fn run(mut self, queue: mpsc::Receiver<(WriteNumber, Vec<WalOp>)>) {
        while let Some(Batch { newest, ops }) = Batch::take(queue.recv().into_iter().chain(queue.try_iter()))
        {
            self.listener.writing();
            match self.carry_out(&ops) {
                Ok(()) => self.listener.durable(newest),
                Err(error) => return self.listener.failed(error),
            }
        }
    }

    fn carry_out(&mut self, ops: &[WalOp]) -> Result<(), WalError> {
        ops.iter().try_for_each(|op| match op {
            WalOp::Create { segment, length } => self.create(*segment, *length),
            WalOp::Recycle { from, to } => self.recycle(*from, *to),
            WalOp::WriteAt { segment, offset, bytes } => {
                let begun = Instant::now();
                let written = self.file(*segment)?.write_all_at(bytes, *offset);
                written.map_err(|error| failed("write", &self.path(*segment))(error))?;
                self.metrics.write_seconds.observe(begun.elapsed().as_secs_f64());
                self.metrics.written_bytes.inc_by(bytes.len() as u64);
                Ok(())
            }
            WalOp::Sync { .. } | WalOp::SyncDirectory if !self.syncs => Ok(()),
            WalOp::Sync { segment } => self.sync(*segment),
            WalOp::SyncDirectory => {
                self.directory_file.sync_all().map_err(failed("sync directory", &self.directory))
            }
            WalOp::Remove { segment } => self.remove(*segment),
        })
    }

    fn recycle(&mut self, from: SegmentId, to: SegmentId) -> Result<(), WalError> {
        let old = self.path(from);
        let new = self.path(to);
        fs::rename(&old, &new).map_err(failed("rename", &old))?;
        if let Some(file) = self.files.remove(&from) {
            self.files.insert(to, file);
        }
        Ok(())
    }

    fn remove(&mut self, segment: SegmentId) -> Result<(), WalError> {
        let path = self.path(segment);
        self.files.remove(&segment);
        let length = fs::metadata(&path).map_err(failed("read the size of", &path))?.len();
        self.deleter.delete(&path)?;
        self.metrics.kept_bytes.dec_by(length);
        Ok(())
    }

    fn sync(&mut self, segment: SegmentId) -> Result<(), WalError> {
        let begun = Instant::now();
        let synced = self.file(segment)?.sync_data();
        synced.map_err(|error| failed("sync", &self.path(segment))(error))?;
        let took = begun.elapsed();
        self.metrics.syncs.fetch_add(1, Ordering::Relaxed);
        self.metrics.sync_seconds.observe(took.as_secs_f64());
        self.listener.synced(took);
        Ok(())
    }

    /// Renames a prepared file. If there is none, creates one.
    fn create(&mut self, segment: SegmentId, length: u64) -> Result<(), WalError> {
        let path = self.path(segment);
        let (prepared, file) = match self.preparer.take(length) {
            Some(prepared) => prepared,
            None => zero_filled(&self.directory.join(format!("{segment}.now.tmp")), length, FillSync::AtEnd)?,
        };
        // A previous process may have created the segment just before it ended.
        let replaced = fs::metadata(&path).map_or(0, |found| found.len());
        fs::rename(&prepared, &path).map_err(failed("rename", &prepared))?;
        self.metrics.kept_bytes.dec_by(replaced);
        self.files.insert(segment, file);
        let kept = self.metrics.kept_bytes.inc_by(length) + length;
        if kept > self.alarm_bytes && self.alarms.admit(Instant::now()).is_some() {
            self.listener.grown(kept);
        }
        Ok(())
    }

    fn file(&mut self, segment: SegmentId) -> Result<&File, WalError> {
        Ok(match self.files.entry(segment) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(closed) => {
                let path = self.directory.join(segment_file_name(segment));
                closed.insert(OpenOptions::new().write(true).open(&path).map_err(failed("open", &path))?)
            }
        })
    }

    fn path(&self, segment: SegmentId) -> PathBuf {
        self.directory.join(segment_file_name(segment))
    }
}

fn sync_directory(directory: &Path) -> Result<(), WalError> {
    durable::sync_directory(directory).map_err(failed("sync directory", directory))
}

/// The free space of the file system that is available to this user.
pub(crate) fn free_bytes(directory: &Path) -> io::Result<u64> {
    Ok(super::space::file_system(directory)?.free_bytes)
}

#[cfg(test)]
mod tests;
