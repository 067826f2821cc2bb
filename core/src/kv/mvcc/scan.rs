//! Reads the changes in the order of their revisions: first from the revision table, then from the memory. Each
//! row from the disk is compared with the index, which also tells garbage apart. A caller that reads all rows may
//! compare their sum instead.

use super::index::{KeyRecord, Version};
use super::revision_id::first_of;
use super::row::Row;
use super::store::{Store, damaged, plain};
use super::{EncodedKeyValue, Event, EventKind};
use crate::storage::{ReadFailed, StateReader, Table, parse_revision_key, revision_key};
use crate::types::{Revision, RevisionId};
use alloc::{format, vec::Vec};
use core::ops::ControlFlow;

/// The keys of this many rows are searched in the index together: see [`super::tree::BTree::get_each`].
const BATCH_ROWS: usize = 32;
/// A batch also ends at this size, because the visitor may stop after its first row.
const BATCH_BYTES: usize = 64 << 10;

type Flow = Result<ControlFlow<()>, ReadFailed>;

/// How rows from the disk are compared with the index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Compare {
    EachRow,
    /// The caller compares a sum over all rows. That spares the search for each row that cannot be garbage.
    Sum,
}

/// A row of the revision table that [`Store::scan`] has read.
#[derive(Debug)]
pub(crate) struct Scanned {
    pub id: RevisionId,
    /// The bytes that were read or decompressed for it.
    pub bytes: usize,
    /// `None` for garbage. The key-value may keep a larger read in memory.
    pub change: Option<(EventKind, EncodedKeyValue)>,
    /// The version in the index, if the row was compared with it.
    pub version: Option<Version>,
}

/// A row that is no garbage.
struct Change {
    row: Row,
    /// See [`Scanned::version`].
    version: Option<Version>,
}

impl Change {
    fn kind(&self) -> EventKind {
        if self.row.is_delete() { EventKind::Delete } else { EventKind::Put }
    }

    /// The event owns its bytes, because watchers may hold events for long, and a slice of a larger read would keep
    /// all of it in memory.
    fn into_event(self, id: RevisionId) -> Event {
        let kind = self.kind();
        let kv = if self.version.is_some() { self.row.copied() } else { self.row }.into_kv();
        Event { id, kind, key: kv.key(), kv }
    }
}

impl<R: StateReader> Store<R> {
    /// Visits the changes from `start` on, in order, until `visit` breaks. Revisions of which this member has
    /// removed a change are left out. Returns `false` if that turns out only within a revision.
    pub fn events(
        &self,
        start: RevisionId,
        mut visit: impl FnMut(Event) -> ControlFlow<()>,
    ) -> Result<bool, ReadFailed> {
        let first_cached =
            if self.cached_from.sub == 0 { self.cached_from.main } else { self.cached_from.main.next() };
        let start = start.max(first_of(first_cached.min(self.complete_from)));
        let mut is_complete = true;
        self.scan_complete_from(start, start.main, Compare::EachRow, |id, _, change| {
            let event = change.map(|change| change.into_event(id));
            is_complete = event.is_some();
            Ok(event.map_or(ControlFlow::Break(()), &mut visit))
        })?;
        Ok(is_complete)
    }

    /// Visits the rows from `start` on in order, until `visit` breaks. A row before the compact revision is
    /// garbage unless a read at the compact revision returns it.
    pub fn scan(
        &self,
        start: RevisionId,
        visit: impl FnMut(Scanned) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed> {
        self.scan_comparing(start, Compare::EachRow, visit)
    }

    /// As [`Self::scan`].
    pub(super) fn scan_comparing(
        &self,
        start: RevisionId,
        compare: Compare,
        mut visit: impl FnMut(Scanned) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed> {
        self.scan_complete_from(start, self.compact_revision, compare, |id, bytes, change| {
            let Some(change) = change else {
                return Ok(visit(Scanned { id, bytes, change: None, version: None }));
            };
            let (kind, version) = (change.kind(), change.version);
            let kv = plain(id, change.row)?;
            Ok(visit(Scanned { id, bytes: kv.0.len(), change: Some((kind, kv)), version }))
        })
    }

    /// Visits the id, the stored size and the change of each row from `start` on. Garbage has no change. From the
    /// revision `complete` on, only a piece whose keys have left the index is garbage.
    fn scan_complete_from(
        &self,
        start: RevisionId,
        complete: Revision,
        compare: Compare,
        mut visit: impl FnMut(RevisionId, usize, Option<Change>) -> Flow,
    ) -> Result<(), ReadFailed> {
        let unsearched = match compare {
            Compare::EachRow => self.cached_from,
            Compare::Sum => self.cached_from.min(first_of(complete.max(Revision(0)))),
        };
        let mut visit = |id: RevisionId, row: Row, record: Option<KeyRecord<'_>>| match row.piece_keys() {
            Some(keys) if id.main >= complete.max(self.complete_from) => {
                let tombstone = |id, row| visit(id, 0, Some(Change { row, version: None }));
                self.visit_piece((id, row.key(), keys), start, tombstone)
            }
            None if id.main >= complete || self.is_read_at_compaction(id, record) => {
                if id >= unsearched {
                    return visit(id, row.len(), Some(Change { row, version: None }));
                }
                let bytes = row.len();
                let (version, row) = Self::compare(id, row, record)?;
                visit(id, bytes, Some(Change { row, version: Some(version) }))
            }
            _ => visit(id, row.len(), None),
        };
        // Negative revisions have no changes, but their encoded keys would sort last.
        let start = start.max(first_of(Revision(0)));
        if start < self.cached_from && self.scan_stored(start, unsearched, &mut visit)?.is_break() {
            return Ok(());
        }
        for (id, row) in self.cached.range(Some(&start), None) {
            let record = (id.main < complete).then(|| self.index.get(row.key())).flatten();
            if visit(*id, row.clone(), record)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Visits the rows from `start` on that are not cached, those before `unsearched` with the record of their key.
    fn scan_stored(
        &self,
        start: RevisionId,
        unsearched: RevisionId,
        visit: &mut impl FnMut(RevisionId, Row, Option<KeyRecord<'_>>) -> Flow,
    ) -> Flow {
        let mut visit_all = |batch: &mut Vec<(RevisionId, Row)>| {
            let keys = batch.iter().take_while(|(id, _)| *id < unsearched).map(|(_, row)| row.key());
            let mut records = self.index.get_each(&keys.collect::<Vec<_>>()).into_iter();
            for (id, row) in batch.drain(..) {
                if visit(id, row, records.next().flatten())?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        };
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut flow = Ok(ControlFlow::Continue(()));
        let mut parsed = Ok(());
        let (from, to) = (revision_key(start), revision_key(self.cached_from));
        let read = self.reader.scan(Table::Revisions, &from, &to, &mut |key, stored| {
            batch_bytes += stored.len();
            let Some(row) = parse_revision_key(key).zip(Row::parse(stored)) else {
                parsed = Err(ReadFailed::Damaged(format!("malformed row {key:?} in the table of revisions")));
                return ControlFlow::Break(());
            };
            batch.push(row);
            if batch.len() >= knob!(BATCH_ROWS, 3) || batch_bytes >= BATCH_BYTES {
                batch_bytes = 0;
                flow = visit_all(&mut batch);
            }
            *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
        });
        // A row that cannot be read is no error for a visitor that stops before it.
        if flow?.is_break() || visit_all(&mut batch)?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        read.and(parsed).map(ControlFlow::Continue)
    }

    /// Visits the tombstones from `start` on of the piece whose row has this id, first key and number of keys.
    pub(super) fn visit_piece(
        &self,
        (last, first_key, keys): (RevisionId, &[u8], i64),
        start: RevisionId,
        mut visit: impl FnMut(RevisionId, Row) -> Flow,
    ) -> Flow {
        let sub = u32::try_from(keys).ok().and_then(|keys| last.sub.checked_sub(keys.checked_sub(1)?));
        let mut id = RevisionId { sub: sub.ok_or_else(|| damaged(last))?, ..last };
        let mut key = Vec::new();
        for record in self.index.range(Some(first_key), None) {
            if !record.version(id).is_some_and(|version| version.is_tombstone()) {
                continue;
            }
            let mut flow = ControlFlow::Continue(());
            if id >= start {
                flow = visit(id, Row::delete(record.key_in(&mut key), id.main))?;
            }
            if flow.is_break() || id == last {
                return Ok(flow);
            }
            id.sub += 1;
        }
        Err(damaged(last))
    }

    /// Whether a read of a key at the compact revision returns the version `id`.
    pub fn is_read_at_compaction(&self, id: RevisionId, record: Option<KeyRecord<'_>>) -> bool {
        record.and_then(|record| record.live_at(self.compact_revision)).is_some_and(|read| read.id == id)
    }
}
