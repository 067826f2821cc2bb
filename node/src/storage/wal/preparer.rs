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
    thread,
    time::{Duration, Instant},
};

/// Segments that are prepared in advance.
const PREPARED_SEGMENTS: usize = 2;
const ZERO_FILL_BYTES: usize = 1 << 20;
/// If even the sync of an empty file takes this long, small pieces may save the log nothing.
const SLOW_SYNC: Duration = Duration::from_millis(20);
/// On such a disk, the log makes this many syncs alone before each piece, unless that takes longer than [`PAUSE_MAX`].
const LOG_SYNCS: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A piece is at most this many times as large as the one before.
const PIECE_GROWTH: u64 = 16;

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
    let timed_sync = || {
        let begun = Instant::now();
        file.sync_data().map(|()| begun.elapsed()).map_err(failed("sync", path))
    };
    let mut piece_bytes = if sync == FillSync::EachPiece { ZERO_FILL_BYTES as u64 } else { length };
    let mut fastest = if piece_bytes < length { timed_sync()? } else { Duration::ZERO };
    let mut synced = 0;
    for offset in (0..length).step_by(ZERO_FILL_BYTES) {
        if offset - synced >= piece_bytes {
            let took = timed_sync()?;
            synced = offset;
            fastest = fastest.min(took);
            piece_bytes = next_piece_bytes(piece_bytes, fastest, took);
        }
        if offset == synced && fastest >= SLOW_SYNC {
            thread::sleep((fastest * LOG_SYNCS).min(PAUSE_MAX));
        }
        let count = usize::try_from(length - offset).unwrap_or(usize::MAX).min(zeros.len());
        file.write_all_at(&zeros[..count], offset).map_err(failed("fill", path))?;
    }
    file.sync_all().map_err(failed("sync", path))?;
    Ok((path.to_owned(), file))
}

/// A piece grows until writing it takes as long as a sync takes anyway.
fn next_piece_bytes(bytes: u64, fastest: Duration, took: Duration) -> u64 {
    if fastest < SLOW_SYNC {
        return ZERO_FILL_BYTES as u64;
    }
    let factor = fastest.div_duration_f64(took.saturating_sub(fastest));
    ((bytes as f64 * factor) as u64).clamp(ZERO_FILL_BYTES as u64, bytes * PIECE_GROWTH)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_grow_only_while_their_size_hardly_slows_a_slow_sync() {
        let next_mib = |(mib, fastest, took): (u64, u64, u64)| {
            next_piece_bytes(mib << 20, Duration::from_millis(fastest), Duration::from_millis(took)) >> 20
        };
        let cases = [(1, 2, 2), (1, 500, 500), (1, 500, 625), (1, 50, 150), (16, 500, 2_500)];
        assert_eq!(cases.map(next_mib), [1, 16, 4, 1, 4]);
    }
}
