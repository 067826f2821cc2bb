//! Writes to one state store, and runs the tasks that check and clean its files.

use super::{
    StateError, StateStore, cleaner, created_memtable_bytes, move_files_down, parts, tables, task::Task,
};
use bytes::Bytes;
use fjall::{AbstractTree, Keyspace, PersistMode};
use quorate_core::{
    kv::mvcc::Cleaning,
    storage::{RowOp, Table, WriteBatch},
    types::BatchNumber,
};
use std::{sync::Arc, thread, time::Duration};

/// Writes wait while a keyspace has this many full memtables. fjall's own limit is higher, and does not count
/// the growth of a full memtable while its thread is busy.
const FULL_MEMTABLES_MAX: usize = 2;
/// While fjall is idle, a row of the second size turns a memtable of the first size into a file. Such rows
/// fill a memtable several times a second, and the log waits for the disk during the sync of each file.
const EARLY_FLUSH_BYTES: u64 = 2 << 20;
const EARLY_FLUSH_ROW_BYTES: usize = 256 << 10;
const FLUSH_PAUSE: Duration = Duration::from_millis(1);

/// The fields are dropped in this order, so the tasks end before the store is closed.
pub(super) struct StateWriter {
    checker: Option<Task>,
    cleaner: Option<Task>,
    /// The next work of the cleaner. A newer one replaces it.
    cleaning: Option<Cleaning>,
    pub store: StateStore,
    written: BatchNumber,
    /// By table, the last key of those that are only appended to.
    last_keys: [Bytes; 3],
    /// The files for which [`Self::tend`] has last returned `true`.
    reported_lists: [u64; 3],
}

impl StateWriter {
    pub fn new(store: StateStore) -> Result<Self, StateError> {
        let mut last_keys = <[Bytes; 3]>::default();
        for table in [Table::Revisions, Table::IndexLog] {
            if let Some(row) = store.keyspaces.of(table).last_key_value() {
                last_keys[table as usize] = Bytes::copy_from_slice(&row.key()?);
            }
        }
        let (written, reported_lists) = (BatchNumber::default(), store.keyspaces.list_numbers());
        Ok(Self { checker: None, cleaner: None, cleaning: None, store, written, last_keys, reported_lists })
    }

    /// Writes rows atomically, without a sync.
    pub fn write(&mut self, number: BatchNumber, rows: WriteBatch) -> Result<BatchNumber, StateError> {
        let keyspaces = &self.store.keyspaces;
        let (mut batch, mut meta) = (self.store.database.batch(), Vec::new());
        let (mut written, mut large_rows) = ([None; 3], 0);
        for row in rows.rows {
            let (RowOp::Put { table, .. } | RowOp::Delete { table, .. }) = row;
            written[table as usize] = Some(keyspaces.of(table));
            match row {
                RowOp::Put { table: Table::Meta, key, value } => meta.push((key, Some(value))),
                RowOp::Delete { table: Table::Meta, key } => meta.push((key, None)),
                RowOp::Put { table, key, value } if follows(table, &self.last_keys[table as usize], &key) => {
                    large_rows +=
                        usize::from(table == Table::Revisions && value.len() > EARLY_FLUSH_ROW_BYTES);
                    // Unless the value is encrypted, this is the same allocation that readers have in memory.
                    batch.insert(keyspaces.of(table), key.clone(), keyspaces.seal(table, &key, value));
                    self.last_keys[table as usize] = key;
                }
                RowOp::Put { table, key, .. } | RowOp::Delete { table, key } => {
                    let key = key.escape_ascii();
                    return Err(StateError::Failed(format!(
                        "row {key} cannot be appended to the table {table:?}"
                    )));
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
        batch.commit()?;
        self.written = number;
        move_files_down(&keyspaces.revisions)?;
        // fjall flushes a full memtable only after a write to it. After a restart, another one may be full.
        while written.into_iter().flatten().any(awaits_flush) {
            // This returns an error if fjall's thread has failed.
            self.store.database.persist(PersistMode::Buffer)?;
            thread::sleep(FLUSH_PAUSE);
        }
        let revisions = &keyspaces.revisions;
        // Several of them in one batch show that this thread is behind already.
        if large_rows == 1
            && revisions.sealed_memtable_count() == 0
            && revisions.tree.active_memtable().size() > EARLY_FLUSH_BYTES
        {
            // fjall's thread may have made its own sync already, and would then flush batches that are not durable.
            self.store.database.persist(PersistMode::SyncData)?;
            revisions.rotate_memtable()?;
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
            let keyspaces = Arc::clone(&self.store.keyspaces);
            self.cleaner =
                Some(Task::start("cleaner", move |stop| cleaner::clean(&keyspaces, cleaning, stop))?);
        }
        let files = self.store.files.get_mut();
        files.update(&self.store.keyspaces);
        Ok(std::mem::replace(&mut self.reported_lists, files.numbers) != files.numbers)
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

/// Whether the next write must wait for fjall's thread. Each write to a full memtable queues a request for that
/// thread, which also sends requests to itself. With 1,000 requests in the queue, it would wait forever.
fn awaits_flush(keyspace: &Keyspace) -> bool {
    keyspace.sealed_memtable_count() >= FULL_MEMTABLES_MAX
        || keyspace.tree.active_memtable().size() > created_memtable_bytes(keyspace)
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
