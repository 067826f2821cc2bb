//! Removes compacted values from every file of the state store: from fjall's journal, from the revision table, and
//! from the merged keyspace, which has the v2 tree and the users.

use super::{
    Keyspaces, StateError, StateStore, TABLE_BYTES, awaits_flush,
    cleaner::{self, RESERVED_BYTES},
    engine::{self, FULL_JOURNAL_BYTES, Inside},
    failed,
    parts::Files,
    task::Stop,
};
use crate::storage::{budget::Urgency, wal::free_bytes};
use bytes::Bytes;
use quorate_core::kv::mvcc::Cleaning;
use std::{collections::BTreeSet, path::PathBuf, time::Duration};
use tokio::sync::oneshot;

/// The key whose deletion fills the journal. No row has it.
const UNUSED_KEY: &[u8] = &[0xff; 60_000];
const DELETES_PER_BATCH: usize = 16;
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
    /// Moves all rows into files, and makes fjall delete its journals. It has no call for that, so this writes
    /// deletes that change nothing until the newest journal is full.
    pub(super) fn empty_journal(&mut self) -> Result<(), StateError> {
        self.sync()?;
        let database = &self.database;
        let keyspaces = &self.keyspaces;
        for keyspace in [&keyspaces.revisions, &keyspaces.index_log, &keyspaces.meta] {
            Inside(keyspace).flush(database)?;
        }
        let written_bytes = self.marks.mark().offset;
        let missing_bytes =
            if written_bytes > 0 { FULL_JOURNAL_BYTES.saturating_sub(written_bytes) } else { 0 };
        for _ in 0..missing_bytes.div_ceil((DELETES_PER_BATCH * UNUSED_KEY.len()) as u64) {
            let mut batch = database.batch();
            (0..DELETES_PER_BATCH)
                .for_each(|_| batch.remove(&keyspaces.meta, Bytes::from_static(UNUSED_KEY)));
            batch.commit()?;
            engine::wait_while(database, || awaits_flush(&keyspaces.meta))?;
        }
        // Only a flush ends a journal, and it needs a row.
        keyspaces.meta.remove(&UNUSED_KEY[..2])?;
        Inside(&keyspaces.meta).flush(database)?;
        engine::wait_while(database, || !engine::has_one_journal(database))?;
        self.sync()
    }

    /// Does the part that no write may disturb. `None` if the disk has no room for it.
    pub(super) fn begin_defragmentation(
        &mut self,
        cleaning: &Cleaning,
    ) -> Result<Option<Defragmentation>, StateError> {
        let needed_bytes = FULL_JOURNAL_BYTES + RESERVED_BYTES + self.keyspaces.meta.disk_space();
        if free_bytes(&self.path).map_err(failed("measure the free space of", &self.path))? < needed_bytes {
            return Ok(None);
        }
        self.empty_journal()?;
        let mut before = BTreeSet::new();
        for keyspace in self.keyspaces.with_values() {
            let folder = keyspace.path().join("tables");
            before.extend(cleaner::list(&folder).map_err(failed("list", &folder))?);
        }
        Ok(Some(Defragmentation { cleaning: cleaning.clone(), files: Files::list(&self.keyspaces), before }))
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
        let merged = Inside(&keyspaces.meta).merge_files(TABLE_BYTES).map_err(StateError::from);
        let cleaned =
            merged.and_then(|()| cleaner::clean_files(keyspaces, files, (cleaning, Urgency::Urgent), stop));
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
