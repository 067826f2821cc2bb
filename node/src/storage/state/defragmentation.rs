//! Removes compacted values from every file of the state store: from fjall's journal, from the revision table, and
//! from the merged keyspace, which has the v2 tree and the users.

use super::{
    Keyspaces, StateError, StateStore, TABLE_BYTES,
    cleaner::{self, RESERVED_BYTES},
    engine::{FULL_JOURNAL_BYTES, Inside},
    failed, journal,
    parts::Files,
    task::Stop,
};
use crate::storage::{budget::Urgency, durable::together, wal::free_bytes};
use quorate_core::{
    kv::mvcc::Cleaning,
    storage::parse_revision_key,
    types::{Revision, RevisionId},
};
use std::{collections::BTreeSet, path::PathBuf, time::Duration};
use tokio::sync::oneshot;

/// The rows of the merged keyspace that have data of clients begin with these: the v2 tree, and the users.
const CLIENT_ROWS: [&[u8]; 2] = [b"v2.", b"auth/"];
/// Interval at which the task looks whether readers have released the old files.
const RELEASE_PAUSE: Duration = Duration::from_millis(20);

/// Receives the result. If it is dropped instead, the state was replaced or the member stops.
pub(crate) type Defragmented = oneshot::Sender<Result<(), Unfinished>>;

/// Why compacted values may be left.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Unfinished {
    NoSpace,
    StorageFailed,
    Diverged,
}

/// The part that runs while writes go on.
pub(super) struct Defragmentation {
    cleaning: Cleaning,
    /// The journal has none of their rows.
    files: Files,
    /// The paths of all files with values, including those that only readers keep.
    before: BTreeSet<PathBuf>,
}

impl StateStore {
    /// The first row of the revision table that the journals have, and whether they have rows of [`CLIENT_ROWS`].
    fn journal_content(&self) -> Result<(Option<RevisionId>, bool), StateError> {
        let [meta, revisions, _] = self.keyspaces.with_values().map(Inside::number);
        let (mut first, mut has_client_rows) = (None, false);
        let visit = &mut |keyspace, key: &[u8]| {
            if keyspace == revisions {
                first = first.or_else(|| parse_revision_key(key));
            }
            has_client_rows |= keyspace == meta && CLIENT_ROWS.iter().any(|prefix| key.starts_with(prefix));
        };
        journal::visit_keys(&self.path, visit).map_err(failed("read the journals of", &self.path))?;
        Ok((first, has_client_rows))
    }

    /// The files that may be rewritten. Empties the journal if it may have a value that must go, or if it has rows of
    /// a file that may: fjall would add those again at the next start.
    fn files_to_clean(&mut self, compacted: Revision) -> Result<Files, StateError> {
        let (first, has_client_rows) = self.journal_content()?;
        let mut files = Files::list(&self.keyspaces);
        let in_journal = files.parts.partition_point(|file| first.is_none_or(|first| file.part.last < first));
        let oldest = files.parts.get(in_journal).map(|file| file.part.first).into_iter().chain(first).min();
        if has_client_rows || oldest.is_some_and(|oldest| oldest.main <= compacted) {
            self.empty_journal()?;
            return Ok(Files::list(&self.keyspaces));
        }
        files.parts.truncate(in_journal);
        Ok(files)
    }

    /// Does the part that no write may disturb. `None` if the disk has no room for it.
    pub(super) fn begin_defragmentation(
        &mut self,
        cleaning: &Cleaning,
        compacted: Revision,
    ) -> Result<Option<Defragmentation>, StateError> {
        let needed_bytes = FULL_JOURNAL_BYTES + RESERVED_BYTES + self.keyspaces.meta.disk_space();
        if free_bytes(&self.path).map_err(failed("measure the free space of", &self.path))? < needed_bytes {
            return Ok(None);
        }
        self.finish_batches()?;
        let files = self.files_to_clean(compacted)?;
        let mut before = BTreeSet::new();
        for keyspace in self.keyspaces.with_values() {
            let folder = keyspace.path().join("tables");
            before.extend(cleaner::list(&folder).map_err(failed("list", &folder))?);
        }
        Ok(Some(Defragmentation { cleaning: cleaning.clone(), files, before }))
    }
}

impl Keyspaces {
    fn with_values(&self) -> [Inside<'_>; 3] {
        [&self.meta, &self.revisions, &self.parts].map(Inside)
    }
}

impl Defragmentation {
    /// # Errors
    /// Needed rows are damaged.
    pub fn run(self, keyspaces: &Keyspaces, done: Defragmented, stop: &Stop) -> Result<(), StateError> {
        let Self { cleaning, files, mut before } = self;
        let merge = || Ok(Inside(&keyspaces.meta).merge_files(TABLE_BYTES)?);
        let cleaned =
            together([merge], || cleaner::clean_files(keyspaces, files, (cleaning, Urgency::Urgent), stop));
        let result = match cleaned {
            Ok(_) if stop.wait(Duration::ZERO) => return Ok(()),
            Ok(true) => Ok(()),
            Ok(false) => Err(Unfinished::NoSpace),
            Err(StateError::Failed(error)) => {
                tracing::warn!(target: "quorate", error, "could not defragment the state store");
                Err(Unfinished::StorageFailed)
            }
            Err(error) => return Err(error),
        };
        for file in keyspaces.with_values().into_iter().flat_map(Inside::files) {
            before.remove(file.path());
        }
        while result.is_ok() && !done.is_closed() && before.iter().any(|path| path.exists()) {
            if stop.wait(RELEASE_PAUSE) {
                return Ok(());
            }
        }
        let _ = done.send(result);
        Ok(())
    }
}
