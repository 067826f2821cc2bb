//! Hashes for `HashKV` at the revisions of the last compactions. They cover the state before the compaction,
//! so that members can be compared at a revision that is already compacted.
//!
//! The hashes are computed from the index, in slices in the background. As in etcd, they are only kept in memory: after a
//! restart there are none until the next compaction.

use crate::kv::mvcc::KvHash;
use crate::kv::mvcc::hash_kv::{HashWalk, KeySum};
use crate::types::Revision;
use alloc::{collections::VecDeque, sync::Arc, vec::Vec};

/// Hashes to keep, as in etcd.
pub(crate) const KEPT_MAX: usize = 10;
/// Compactions whose hash is still being computed. Each keeps a state of the index in memory, so a third one
/// replaces the oldest.
pub(crate) const PENDING_MAX: usize = 2;

#[derive(Debug, Default)]
pub(super) struct CompactionHashes {
    /// Oldest first.
    pending: VecDeque<HashWalk>,
    /// Ordered by revision.
    kept: Arc<[KvHash]>,
    /// The result of the last complete walk, from which the next one continues.
    keys: Option<KeySum>,
}

impl CompactionHashes {
    pub fn add(&mut self, walk: HashWalk) {
        if self.pending.len() == PENDING_MAX {
            self.pending.pop_front();
        }
        self.pending.push_back(walk);
    }

    pub fn kept(&self) -> Arc<[KvHash]> {
        Arc::clone(&self.kept)
    }

    pub fn has_work(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The newest revision, up to `compacted`, through which the hashes of all compactions are complete.
    pub fn finished(&self, compacted: Revision) -> Revision {
        self.pending.front().map_or(compacted, |walk| compacted.min(Revision(walk.revision().0 - 1)))
    }

    /// Hashes up to about `versions` versions. Returns whether a hash was completed.
    pub fn slice(&mut self, versions: usize) -> bool {
        let Some(walk) = self.pending.front_mut() else { return false };
        // The sum is used up, so a walk gets it only before its first slice.
        self.keys.take().into_iter().for_each(|keys| walk.continue_from(keys));
        let Some((hash, keys)) = walk.advance(versions.max(1)) else { return false };
        self.keys = Some(keys);
        self.pending.pop_front();
        let from = (self.kept.len() + 1).saturating_sub(KEPT_MAX);
        let kept: Vec<KvHash> = self.kept[from..].iter().copied().chain([hash]).collect();
        assert!(
            kept.is_sorted_by(|a, b| a.hash_revision < b.hash_revision),
            "compaction revisions must increase: {kept:?}"
        );
        self.kept = kept.into();
        true
    }
}
