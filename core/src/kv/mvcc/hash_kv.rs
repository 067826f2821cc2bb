//! The hash that `HashKV` returns. It covers the key-values readable at the compact revision and every later
//! change up to a given revision.
//!
//! The hash is a sum, so it needs no order and can be computed in slices. It covers only data that every
//! member must still have, so it does not depend on the progress of background compaction. A value enters by
//! its length and checksum, so the index alone gives the hash; [`super::scrub`] computes it from the rows.

use super::KvHash;
use super::hash::RunningHash;
use super::index::{KeyRecord, PackedLeaf, Version};
use super::revision_id::first_of;
use super::store::Store;
use super::tree::{Leaf as _, Leaves};
use crate::storage::StateReader;
use crate::types::{Revision, RevisionId};
use alloc::{sync::Arc, vec::Vec};

/// The sum over the keys that exist at a revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeySum {
    revision: Revision,
    sum: u128,
}

/// A hash over one state of the index, computed in slices.
#[derive(Debug)]
pub(crate) struct HashWalk {
    leaves: Leaves<PackedLeaf>,
    /// A leaf with the position of its next key, and that key's next change if it was begun.
    unfinished: Option<(Arc<PackedLeaf>, usize, Option<RevisionId>)>,
    compacted: Revision,
    revision: Revision,
    /// Whether `kept` was known beforehand, so that unchanged keys need no visit.
    is_continued: bool,
    /// The sum over the keys at `compacted`.
    kept: u128,
    /// The sum over the keys at `revision`, minus `kept`.
    difference: u128,
    /// The sum over the changes in between.
    changes: u128,
    /// The number of versions that were added to `kept` and `changes`.
    pub versions: u64,
}

impl HashWalk {
    /// `revision` must be readable.
    pub fn new<R: StateReader>(store: &Store<R>, revision: Revision) -> Self {
        Self {
            leaves: store.index.clone().into_leaves(),
            unfinished: None,
            compacted: store.compact_revision,
            revision,
            is_continued: false,
            kept: 0,
            difference: 0,
            changes: 0,
            versions: 0,
        }
    }

    /// Uses the result of the previous compaction's walk, if `keys` is that. Then this walk visits only the
    /// leaves that were written since. Call it before the first slice.
    pub fn continue_from(&mut self, keys: KeySum) {
        if keys.revision == self.compacted {
            self.is_continued = true;
            self.kept = keys.sum;
        }
    }

    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// The sum over the versions that were added so far.
    pub const fn sum(&self) -> u128 {
        self.kept.wrapping_add(self.changes)
    }

    /// Visits about `limit` keys and changes. Returns the result once the last key has been added.
    pub fn advance(&mut self, mut limit: usize) -> Option<(KvHash, KeySum)> {
        let unchanged = self.is_continued.then_some(self.compacted);
        let mut key = Vec::new();
        // The visit of a key includes its version at the compact revision and its first change.
        let versions_max = (limit as u64).saturating_mul(2).saturating_add(self.versions);
        while let Some((leaf, first, mut next)) = self
            .unfinished
            .take()
            .or_else(|| Some((self.leaves.next_marked(|marks| Some(marks.written) > unchanged)?, 0, None)))
        {
            for at in first..leaf.len() {
                let record = leaf.entry(at);
                if limit > 0 {
                    limit -= 1;
                    if Some(record.newest().id.main) <= unchanged {
                        continue;
                    }
                    next = self.add(record.key_in(&mut key), record, next, &mut limit);
                    test_assert!(self.versions <= versions_max, "a slice hashes too many versions");
                    if next.is_none() {
                        continue;
                    }
                }
                self.unfinished = Some((Arc::clone(&leaf), at, next));
                return None;
            }
        }
        let hash = folded(self.sum());
        let keys = KeySum { revision: self.revision, sum: self.kept.wrapping_add(self.difference) };
        Some((KvHash { hash, hash_revision: self.revision, compact_revision: self.compacted }, keys))
    }

    /// Adds a key, or its changes from `next` on. Returns the next change if the limit was reached.
    fn add(
        &mut self,
        key: &[u8],
        record: KeyRecord<'_>,
        next: Option<RevisionId>,
        limit: &mut usize,
    ) -> Option<RevisionId> {
        let after = record.live_at(self.revision);
        if next.is_none()
            && let Some(before) = record.live_at(self.compacted)
        {
            let part = part_of(key, &before);
            if Some(before) != after {
                self.difference = self.difference.wrapping_sub(part);
            }
            if !self.is_continued {
                self.kept = self.kept.wrapping_add(part);
                self.versions += 1;
            }
        }
        let from = next.unwrap_or(first_of(self.compacted.next()));
        let mut changes = record.versions_from(from).take_while(|version| version.id.main <= self.revision);
        for (number, version) in changes.by_ref().take(*limit + 1).enumerate() {
            let part = part_of(key, &version);
            self.changes = self.changes.wrapping_add(part);
            if Some(version) == after {
                self.difference = self.difference.wrapping_add(part);
            }
            self.versions += 1;
            *limit -= usize::from(number > 0);
        }
        changes.next().map(|version| version.id)
    }
}

/// Folds the sum into the 32 bits that `HashKV` returns.
pub(crate) fn folded(sum: u128) -> u32 {
    let mut hash = RunningHash::default();
    hash.bytes(&sum.to_le_bytes());
    let [a, b, c, d, ..] = hash.value().to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// The summand of one version or tombstone.
pub(crate) fn part_of(key: &[u8], version: &Version) -> u128 {
    let mut hash = RunningHash::default();
    hash.bytes(key);
    for number in [version.create.0, version.id.main.0, version.number, version.lease.0] {
        hash.word(number.cast_unsigned());
    }
    hash.word(u64::from(version.length) << 32 | u64::from(version.checksum));
    hash.value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::mvcc::scrub::hash_kv;
    use crate::kv::mvcc::{Meter, at_once};
    use crate::kv::mvcc::{deletion::Deletion, store::KeyBounds};
    use crate::storage::compression::Value;
    use crate::testkit::MemoryStore;
    use crate::types::{KeyRange, LeaseId};
    use alloc::format;
    use bytes::Bytes;

    fn change(store: &mut Store<MemoryStore>, key: i64) {
        let id = first_of(store.revision.next());
        let key = format!("{key:04}");
        if id.main.0 % 7 == 0 && store.index.get(key.as_bytes()).is_some_and(|record| record.live().is_some())
        {
            let range = KeyRange { key: key.into(), end: Bytes::new() };
            store.delete_all(id, &KeyBounds::of(&range), &mut Deletion::new(0), |_, _, _| {});
        } else {
            store.put(id, key.as_bytes(), Value::Plain(&id.main.0.to_le_bytes()), LeaseId(0));
        }
    }

    /// Returns the result, and the number of slices.
    fn finish(mut walk: HashWalk, limit: usize) -> ((KvHash, KeySum), usize) {
        (1..).find_map(|slices| Some((walk.advance(limit)?, slices))).unwrap()
    }

    #[test]
    fn hashes_from_the_index_equal_those_from_the_rows() {
        let mut store = Store::new(MemoryStore::default());
        (0..900).for_each(|number| change(&mut store, if number % 2 == 0 { 0 } else { number % 300 }));
        let mut keys = None;
        for revision in [1, 50, 51, 400, 700, 901].map(Revision) {
            for limit in [1, 7, 10_000] {
                let mut continued = HashWalk::new(&store, revision);
                keys.into_iter().for_each(|keys| continued.continue_from(keys));
                for walk in [continued, HashWalk::new(&store, revision)] {
                    assert_eq!(
                        Ok(finish(walk, limit).0.0),
                        at_once(hash_kv(&store, revision, &mut Meter::unlimited())),
                        "revision {revision}"
                    );
                }
            }
            keys = Some(finish(HashWalk::new(&store, revision), 7).0.1);
            store.compact_revision = revision;
            store.compact(revision, usize::MAX, u64::MAX);
        }
    }

    #[test]
    fn a_continued_walk_skips_unchanged_keys() {
        let mut store = Store::new(MemoryStore::default());
        (0..5_000).for_each(|key| change(&mut store, key));
        let ((_, keys), slices) = finish(HashWalk::new(&store, store.revision), 100);
        store.compact_revision = store.revision;
        change(&mut store, 77);
        let mut walk = HashWalk::new(&store, store.revision);
        walk.continue_from(keys);
        assert_eq!((slices, finish(walk, 100).1), (50, 1));
    }
}
