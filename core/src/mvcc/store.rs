//! The key-values at one instant: the index, the cached rows, and a reader of the state store for all other
//! rows.

use super::builder::IndexBuilder;
use super::index::{Index, KeyRecord, Version};
use super::row::{KeyValueRef, Row};
use super::tree::{Measure, Sum, Tree};
use super::{EncodedKeyValue, Event, EventKind, OpCounts};
use crate::command::{ApplyError, KeyRange};
use crate::lease::table::LeaseTable;
use crate::mutant::{Mutant, planted};
use crate::storage::{Direction, ReadFailed, StateReader, Table, parse_revision_key, revision_key};
use crate::types::{LeaseId, Revision, RevisionId};
use alloc::{format, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;

/// For at least this many rows of neighbouring keys, one scan of the current-version table is cheaper than
/// single reads.
const SCAN_FROM_ROWS: usize = 8;

/// A scan of the revision table continues to the next wanted row if its revision is at most this far away.
const SCAN_GAP_REVISIONS: i64 = 4;

impl Measure<RevisionId> for Row {
    fn measure(&self, _: &RevisionId) -> Sum {
        Sum { count: 1, entries: 1, bytes: self.len() as u64 }
    }
}

/// Compaction progress in a fresh store: revision 1 has no changes.
pub(crate) const UNCOMPACTED: RevisionId = RevisionId { main: Revision(1), sub: u32::MAX };

/// Clones are independent: the machine changes its own, and readers keep theirs.
#[derive(Clone, Debug)]
pub(crate) struct Store<R: StateReader> {
    pub index: Index,
    /// Includes the keys attached to each lease.
    pub leases: LeaseTable,
    /// Every row from `cached_from` on, persisted or not. Serves values and watch events from memory.
    pub(super) cached: Tree<RevisionId, Row>,
    cached_from: RevisionId,
    pub reader: R,
    /// Compaction progress of `reader`: versions up to here are in the current-version table, later ones in
    /// the revision table.
    pub compacted_to: RevisionId,
    /// The newest revision.
    pub revision: Revision,
    /// The compact revision, -1 before the first compaction.
    pub compact_revision: Revision,
    /// Changes up to this revision may be missing, because the state was imported or its revision was bumped.
    /// 0 for other states.
    pub imported_through: Revision,
    pub counts: OpCounts,
}

/// A key with the version that a read found.
pub(crate) type Found<'a> = (KeyRecord<'a>, Version);

impl<R: StateReader> Store<R> {
    pub fn new(reader: R) -> Self {
        Self {
            index: Index::default(),
            leases: LeaseTable::default(),
            cached: Tree::default(),
            cached_from: RevisionId::default(),
            reader,
            compacted_to: UNCOMPACTED,
            revision: Revision(1),
            compact_revision: Revision(-1),
            imported_through: Revision(0),
            counts: OpCounts::default(),
        }
    }

    /// Fills the index from the rows of the state store. Values stay on disk.
    pub fn load(&mut self) -> Result<(), ReadFailed> {
        let mut builder = IndexBuilder::default();
        self.visit_rows(|row, fields, sub| builder.push(fields.key, version_of(row, fields, sub)))?;
        self.index = builder.build();
        self.cached_from = first_of(self.revision.next());
        if planted(Mutant::RevisionOfNewestLiveKey) {
            let live = self.index.records().filter_map(|record| Some(record.live()?.id.main));
            self.revision = live.max().unwrap_or_default().max(self.compact_revision).max(Revision(1));
        }
        if planted(Mutant::ForgetLeaseKeys) {
            return Ok(());
        }
        self.leases
            .attach_all(&self.index)
            .map_err(|key| ReadFailed::Damaged(format!("the lease of key {key:?} is missing")))
    }

    /// Visits the rows of the current-version table, then those of the revision table, each with its fields
    /// and its position in its revision.
    ///
    /// The two tables must join without a gap: the first has only rows up to `compacted_to`, and the second
    /// must have every change from there to `revision`. Otherwise the store has lost rows and must not be
    /// used.
    pub fn visit_rows(&self, mut visit: impl FnMut(&Row, &KeyValueRef<'_>, u32)) -> Result<(), ReadFailed> {
        let mut failed = None;
        let compacted_to = self.compacted_to;
        self.reader.scan(Table::CurrentVersions, &[], &[], Direction::Forward, &mut |key, stored| {
            let row = Row::parse(stored).filter(|row| !row.is_delete());
            let decoded = row.as_ref().map(|row| (row, row.fields()));
            let Some((row, fields)) = decoded.filter(|(_, fields)| fields.key == key) else {
                failed = Some(ReadFailed::Damaged(format!(
                    "malformed row {key:?} in the table of current versions"
                )));
                return ControlFlow::Break(());
            };
            if fields.modified > compacted_to.main {
                failed = Some(ReadFailed::Damaged(format!(
                    "the table of current versions has a row of revision {}, but the last compaction was \
                     at revision {compacted_to}",
                    fields.modified
                )));
                return ControlFlow::Break(());
            }
            visit(row, &fields, row.sub());
            ControlFlow::Continue(())
        })?;
        if let Some(failed) = failed {
            return Err(failed);
        }
        let from = revision_key(after(self.compacted_to));
        let (revision, imported) = (self.revision, self.imported_through);
        let mut last = compacted_to;
        self.reader.scan(Table::Revisions, &from, &[], Direction::Forward, &mut |key, stored| {
            let parsed =
                parse_revision_key(key).zip(Row::parse(stored)).filter(|(id, _)| id.main <= revision);
            let decoded = parsed.as_ref().map(|(id, row)| (*id, row, row.fields()));
            let Some((id, row, fields)) = decoded.filter(|(id, _, fields)| fields.modified == id.main) else {
                failed =
                    Some(ReadFailed::Damaged(format!("malformed row {key:?} in the table of revisions")));
                return ControlFlow::Break(());
            };
            let follows = id == after(last) || id == first_of(last.main.next());
            let may_miss = id.main <= imported || (last.main <= imported && id == first_of(imported.next()));
            if !follows && !may_miss {
                failed = Some(ReadFailed::Damaged(format!(
                    "changes between revisions {last} and {id} are missing"
                )));
                return ControlFlow::Break(());
            }
            last = id;
            visit(row, &fields, id.sub);
            ControlFlow::Continue(())
        })?;
        if let Some(failed) = failed {
            return Err(failed);
        }
        if last.main.max(imported) < revision {
            return Err(ReadFailed::Damaged(format!(
                "changes after revision {last} are missing; the current revision is {revision}"
            )));
        }
        Ok(())
    }

    /// Adds a version of `key`, attaches the key to `lease`, and detaches it from any previous lease. Returns
    /// the row for the state store.
    pub fn put(&mut self, id: RevisionId, key: &[u8], value: &[u8], lease: LeaseId) -> Row {
        let deleted = if planted(Mutant::KeepVersionAfterDelete) {
            let record = self.index.get(key);
            record.and_then(|record| record.live_at(Revision(record.newest().id.main.0 - 1)))
        } else {
            None
        };
        self.add(id, key, |previous| {
            let (create, version) =
                previous.or(deleted).map_or((id.main, 1), |before| (before.create, before.number + 1));
            let fields = KeyValueRef { key, create, modified: id.main, version, value, lease };
            let row = Row::put(&fields);
            (version_of(&row, &fields, id.sub), row)
        })
    }

    /// Adds a tombstone to an existing key. Returns the row for the state store.
    pub fn delete(&mut self, id: RevisionId, key: &[u8]) -> Row {
        self.add(id, key, |_| tombstone(id, key))
    }

    /// Adds a tombstone to each existing key of an interval, in ascending order and with ids from `first` on.
    /// Appends the rows for the state store to `rows`, and returns their number.
    pub fn delete_all(
        &mut self,
        first: RevisionId,
        bounds: &KeyBounds<'_>,
        rows: &mut Vec<(RevisionId, Row)>,
    ) -> u32 {
        let count = self.index.measure(Some(bounds.start()), bounds.end()).count;
        let count = u32::try_from(count).ok().filter(|count| first.sub.checked_add(*count).is_some());
        let count = count.expect("a revision has less than 4 billion changes");
        if count == 0 && !planted(Mutant::EmptyDeleteRaisesRevision) {
            return 0;
        }
        self.advance_to(first);
        let (start, mut id) = (rows.len(), first);
        rows.reserve(count as usize);
        self.index.push_to_each(bounds.start(), bounds.end(), |key, before| {
            if before.lease != LeaseId(0) && !planted(Mutant::DeleteKeepsLeaseKey) {
                self.leases.detach(before.lease, key.into());
            }
            let (version, row) = tombstone(id, key);
            rows.push((id, row));
            id.sub += 1;
            version
        });
        self.cached.append(rows[start..].iter().cloned());
        count
    }

    /// Adds the version and the row that `next` computes from the key's live version, and moves the key to
    /// the lease of the new version.
    fn add(
        &mut self,
        id: RevisionId,
        key: &[u8],
        next: impl FnOnce(Option<Version>) -> (Version, Row),
    ) -> Row {
        self.advance_to(id);
        let (row, from, to) = self.index.push(key, |previous| {
            let (version, row) = next(previous);
            (version, (row, previous.map_or(LeaseId(0), |previous| previous.lease), version.lease))
        });
        self.cached.append([(id, row.clone())]);
        if from != to {
            let key = self.index.share_key(key);
            if from != LeaseId(0) {
                self.leases.detach(from, key.clone());
            }
            if to != LeaseId(0) {
                self.leases.attach(to, key);
            }
        }
        row
    }

    fn advance_to(&mut self, id: RevisionId) {
        let follows = id.main == self.revision.next() || (id.main == self.revision && id.sub > 0);
        assert!(follows && id >= self.cached_from, "change {id} after revision {}", self.revision);
        self.revision = id.main;
    }

    /// Evicts the oldest cached rows until at most `bytes` are left, but no row after `persisted`, which
    /// `reader` may lack. Returns whether any row was evicted.
    pub fn evict(&mut self, bytes: usize, persisted: Revision) -> bool {
        let mut over = self.cached.sum().bytes.saturating_sub(bytes as u64);
        let mut from = None;
        for (id, row) in self.cached.range::<RevisionId>(None, None) {
            if over == 0 || id.main > persisted {
                break;
            }
            over = over.saturating_sub(row.len() as u64);
            from = Some(after(*id));
        }
        if let Some(from) = from {
            assert!(from > self.cached_from, "rows below {} are evicted already", self.cached_from);
            self.cached.trim_below(&from);
            self.cached_from = from;
        }
        from.is_some()
    }

    /// The revision to read for a request with revision `asked`.
    pub fn readable(&self, asked: Revision) -> Result<Revision, ApplyError> {
        if asked > self.revision {
            Err(ApplyError::FutureRevision)
        } else if asked.0 <= 0 {
            Ok(self.revision)
        } else if asked < self.compact_revision
            || (asked == self.compact_revision && planted(Mutant::CompactRevisionUnreadable))
        {
            Err(ApplyError::Compacted)
        } else {
            Ok(asked)
        }
    }

    /// Keys of an interval that exist at `revision`.
    pub fn find<'a>(
        &'a self,
        bounds: &'a KeyBounds<'a>,
        revision: Revision,
        direction: Direction,
    ) -> impl Iterator<Item = Found<'a>> {
        let newest = revision >= self.revision;
        let (start, end) = (Some(bounds.start()), bounds.end());
        let records = match direction {
            Direction::Forward => self.index.range(start, end),
            Direction::Backward => self.index.range_back(start, end),
        };
        // At the newest revision, the walk skips tree nodes whose keys are all deleted.
        records.skipping_uncounted(newest).filter_map(move |record| {
            let version = if newest { record.live() } else { record.live_at(revision) };
            Some((record, version?))
        })
    }

    /// The number of keys of an interval that exist at `revision`.
    pub fn count(&self, bounds: &KeyBounds<'_>, revision: Revision) -> u64 {
        if revision >= self.revision {
            return self.measure(bounds).count;
        }
        self.find(bounds, revision, Direction::Forward).count() as u64
    }

    /// Count and encoded bytes of the keys of an interval at the newest revision.
    pub fn measure(&self, bounds: &KeyBounds<'_>) -> Sum {
        match bounds.single() {
            Some(key) => self.index.get(key).map_or_else(Sum::default, KeyRecord::measure),
            None => self.index.measure(Some(bounds.start()), bounds.end()),
        }
    }

    /// The row of a version, from memory or from the state store.
    pub fn row(&self, record: KeyRecord<'_>, version: &Version) -> Result<Row, ReadFailed> {
        if let Some(row) = self.cached_row(version.id) {
            return Ok(row.clone());
        }
        let stored = if version.id > self.compacted_to {
            self.reader.get(Table::Revisions, &revision_key(version.id))?
        } else {
            self.reader.get(Table::CurrentVersions, record.key_in(&mut Vec::new()))?
        };
        stored
            .and_then(Row::parse)
            .filter(|row| row.fields().modified == version.id.main)
            .ok_or_else(|| ReadFailed::Damaged(format!("the row of revision {} is missing", version.id)))
    }

    fn cached_row(&self, id: RevisionId) -> Option<&Row> {
        if id < self.cached_from { None } else { self.cached.get(&id) }
    }

    /// The key-values of found versions. `neighbours` means that they are in ascending key order, and that
    /// reading the few keys between them costs less than single reads.
    pub fn rows(&self, found: &[Found<'_>], neighbours: bool) -> Result<Vec<EncodedKeyValue>, ReadFailed> {
        let is_persisted =
            |version: &Version| version.id <= self.compacted_to && self.cached_row(version.id).is_none();
        if neighbours && found.len() >= SCAN_FROM_ROWS {
            let far = found.iter().filter(|(_, version)| is_persisted(version)).count();
            if far >= SCAN_FROM_ROWS && far * 4 >= found.len() {
                return self.current_rows_by_scan(found);
            }
        }
        let scanned = self.revision_rows_by_scan(found)?;
        let mut scanned = scanned.into_iter();
        let row = |(record, version): &Found<'_>| match scanned.next().flatten() {
            Some(row) => Ok(row.into_kv()),
            None => self.row(*record, version).map(Row::into_kv),
        };
        found.iter().map(row).collect()
    }

    /// Reads rows that are not cached but close together in [`Table::Revisions`] with one scan instead of one
    /// read each. Returns them at the positions that their versions have in `found`, or an empty vector if
    /// there are none.
    fn revision_rows_by_scan(&self, found: &[Found<'_>]) -> Result<Vec<Option<Row>>, ReadFailed> {
        let mut rows = Vec::new();
        if found.len() < SCAN_FROM_ROWS {
            return Ok(rows);
        }
        let is_cold = |id: &RevisionId| *id > self.compacted_to && *id < self.cached_from;
        let mut cold: Vec<(RevisionId, usize)> = found
            .iter()
            .enumerate()
            .map(|(at, (_, version))| (version.id, at))
            .filter(|(id, _)| is_cold(id))
            .collect();
        cold.sort_unstable();
        for run in cold.chunk_by(|(a, _), (b, _)| b.main.0 - a.main.0 <= SCAN_GAP_REVISIONS) {
            let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else { continue };
            if run.len() < SCAN_FROM_ROWS {
                continue;
            }
            rows.resize(found.len(), None);
            let mut wanted = run.iter().peekable();
            self.reader.scan(
                Table::Revisions,
                &revision_key(*first),
                &revision_key(after(*last)),
                Direction::Forward,
                &mut |key, stored| {
                    let Some(id) = parse_revision_key(key) else { return ControlFlow::Continue(()) };
                    while wanted.next_if(|(next, _)| *next < id).is_some() {}
                    if let Some((_, at)) = wanted.next_if(|(next, _)| *next == id) {
                        rows[*at] = Row::parse(stored);
                    }
                    ControlFlow::Continue(())
                },
            )?;
        }
        Ok(rows)
    }

    fn current_rows_by_scan(&self, found: &[Found<'_>]) -> Result<Vec<EncodedKeyValue>, ReadFailed> {
        let (Some((first, _)), Some((last, _))) = (found.first(), found.last()) else {
            return Ok(Vec::new());
        };
        let (first, end) = (first.key(), successor(&last.key()));
        let mut rows = Vec::with_capacity(found.len());
        let mut next = 0;
        let mut failed = None;
        self.reader.scan(Table::CurrentVersions, &first, &end, Direction::Forward, &mut |key, stored| {
            // Rows missing here are in the revision table. Scanned rows that are not wanted are skipped.
            while let Some((wanted, version)) = found.get(next) {
                match wanted.cmp_key(key) {
                    core::cmp::Ordering::Greater => return ControlFlow::Continue(()),
                    core::cmp::Ordering::Equal if version.id <= self.compacted_to => {
                        next += 1;
                        match Row::parse(stored).filter(|row| row.fields().modified == version.id.main) {
                            Some(row) => rows.push(row.into_kv()),
                            None => {
                                failed = Some(ReadFailed::Damaged(format!(
                                    "the row of revision {} is missing in the table of current versions",
                                    version.id
                                )))
                            }
                        }
                        return if failed.is_none() {
                            ControlFlow::Continue(())
                        } else {
                            ControlFlow::Break(())
                        };
                    }
                    _ => match self.row(*wanted, version) {
                        Ok(row) => {
                            next += 1;
                            rows.push(row.into_kv());
                        }
                        Err(error) => {
                            failed = Some(error);
                            return ControlFlow::Break(());
                        }
                    },
                }
            }
            ControlFlow::Break(())
        })?;
        if let Some(failed) = failed {
            return Err(failed);
        }
        for (record, version) in &found[next..] {
            rows.push(self.row(*record, version)?.into_kv());
        }
        Ok(rows)
    }

    /// Changes from `start` on, in order. Stops at the end of a revision once there are `limit` changes or
    /// `bytes` of key-values.
    ///
    /// Each event owns its bytes, because watchers may hold events for long, and a slice of a larger read
    /// would keep all of it in memory.
    pub fn events(&self, start: Revision, limit: usize, bytes: usize) -> Result<Vec<Event>, ReadFailed> {
        let mut events: Vec<Event> = Vec::new();
        let mut sum = 0;
        self.changes(first_of(start), |id, row| {
            if (events.len() >= limit || sum >= bytes)
                && events.last().is_some_and(|last| last.id.main != id.main)
            {
                return ControlFlow::Break(());
            }
            if planted(Mutant::LoseDeleteAtCompaction) && row.is_delete() && id.main == self.compact_revision
            {
                return ControlFlow::Continue(());
            }
            let kind = if row.is_delete() { EventKind::Delete } else { EventKind::Put };
            let kv = row.into_kv();
            sum += kv.0.len();
            events.push(Event { id, kind, key: kv.key(), kv });
            ControlFlow::Continue(())
        })?;
        Ok(events)
    }

    /// Visits changes from `start` on in order, until `visit` breaks.
    pub fn changes(
        &self,
        start: RevisionId,
        mut visit: impl FnMut(RevisionId, Row) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed> {
        // Negative revisions have no changes, but their encoded keys would sort last.
        let start = start.max(first_of(Revision(0)));
        if start < self.cached_from {
            let mut full = false;
            let mut failed = None;
            let (from, to) = (revision_key(start), revision_key(self.cached_from));
            self.reader.scan(Table::Revisions, &from, &to, Direction::Forward, &mut |key, stored| {
                let Some((id, row)) =
                    parse_revision_key(key).zip(Row::parse(Bytes::copy_from_slice(&stored)))
                else {
                    failed =
                        Some(ReadFailed::Damaged(format!("malformed row {key:?} in the table of revisions")));
                    return ControlFlow::Break(());
                };
                let flow = visit(id, row);
                full = flow.is_break();
                flow
            })?;
            if let Some(failed) = failed {
                return Err(failed);
            }
            if full {
                return Ok(());
            }
        }
        for (id, row) in self.cached.range(Some(&start), None) {
            if visit(*id, row.clone()).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Panics if the index contradicts itself or the cached rows. Visits everything.
    pub fn check_invariants(&self) {
        self.index.check_invariants();
        self.cached.check_invariants();
        if !planted(Mutant::ForgetLeaseKeys) {
            self.leases.check_invariants(&self.index);
        }
        for record in self.index.records() {
            record.check_invariants(self.compact_revision);
            assert!(
                record.newest().id.main <= self.revision,
                "{:?} has a version after the store's revision",
                record.key()
            );
        }
        for (id, row) in self.cached.range::<RevisionId>(None, None) {
            assert!(
                *id >= self.cached_from && id.main <= self.revision,
                "the cached row of revision {id} is out of bounds"
            );
            let fields = row.fields();
            assert!(fields.modified == id.main, "the row of revision {id} has revision {}", fields.modified);
            // Compaction may have removed older versions from the index; all others must be there.
            let known = self.index.get(fields.key).is_some_and(|record| record.version(*id).is_some());
            assert!(known || id.main < self.compact_revision, "the index lacks revision {id}");
        }
    }

    /// Bytes of cached rows.
    pub fn cached_bytes(&self) -> u64 {
        self.cached.sum().bytes
    }
}

fn tombstone(id: RevisionId, key: &[u8]) -> (Version, Row) {
    let row = Row::delete(key, id.main);
    (version_of(&row, &KeyValueRef { modified: id.main, ..KeyValueRef::default() }, id.sub), row)
}

fn version_of(row: &Row, fields: &KeyValueRef<'_>, sub: u32) -> Version {
    let id = RevisionId { main: fields.modified, sub };
    let length = u32::try_from(row.kv_len()).expect("a key-value has less than 4 GiB");
    Version { id, length, create: fields.create, number: fields.version, lease: fields.lease }
}

/// The first change of a revision.
pub(crate) const fn first_of(main: Revision) -> RevisionId {
    RevisionId { main, sub: 0 }
}

/// The next possible change after `id`.
pub(crate) const fn after(id: RevisionId) -> RevisionId {
    match id.sub.checked_add(1) {
        Some(sub) => RevisionId { main: id.main, sub },
        None => RevisionId { main: id.main.next(), sub: 0 },
    }
}

/// The smallest key above `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

/// The bounds of a [`KeyRange`] (etcd API, KV: key ranges).
#[derive(Debug)]
pub(crate) struct KeyBounds<'a> {
    range: &'a KeyRange,
    /// The end of the range. For a single key, this is the smallest key above it.
    end: Bytes,
}

impl<'a> KeyBounds<'a> {
    pub fn of(range: &'a KeyRange) -> Self {
        let end = if range.end.is_empty() { successor(&range.key) } else { range.end.clone() };
        Self { range, end }
    }

    pub fn start(&self) -> &[u8] {
        &self.range.key
    }

    /// `None`: no upper bound.
    pub fn end(&self) -> Option<&[u8]> {
        (self.end.as_ref() != b"\0").then_some(&self.end)
    }

    pub fn single(&self) -> Option<&[u8]> {
        self.range.end.is_empty().then_some(&self.range.key)
    }
}
