//! The directories of the state stores in a data directory.

use crate::storage::encryption::DataKey;
use quorate_core::types::StateNumber;
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// File name extension of a state directory that is being deleted.
pub const DELETED_EXTENSION: &str = "void";

/// Directories of state stores: the first state is in `state`, and each state received as a snapshot in
/// `state-N`. The log contains the number of the current state. The state after the current one may be
/// incomplete.
#[derive(Clone, Debug)]
pub struct StateDirectories {
    first: PathBuf,
    data_key: Option<Arc<DataKey>>,
}

impl StateDirectories {
    /// `first`: the directory of the first state. The key encrypts all states.
    #[must_use]
    pub fn beside(first: PathBuf, data_key: Option<Arc<DataKey>>) -> Self {
        Self { first, data_key }
    }

    /// Encrypts all states.
    #[must_use]
    pub fn data_key(&self) -> Option<Arc<DataKey>> {
        self.data_key.clone()
    }

    /// The directory of a state, which may not exist.
    #[must_use]
    pub fn path(&self, state: StateNumber) -> PathBuf {
        match state.0 {
            0 => self.first.clone(),
            number => PathBuf::from(format!("{}-{number}", self.first.display())),
        }
    }

    /// The oldest state. It is the current state unless the log contains another number.
    ///
    /// # Errors
    /// The parent directory cannot be read.
    pub fn oldest(&self) -> io::Result<StateNumber> {
        Ok(self.numbers()?.into_iter().min().unwrap_or_default())
    }

    /// Directories that can be deleted if the log continues `state`. Includes the remains of interrupted
    /// deletions.
    ///
    /// # Errors
    /// The parent directory cannot be read.
    pub fn unused(&self, state: StateNumber) -> io::Result<Vec<PathBuf>> {
        let others = self.numbers()?.into_iter().filter(|number| *number < state || *number > state.next());
        let mut unused: Vec<PathBuf> = others.map(|number| self.path(number)).collect();
        let first = self.first.as_os_str().as_encoded_bytes();
        for entry in fs::read_dir(self.parent())? {
            let path = entry?.path();
            if is_being_deleted(&path) && path.as_os_str().as_encoded_bytes().starts_with(first) {
                unused.push(path);
            }
        }
        Ok(unused)
    }

    pub(super) fn parent(&self) -> &Path {
        self.first.parent().unwrap_or(Path::new("."))
    }

    pub(super) fn numbers(&self) -> io::Result<BTreeSet<StateNumber>> {
        let first = self.first.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let mut numbers = BTreeSet::new();
        for entry in fs::read_dir(self.parent())? {
            let name = entry?.file_name();
            let number = match name.to_str().and_then(|name| name.strip_prefix(first)) {
                Some("") => Some(0),
                Some(rest) => {
                    rest.strip_prefix('-').and_then(|number| number.parse().ok()).filter(|number| *number > 0)
                }
                None => None,
            };
            numbers.extend(number.map(StateNumber));
        }
        Ok(numbers)
    }
}

/// Whether the name ends with [`DELETED_EXTENSION`]. Such a state must never be opened.
#[must_use]
pub fn is_being_deleted(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == DELETED_EXTENSION)
}
