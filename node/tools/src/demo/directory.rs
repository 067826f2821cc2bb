//! The temporary directory with the data and the logs of a demo.

use crate::output::report;
use nix::unistd::geteuid;
use std::{
    env,
    fs::{self, DirEntry, File, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::PathBuf,
};

const PREFIX: &str = "quorate-demo-";
/// This file is created after the lock, so a directory with the file and without a lock is abandoned.
const MARKER: &str = "deleted-after-the-demo";

/// Deleted when it is dropped, or by the next demo if this process is killed.
pub struct Directory {
    pub path: PathBuf,
    _lock: File,
}

impl Directory {
    pub fn create() -> io::Result<Self> {
        for entry in fs::read_dir(env::temp_dir()).into_iter().flatten().flatten().filter(is_abandoned) {
            // Another demo may delete the same directory now.
            let _ = fs::remove_dir_all(entry.path());
        }
        let private = Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir()?;
        let lock = File::open(directory.path())?;
        // Without locks in this file system, no other demo may delete the directory.
        if lock.try_lock().is_ok() {
            File::create(directory.path().join(MARKER))?;
        }
        Ok(Self { path: directory.keep(), _lock: lock })
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            report(format_args!("cannot delete the data of the demo in {}: {error}", self.path.display()));
        }
    }
}

fn is_abandoned(entry: &DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with(PREFIX)
        && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
        && entry.path().join(MARKER).exists()
        && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
}
