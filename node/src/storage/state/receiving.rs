//! A snapshot from another member: it is received into a new state directory, which then replaces the current
//! one.

use super::{FjallReader, Keyspaces, StateError, StateStore, failed, sync_name, writer::StateWriter};
use crate::storage::{
    aside::{self, Reason},
    data_dir::{DELETED_EXTENSION, StateDirectories, is_being_deleted},
    durable,
};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    storage::WriteBatch,
    types::{BatchNumber, StateNumber},
};
use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The state directories that the persister uses, apart from the current one.
pub struct Receiver {
    directories: StateDirectories,
    memory: MemoryBudget,
    receiving: Option<(StateNumber, StateWriter)>,
    /// Previous state directories with their reader counts. A directory is deleted after its last reader.
    /// The keyspaces are here because their end syncs the journal, which no reader should wait for.
    obsolete: Vec<(PathBuf, Arc<()>, Arc<Keyspaces>)>,
}

impl fmt::Debug for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Receiver").field("directories", &self.directories).finish_non_exhaustive()
    }
}

impl Receiver {
    #[must_use]
    pub fn new(directories: StateDirectories, memory: MemoryBudget) -> Self {
        Self { directories, memory, receiving: None, obsolete: Vec::new() }
    }

    /// Opens or creates the directory. `anew` deletes previous content, and damaged content is deleted, too.
    ///
    /// # Errors
    /// The disk fails.
    pub fn begin(&mut self, state: StateNumber, anew: bool) -> Result<FjallReader, StateError> {
        if self.receiving.as_ref().is_none_or(|(number, _)| anew || *number != state) {
            self.receiving = None;
            let path = self.directories.path(state);
            if anew {
                StateStore::delete(&path)?;
            }
            let store = match StateStore::open(&path, self.memory, self.directories.data_key()) {
                Err(StateError::Lost(_)) => {
                    StateStore::delete(&path)?;
                    StateStore::open(&path, self.memory, self.directories.data_key())?
                }
                opened => opened?,
            };
            self.receiving = Some((state, StateWriter::new(store)?));
        }
        Ok(self.writer(state)?.store.reader())
    }

    fn writer(&mut self, state: StateNumber) -> Result<&mut StateWriter, StateError> {
        match &mut self.receiving {
            Some((number, writer)) if *number == state => Ok(writer),
            _ => Err(StateError::Failed(format!("no snapshot for state {state} is being received"))),
        }
    }

    /// Writes rows into a directory that [`Self::begin`] has opened. Returns a reader that has them.
    ///
    /// # Errors
    /// The disk fails.
    pub fn store(&mut self, state: StateNumber, batch: WriteBatch) -> Result<FjallReader, StateError> {
        let writer = self.writer(state)?;
        writer.write(BatchNumber::default(), batch)?;
        Ok(writer.store.reader())
    }

    /// Syncs the rows and the directory entries.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sync(&mut self, state: StateNumber) -> Result<FjallReader, StateError> {
        let path = self.directories.path(state);
        let writer = self.writer(state)?;
        writer.sync()?;
        sync_name(&path)?;
        Ok(writer.store.reader())
    }

    /// Makes the received state the current one.
    pub(super) fn switch(&mut self, state: StateNumber, current: &mut StateWriter) -> Result<(), StateError> {
        self.writer(state)?;
        let Some((_, received)) = self.receiving.take() else { return Ok(()) };
        let before = std::mem::replace(current, received);
        let StateStore { path, readers, keyspaces, .. } = &before.store;
        self.obsolete.push((path.clone(), Arc::clone(readers), Arc::clone(keyspaces)));
        Ok(())
    }

    pub(super) fn drop_state(&mut self, state: StateNumber) {
        self.receiving = None;
        log_failure(StateStore::delete(&self.directories.path(state)));
    }

    /// Whether [`Self::sweep`] has nothing to do.
    pub(super) const fn is_idle(&self) -> bool {
        self.obsolete.is_empty()
    }

    /// Deletes previous states that have no reader.
    pub(super) fn sweep(&mut self) {
        for (path, _, keyspaces) in
            self.obsolete.extract_if(.., |(_, readers, _)| Arc::strong_count(readers) == 1)
        {
            drop(keyspaces);
            log_failure(StateStore::retire(&path));
        }
    }
}

/// Only logs a failure, because the next start deletes the directory.
fn log_failure(deleted: Result<(), StateError>) {
    if let Err(error) = deleted {
        tracing::warn!(target: "quorate", %error, "could not delete an unused state directory");
    }
}

impl StateStore {
    /// Deletes a state that a snapshot has replaced. A diverged state goes aside, because the majority may be wrong.
    pub(crate) fn retire(path: &Path) -> Result<(), StateError> {
        if is_being_deleted(path) || !path.join(super::DIVERGED).exists() {
            return Self::delete(path);
        }
        // Bad memory may cause any number of repairs, so only the first and the last state are kept.
        let member = durable::parent(path);
        Reason::Diverged.folders(member).iter().skip(1).try_for_each(|earlier| delete(earlier))?;
        let aside = aside::put(path, member, Reason::Diverged).map_err(failed("move aside", path))?;
        tracing::warn!(
            target: "quorate", moved_to = %aside.display(),
            "moved the diverged state aside; delete it when you no longer need it"
        );
        Ok(())
    }

    /// Deletes a state directory. It is renamed first, so that a partly deleted directory is never opened.
    ///
    /// # Errors
    /// The disk fails.
    pub fn delete(path: &Path) -> Result<(), StateError> {
        if is_being_deleted(path) {
            return delete(path);
        }
        let gone = PathBuf::from(format!("{}.{DELETED_EXTENSION}", path.display()));
        delete(&gone)?;
        match durable::rename(path, &gone) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed.map_err(failed("rename", path))?,
        }
        delete(&gone)
    }
}

/// Deletes a directory or a file, if it exists.
fn delete(path: &Path) -> Result<(), StateError> {
    match if path.is_file() { fs::remove_file(path) } else { fs::remove_dir_all(path) } {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("delete", path)(error)),
        _ => Ok(()),
    }
}
