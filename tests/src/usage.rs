//! The resources that a running member holds, as the operating system counts them.

use crate::{member::Member, process::memory_bytes};
use anyhow::Result;
use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    io,
    os::unix::fs::MetadataExt as _,
    path::Path,
};

/// The unit of `st_blocks`, see stat(2).
const BLOCK_BYTES: u64 = 512;

/// One measurement of a member. The member keeps running, so the fields are not from the same instant.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// Space that the file system has allocated for the data directory, including `deleted_bytes`.
    pub disk_bytes: u64,
    /// Space of the files of the data directory that are deleted but still open. `du` does not show it.
    pub deleted_bytes: u64,
    /// Files and folders in the data directory.
    pub files: u64,
    pub descriptors: u64,
    pub threads: u64,
    /// Resident anonymous memory. It excludes the program's code and the page cache.
    pub memory_bytes: u64,
}

impl Usage {
    /// Measures a member.
    ///
    /// # Errors
    /// The member does not run.
    pub fn of(member: &Member) -> Result<Self> {
        let (process, data_dir) = (format!("/proc/{}", member.pid()?), member.data_dir.canonicalize()?);
        let mut usage = Self {
            threads: fs::read_dir(format!("{process}/task"))?.count() as u64,
            memory_bytes: memory_bytes(&format!("{process}/status"), "RssAnon:")?,
            ..Self::default()
        };
        // By inode, because a file may be open several times.
        let mut deleted = BTreeMap::new();
        for descriptor in fs::read_dir(format!("{process}/fd"))? {
            let link = descriptor?.path();
            usage.descriptors += 1;
            if unless_gone(link.read_link())?.is_some_and(|path| path.starts_with(&data_dir)) {
                let file = unless_gone(link.metadata())?.filter(|file| file.nlink() == 0);
                deleted.extend(file.map(|file| (file.ino(), allocated_bytes(&file))));
            }
        }
        usage.deleted_bytes = deleted.values().sum();
        usage.disk_bytes = usage.deleted_bytes;
        usage.add_tree(&data_dir)?;
        Ok(usage)
    }

    fn add_tree(&mut self, path: &Path) -> io::Result<()> {
        let Some(file) = unless_gone(path.symlink_metadata())? else { return Ok(()) };
        self.files += 1;
        self.disk_bytes += allocated_bytes(&file);
        if file.is_dir() {
            for entry in unless_gone(fs::read_dir(path))?.into_iter().flatten() {
                self.add_tree(&entry?.path())?;
            }
        }
        Ok(())
    }
}

fn allocated_bytes(file: &Metadata) -> u64 {
    file.blocks() * BLOCK_BYTES
}

/// The member deletes and closes files while they are counted.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
