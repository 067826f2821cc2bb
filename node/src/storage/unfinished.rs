//! The directories in which a member's files are written before they get their final names. A failed or interrupted
//! import or restore leaves nothing that a member could start from.

use crate::storage::{
    aside::Reason,
    data_dir::{self, DataDir},
    durable::{self, parent},
    error::{Result, StorageError, failed},
    moves::{self, Plan},
    wal,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Within `member` and the log: the work of a start. The next start deletes it.
pub(crate) const OF_START: &str = "quorate-new";
/// Within the data directory and the log: the work of `snapshot restore`. It keeps a member from starting.
pub const RESTORING: &str = "quorate-restoring";

/// A data directory, and perhaps that of its log.
#[derive(Debug)]
pub struct Unfinished {
    root: PathBuf,
    /// If the log has a directory of its own.
    wal: Option<PathBuf>,
}

impl Unfinished {
    /// Both are directories called `name`, within the final ones: a rename needs one file system.
    #[must_use]
    pub fn within(root: &Path, wal: Option<&Path>, name: &str) -> Self {
        Self { root: root.join(name), wal: wal.map(|wal| wal.join(name)) }
    }

    /// For a start on this data directory and log.
    pub(crate) fn of_start(root: &Path, wal: &Path) -> Self {
        Self::within(&root.join("member"), Some(wal), OF_START)
    }

    /// Creates the directories, without files of earlier attempts.
    ///
    /// # Errors
    /// The disk fails, or the file with the master keys is invalid.
    pub fn create(&self, encryption_key_file: Option<&Path>) -> Result<DataDir> {
        self.remove()?;
        let mut directory = DataDir::open(&self.root, self.wal.as_deref())?;
        directory.unlock(encryption_key_file)?;
        Ok(directory)
    }

    /// Gives the files their final names in a data directory that has no `member`.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish(&self) -> Result<()> {
        let root = parent(&self.root);
        let (from, to) = (self.root.join("member"), root.join("member"));
        let log = self.wal.as_deref().map_or_else(|| to.join("wal"), |wal| parent(wal).into());
        // The plan gets its name together with the state, so one rename decides.
        let mut plan = Plan::new(root, &log, Reason::Unfinished);
        self.install_log(&mut plan)?;
        plan.save_in(&from)?;
        durable::rename(&from, &to).map_err(|error| StorageError::Rename(from, to, error))?;
        moves::finish(root, &log)?;
        self.remove()
    }

    /// Adds the steps for the segments of a log with its own directory.
    pub(crate) fn install_log(&self, plan: &mut Plan) -> Result<()> {
        let Some(wal) = self.wal.as_ref().filter(|wal| wal.exists()) else { return Ok(()) };
        for segment in wal::list(wal)?.paths() {
            plan.install(&segment, &parent(wal).join(segment.file_name().unwrap_or_default()));
        }
        Ok(())
    }

    /// Adds the steps for the other files, if they were written within `member`.
    pub(crate) fn install_state(&self, plan: &mut Plan) -> Result<()> {
        for file in data_dir::files(&self.root.join("member"), |name| !["snap", "LOCK"].contains(&name))? {
            plan.install(&file, &parent(&self.root).join(file.file_name().unwrap_or_default()));
        }
        Ok(())
    }

    /// Deletes the directories, if they exist.
    ///
    /// # Errors
    /// The disk fails.
    pub fn remove(&self) -> Result<()> {
        for path in [Some(&self.root), self.wal.as_ref()].into_iter().flatten() {
            match fs::remove_dir_all(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(failed("delete", path)(error));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Rejects a data directory in which `snapshot restore` was interrupted. Otherwise, the member
/// would start without data.
///
/// # Errors
/// The text contains the next step.
pub fn require_finished_restore(root: &Path) -> Result<()> {
    let unfinished = root.join(RESTORING);
    if root.join("member").exists() || !unfinished.join("member").exists() {
        return Ok(());
    }
    Err(StorageError::Interrupted { root: root.into(), unfinished })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_restore_prevents_a_start_without_data() {
        let root = tempfile::tempdir().unwrap();
        require_finished_restore(root.path()).unwrap();
        fs::create_dir_all(root.path().join(RESTORING).join("member")).unwrap();
        let error = require_finished_restore(root.path()).unwrap_err();
        assert!(error.to_string().contains("run that command again"));
        fs::create_dir(root.path().join("member")).unwrap();
        require_finished_restore(root.path()).unwrap();
    }
}
