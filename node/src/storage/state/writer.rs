//! Writes to one state store, and runs the tasks that check and clean its files.

use super::{
    Defragmented, StateError, StateStore, Unfinished, awaits_flush, cleaner, created_memtable_bytes,
    engine::{self, Inside},
    filler::Fillers,
    ingestion::Values,
    parts::{self, Files},
    tables,
    task::Task,
};
use bytes::Bytes;
use quorate_core::{
    kv::mvcc::Cleaning,
    storage::{RowOp, Table, WriteBatch},
    types::{BatchNumber, Revision},
};
use std::sync::{Arc, atomic::Ordering::Relaxed};

/// The fields are dropped in this order, so the tasks end before the store is closed.
pub(super) struct StateWriter {
    checker: Option<Task>,
    cleaner: Option<Task>,
    /// The next work of the cleaner. A newer one replaces it.
    cleaning: Option<Cleaning>,
    pub store: StateStore,
    fillers: Fillers,
    written: BatchNumber,
    /// By table, the last key of those that are only appended to.
    last_keys: [Bytes; 3],
    /// The files for which [`Self::tend`] has last returned `true`.
    reported_lists: ([u64; 3], u64),
    /// Whether the previous write has found a full journal.
    has_full_journal: bool,
}

impl StateWriter {
    pub fn new(store: StateStore) -> Result<Self, StateError> {
        let mut last_keys = <[Bytes; 3]>::default();
        for table in [Table::Revisions, Table::IndexLog] {
            if let Some(row) = store.keyspaces.of(table).last_key_value() {
                last_keys[table as usize] = Bytes::copy_from_slice(&row.key()?);
            }
        }
        let written = BatchNumber::default();
        let reported_lists = (store.keyspaces.list_numbers(), Inside(&store.keyspaces.meta).list_number());
        Ok(Self {
            checker: None,
            cleaner: None,
            cleaning: None,
            store,
            fillers: Fillers::default(),
            written,
            last_keys,
            reported_lists,
            has_full_journal: false,
        })
    }

    /// Waits for a running flush of values if `bytes` would fill the next memtable. That memtable can then take all
    /// rows that have arrived meanwhile.
    pub fn wait_for_room(&self, bytes: usize) -> Result<(), StateError> {
        let revisions = &self.store.keyspaces.revisions;
        let inside = Inside(revisions);
        let room = created_memtable_bytes(revisions).saturating_sub(bytes as u64);
        Ok(engine::wait_while(&self.store.database, || {
            inside.full_memtables() > 0 && inside.memtable_bytes() > room
        })?)
    }

    /// Writes rows atomically. They are durable only after a sync.
    pub fn write(&mut self, number: BatchNumber, rows: WriteBatch) -> Result<BatchNumber, StateError> {
        let keyspaces = &self.store.keyspaces;
        keyspaces.arrivals.fetch_add(1, Relaxed);
        let is_ingested = Values::of(&rows, keyspaces).are_worth_a_file();
        let mut batch = self.store.database.batch();
        let mut values = Vec::new();
        let mut meta = Vec::new();
        let mut written = [None; 3];
        for row in rows.rows {
            let (RowOp::Put { table, .. } | RowOp::Delete { table, .. }) = row;
            written[table as usize] = Some(keyspaces.of(table));
            match row {
                RowOp::Put { table: Table::Meta, key, value } => meta.push((key, Some(value))),
                RowOp::Delete { table: Table::Meta, key } => meta.push((key, None)),
                RowOp::Put { table, key, value } if follows(table, &self.last_keys[table as usize], &key) => {
                    // Unless the value is encrypted, this is the same allocation that readers have in memory.
                    let value = keyspaces.seal(table, &key, value);
                    if table == Table::Revisions {
                        let filler = self.fillers.before(&key, value.len());
                        values.extend(filler.map(|(key, filler)| (key.into(), filler)));
                        values.push((key.clone(), value));
                    } else {
                        batch.insert(keyspaces.of(table), key.clone(), value);
                    }
                    self.last_keys[table as usize] = key;
                }
                RowOp::Put { table, key, .. } | RowOp::Delete { table, key } => {
                    return Err(misplaced(table, &key));
                }
            }
        }
        for (key, value) in last_changes(meta) {
            match value {
                Some(value) => {
                    batch.insert(&keyspaces.meta, key.clone(), keyspaces.seal(Table::Meta, &key, value))
                }
                None => batch.remove(&keyspaces.meta, key),
            }
        }
        if is_ingested {
            self.store.ingest(values)?;
        } else {
            values.into_iter().for_each(|(key, value)| batch.insert(&keyspaces.revisions, key, value));
        }
        batch.commit()?;
        self.written = number;
        let database = &self.store.database;
        Inside(&keyspaces.revisions).move_files_down()?;
        // fjall flushes a full memtable only after a write to it. After a restart, another one may be full.
        engine::wait_while(database, || written.into_iter().flatten().any(awaits_flush))?;
        let had_full_journal =
            std::mem::replace(&mut self.has_full_journal, !engine::has_one_journal(database));
        if self.has_full_journal && !had_full_journal {
            self.store.release_full_journal()?;
        }
        Ok(number)
    }

    pub fn sync(&mut self) -> Result<BatchNumber, StateError> {
        self.store.sync()?;
        Ok(self.written)
    }

    /// The next [`Self::tend`] without a running cleaner begins this work.
    pub fn clean(&mut self, cleaning: Cleaning) {
        self.cleaning = Some(cleaning);
    }

    /// Leaves no compacted value in any file. `cleaning` must know all rows that were written, and none
    /// after `compacted` is garbage. Writes wait until the journal is empty.
    pub fn defragment(
        &mut self,
        cleaning: Cleaning,
        compacted: Revision,
        done: Defragmented,
    ) -> Result<(), StateError> {
        Task::finish(&mut self.cleaner)?;
        self.cleaning = None;
        let Some(rest) = self.store.begin_defragmentation(&cleaning, compacted)? else {
            let _ = done.send(Err(Unfinished::NoSpace));
            self.clean(cleaning);
            return Ok(());
        };
        let keyspaces = Arc::clone(&self.store.keyspaces);
        self.cleaner = Some(Task::start("cleaner", move |stop| rest.run(&keyspaces, done, stop))?);
        Ok(())
    }

    /// Starts and ends tasks, and deletes files that have no reader. Returns whether the files have changed, so
    /// that all readers should be replaced.
    ///
    /// # Errors
    /// A task has found damage.
    pub fn tend(&mut self) -> Result<bool, StateError> {
        Task::reap(&mut self.checker)?;
        Task::reap(&mut self.cleaner)?;
        if !self.store.unchecked.is_empty() {
            let unchecked = std::mem::take(&mut self.store.unchecked);
            self.checker = Some(Task::start("table-checker", |stop| tables::check_later(unchecked, stop))?);
        }
        if let Some(cleaning) = self.cleaning.take_if(|_| self.cleaner.is_none()) {
            self.store.finish_batches()?;
            let keyspaces = Arc::clone(&self.store.keyspaces);
            let files = Files::list(&keyspaces);
            self.cleaner =
                Some(Task::start("cleaner", move |stop| cleaner::clean(&keyspaces, files, cleaning, stop))?);
        }
        let files = self.store.files.get_mut();
        files.update(&self.store.keyspaces);
        let lists = (files.numbers, Inside(&self.store.keyspaces.meta).list_number());
        Ok(std::mem::replace(&mut self.reported_lists, lists) != lists)
    }

    /// Whether [`Self::tend`] has nothing to do until the next write or cleaning.
    pub fn is_idle(&self) -> bool {
        self.checker.is_none() && self.cleaner.is_none() && !self.store.files.borrow().has_earlier()
    }
}

/// Whether a row may be appended after the key `last`. A received snapshot can have any rows.
fn follows(table: Table, last: &[u8], key: &[u8]) -> bool {
    key > last && key.len() == if table == Table::Revisions { parts::KEY_BYTES } else { size_of::<u64>() }
}

fn misplaced(table: Table, key: &[u8]) -> StateError {
    StateError::Failed(format!("row {} cannot be appended to the table {table:?}", key.escape_ascii()))
}

/// A key with its new value; `None` deletes it.
type Change = (Bytes, Option<Bytes>);

/// Keeps only the last change of each key, because an atomic write must contain a key only once. The changes
/// are sorted, because fjall finds keys faster in order.
fn last_changes(mut rows: Vec<Change>) -> Vec<Change> {
    rows.reverse();
    rows.sort_by(|(one, _), (other, _)| one.cmp(other));
    rows.dedup_by(|(later, _), (kept, _)| later == kept);
    rows
}
