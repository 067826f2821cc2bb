//! A state store in memory, for tests and the simulator. Snapshots are cheap, reads can be made to fail, and
//! rows can be corrupted.

use alloc::{collections::BTreeMap, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{
    ops::ControlFlow,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};
use quorate_core::kv::mvcc::{Cleaning, Part};
use quorate_core::storage::{ReadFailed, RowOp, StateReader, Table, WriteBatch, parse_revision_key};
use quorate_core::types::RevisionId;

const TABLES: usize = 3;
/// Revisions per chunk of [`Table::Revisions`]. A write copies one chunk, and each chunk is a [`Part`].
const CHUNK_BITS: u32 = 4;
/// Length of the key prefix that determines the chunk in [`Table::Revisions`].
const CHUNK_PREFIX: usize = 8;

/// The error of a read that fails.
pub const READ_ERROR: &str = "the device fails a read";
/// The error of a corrupt row.
pub const BAD_CHECKSUM: &str = "a row has a bad checksum";

#[derive(Clone, Debug)]
struct Row {
    key: Bytes,
    value: Bytes,
    rotten: bool,
}

/// Rows in key order. Copies of a chunk share them.
type Chunk = Arc<Vec<Arc<Row>>>;

/// The simulated device, shared by all snapshots of a store.
#[derive(Debug, Default)]
struct Device {
    /// The number of reads until one fails; 0: none does.
    failing: AtomicU64,
    /// Whether every read fails.
    broken: AtomicBool,
}

/// The store, or a snapshot of it. Clones share rows until one of them is written to.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    rows: Arc<Rows>,
    device: Arc<Device>,
}

#[derive(Clone, Debug, Default)]
struct Rows {
    /// Chunks in key order: every key of a chunk is below every key of the next.
    tables: [Arc<BTreeMap<u64, Chunk>>; TABLES],
    /// Size of all keys and values.
    bytes: u64,
    /// The number of corrupt rows.
    rotten: usize,
}

impl MemoryStore {
    /// Stores a batch. Earlier clones do not see it.
    pub fn write(&mut self, batch: &WriteBatch) {
        let rows = Arc::make_mut(&mut self.rows);
        for row in &batch.rows {
            match row {
                RowOp::Put { table, key, value } => {
                    rows.put(*table, Row { key: key.clone(), value: value.clone(), rotten: false })
                }
                RowOp::Delete { table, key } => rows.delete(*table, key),
            }
        }
    }

    /// The rows that a host would delete. [`Self::delete`] deletes them.
    #[must_use]
    pub fn garbage(&self, cleaning: Cleaning) -> Vec<(Table, Bytes)> {
        let from = cleaning.index_log_from.to_be_bytes();
        let old = self.keys(Table::IndexLog).take_while(|key| key[..] < from[..]);
        let mut garbage: Vec<_> = old.map(|key| (Table::IndexLog, key.clone())).collect();
        let id = |row: &Arc<Row>| parse_revision_key(&row.key).unwrap_or_default();
        let part = |chunk: &Chunk| Part {
            first: chunk.first().map_or_else(RevisionId::default, id),
            last: chunk.last().map_or_else(RevisionId::default, id),
            rows: chunk.len() as u64,
            bytes: chunk.iter().map(|row| row_bytes(row)).sum(),
        };
        let chunks: Vec<&Chunk> = self.rows.tables[Table::Revisions as usize].values().collect();
        for rewrite in cleaning.plan(&chunks.iter().copied().map(part).collect::<Vec<_>>(), 0) {
            let rows = chunks[rewrite.parts].iter().flat_map(|chunk| chunk.iter());
            let unneeded = rows.filter(|row| rewrite.kept.binary_search(&id(row)).is_err());
            garbage.extend(unneeded.map(|row| (Table::Revisions, row.key.clone())));
        }
        garbage
    }

    /// Removes the rows with these keys, if they exist.
    pub fn delete(&mut self, rows: &[(Table, Bytes)]) {
        rows.iter().for_each(|(table, key)| Arc::make_mut(&mut self.rows).delete(*table, key));
    }

    /// Deletes all [`Self::garbage`] at once.
    pub fn clean(&mut self, cleaning: Cleaning) {
        self.delete(&self.garbage(cleaning));
    }

    /// Size of all keys and values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.rows.bytes
    }

    /// Whether the store has no rows.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.tables.iter().all(|chunks| chunks.is_empty())
    }

    /// An empty store on the same device.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self { rows: Arc::default(), device: Arc::clone(&self.device) }
    }

    /// In ascending order, also if reads fail.
    pub fn keys(&self, table: Table) -> impl Iterator<Item = &Bytes> {
        self.rows.tables[table as usize].values().flat_map(|chunk| chunk.iter()).map(|row| &row.key)
    }

    /// Makes every read fail, in the store and its snapshots, until [`Self::repair`].
    pub fn fail_all_reads(&self) {
        self.device.broken.store(true, Ordering::Relaxed);
    }

    /// Ends [`Self::fail_all_reads`]. Corrupt rows stay corrupt.
    pub fn repair(&self) {
        self.device.broken.store(false, Ordering::Relaxed);
    }

    /// Makes the `number`th row read from now on fail, counting from 1, in the store and its snapshots; 0:
    /// none. Returns the countdown that was left from the previous call.
    pub fn fail_read(&self, number: u64) -> u64 {
        self.device.failing.swap(number, Ordering::Relaxed)
    }

    /// Corrupts a row, unless it has been replaced since `as_in`.
    pub fn rot(&mut self, table: Table, key: &Bytes, as_in: &Self) {
        let Some(value) = as_in.row(table, key).map(|row| row.value.clone()) else { return };
        if self.row(table, key).is_none_or(|row| row.value != value) {
            return;
        }
        Arc::make_mut(&mut self.rows).put(table, Row { key: key.clone(), value, rotten: true });
    }

    /// Whether any row is corrupt.
    #[must_use]
    pub fn has_rot(&self) -> bool {
        self.rows.rotten > 0
    }

    fn row(&self, table: Table, key: &[u8]) -> Option<&Row> {
        let chunk = self.rows.tables[table as usize].get(&chunk_of(table, key))?;
        position(chunk, key).ok().map(|at| &*chunk[at])
    }

    fn check_device(&self) -> Result<(), ReadFailed> {
        if self.device.broken.load(Ordering::Relaxed) {
            Err(ReadFailed::Rejected(READ_ERROR.into()))
        } else {
            Ok(())
        }
    }

    /// The value of a row, if it can be read.
    fn read(&self, row: &Row) -> Result<Bytes, ReadFailed> {
        let left = self.device.failing.load(Ordering::Relaxed);
        if left > 0 {
            self.device.failing.store(left - 1, Ordering::Relaxed);
        }
        match row.rotten {
            _ if left == 1 => Err(ReadFailed::Rejected(READ_ERROR.into())),
            true => Err(ReadFailed::Damaged(BAD_CHECKSUM.into())),
            false => Ok(row.value.clone()),
        }
    }

    fn visit<'a>(
        &self,
        rows: impl Iterator<Item = &'a Arc<Row>>,
        visit: &mut dyn FnMut(&[u8], Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed> {
        for row in rows {
            if visit(&row.key, self.read(row)?).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Rows {
    fn put(&mut self, table: Table, row: Row) {
        let chunks = Arc::make_mut(&mut self.tables[table as usize]);
        let chunk = Arc::make_mut(chunks.entry(chunk_of(table, &row.key)).or_default());
        self.bytes += row_bytes(&row);
        self.rotten += usize::from(row.rotten);
        match position(chunk, &row.key) {
            Ok(at) => {
                let replaced = core::mem::replace(&mut chunk[at], Arc::new(row));
                self.subtract(&replaced);
            }
            Err(at) => chunk.insert(at, Arc::new(row)),
        }
    }

    fn delete(&mut self, table: Table, key: &Bytes) {
        let chunks = Arc::make_mut(&mut self.tables[table as usize]);
        let number = chunk_of(table, key);
        let Some(chunk) = chunks.get_mut(&number) else { return };
        let Ok(at) = position(chunk, key) else { return };
        let removed = Arc::make_mut(chunk).remove(at);
        if chunk.is_empty() {
            chunks.remove(&number);
        }
        self.subtract(&removed);
    }

    fn subtract(&mut self, row: &Row) {
        self.bytes -= row_bytes(row);
        self.rotten -= usize::from(row.rotten);
    }
}

/// The position of a key, or else the position at which it would be inserted.
fn position(chunk: &[Arc<Row>], key: &[u8]) -> Result<usize, usize> {
    chunk.binary_search_by(|row| row.key[..].cmp(key))
}

fn row_bytes(row: &Row) -> u64 {
    (row.key.len() + row.value.len()) as u64
}

fn chunk_of(table: Table, key: &[u8]) -> u64 {
    match (table, key.first_chunk::<CHUNK_PREFIX>()) {
        (Table::Revisions | Table::IndexLog, Some(main)) => u64::from_be_bytes(*main) >> CHUNK_BITS,
        // Most writes change few kinds of rows, and the first two bytes tell the kinds apart.
        (Table::Meta, _) => {
            u16::from_be_bytes([0, 1_usize].map(|at| key.get(at).copied().unwrap_or(0))).into()
        }
        _ => 0,
    }
}

impl StateReader for MemoryStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadFailed> {
        self.check_device()?;
        self.row(table, key).map(|row| self.read(row)).transpose()
    }

    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed> {
        self.check_device()?;
        if !end.is_empty() && start >= end {
            return Ok(());
        }
        // A bound shorter than a revision may lie before or behind any chunk.
        let first = if start.len() < CHUNK_PREFIX { 0 } else { chunk_of(table, start) };
        let last = if end.len() < CHUNK_PREFIX { u64::MAX } else { chunk_of(table, end) };
        let rows = self.rows.tables[table as usize]
            .range(first..=last)
            .flat_map(|(_, chunk)| &chunk[position(chunk, start).unwrap_or_else(|at| at)..])
            .take_while(|row| end.is_empty() || row.key[..] < *end);
        self.visit(rows, visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use quorate_core::storage::revision_key;
    use quorate_core::types::Revision;

    type Model = BTreeMap<(Table, Bytes), Bytes>;

    fn recent(main: i64, sub: u32) -> Bytes {
        Bytes::copy_from_slice(&revision_key(RevisionId { main: Revision(main), sub }))
    }

    fn scanned(
        store: &MemoryStore,
        table: Table,
        start: &[u8],
        end: &[u8],
        most: usize,
    ) -> Vec<(Bytes, Bytes)> {
        let mut rows = Vec::new();
        let visit = &mut |key: &[u8], value| {
            rows.push((Bytes::copy_from_slice(key), value));
            if rows.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        store.scan(table, start, end, visit).expect("it is whole");
        rows
    }

    fn check_equals(store: &MemoryStore, model: &Model) {
        let bounds: Vec<Bytes> =
            [Bytes::new(), Bytes::from_static(&[0]), Bytes::from_static(&[1]), Bytes::from_static(b"k1")]
                .into_iter()
                .chain((0..80).step_by(7).map(|main| recent(main, 1)))
                .collect();
        for table in [Table::Meta, Table::Revisions] {
            for (start, end) in bounds.iter().flat_map(|start| bounds.iter().map(move |end| (start, end))) {
                let inside = |key: &Bytes| key >= start && (end.is_empty() || key < end);
                let mut expected: Vec<(Bytes, Bytes)> = Vec::new();
                for ((at, key), value) in model {
                    expected.extend((*at == table && inside(key)).then(|| (key.clone(), value.clone())));
                }
                assert_eq!(
                    scanned(store, table, start, end, usize::MAX),
                    expected,
                    "{table:?} {start:?} {end:?}"
                );
                expected.truncate(3);
                assert_eq!(scanned(store, table, start, end, 3), expected, "{table:?} {start:?} {end:?}");
            }
        }
        for ((table, key), value) in model {
            assert_eq!(store.get(*table, key), Ok(Some(value.clone())));
        }
        assert_eq!(
            store.bytes(),
            model.iter().map(|((_, key), value)| (key.len() + value.len()) as u64).sum::<u64>()
        );
    }

    #[test]
    fn store_matches_a_map_and_snapshots_do_not_change() {
        let mut store = MemoryStore::default();
        let mut model = Model::new();
        let mut snapshots = Vec::new();
        for step in 0_i64..60 {
            let mut batch = WriteBatch::default();
            let settled = Bytes::from(vec![b'k', b'0' + (step % 9) as u8]);
            for (table, key) in [
                (Table::Revisions, recent(step, 0)),
                (Table::Revisions, recent(step, 1)),
                (Table::Meta, settled),
            ] {
                let value = Bytes::from(vec![7; (step % 5) as usize]);
                batch.put(table, key.clone(), value.clone());
                model.insert((table, key), value);
            }
            let gone = (Table::Meta, Bytes::from(vec![b'k', b'0' + (step % 4) as u8]));
            batch.delete(gone.0, gone.1.clone());
            model.remove(&gone);
            store.write(&batch);
            if step % 20 == 13 {
                snapshots.push((store.clone(), model.clone()));
                let garbage: Vec<_> = (0..step - 5).map(|main| (Table::Revisions, recent(main, 0))).collect();
                store.delete(&garbage);
                model.retain(|row, _| !garbage.contains(row));
            }
        }
        snapshots.push((store, model));
        for (store, model) in &snapshots {
            check_equals(store, model);
        }
    }

    #[test]
    fn broken_device_fails_reads_of_all_snapshots() {
        let mut store = MemoryStore::default();
        let snapshot = store.clone();
        store.write(&WriteBatch::default());
        store.fail_all_reads();
        let mut visit = |_: &[u8], _| ControlFlow::Continue(());
        assert!(store.get(Table::Meta, b"a").is_err());
        assert!(snapshot.scan(Table::Meta, b"", b"", &mut visit).is_err());
        store.repair();
        assert_eq!(snapshot.get(Table::Meta, b"a"), Ok(None));
    }

    fn of_six() -> MemoryStore {
        let mut store = MemoryStore::default();
        let mut batch = WriteBatch::default();
        (3..9).for_each(|main| batch.put(Table::Revisions, recent(main, 0), Bytes::new()));
        store.write(&batch);
        store
    }

    #[test]
    fn single_read_can_fail() {
        let store = of_six();
        store.fail_read(3);
        let read = |main| store.get(Table::Revisions, &recent(main, 0)).is_ok();
        assert_eq!([3, 4, 5, 6].map(read), [true, true, false, true]);
    }

    #[test]
    fn corrupt_row_is_unreadable_until_replaced() {
        let mut store = of_six();
        let before = store.clone();
        let key = recent(5, 0);
        store.rot(Table::Revisions, &key, &before);
        assert!(store.has_rot() && !before.has_rot(), "what a snapshot has in its cache does not change");
        let failing = (3..9).filter(|main| store.get(Table::Revisions, &recent(*main, 0)).is_err());
        assert_eq!(failing.collect::<Vec<_>>(), [5]);
        assert!(store.scan(Table::Revisions, &[], &[], &mut |_, _| ControlFlow::Continue(())).is_err());
        let mut batch = WriteBatch::default();
        batch.put(Table::Revisions, key.clone(), Bytes::from_static(b"new"));
        store.write(&batch);
        store.rot(Table::Revisions, &key, &before);
        assert!(!store.has_rot() && store.get(Table::Revisions, &key).is_ok());
    }
}
