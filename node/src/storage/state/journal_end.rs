//! Gets rid of fjall's journals. fjall deletes a full one after a flush, once all its rows are in files. Its thread would
//! write the file of one keyspace after another, so these are written side by side.

use super::{
    Keyspaces, StateError, StateStore,
    engine::{self, FULL_JOURNAL_BYTES, Inside},
    failed, journal,
};
use crate::storage::durable::together;
use bytes::Bytes;
use fjall::PersistMode;

/// The key whose deletion fills the journal. No row has it.
const UNUSED_KEY: &[u8] = &[0xff; 60_000];

impl StateStore {
    /// Begins the flushes after which fjall deletes its full journal. No row may be written meanwhile.
    pub(super) fn release_full_journal(&self) -> fjall::Result<()> {
        let database = &self.database;
        let Keyspaces { meta, index_log, revisions, .. } = &*self.keyspaces;
        let [meta, index_log, revisions] = [meta, index_log, revisions].map(Inside);
        database.persist(PersistMode::SyncData)?;
        let flush_meta = || if meta.is_merge_due() { meta.begin_flush(database) } else { meta.flush_here() };
        together([|| index_log.flush_here()], flush_meta)?;
        // Only a flush by fjall's thread deletes a journal.
        if revisions.memtable_bytes() > 0 {
            revisions.begin_flush(database)?;
        }
        if revisions.full_memtables() + meta.full_memtables() == 0 && !engine::has_one_journal(database) {
            meta.0.remove(&UNUSED_KEY[..2])?;
            meta.begin_flush(database)?;
        }
        Ok(())
    }

    /// Moves all rows into files, and makes fjall delete its journals. It has no call for that, so this writes
    /// deletes that change nothing until the newest journal is full.
    pub(super) fn empty_journal(&mut self) -> Result<(), StateError> {
        let mark = self.marks.mark();
        let (newest, written_bytes) = journal::end(&self.path, (mark.journal, mark.offset))
            .map_err(failed("read the journals of", &self.path))?;
        let database = &self.database;
        let Keyspaces { meta, index_log, revisions, .. } = &*self.keyspaces;
        // Only a flush by fjall's thread ends or deletes a journal. The deletes are one batch, because each further
        // one would start a flush of its own.
        let flush_deletes = |bytes: u64| {
            let mut batch = database.batch();
            (0..=bytes / UNUSED_KEY.len() as u64)
                .for_each(|_| batch.remove(meta, Bytes::from_static(UNUSED_KEY)));
            batch.commit()?;
            Inside(meta).flush(database)
        };
        let missing_bytes =
            if written_bytes > 0 { FULL_JOURNAL_BYTES.saturating_sub(written_bytes) } else { 0 };
        database.persist(PersistMode::SyncData)?;
        let appended = [revisions, index_log].map(|keyspace| move || Inside(keyspace).flush_here());
        together(appended, || flush_deletes(missing_bytes))?;
        let full = journal::path_of(&self.path, newest);
        let is_left = || !engine::has_one_journal(database) || written_bytes > 0 && full.exists();
        if is_left() {
            // The other flushes have ended later.
            flush_deletes(0)?;
        }
        engine::wait_while(database, is_left)?;
        self.sync()
    }
}
