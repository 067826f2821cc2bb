//! Compacts the revision table in slices. Only revisions below the compact revision F are compacted, because
//! a watch may still start at F itself.
//!
//! If a row is the newest version of its key at revision F, it moves to the current-version table. If that
//! newest row is a tombstone, the key is deleted from the current-version table. All other rows are garbage.
//! The revision table drops compacted rows as whole files, once the moved rows are synced (`Retire`).

use super::row::Row;
use super::store::{Store, after};
use crate::mutant::{Mutant, planted};
use crate::storage::{
    Direction, ReadFailed, StateReader, Table, WriteBatch, parse_revision_key, revision_key,
};
use crate::types::{Revision, RevisionId};
use alloc::{format, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;

/// A row of n times this size counts as n + 1 rows, so that slices of large and small rows take similar time
/// and memory.
const ROW_BYTES: usize = 4 << 10;

/// Compacts at most `limit` rows after `compacted_to` with revisions up to `through`. The store's reader must
/// have all of them. Returns the new progress and the number of deleted versions.
pub(crate) fn compact_some<R: StateReader>(
    store: &mut Store<R>,
    compacted_to: RevisionId,
    through: Revision,
    limit: usize,
    batch: &mut WriteBatch,
) -> Result<(RevisionId, u64), ReadFailed> {
    let mut slice: Vec<(RevisionId, Row)> = Vec::new();
    let mut visited = 0;
    let mut failed = None;
    let (from, to) =
        (revision_key(after(compacted_to)), revision_key(RevisionId { main: through.next(), sub: 0 }));
    store.reader.scan(Table::Revisions, &from, &to, Direction::Forward, &mut |key, stored| {
        visited += 1 + stored.len() / ROW_BYTES;
        let Some(found) = parse_revision_key(key).zip(Row::parse(stored)) else {
            failed = Some(ReadFailed::Damaged(format!("malformed row {key:?} in the table of revisions")));
            return ControlFlow::Break(());
        };
        slice.push(found);
        if visited < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    if let Some(failed) = failed {
        return Err(failed);
    }
    let is_garbage = through < store.compact_revision || planted(Mutant::CompactOneTooFar);
    assert!(
        is_garbage,
        "revision {through} can still be read: the compact revision is {}",
        store.compact_revision
    );
    let mut deleted = 0;
    for (id, row) in &slice {
        assert!(*id > compacted_to && id.main <= through, "row {id} is not in ({compacted_to}, {through}]");
        deleted += compact_row(store, *id, row, batch);
    }
    let whole = visited < limit;
    let last = slice.last().map(|(id, _)| *id).filter(|_| !whole);
    Ok((last.unwrap_or(RevisionId { main: through, sub: u32::MAX }), deleted))
}

/// Returns the number of deleted versions: this one, or an older one that it replaces, or both.
fn compact_row<R: StateReader>(
    store: &mut Store<R>,
    id: RevisionId,
    row: &Row,
    batch: &mut WriteBatch,
) -> u64 {
    let compacted = store.compact_revision;
    let key = row.fields().key;
    let current_key = || Bytes::copy_from_slice(key);
    let Some(record) = store.index.get(key) else { return 1 };
    if record.at(compacted).is_none_or(|newest| newest.id != id) {
        // This row is not the key's newest version at the compact revision. An older version in the
        // current-version table is replaced once compaction reaches the newer row.
        store.index.remove_versions(key, id..after(id));
        return 1;
    }
    // An older version in the index is the one in the current-version table, because compaction has already
    // removed the others.
    let replaces = record.has_before(id);
    if replaces {
        store.index.remove_versions(key, RevisionId::default()..id);
    }
    if !row.is_delete() {
        batch.put(Table::CurrentVersions, current_key(), row.with_position(id.sub));
        return replaces.into();
    }
    if replaces {
        batch.delete(Table::CurrentVersions, current_key());
    }
    store.index.remove_versions(key, id..after(id));
    1 + u64::from(replaces)
}
