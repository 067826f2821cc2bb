//! The versions of each key without their values. This is enough to count, compare and find keys.

mod bound;
mod history;
mod leaf;
mod marks;
mod size;
#[cfg(test)]
mod tests;
mod version;

pub(crate) use leaf::{KeyRecord, LeafReader, LeafWriter, PackedLeaf};
pub(crate) use marks::Marks;
pub(crate) use size::Size;
pub use size::Tombstones;
pub(crate) use version::Version;

use super::tree::{BTree, Leaf as _};
use crate::types::{Revision, RevisionId};
use alloc::{sync::Arc, vec::Vec};
use core::ops::Range;

/// A user key in its own allocation, so that it does not keep its request in memory.
pub(crate) type Key = Arc<[u8]>;

/// User keys with their versions above the compact revision, and those below that compaction has not reached
/// yet.
pub(crate) type Index = BTree<PackedLeaf>;

impl Index {
    pub fn get(&self, key: &[u8]) -> Option<KeyRecord<'_>> {
        self.get_entry(key)
    }

    /// All keys in ascending order.
    pub fn records(&self) -> impl Iterator<Item = KeyRecord<'_>> {
        self.range::<[u8]>(None, None)
    }

    /// A key in its own allocation. A long key is shared with the index, if it is there.
    pub fn share_key(&self, key: &[u8]) -> Key {
        let record = if key.len() > leaf::SHORT_KEY_BYTES_MAX { self.get(key) } else { None };
        record.map_or_else(|| key.into(), KeyRecord::key)
    }

    /// Adds the newest version of a key, with one descent. `next` gets the key's current version, or `None`
    /// if the key does not exist. It returns the new version and the value for this function to return.
    pub fn push<T>(&mut self, key: &[u8], next: impl FnOnce(Option<Version>) -> (Version, T)) -> T {
        self.edit(key, |leaf, found| {
            let (version, result) = next(found.ok().and_then(|at| leaf.entry(at).live()));
            match found {
                Ok(at) => leaf.push(at, &version),
                Err(at) => leaf.insert(at, key, &version),
            }
            result
        })
    }

    /// Adds a version to each existing key with `start <= key < end`, in ascending order. `next` gets the key
    /// and the version before.
    pub fn push_to_each(
        &mut self,
        start: &[u8],
        end: Option<&[u8]>,
        mut next: impl FnMut(&[u8], Version) -> Version,
    ) {
        let mut key = Vec::new();
        self.edit_counted(Some(start), end, |leaf, entries| {
            leaf.reserve_versions(entries.len());
            for at in entries {
                let record = leaf.entry(at);
                if let Some(before) = record.live() {
                    let version = next(record.key_in(&mut key), before);
                    leaf.push(at, &version);
                }
            }
        });
    }

    /// The number of keys with `start <= key < end` that existed at `revision`. Visits only the leaves in which
    /// a key was created or deleted since.
    pub fn count_at(&self, start: &[u8], end: Option<&[u8]>, revision: Revision) -> u64 {
        self.count(Some(start), end, &|marks| marks.recounted > revision, &|record| {
            record.live().is_some_and(|live| live.create <= revision) || record.live_at(revision).is_some()
        })
    }

    /// The keys that `revision` has deleted. Visits the leaves that were written since, and that a compaction at the
    /// next revision would change.
    pub fn tombstones(&self, revision: Revision) -> Tombstones {
        let mut sum = Tombstones::default();
        let mut leaves = self.clone().into_leaves();
        let may_have = |marks: &Marks| marks.written >= revision && marks.compactable <= revision.next();
        while let Some(leaf) = leaves.next_marked(may_have) {
            leaf.add_tombstones(revision, &mut sum);
        }
        sum
    }

    /// Removes at most `limit` versions that a compaction at `revision` has made unreadable, from one leaf.
    /// Returns their size, or `None` if no such version is left.
    pub fn compact_leaf(&mut self, revision: Revision, limit: u64) -> Option<Size> {
        self.edit_marked(|marks| marks.compactable <= revision, |leaf| leaf.compact(revision, limit))
    }

    /// Removes versions of a key, and the key itself if none is left.
    pub fn remove_versions(&mut self, key: &[u8], ids: Range<RevisionId>) {
        self.edit(key, |leaf, found| {
            if let Ok(at) = found {
                leaf.remove_versions(at, &ids);
            }
        });
    }
}

impl KeyRecord<'_> {
    /// The version at `revision`, unless the key did not exist then.
    #[inline]
    pub fn live_at(self, revision: Revision) -> Option<Version> {
        self.at(revision)?.live()
    }

    /// Panics unless each version follows from the one before. Versions below the compact revision may be
    /// missing.
    pub fn check_invariants(self, compacted: Revision) {
        let mut before: Option<Version> = None;
        for version in self.versions() {
            let id = version.id;
            assert!(before.is_none_or(|before| before.id < id), "{:?}: {id} out of order", self.key());
            let kept = before.filter(|before| before.id.main >= compacted);
            let follows = kept.is_none_or(|before| match (before.live(), version.live()) {
                (Some(before), Some(version)) => {
                    version.number == before.number + 1 && version.create == before.create
                }
                (None, Some(version)) => version.number == 1 && version.create == id.main,
                (Some(_), None) => true,
                (None, None) => false,
            });
            assert!(follows, "{:?}: {version:?} after {before:?}", self.key());
            before = Some(version);
        }
    }
}
