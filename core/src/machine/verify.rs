//! Reads a whole state store and checks it.

use super::opening::{check_rows, open_store};
use super::tables::Tables;
use crate::command::MemberAttributes;
use crate::storage::{ReadFailed, StateReader};
use crate::types::entry::Configuration;
use crate::types::{LogId, MemberId, Revision};
use crate::v2::SpaceWriter;
use alloc::collections::BTreeMap;
use core::ops::ControlFlow;

/// The contents of an intact state store.
/// Fields mean the same as in a [`super::View`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(missing_docs, reason = "the description of the type explains its fields")]
pub struct StoreSummary {
    pub applied: LogId,
    pub revision: Revision,
    /// -1 before the first compaction.
    pub compact_revision: Revision,
    /// Changes since the last compaction, and keys that are older.
    pub rows: u64,
    /// Their number.
    pub leases: u64,
    /// `None` in a fresh store.
    pub configuration: Option<Configuration>,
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
    let (store, _) = open_store(reader.clone(), &tables)?;
    check_rows(&store, &mut |bytes| {
        progress(bytes);
        ControlFlow::Continue(())
    })?;
    Ok(StoreSummary {
        applied: tables.applied.applied,
        revision: store.revision,
        compact_revision: store.compact_revision,
        rows: store.size.versions,
        leases: store.leases.len(),
        configuration: tables.configuration,
        attributes: tables.attributes,
        is_diverged: tables.is_diverged,
    })
}
