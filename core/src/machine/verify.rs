//! Reads a whole state store and checks it, without the index that a running member needs: the memory does
//! not grow with the number of keys.

use super::tables::{self, Tables};
use crate::command::MemberAttributes;
use crate::entry::Configuration;
use crate::lease::table::LeaseTable;
use crate::mvcc::hash::RunningHash;
use crate::mvcc::store::Store;
use crate::storage::{ReadFailed, StateReader};
use crate::types::{LeaseId, LogId, MemberId, Revision};
use crate::v2::SpaceWriter;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
};

/// The contents of an intact state store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreSummary {
    pub applied: LogId,
    pub revision: Revision,
    /// -1 before the first compaction.
    pub compact_revision: Revision,
    /// Changes since the last compaction, and keys that are older.
    pub rows: u64,
    pub leases: u64,
    pub configuration: Option<Configuration>,
    pub attributes: BTreeMap<MemberId, MemberAttributes>,
    /// The state differs from that of a quorum, or was lost.
    pub is_diverged: bool,
}

/// Checks every row. Calls `progress` with the size of each row of a key.
///
/// # Errors
/// Rows are missing, damaged or contradict each other, or the store cannot be read.
pub fn verify<R: StateReader>(
    reader: &R,
    progress: &mut dyn FnMut(usize),
) -> Result<StoreSummary, ReadFailed> {
    let tables = Tables::load(reader)?;
    SpaceWriter::open(reader)?;
    let leases = tables::read_leases(reader)?;
    let mut summary = StoreSummary {
        applied: tables.applied.applied,
        revision: tables.applied.revision,
        compact_revision: tables.compact_revision,
        rows: 0,
        leases: leases.len() as u64,
        configuration: tables.configuration,
        attributes: tables.attributes,
        is_diverged: tables.is_diverged,
    };
    let leases = LeaseTable::of(leases);
    let has_leases = summary.leases > 0;
    let mut store = Store::new(reader.clone());
    store.compacted_to = tables.compacted_to;
    store.revision = tables.applied.revision;
    store.imported_through = tables.imported_through;
    // Hashes of keys whose lease is missing. An older version of a key may name a lease that has ended since.
    let mut orphans = BTreeSet::new();
    store.visit_rows(|row, fields, _| {
        progress(row.len());
        summary.rows += 1;
        let is_orphan = has_leases && fields.lease != LeaseId(0) && leases.get(fields.lease).is_none();
        if is_orphan || !orphans.is_empty() {
            let mut hash = RunningHash::default();
            hash.bytes(fields.key);
            if is_orphan {
                orphans.insert(hash.value())
            } else {
                orphans.remove(&hash.value())
            };
        }
    })?;
    if orphans.is_empty() {
        Ok(summary)
    } else {
        Err(ReadFailed::Damaged(format!("the leases of {} keys are missing", orphans.len())))
    }
}
