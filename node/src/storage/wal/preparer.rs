//! Creates the next segments in advance, on a thread of its own: filling a file with zeros takes long.

use super::{WalError, failed, free_bytes};
use quorate_core::types::SegmentId;
use std::{
    collections::VecDeque,
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
};

/// Segments that are prepared in advance.
const PREPARED_SEGMENTS: usize = 2;
const ZERO_FILL_BYTES: usize = 1 << 20;

/// When the zeros of a new segment are synced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FillSync {
    /// Once, because the next write waits for the segment.
    AtEnd,
    /// After each piece. A sync of the log waits for all data that the disk has received earlier, so a whole
    /// unsynced segment would delay it by a tenth of a second.
    EachPiece,
}

/// Creates a file of zeros on stable storage. The zeros are written, because a sparse file would allocate
/// blocks later.
pub(super) fn zero_filled(path: &Path, length: u64, sync: FillSync) -> Result<(PathBuf, File), WalError> {
    let file = File::create(path).map_err(failed("create", path))?;
    let zeros = vec![0; ZERO_FILL_BYTES];
    for offset in (0..length).step_by(ZERO_FILL_BYTES) {
        let count = usize::try_from(length - offset).unwrap_or(usize::MAX).min(zeros.len());
        file.write_all_at(&zeros[..count], offset).map_err(failed("fill", path))?;
        if sync == FillSync::EachPiece {
            file.sync_data().map_err(failed("sync", path))?;
        }
    }
    file.sync_all().map_err(failed("sync", path))?;
    Ok((path.to_owned(), file))
}

/// As [`zero_filled`], only if the disk has room for two such files: the remaining space is reserved for
/// required writes.
fn zero_filled_ahead(directory: &Path, path: &Path, length: u64) -> Result<(PathBuf, File), WalError> {
    let free = free_bytes(directory).map_err(failed("read the free space of", directory))?;
    if free / 2 < length {
        let message = format!("only {free} bytes are free, so no segment is created in advance");
        return Err(failed("prepare", path)(io::Error::new(io::ErrorKind::StorageFull, message)));
    }
    zero_filled(path, length, FillSync::EachPiece)
}

/// Prepares files under temporary names. Each can become any segment of its length.
#[derive(Debug, Default)]
pub(super) struct Preparer {
    state: Mutex<Prepared>,
    pub(super) changed: Condvar,
}

#[derive(Debug, Default)]
pub(super) struct Prepared {
    requested: VecDeque<(SegmentId, u64)>,
    pub(super) ready: Vec<(u64, PathBuf, File)>,
    ended: bool,
}

impl Preparer {
    pub(super) fn lock(&self) -> MutexGuard<'_, Prepared> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn request(&self, segment: SegmentId, length: u64) {
        let mut state = self.lock();
        if state.requested.len() + state.ready.len() < PREPARED_SEGMENTS {
            state.requested.push_back((segment, length));
            self.changed.notify_all();
        }
    }

    pub fn take(&self, length: u64) -> Option<(PathBuf, File)> {
        let mut state = self.lock();
        let at = state.ready.iter().position(|(ready, ..)| *ready == length)?;
        let (_, path, file) = state.ready.remove(at);
        Some((path, file))
    }

    pub fn run(&self, directory: &Path) {
        while let Some((segment, length)) = self.next() {
            let path = directory.join(format!("{segment}.tmp"));
            match zero_filled_ahead(directory, &path, length) {
                Ok((path, file)) => self.lock().ready.push((length, path, file)),
                Err(error) => {
                    tracing::warn!(target: "quorate", %error, "could not prepare the next WAL segment");
                    // The unfinished file may fill the disk. The WAL thread creates the segment when it is
                    // needed, and reports the error if it cannot.
                    if let Err(error) = std::fs::remove_file(&path)
                        && error.kind() != io::ErrorKind::NotFound
                    {
                        tracing::warn!(
                            target: "quorate", %error, path = %path.display(),
                            "could not remove the unfinished WAL segment"
                        );
                    }
                }
            }
            self.lock().requested.pop_front();
            self.changed.notify_all();
        }
    }

    /// The request remains in the queue until it is done.
    fn next(&self) -> Option<(SegmentId, u64)> {
        let state = self.changed.wait_while(self.lock(), |state| !state.ended && state.requested.is_empty());
        let state = state.unwrap_or_else(PoisonError::into_inner);
        if state.ended { None } else { state.requested.front().copied() }
    }
}

/// Stops the preparing thread when the WAL thread ends, also after a panic.
pub(super) struct StopPreparer(pub Arc<Preparer>);

impl Drop for StopPreparer {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.changed.notify_all();
    }
}
