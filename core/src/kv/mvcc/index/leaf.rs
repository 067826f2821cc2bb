//! A leaf of the index: neighbouring keys and their versions in one buffer, so that copying the leaf copies
//! bytes and increments at most one reference count.
//!
//! ```text
//!   bytes   /pods/web-  1a ● ●  1b ●  2 ● †
//!           prefix      └─────┘ └──┘  └───┘  a record: the suffix of a key, then its newest run
//!   slots                     ^    ^      ^
//! ```
//!
//! Long keys and the older runs (groups of packed versions) of a key would make the buffer expensive to copy,
//! so they are stored outside it, in a shared [`Side`].

mod stored;

pub(crate) use stored::{LeafReader, LeafWriter};

use super::bound::Bound;
use super::history::History;
use super::version::{PACKED_BYTES_MAX, Run, Version};
use super::{Key, Marks, Size, Tombstones};
use crate::kv::mvcc::revision_id::{after, first_of};
use crate::kv::mvcc::tree::{Leaf, Search, Sum};
use crate::types::{LeaseId, Revision, RevisionId};
use alloc::{sync::Arc, vec::Vec};
use core::{cmp::Ordering, fmt, ops::Range};

/// With this many, a leaf fills a size class of the allocator.
const KEYS_MAX: usize = 29;
/// Maximum number of keys per leaf in an index with at most one inner node. It costs little there, and lets
/// the few keys of a simulation split and merge leaves.
const SMALL_INDEX_KEYS_MAX: usize = 8;
/// Maximum length of a key in the buffer. A longer key is stored in a [`Side`], and the buffer has only the
/// leaf's common prefix.
pub(super) const SHORT_KEY_BYTES_MAX: usize = u8::MAX as usize;
/// Maximum length of a run. If a new version would exceed it, the run moves to the key's history and a new
/// run begins.
const RUN_BYTES_MAX: usize = 96;
/// The buffer grows by this much more than needed. Doubling would waste a third of the index.
const SPARE_BYTES: usize = 32;
/// The part of the inner nodes that belongs to one leaf.
const PARENT_BYTES: usize = 200;
const CACHE_LINE_BYTES: usize = 64;
/// The memory of a leaf without keys.
const FIXED_BYTES: usize = size_of::<PackedLeaf>() + PARENT_BYTES + SPARE_BYTES;

const _: () = assert!(PACKED_BYTES_MAX <= RUN_BYTES_MAX);
const _: () = assert!((KEYS_MAX + 2) * (SHORT_KEY_BYTES_MAX + RUN_BYTES_MAX) <= u16::MAX as usize);

#[derive(Default)]
pub(crate) struct PackedLeaf {
    slots: [Slot; KEYS_MAX + 1],
    keys: u8,
    /// Length of a prefix of all keys. It grows only when the leaf is split, merged or loaded.
    prefix: u8,
    bytes: Vec<u8>,
    /// In no order. An element is empty if and only if no slot names it.
    sides: Option<Arc<Vec<Side>>>,
    marks: Marks<()>,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The end of the record in the buffer.
    end: u16,
    /// Length of the suffix in the buffer, 0 for a long key.
    suffix: u8,
    /// 0 for none, else the position in `sides` plus 1.
    side: u8,
    /// [`size_of_newest`]. Kept here so that sums need no access to the buffer.
    size: u32,
}

#[derive(Clone, Default)]
struct Side {
    long_key: Option<Key>,
    history: History,
}

impl Side {
    const fn is_empty(&self) -> bool {
        self.long_key.is_none() && self.history.is_empty()
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.long_key.as_ref().map_or(0, |key| key.len()) + self.history.memory_bytes()
    }
}

/// The allocator rounds sizes up.
const fn allocated(bytes: usize) -> u64 {
    (bytes + bytes / 8) as u64
}

/// 0 for a tombstone, else the length plus 1.
fn size_of_newest(version: &Version) -> u32 {
    version.live().map_or(0, |live| live.length.checked_add(1).expect("a key-value has less than 4 GiB"))
}

/// A key of the index with its versions.
#[derive(Clone, Copy)]
pub(crate) struct KeyRecord<'a> {
    leaf: &'a PackedLeaf,
    at: usize,
}

impl<'a> KeyRecord<'a> {
    /// The key in its own allocation. A long key is shared with the index.
    pub fn key(self) -> Key {
        self.long_key().cloned().unwrap_or_else(|| self.key_bytes().collect())
    }

    /// The key, assembled in `buffer`.
    pub fn key_in(self, buffer: &mut Vec<u8>) -> &[u8] {
        buffer.clear();
        buffer.reserve(self.key_len());
        buffer.extend_from_slice(self.leaf.prefix());
        buffer.extend_from_slice(self.suffix());
        buffer
    }

    pub fn key_len(self) -> usize {
        usize::from(self.leaf.prefix) + self.suffix().len()
    }

    /// The length of the key, or 0 if the key is deleted.
    pub fn existing_key_bytes(self) -> u64 {
        self.measure().count * self.key_len() as u64
    }

    pub fn cmp_key(self, other: &[u8]) -> Ordering {
        let prefix = self.leaf.prefix();
        other.strip_prefix(prefix).map_or_else(|| prefix.cmp(other), |rest| self.suffix().cmp(rest))
    }

    /// The newest version or tombstone.
    #[inline]
    pub fn newest(self) -> Version {
        Run(&self.leaf.bytes[..usize::from(self.slot().end)]).next_back().expect("a key has a version")
    }

    /// The newest version, unless it is a tombstone.
    #[inline]
    pub fn live(self) -> Option<Version> {
        (self.slot().size > 0).then(|| self.newest())
    }

    /// The lease of the newest version. 0 if it has none, or is a tombstone.
    #[inline]
    pub fn lease(self) -> LeaseId {
        Run(&self.leaf.bytes[..usize::from(self.slot().end)]).newest_lease()
    }

    /// The newest version or tombstone at `revision`.
    #[inline]
    pub fn at(self, revision: Revision) -> Option<Version> {
        let newest = self.newest();
        if newest.id.main <= revision {
            return Some(newest);
        }
        self.through(RevisionId { main: revision, sub: u32::MAX })
    }

    /// The version or tombstone with this id.
    pub fn version(self, id: RevisionId) -> Option<Version> {
        self.through(id).filter(|version| version.id == id)
    }

    /// The newest version or tombstone up to `id`.
    pub fn through(self, id: RevisionId) -> Option<Version> {
        self.run().through(id).or_else(|| self.side()?.history.through(id))
    }

    /// Versions and tombstones, oldest first.
    pub fn versions(self) -> impl Iterator<Item = Version> + use<'a> {
        self.versions_from(RevisionId::default())
    }

    /// Versions and tombstones from `id` on, oldest first.
    pub fn versions_from(self, id: RevisionId) -> impl Iterator<Item = Version> + use<'a> {
        let older = self.side().into_iter().flat_map(move |side| side.history.runs_from(id));
        older.chain([self.run()]).flatten().skip_while(move |version| version.id < id)
    }

    /// The id below which a compaction at `revision` removes all versions. It keeps the version that a read
    /// at `revision` returns, and all changes from `revision` on, because a watch may start there.
    pub fn kept_from(self, revision: Revision) -> RevisionId {
        let changes = first_of(revision);
        self.live_at(revision).map_or(changes, |current| current.id.min(changes))
    }

    /// Counts the key if it exists at the newest revision.
    pub fn measure(self) -> Sum {
        self.slot().measure()
    }

    fn slot(self) -> Slot {
        self.leaf.slots[self.at]
    }

    fn side(self) -> Option<&'a Side> {
        let at = usize::from(self.slot().side).checked_sub(1)?;
        Some(&self.leaf.sides.as_ref()?[at])
    }

    fn long_key(self) -> Option<&'a Key> {
        self.side()?.long_key.as_ref()
    }

    #[inline]
    fn suffix(self) -> &'a [u8] {
        let length = usize::from(self.slot().suffix);
        if length == 0 {
            return self.long_key().map_or(&[], |key| &key[self.leaf.prefix.into()..]);
        }
        &self.leaf.bytes[self.leaf.start(self.at)..][..length]
    }

    fn key_bytes(self) -> impl Iterator<Item = u8> + use<'a> {
        self.leaf.prefix().iter().chain(self.suffix()).copied()
    }

    fn run(self) -> Run<'a> {
        Run(&self.leaf.bytes[self.leaf.run_span(self.at)])
    }
}

impl Slot {
    fn measure(self) -> Sum {
        Sum { count: (self.size > 0).into(), entries: 1, bytes: self.size.saturating_sub(1).into() }
    }
}

impl PackedLeaf {
    /// Adds a key with its first version.
    pub fn insert(&mut self, at: usize, key: &[u8], version: &Version) {
        if !key.starts_with(self.prefix()) {
            *self = Self::with_prefix(&key[..shared_front(key, self.prefix())], self.records());
        }
        let is_long = key.len() > SHORT_KEY_BYTES_MAX;
        let suffix = if is_long { &[] } else { &key[self.prefix.into()..] };
        let start = self.start(at);
        let keys = self.len();
        self.slots.copy_within(at..keys, at + 1);
        self.slots[at] =
            Slot { end: narrow(start), suffix: narrow(suffix.len()), side: 0, size: size_of_newest(version) };
        self.keys += 1;
        self.marks.note(None, version);
        self.replace(at, start..start, &[suffix, &version.pack()]);
        if is_long {
            self.edit_side(at, |side| side.long_key = Some(key.into()));
        }
    }

    /// Adds a version to a key. It must be the newest.
    pub fn push(&mut self, at: usize, version: &Version) {
        let newest = self.entry(at).newest();
        assert!(version.id > newest.id, "{} after {}", version.id, newest.id);
        self.marks.note(Some(&newest), version);
        let packed = version.pack();
        let mut replaced = self.run_span(at);
        if replaced.len() + packed.len() > RUN_BYTES_MAX {
            let run = self.bytes[replaced.clone()].to_vec();
            self.edit_side(at, |side| side.history.insert(&run));
        } else {
            replaced.start = replaced.end;
        }
        self.replace(at, replaced, &[&packed]);
        self.slots[at].size = size_of_newest(version);
    }

    /// Makes room for one more version of usual size for each of `keys` keys.
    pub fn reserve_versions(&mut self, keys: usize) {
        self.bytes.reserve_exact(keys * 17);
    }

    /// Removes versions of a key, and the key itself if none is left.
    pub fn remove_versions(&mut self, at: usize, ids: &Range<RevisionId>) {
        let record = self.entry(at);
        let run = self.run_span(at);
        let span = record.run().span(ids);
        let has_history = record.side().is_some_and(|side| !side.history.is_empty());
        let mut older = None;
        if has_history && span.start == 0 {
            self.edit_side(at, |side| {
                side.history.remove(ids);
                older = if span.len() == run.len() { side.history.pop() } else { None };
            });
        }
        if span.len() == run.len() && older.is_none() {
            return self.remove(at..at + 1);
        }
        self.replace(at, run.start + span.start..run.start + span.end, &[&older.unwrap_or_default()]);
        self.slots[at].size = size_of_newest(&self.entry(at).newest());
    }

    /// Removes the versions that a compaction at `revision` has made unreadable, but at most `limit` of them.
    /// Returns their size.
    pub fn compact(&mut self, revision: Revision, limit: u64) -> Size {
        let mut removed = Size::default();
        let mut kept = Marks::<()>::default();
        for at in (0..self.len()).rev() {
            let record = self.entry(at);
            let end = record.kept_from(revision);
            let mut last = None;
            let mut versions = record.versions().peekable();
            while let Some(version) = versions.next_if(|next| next.id < end && removed.versions < limit) {
                removed += Size::of(&version);
                last = Some(version.id);
            }
            // The two oldest versions decide when the key can be compacted again.
            let mut before = None;
            versions.take(2).for_each(|version| kept.note(before.replace(version).as_ref(), &version));
            if let Some(last) = last {
                self.remove_versions(at, &(RevisionId::default()..after(last)));
            }
        }
        self.marks.compactable = kept.compactable;
        removed
    }

    /// Adds the keys that `revision` has deleted, and that no later one has created again.
    pub fn add_tombstones(&self, revision: Revision, sum: &mut Tombstones) {
        let shared_bytes = FIXED_BYTES + usize::from(self.prefix);
        for record in self.records().filter(|record| record.slot().size == 0) {
            let tombstone = record.newest();
            if tombstone.id.main == revision {
                let own_bytes = usize::from(record.slot().end) - self.start(record.at);
                let side_bytes = record.side().map_or(0, Side::bytes);
                sum.memory_bytes += allocated(shared_bytes / self.len() + own_bytes + side_bytes);
                sum.stored_bytes += Size::of(&tombstone).plain_bytes;
            }
        }
    }

    /// Packs records in key order with the longest possible prefix.
    fn of<'a>(records: impl DoubleEndedIterator<Item = KeyRecord<'a>> + Clone) -> Self {
        let Some((first, last)) = records.clone().next().zip(records.clone().next_back()) else {
            return Self::default();
        };
        let mut prefix = [0; SHORT_KEY_BYTES_MAX];
        let shared = first.key_bytes().zip(last.key_bytes()).take_while(|(a, b)| a == b);
        let length = prefix.iter_mut().zip(shared).map(|(place, (byte, _))| *place = byte).count();
        Self::with_prefix(&prefix[..length], records)
    }

    fn with_prefix<'a>(prefix: &[u8], records: impl Iterator<Item = KeyRecord<'a>> + Clone) -> Self {
        // The new suffix may begin within the old prefix.
        let suffix = |record: KeyRecord<'a>| -> [&'a [u8]; 2] {
            match record.leaf.prefix().get(prefix.len()..) {
                _ if record.long_key().is_some() => [&[], &[]],
                Some(front) => [front, record.suffix()],
                None => [&[], &record.suffix()[prefix.len() - usize::from(record.leaf.prefix)..]],
            }
        };
        let record_bytes = |record| {
            let [front, back] = suffix(record);
            front.len() + back.len() + record.run().0.len()
        };
        let bytes = Vec::with_capacity(prefix.len() + records.clone().map(record_bytes).sum::<usize>());
        let mut leaf = Self { prefix: narrow(prefix.len()), bytes, ..Self::default() };
        leaf.bytes.extend_from_slice(prefix);
        let mut sides = Vec::new();
        for (slot, record) in leaf.slots.iter_mut().zip(records) {
            let [front, back] = suffix(record);
            [front, back, record.run().0].iter().for_each(|part| leaf.bytes.extend_from_slice(part));
            sides.extend(record.side().cloned());
            *slot = Slot {
                end: narrow(leaf.bytes.len()),
                suffix: narrow(front.len() + back.len()),
                side: record.side().map_or(0, |_| narrow(sides.len())),
                size: record.slot().size,
            };
            leaf.keys += 1;
            leaf.marks = leaf.marks.and(record.leaf.marks);
        }
        sides.shrink_to_fit();
        leaf.sides = (!sides.is_empty()).then(|| Arc::new(sides));
        leaf
    }

    pub fn records(&self) -> impl DoubleEndedIterator<Item = KeyRecord<'_>> + ExactSizeIterator + Clone {
        (0..self.len()).map(|at| self.entry(at))
    }

    fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix.into()]
    }

    /// The start of a record in the buffer.
    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(self.prefix.into(), |before| self.slots[before].end.into())
    }

    fn run_span(&self, at: usize) -> Range<usize> {
        self.start(at) + usize::from(self.slots[at].suffix)..self.slots[at].end.into()
    }

    /// Replaces bytes of the buffer, and moves the ends of the records from `at` on.
    fn replace(&mut self, at: usize, old: Range<usize>, parts: &[&[u8]]) {
        let before = self.bytes.len();
        let added = parts.iter().map(|part| part.len()).sum::<usize>();
        let after = before - old.len() + added;
        if after > self.bytes.capacity() {
            self.bytes.reserve_exact(after - before + SPARE_BYTES);
        }
        self.bytes.resize(before.max(after), 0);
        self.bytes.copy_within(old.end..before, old.start + added);
        let mut end = old.start;
        for part in parts {
            self.bytes[end..end + part.len()].copy_from_slice(part);
            end += part.len();
        }
        if after < before {
            self.bytes.truncate(after);
            if self.bytes.capacity() - after > after / 4 + SPARE_BYTES {
                self.bytes.shrink_to(after + SPARE_BYTES);
            }
        }
        let shift = narrow::<u16>(after).wrapping_sub(narrow(before));
        self.slots[at..self.keys.into()].iter_mut().for_each(|slot| slot.end = slot.end.wrapping_add(shift));
    }

    /// Changes the side of a record. Creates it first, or releases it afterwards, as needed.
    fn edit_side(&mut self, at: usize, change: impl FnOnce(&mut Side)) {
        let sides = Arc::make_mut(self.sides.get_or_insert_default());
        let own = usize::from(self.slots[at].side).checked_sub(1);
        let position = own.or_else(|| sides.iter().position(Side::is_empty)).unwrap_or_else(|| {
            sides.reserve_exact(1);
            sides.push(Side::default());
            sides.len() - 1
        });
        change(&mut sides[position]);
        self.slots[at].side = if sides[position].is_empty() { 0 } else { narrow(position + 1) };
        if sides.iter().all(Side::is_empty) {
            self.sides = None;
        }
    }
}

impl fmt::Debug for PackedLeaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PackedLeaf").field("keys", &self.keys).finish_non_exhaustive()
    }
}

impl Clone for PackedLeaf {
    fn clone(&self) -> Self {
        // With room for more, because a copy is made before a change.
        let mut bytes = Vec::with_capacity(self.bytes.len() + SPARE_BYTES);
        bytes.extend_from_slice(&self.bytes);
        Self { bytes, sides: self.sides.clone(), ..*self }
    }
}

impl Leaf for PackedLeaf {
    type Key = Bound;
    type Entry<'a> = KeyRecord<'a>;
    type Marks = Marks;

    const MAX: usize = KEYS_MAX;

    fn capacity(depth: usize) -> usize {
        if depth <= 1 { SMALL_INDEX_KEYS_MAX } else { KEYS_MAX }
    }

    fn len(&self) -> usize {
        self.keys.into()
    }

    fn entry(&self, at: usize) -> KeyRecord<'_> {
        KeyRecord { leaf: self, at }
    }

    fn touch_head(&self) -> usize {
        let slots = self.slots.iter().step_by(CACHE_LINE_BYTES / size_of::<Slot>());
        self.len() + self.bytes.len() + slots.map(|slot| usize::from(slot.end)).sum::<usize>()
    }

    fn touch_entries(&self) -> usize {
        self.bytes.iter().step_by(CACHE_LINE_BYTES).copied().map(usize::from).sum()
    }

    fn key(&self, at: usize) -> Bound {
        let record = self.entry(at);
        Bound::inline(self.prefix(), record.suffix()).unwrap_or_else(|| record.key().into())
    }

    fn sum(&self, end: usize) -> Sum {
        let mut sum = Sum::default();
        self.slots[..end].iter().for_each(|slot| sum += slot.measure());
        sum
    }

    fn marks(&self) -> Marks {
        let side_bytes: usize = self.sides.iter().flat_map(|sides| sides.iter()).map(Side::bytes).sum();
        self.marks.with(allocated(FIXED_BYTES + self.bytes.len() + side_bytes))
    }

    fn split_off(&mut self, at: usize) -> Self {
        let right = Self::of(self.records().skip(at));
        *self = Self::of(self.records().take(at));
        right
    }

    fn append(&mut self, next: &Self) {
        *self = Self::of(self.records().chain(next.records()));
    }

    fn remove(&mut self, entries: Range<usize>) {
        for at in entries.clone() {
            if self.slots[at].side > 0 {
                self.edit_side(at, |side| *side = Side::default());
            }
        }
        self.replace(entries.end, self.start(entries.start)..self.start(entries.end), &[]);
        self.slots.copy_within(entries.end..self.keys.into(), entries.start);
        self.keys -= narrow::<u8>(entries.len());
    }

    fn check_invariants(&self) {
        assert_eq!(self.start(self.len()), self.bytes.len(), "the last record must end the buffer");
        for record in self.records() {
            assert_eq!(record.slot().size, size_of_newest(&record.newest()), "a wrong size in a slot");
            assert_eq!(record.lease(), record.newest().lease, "the lease reads differently from its end");
            assert!((1..=RUN_BYTES_MAX).contains(&record.run().0.len()), "a run of a wrong length");
            assert!(record.side().is_none_or(|side| !side.is_empty()), "a slot names an empty side");
            assert!(record.long_key().is_none_or(|key| key.starts_with(self.prefix())), "a wrong prefix");
            assert_eq!(
                record.long_key().is_some(),
                record.key_len() > SHORT_KEY_BYTES_MAX,
                "a misplaced key"
            );
            let mut marks = self.marks;
            let mut before = None;
            record.versions().for_each(|version| marks.note(before.replace(version).as_ref(), &version));
            assert_eq!(marks, self.marks, "the marks of a leaf miss a version");
        }
        let used = self.sides.iter().flat_map(|sides| sides.iter()).filter(|side| !side.is_empty()).count();
        assert_eq!(used, self.records().filter_map(KeyRecord::side).count(), "a side without a slot");
        assert_eq!(self.sides.is_some(), used > 0, "unused sides are kept");
    }
}

impl Search<[u8]> for PackedLeaf {
    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            return Err(if key < self.prefix() { 0 } else { self.len() });
        };
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.entry(middle).suffix().cmp(suffix) {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }
}

/// The length of the common prefix of two keys.
fn shared_front(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0).take_while(|(a, b)| a == b).count() * 8;
    words + a[words..].iter().zip(&b[words..]).take_while(|(a, b)| a == b).count()
}

fn narrow<T: TryFrom<usize>>(number: usize) -> T {
    T::try_from(number).unwrap_or_else(|_| panic!("{number} exceeds the limits of a leaf"))
}
