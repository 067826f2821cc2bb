//! Builds the key-values of a machine from the state store, without reading all values.

use super::tables::{self, Tables};
use crate::kv::lease::table::LeaseTable;
use crate::kv::mvcc::allowance::Allowance;
use crate::kv::mvcc::index_log::IndexLog;
use crate::kv::mvcc::scrub::Scrub;
use crate::kv::mvcc::stop::Stop;
use crate::kv::mvcc::store::Store;
use crate::storage::{ReadFailed, StateReader};
use core::ops::ControlFlow;

/// The number of keys whose values are read from a store that is too large to read completely.
const SAMPLES: u64 = 8;
/// Rows between two reports of progress.
const PROGRESS_ROWS: usize = 4_096;

/// Reads the index and the leases, and repeats the last compaction.
pub(super) fn open_store<R: StateReader>(
    reader: R,
    tables: &Tables,
    allowance: &Allowance,
) -> Result<(Store<R>, IndexLog), ReadFailed> {
    let revisions = (tables.applied.revision, tables.imported_through);
    let (mut index_log, index, size) = IndexLog::load(&reader, tables.checkpoint, revisions, allowance)?;
    let leases = LeaseTable::of(tables::read_leases(&reader)?);
    let mut store = Store::new(reader);
    store.index = index;
    store.size = size;
    store.leases = leases;
    (store.revision, store.imported_through) = revisions;
    store.compact_revision = tables.compact_revision;
    let loaded_bytes = store.index_bytes();
    let removed = store.compact(tables.compact_revision, usize::MAX, u64::MAX);
    index_log.note_removed(removed, loaded_bytes.saturating_sub(store.index_bytes()));
    store.resume()?;
    Ok((store, index_log))
}

/// Compares every row with the index. Calls `progress` with the bytes that were read since the last call, and
/// stops early if that breaks.
pub(super) fn check_rows<R: StateReader>(
    store: &Store<R>,
    progress: &mut dyn FnMut(usize) -> ControlFlow<()>,
) -> Result<(), ReadFailed> {
    let mut scrub = match Scrub::new(store.clone(), store.revision) {
        Ok(scrub) => scrub,
        Err(Stop::Failed(failed)) => return Err(failed),
        Err(Stop::Rejected(_)) => {
            return Err(ReadFailed::Damaged("the compact revision is above the newest revision".into()));
        }
    };
    loop {
        let is_done = scrub.advance(PROGRESS_ROWS)?.is_some();
        if progress(core::mem::take(&mut scrub.bytes)).is_break() || is_done {
            return Ok(());
        }
    }
}

/// Compares all rows of a small store with the index, and a few of a large one. These few detect a revision
/// table that is missing or of another store.
pub(super) fn check_some<R: StateReader>(store: &Store<R>, checked_bytes: u64) -> Result<(), ReadFailed> {
    if store.size.plain_bytes <= checked_bytes {
        // A small store may still have much garbage.
        let mut read_bytes = 0;
        check_rows(store, &mut |bytes| {
            read_bytes += bytes as u64;
            if read_bytes / 2 > checked_bytes { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    let last = store.index.sum().entries.saturating_sub(1);
    let mut samples = (0..SAMPLES).filter_map(|sample| store.index.nth(last * sample / (SAMPLES - 1)));
    samples.try_for_each(|record| store.row(record, &record.newest()).map(drop))
}
