//! A state that has diverged from the quorum's, or was lost. It is not used any more, and a snapshot from
//! another member replaces it.

use super::{Machine, tables};
use crate::kv::mvcc::scrub::Scrub;
use crate::storage::StateReader;
use crate::types::{LogIndex, Revision};
use alloc::vec::Vec;

impl<R: StateReader> Machine<R> {
    /// Whether the state has diverged or was lost. Then it serves no reads, and nothing is applied to it.
    #[must_use]
    pub const fn is_diverged(&self) -> bool {
        self.applier.is_diverged
    }

    /// Marks the state as diverged, also in the state store, so that it is not served after a restart.
    pub fn mark_diverged(&mut self) {
        if !core::mem::replace(&mut self.applier.is_diverged, true) {
            tables::DIVERGED.write(&true, &mut self.applier.batch);
            self.dirty = true;
        }
    }

    /// The digest of everything applied so far.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.applier.digest.value()
    }

    /// Returns the digests noted since the last call, each with its log index.
    pub(crate) fn take_marks(&mut self) -> Vec<(LogIndex, u128)> {
        core::mem::take(&mut self.applier.marks)
    }

    /// Starts a hash over the keys at a revision, to be computed in slices. `None` if that revision is
    /// compacted.
    pub(crate) fn digest_keys(&self, revision: Revision) -> Option<Scrub<R>> {
        Scrub::new(self.applier.store.clone(), revision).ok()
    }

    /// The newest applied revision, which may not be published yet.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.applier.store.revision
    }
}

/// A kind of memory error that no checksum detects.
#[cfg(feature = "test-hooks")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemoryRot {
    /// One bit of a key's record in the index.
    Index,
    /// One bit of a cached value.
    Value,
}

#[cfg(feature = "test-hooks")]
impl<R: StateReader> Machine<R> {
    /// Flips a bit in memory. Returns `false` if the key or its row is not there.
    pub fn rot(&mut self, key: &[u8], rot: MemoryRot) -> bool {
        let store = &mut self.applier.store;
        let found = match rot {
            MemoryRot::Index => store.rot_index(key),
            MemoryRot::Value => store.rot_value(key),
        };
        self.dirty |= found;
        found
    }
}
