//! The values of a large batch go straight into a file, without fjall's journal: the log of the member is their
//! journal already. A file costs several syncs, so the values of a quiet member still take the journal.
//!
//! The file comes first, and the other rows of its batch follow in the journal. After a crash in between, the next
//! start deletes the file, and the member applies its entries again.

use super::{
    Keyspaces, StateError, StateStore, created_memtable_bytes,
    engine::{File, Inside},
    mark::Mark,
};
use bytes::Bytes;
use fjall::PersistMode;
use quorate_core::storage::{RowOp, Table, WriteBatch};
use std::time::Duration;

/// Batches wait for later ones only if their values will be worth a file within this time. A compaction that a client
/// waits for is delayed by as much.
const GATHER_TIME: Duration = Duration::from_secs(1);
/// A busy state half sends a batch every 10 ms. So a much shorter wait is in vain, and so is a much longer one.
const WAIT_MIN: Duration = Duration::from_millis(5);
const WAIT_MAX: Duration = Duration::from_millis(50);
/// With a row of the first size, a file has only the second size. Such rows fill a file several times a second, and
/// the log waits for the disk during the sync of each.
const LARGE_ROW_BYTES: usize = 256 << 10;
const LARGE_ROWS_FILE_BYTES: usize = 2 << 20;

/// Measures the values of a batch while it grows.
#[derive(Debug)]
pub(super) struct Values {
    /// The number of rows that were measured.
    rows: usize,
    bytes: usize,
    /// The least and the wanted size of a file.
    file_bytes: [usize; 2],
}

impl Values {
    pub fn of(batch: &WriteBatch, keyspaces: &Keyspaces) -> Self {
        let memtable_bytes = created_memtable_bytes(&keyspaces.revisions) as usize;
        let mut values = Self { rows: 0, bytes: 0, file_bytes: [memtable_bytes / 2, memtable_bytes] };
        values.follow(batch);
        values
    }

    /// Adds the rows that the batch has got since the last call.
    pub fn follow(&mut self, batch: &WriteBatch) {
        for row in &batch.rows[std::mem::replace(&mut self.rows, batch.rows.len())..] {
            if let RowOp::Put { table: Table::Revisions, key, value } = row {
                self.bytes += key.len() + value.len();
                if value.len() > LARGE_ROW_BYTES {
                    self.file_bytes = self.file_bytes.map(|bytes| bytes.min(LARGE_ROWS_FILE_BYTES));
                }
            }
        }
    }

    pub const fn are_worth_a_file(&self) -> bool {
        self.bytes >= self.file_bytes[0]
    }

    /// How long a batch of `batch_bytes` may wait for the next one, after it has `waited` already.
    pub fn patience(&self, batch_bytes: usize, waited: Duration) -> Option<Duration> {
        let [least, wanted] = self.file_bytes;
        let earned = GATHER_TIME.mul_f64(self.bytes.min(least) as f64 / least as f64);
        Some(earned.checked_sub(waited)?.min(WAIT_MAX))
            .filter(|wait| *wait >= WAIT_MIN && batch_bytes < wanted)
    }
}

impl StateStore {
    /// Appends rows to the revision table as a synced file. The other rows of their batch must be the next write, and
    /// must change [`Table::Meta`]. Otherwise only a sync keeps the file.
    pub(super) fn ingest(&self, rows: Vec<(Bytes, Bytes)>) -> Result<(), StateError> {
        let revisions = &self.keyspaces.revisions;
        let mut file = revisions.start_ingestion()?;
        rows.into_iter().try_for_each(|(key, value)| file.write(key, value))?;
        if Inside(revisions).written_seqno().is_some() {
            // fjall first turns the memtables into a file, which must have no batch that a crash can undo.
            self.database.persist(PersistMode::SyncData)?;
        }
        Ok(file.finish()?)
    }

    /// Makes sure that no start deletes one of the present files. Only then may their rows be copied into other
    /// files, and only then may the newest be the one that a cleaning leaves.
    pub(super) fn finish_batches(&self) -> Result<(), StateError> {
        if Inside(&self.keyspaces.revisions).stored_seqno() > Some(self.marks.mark().seqno) {
            self.database.persist(PersistMode::SyncData)?;
        }
        Ok(())
    }
}

/// Deletes the files whose batches a crash has undone. A file from before the sync mark stays, because its batch
/// cannot be missing without damage.
pub(super) fn delete_unfinished(keyspaces: &Keyspaces, mark: &Mark) -> Result<(), StateError> {
    let meta = Inside(&keyspaces.meta);
    let finished = meta.written_seqno().max(meta.stored_seqno()).max(Some(mark.seqno));
    let revisions = Inside(&keyspaces.revisions);
    let unfinished: Vec<File> =
        revisions.files().into_iter().filter(|file| file.ingested_seqno() > finished).collect();
    Ok(revisions.delete(&unfinished)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn a_batch_waits_only_while_its_values_arrive_fast_enough_for_a_file() {
        let wait_ms = |bytes, waited_ms| {
            let values = Values { rows: 0, bytes, file_bytes: [4 * MIB, 8 * MIB] };
            values.patience(bytes, Duration::from_millis(waited_ms)).map(|wait| wait.as_millis())
        };
        assert_eq!(
            [wait_ms(300, 0), wait_ms(MIB, 260), wait_ms(7 * MIB, 1_000), wait_ms(8 * MIB, 0)],
            [None; 4]
        );
        assert_eq!(
            [wait_ms(MIB, 0), wait_ms(MIB, 240), wait_ms(7 * MIB, 900)],
            [Some(50), Some(10), Some(50)]
        );
    }
}
