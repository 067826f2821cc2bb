//! Deletes released segments on a thread of its own. Freeing the blocks of one segment can take a tenth of a
//! second, for example on a file system that is mounted with `discard`, and no write must wait for that.

use super::{WalError, failed};
use std::{
    collections::VecDeque,
    fs, io,
    path::{Path, PathBuf},
    sync::mpsc,
    thread::{self, JoinHandle},
    time::Instant,
};

/// With so many files to delete, the thread no longer pauses, so that it keeps up with the fastest writer.
const PACED_FILES: usize = 32;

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
        let released = segment.with_extension("released.tmp");
        fs::rename(segment, &released).map_err(failed("remove", segment))?;
        // The thread outlives this sender, and a panic ends the process.
        let _ = self.0.send(released);
        Ok(())
    }
}

fn run(queue: &mpsc::Receiver<PathBuf>) {
    let mut waiting = VecDeque::new();
    while let Some(path) = waiting.pop_front().or_else(|| queue.recv().ok()) {
        let begun = Instant::now();
        if let Err(error) = fs::remove_file(&path) {
            tracing::warn!(target: "quorate", %error, path = %path.display(), "could not delete a released WAL segment");
        }
        waiting.extend(queue.try_iter());
        if waiting.len() < PACED_FILES {
            // The log gets the disk for half of the time.
            thread::sleep(begun.elapsed());
        }
    }
}
