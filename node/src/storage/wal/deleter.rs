//! Deletes released segments on a thread of its own. Freeing the blocks of one segment can occupy the disk
//! for a tenth of a second, for example on a file system that is mounted with `discard`. So the thread frees
//! them in small steps, and the log is synced between two steps.

use super::{WalError, failed, free_bytes};
use crate::storage::{
    budget::{DISK_BUDGET, Urgency},
    durable::sync_directory,
};
use std::{
    collections::VecDeque,
    fs::{self, OpenOptions},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::mpsc,
    thread::{self, JoinHandle},
    time::Instant,
};

/// The extension of a segment that waits to be deleted.
pub(super) const RELEASED: &str = "released.tmp";
/// If this many files or more are queued, the thread deletes without pauses, to keep up with the writer.
const PACED_FILES: usize = 32;
/// If the disk has free space for fewer than this many segments, the thread deletes without pauses.
const FREE_SEGMENTS_MIN: u64 = 8;
/// Bytes that one step frees.
const STEP_BYTES: u64 = 1 << 20;

/// Queues files for the thread, which ends once this is dropped. The queue is bounded by the number of
/// segments on the disk.
#[derive(Debug)]
pub(super) struct Deleter(mpsc::Sender<PathBuf>);

impl Deleter {
    pub fn start() -> io::Result<(Self, JoinHandle<()>)> {
        let (files, queue) = mpsc::channel();
        let thread = thread::Builder::new().name("wal-delete".into()).spawn(move || run(&queue))?;
        Ok((Self(files), thread))
    }

    /// Gives the segment a temporary name, so that it is no longer part of the log. If the process ends before
    /// the file is deleted, the next start deletes it.
    pub fn delete(&self, segment: &Path) -> Result<(), WalError> {
        let released = segment.with_extension(RELEASED);
        fs::rename(segment, &released).map_err(failed("remove", segment))?;
        // The thread outlives this sender, and a panic ends the process.
        let _ = self.0.send(released);
        Ok(())
    }
}

fn run(queue: &mpsc::Receiver<PathBuf>) {
    let mut waiting = VecDeque::new();
    while let Some(path) = waiting.pop_front().or_else(|| queue.recv().ok()) {
        waiting.extend(queue.try_iter());
        if waiting.len() < PACED_FILES {
            // If this fails, the file is deleted in one step.
            let _ = shrink(&path);
        }
        if let Err(error) = fs::remove_file(&path) {
            tracing::warn!(
                target: "quorate", %error, path = %path.display(),
                "could not delete a released WAL segment"
            );
        }
    }
}

/// Empties a released segment step by step.
fn shrink(path: &Path) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let found = file.metadata()?;
    // Do not shrink a file with a second hard link: the link may belong to a copy of the data directory.
    // On a nearly full disk, skip the slow steps, because the space is needed at once.
    if found.nlink() > 1 || free_bytes(path)? < found.len() * FREE_SEGMENTS_MIN {
        return Ok(());
    }
    // Make the rename durable first. Otherwise a power failure could leave a shortened segment in the log.
    sync_directory(path.parent().unwrap_or(path))?;
    for step in (0..found.len().div_ceil(STEP_BYTES)).rev() {
        let begun = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        thread::sleep(DISK_BUDGET.pause_after(begun, Urgency::Urgent));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_emptied_unless_it_has_a_second_name() {
        let directory = tempfile::tempdir().unwrap();
        let [single, linked, copy] = ["a.wal", "b.wal", "copy"].map(|name| directory.path().join(name));
        let length = 2 * STEP_BYTES + 1;
        let [single_file, _] = [&single, &linked].map(|path| {
            let file = fs::File::create(path).unwrap();
            file.set_len(length).map(|()| file).unwrap()
        });
        fs::hard_link(&linked, &copy).unwrap();
        let (deleter, thread) = Deleter::start().unwrap();
        [single, linked].iter().for_each(|segment| deleter.delete(segment).unwrap());
        drop(deleter);
        thread.join().unwrap();
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        assert_eq!([single_file.metadata(), copy.metadata()].map(|found| found.unwrap().len()), [0, length]);
    }
}
