//! Reads a whole state store and checks it.

use super::opening::{check_rows, open_store};
use super::tables::Tables;
use crate::command::MemberAttributes;
use crate::history::Outline;
use crate::kv::mvcc::allowance::Allowance;
use crate::kv::mvcc::revision_id::first_of;
use crate::storage::{ReadFailed, StateReader, Table, revision_key};
use crate::types::entry::Configuration;
use crate::types::{LogId, MemberId, Revision};
use crate::v2::SpaceWriter;
use alloc::{collections::BTreeMap, format};
use core::ops::ControlFlow;

/// The contents of an intact state store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreSummary {
    /// The last entry whose changes are stored.
    pub applied: LogId,
    /// Ends with `applied`.
    pub history: Outline,
    /// The newest revision of the keys.
    pub revision: Revision,
    /// -1 before the first compaction.
    pub compact_revision: Revision,
    /// Changes since the last compaction, and keys that are older.
    pub rows: u64,
    /// Their number.
    pub leases: u64,
    /// `None` in a fresh store.
    pub configuration: Option<Configuration>,
    /// The names and client URLs of the members that have started.
    pub attributes: BTreeMap<MemberId, MemberAttributes>,
    /// The state differs from that of a quorum, or was lost.
    pub is_diverged: bool,
}

/// Checks every row. Needs the memory of the index. Calls `progress` with the size of the rows that it reads.
///
/// # Errors
/// Rows are missing, damaged or contradict each other, or the store cannot be read.
pub fn verify<R: StateReader>(
    reader: &R,
    progress: &mut dyn FnMut(usize),
) -> Result<StoreSummary, ReadFailed> {
    let tables = Tables::load(reader)?;
    SpaceWriter::open(reader)?;
    let (store, _) = open_store(reader.clone(), &tables, &Allowance::unlimited())?;
    check_last_row(reader, store.revision)?;
    check_rows(&store, &mut |bytes| {
        progress(bytes);
        ControlFlow::Continue(())
    })?;
    Ok(StoreSummary {
        applied: tables.applied.applied,
        history: tables.history(),
        revision: store.revision,
        compact_revision: store.compact_revision,
        rows: store.size.versions,
        leases: store.leases.len(),
        configuration: tables.configuration,
        attributes: tables.attributes,
        is_diverged: tables.is_diverged,
    })
}

/// Checks that the next change after `revision` can be appended. Opening a machine omits this, so that the data
/// of such a store can still be exported.
///
/// # Errors
/// The rows are newer than the rest of the store, or cannot be read.
pub fn check_last_row<R: StateReader>(reader: &R, revision: Revision) -> Result<(), ReadFailed> {
    let mut checked = Ok(());
    reader.scan(Table::Revisions, &revision_key(first_of(revision.next())), &[], &mut |_, _| {
        checked = Err(format!("the state is at revision {revision}, but has values of a later revision"));
        ControlFlow::Break(())
    })?;
    checked.map_err(ReadFailed::Damaged)
}
