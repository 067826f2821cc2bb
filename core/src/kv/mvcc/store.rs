//! The key-values at one instant: the index, the cached rows, and a reader of the state store for all other
//! rows.

use super::deletion::{Deletion, Stored};
use super::index::{Index, KeyRecord, Size, Version};
use super::revision_id::{after, first_of};
use super::row::{KeyValueRef, Row};
use super::tree::{Measure, Sum, Tree};
use super::{Claim, EncodedKeyValue, Event, EventKind, OpCounts};
use crate::command::ApplyError;
use crate::kv::lease::table::{LeaseKeys, LeaseTable};
use crate::storage::compression::Value;
use crate::storage::{Direction, ReadFailed, StateReader, Table, parse_revision_key, revision_key};
use crate::types::{KeyRange, LeaseId, Revision, RevisionId};
use alloc::{format, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;

/// For at least this many rows of neighbouring revisions, one scan is cheaper than single reads.
const SCAN_FROM_ROWS: usize = 8;

/// A scan of the revision table continues to the next wanted row if its revision is at most this far away.
const SCAN_GAP_REVISIONS: i64 = 4;
/// It ends if the rows in the gaps are larger than the wanted ones by more than this on average.
const SCAN_GAP_BYTES: usize = 4 << 10;

impl Measure<RevisionId> for Row {
    fn measure(&self, _: &RevisionId) -> Sum {
        Sum { count: 1, entries: 1, bytes: self.len() as u64 }
    }
}

/// Clones are independent: the machine changes its own, and readers keep theirs.
#[derive(Clone, Debug)]
pub(crate) struct Store<R: StateReader> {
    pub index: Index,
    /// The size of all versions in the index.
    pub size: Size,
    /// Includes the keys attached to each lease.
    pub leases: LeaseTable,
    /// Every row from `cached_from` on, persisted or not. Serves values and watch events from memory.
    pub(super) cached: Tree<RevisionId, Row>,
    pub(super) cached_from: RevisionId,
    pub reader: R,
    /// Index and revision table have every change from this revision on. It follows the compact revision once
    /// this member begins to remove versions.
    pub complete_from: Revision,
    /// The newest revision.
    pub revision: Revision,
    /// The compact revision, -1 before the first compaction.
    pub compact_revision: Revision,
    /// Changes up to this revision may be missing, because the state was imported or its revision was bumped.
    /// 0 for other states.
    pub imported_through: Revision,
    pub counts: OpCounts,
    /// Bytes of the rows that puts with `ignore_value` have written since this process started.
    pub kept_bytes: u64,
    /// Replaced whenever `complete_from` rises.
    pub claim: Claim,
}

/// A key with the version that a read found.
pub(crate) type Found<'a> = (KeyRecord<'a>, Version);

/// A change that was just made: its version in the index, and its row for the state store.
pub(crate) type Written = (Version, Row);

impl<R: StateReader> Store<R> {
    pub fn new(reader: R) -> Self {
        Self {
            index: Index::default(),
            size: Size::default(),
            leases: LeaseTable::default(),
            cached: Tree::default(),
            cached_from: RevisionId::default(),
            reader,
            complete_from: Revision(0),
            revision: Revision(1),
            compact_revision: Revision(-1),
            imported_through: Revision(0),
            counts: OpCounts::default(),
            kept_bytes: 0,
            claim: Claim::default(),
        }
    }

    /// Completes a store whose index and revisions were read from the state store.
    pub fn resume(&mut self) -> Result<(), ReadFailed> {
        self.cached_from = first_of(self.revision.next());
        self.leases
            .attach_all(&self.index)
            .map_err(|key| ReadFailed::Damaged(format!("the lease of key {key:?} is missing")))
    }

    /// Removes versions that a compaction at `revision` has made unreadable, from at most `leaves` leaves of
    /// the index. Returns their number, which is at most `versions`.
    pub fn compact(&mut self, revision: Revision, leaves: usize, versions: u64) -> u64 {
        assert!(revision <= self.compact_revision, "revision {revision} is not compacted");
        self.complete_from = self.complete_from.max(revision);
        let mut removed = Size::default();
        for _ in 0..leaves {
            let left = versions - removed.versions;
            match (left > 0).then(|| self.index.compact_leaf(revision, left)).flatten() {
                Some(size) => removed += size,
                None => break,
            }
        }
        self.size -= removed;
        removed.versions
    }

    /// Adds a version of `key`, attaches the key to `lease`, and detaches it from any previous lease.
    pub fn put(&mut self, id: RevisionId, key: &[u8], value: Value<'_>, lease: LeaseId) -> Written {
        self.advance_to(id);
        let (written, from) = self.index.push(key, |previous| {
            let (create, version) =
                previous.map_or((id.main, 1), |before| (before.create, before.number + 1));
            let fields = KeyValueRef { key, create, modified: id.main, version, value: &[], lease };
            let written = (Version::of(&fields, value, id.sub), Row::put(&fields, value));
            (written.0, (written, previous.map(|previous| previous.lease)))
        });
        self.size.push(key, from.is_some(), &written.0);
        self.cached.append([(id, written.1.clone())]);
        self.leases.move_key(&self.index, key, from, lease);
        written
    }

    /// Adds a tombstone to each existing key of an interval, in ascending order and with ids from `first` on.
    /// Passes each to `write`, and returns their number.
    pub fn delete_all(
        &mut self,
        first: RevisionId,
        bounds: &KeyBounds<'_>,
        deletion: &mut Deletion,
        mut write: impl FnMut(&[u8], Version, Stored),
    ) -> u32 {
        let count = self.index.measure(Some(bounds.start()), bounds.end()).count;
        let count = u32::try_from(count).ok().filter(|count| first.sub.checked_add(*count).is_some());
        let count = count.expect("a revision has less than 4 billion changes");
        if count == 0 {
            return 0;
        }
        self.advance_to(first);
        let mut rows = Vec::new();
        let mut id = first;
        self.index.push_to_each(bounds.start(), bounds.end(), |key, before| {
            if before.lease != LeaseId(0) {
                self.leases.detach(before.lease, key.into());
            }
            let (version, stored) = deletion.add(id, key, LeaseId(0), id.sub + 1 == first.sub + count);
            self.size.push(key, true, &version);
            rows.extend(stored.row().map(|row| (id, row.clone())));
            write(key, version, stored);
            id.sub += 1;
            version
        });
        self.cached.append(rows);
        count
    }

    /// As [`Self::delete_all`], for the keys of a lease, in a new revision. Then removes the lease.
    pub fn end_lease(
        &mut self,
        lease: LeaseId,
        deletion: &mut Deletion,
        mut write: impl FnMut(&[u8], Version, Stored),
    ) {
        // A list of the keys would be larger than a copy of the index.
        let index = self.index.clone();
        let leases = self.leases.clone();
        let mut records = leases.keys(&index).of(lease).peekable();
        let mut key = Vec::new();
        let mut id = first_of(self.revision.next());
        while let Some(record) = records.next() {
            let key = record.key_in(&mut key);
            let (version, stored) = deletion.add(id, key, lease, records.peek().is_none());
            self.advance_to(id);
            self.index.push(key, |_| (version, ()));
            self.size.push(key, true, &version);
            self.cached.append(stored.row().map(|row| (id, row.clone())));
            write(key, version, stored);
            id.sub = id.sub.checked_add(1).expect("a revision has less than 4 billion changes");
        }
        self.leases.remove(lease);
    }

    /// The memory of the index. Takes constant time.
    pub fn index_bytes(&self) -> u64 {
        self.index.marks().memory
    }

    /// The version that a change has replaced. A put that creates its key has none, even if the same txn has
    /// deleted the key before.
    pub fn find_previous(&self, event: &Event) -> Option<Found<'_>> {
        let creates = event.kind == EventKind::Put && event.kv.create_revision() == event.id.main;
        let record = (!creates).then(|| self.index.get(&event.key))??;
        Some((record, record.live_at(Revision(event.id.main.0 - 1))?))
    }

    /// The keys that are attached to leases.
    pub fn lease_keys(&self) -> LeaseKeys<'_> {
        self.leases.keys(&self.index)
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
        } else if asked < self.compact_revision {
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
        self.records(bounds, newest, direction).filter_map(move |record| {
            let version = if newest { record.live() } else { record.live_at(revision) };
            Some((record, version?))
        })
    }

    /// Keys of an interval in the index. For the newest revision, the walk skips tree nodes whose keys are all
    /// deleted.
    pub fn records<'a>(
        &'a self,
        bounds: &'a KeyBounds<'a>,
        is_newest: bool,
        direction: Direction,
    ) -> impl Iterator<Item = KeyRecord<'a>> {
        let start = Some(bounds.start());
        let end = bounds.end();
        let records = match direction {
            Direction::Forward => self.index.range(start, end),
            Direction::Backward => self.index.range_back(start, end),
        };
        records.skipping_uncounted(is_newest)
    }

    /// The number of keys of an interval that exist at `revision`.
    pub fn count(&self, bounds: &KeyBounds<'_>, revision: Revision) -> u64 {
        if revision >= self.revision {
            return self.measure(bounds).count;
        }
        self.index.count_at(bounds.start(), bounds.end(), revision)
    }

    /// Count and encoded bytes of the keys of an interval at the newest revision.
    pub fn measure(&self, bounds: &KeyBounds<'_>) -> Sum {
        match bounds.single() {
            Some(key) => self.index.get(key).map_or_else(Sum::default, KeyRecord::measure),
            None => self.index.measure(Some(bounds.start()), bounds.end()),
        }
    }

    /// The key-value of a version, from memory or from the state store.
    pub fn row(&self, record: KeyRecord<'_>, version: &Version) -> Result<EncodedKeyValue, ReadFailed> {
        let id = version.id;
        if version.is_tombstone() {
            return Ok(Row::delete(&record.key(), id.main).into_uncompressed());
        }
        if let Some(row) = (id >= self.cached_from).then(|| self.cached.get(&id)).flatten() {
            // A look at the row itself would wait for the memory, once for each key of a range.
            return if version.saved == 0 {
                Ok(row.clone().into_uncompressed())
            } else {
                plain(id, row.clone())
            };
        }
        plain(id, checked(self.stored_row(id)?, record, version)?)
    }

    /// As [`Self::row`], for a version in the index whose key is not known.
    pub fn row_of(&self, id: RevisionId) -> Result<EncodedKeyValue, ReadFailed> {
        let row = self.cached.get(&id).cloned().map_or_else(|| self.stored_row(id), Ok)?;
        self.plain_checked(id, row)
    }

    /// Whether a stored row agrees with the index, and its value with its checksum.
    pub fn is_intact(&self, id: RevisionId, row: Row) -> bool {
        match row.piece_keys() {
            Some(keys) => {
                self.visit_piece((id, row.key(), keys), id, |_, _| Ok(ControlFlow::Break(()))).is_ok()
            }
            None => self.plain_checked(id, row).is_ok(),
        }
    }

    fn stored_row(&self, id: RevisionId) -> Result<Row, ReadFailed> {
        let stored = self.reader.get(Table::Revisions, &revision_key(id))?;
        let stored =
            stored.ok_or_else(|| ReadFailed::Damaged(format!("the row of revision {id} is missing")))?;
        Row::parse(stored).ok_or_else(|| damaged(id))
    }

    /// The key-values of found versions.
    pub fn rows(&self, found: &[Found<'_>]) -> Result<Vec<EncodedKeyValue>, ReadFailed> {
        let mut scanned = self.uncached_rows(found)?.into_iter();
        let row = |(record, version): &Found<'_>| match scanned.next().flatten() {
            Some(row) => plain(version.id, checked(row, *record, version)?),
            None => self.row(*record, version),
        };
        found.iter().map(row).collect()
    }

    /// Reads the rows that are not cached: with one scan if they are close together in [`Table::Revisions`], and
    /// else at once. Returns them at the positions that their versions have in `found`, or an empty vector if
    /// there are few or none.
    fn uncached_rows(&self, found: &[Found<'_>]) -> Result<Vec<Option<Row>>, ReadFailed> {
        let mut rows = Vec::new();
        if found.len() < SCAN_FROM_ROWS {
            return Ok(rows);
        }
        let mut cold: Vec<(RevisionId, usize)> = found
            .iter()
            .enumerate()
            .filter(|(_, (_, version))| !version.is_tombstone())
            .map(|(at, (_, version))| (version.id, at))
            .filter(|(id, _)| *id < self.cached_from)
            .collect();
        cold.sort_unstable();
        rows.resize(if cold.is_empty() { 0 } else { found.len() }, None);
        let mut scattered = Vec::new();
        for run in cold.chunk_by(|(a, _), (b, _)| b.main.0 - a.main.0 <= SCAN_GAP_REVISIONS) {
            let (Some((first, _)), Some((last, _))) = (run.first(), run.last()) else { continue };
            if run.len() < SCAN_FROM_ROWS {
                scattered.extend(run.iter().map(|(id, at)| (revision_key(*id), *at)));
                continue;
            }
            let mut wanted = run.iter().peekable();
            let mut spare_bytes = SCAN_GAP_BYTES * SCAN_FROM_ROWS;
            self.reader.scan(
                Table::Revisions,
                &revision_key(*first),
                &revision_key(after(*last)),
                &mut |key, stored| {
                    let Some(id) = parse_revision_key(key) else { return ControlFlow::Continue(()) };
                    while wanted.next_if(|(next, _)| *next < id).is_some() {}
                    if let Some((_, at)) = wanted.next_if(|(next, _)| *next == id) {
                        spare_bytes += SCAN_GAP_BYTES + stored.len() * SCAN_GAP_REVISIONS as usize;
                        rows[*at] = Row::parse(stored);
                    } else if stored.len() > spare_bytes {
                        return ControlFlow::Break(());
                    } else {
                        spare_bytes -= stored.len();
                    }
                    ControlFlow::Continue(())
                },
            )?;
            scattered.extend(wanted.map(|(id, at)| (revision_key(*id), *at)));
        }
        let stored = R::read_each(&scattered, |(key, _)| self.reader.get(Table::Revisions, key))?;
        for ((_, at), stored) in scattered.iter().zip(stored) {
            rows[*at] = stored.and_then(Row::parse);
        }
        Ok(rows)
    }

    /// Compares a row from the disk with the index. `record` is that of its key.
    pub(super) fn compare(
        id: RevisionId,
        row: Row,
        record: Option<KeyRecord<'_>>,
    ) -> Result<Written, ReadFailed> {
        let found = record.and_then(|record| Some((record, record.version(id)?)));
        let (record, version) = found.ok_or_else(|| damaged(id))?;
        Ok((version, checked(row, record, &version)?))
    }

    /// The key-value of a row from the memory or the disk.
    fn plain_checked(&self, id: RevisionId, mut row: Row) -> Result<EncodedKeyValue, ReadFailed> {
        if id < self.cached_from {
            let record = self.index.get(row.key());
            (_, row) = Self::compare(id, row, record)?;
        }
        plain(id, row)
    }

    /// Panics if the index contradicts itself or the cached rows. Visits everything.
    pub fn check_invariants(&self) {
        self.index.check_invariants();
        self.cached.check_invariants();
        self.leases.check_invariants(&self.index);
        let mut size = Size::default();
        for record in self.index.records() {
            record.versions().for_each(|version| size += Size::of(&version));
            size.key_bytes += record.existing_key_bytes();
            record.check_invariants(self.compact_revision);
            assert!(
                record.newest().id.main <= self.revision,
                "{:?} has a version after the store's revision",
                record.key()
            );
        }
        assert_eq!(size, self.size, "the size differs from that of the versions");
        for (id, row) in self.cached.range::<RevisionId>(None, None) {
            assert!(
                *id >= self.cached_from && id.main <= self.revision,
                "the cached row of revision {id} is out of bounds"
            );
            let (fields, _) = row.parts();
            assert!(fields.modified == id.main, "the row of revision {id} has revision {}", fields.modified);
            // Compaction may have removed older versions from the index; all others must be there.
            let known = match row.piece_keys() {
                Some(_) => self.is_intact(*id, row.clone()),
                None => self.index.get(fields.key).is_some_and(|record| record.version(*id).is_some()),
            };
            assert!(known || id.main < self.compact_revision, "the index lacks revision {id}");
        }
    }

    /// Bytes of cached rows.
    pub fn cached_bytes(&self) -> u64 {
        self.cached.sum().bytes
    }
}

pub(crate) fn tombstone(id: RevisionId, key: &[u8]) -> Version {
    let fields = KeyValueRef { key, modified: id.main, ..KeyValueRef::default() };
    Version::of(&fields, Value::Plain(&[]), id.sub)
}

/// Compares a row from the disk with its version in the index. So a file of another store is never served,
/// although its own checksums are right. A compressed value is compared with its checksum when it is decompressed.
fn checked(row: Row, record: KeyRecord<'_>, version: &Version) -> Result<Row, ReadFailed> {
    let (stored, value) = row.parts();
    // An import removes a missing lease only in the index, because a row never changes.
    let fields =
        if version.lease == LeaseId(0) { KeyValueRef { lease: LeaseId(0), ..stored } } else { stored };
    let found = Version { saved: version.saved, ..Version::of(&fields, value, version.id.sub) };
    if found != *version || record.cmp_key(fields.key).is_ne() {
        return Err(damaged(version.id));
    }
    Ok(if fields.lease == stored.lease { row } else { Row::put(&fields, value) })
}

pub(super) fn plain(id: RevisionId, row: Row) -> Result<EncodedKeyValue, ReadFailed> {
    row.into_kv().into_plain().ok_or_else(|| damaged(id))
}

pub(super) fn damaged(id: RevisionId) -> ReadFailed {
    ReadFailed::Damaged(format!("the row of revision {id} is malformed or differs from the index"))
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
