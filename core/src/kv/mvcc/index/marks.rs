//! Three revisions that each node of the index has for the keys below it. They let a walk skip the nodes in
//! which nothing has happened, so that its cost follows the changes and not the number of keys. A node also has
//! their memory.

use super::Version;
use crate::kv::mvcc::tree::Join;
use crate::types::Revision;

/// Each revision may err towards more work: both halves of a split leaf inherit its marks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Marks<M = u64> {
    /// No key was changed after this revision.
    pub written: Revision,
    /// No key was created or deleted after this revision.
    pub recounted: Revision,
    /// A compaction at an earlier revision than this one removes no version.
    pub compactable: Revision,
    /// The bytes of memory below a node. A leaf computes them on demand, and stores `()` instead.
    pub memory: M,
}

impl<M: Default> Default for Marks<M> {
    fn default() -> Self {
        Self {
            written: Revision(0),
            recounted: Revision(0),
            compactable: Revision(i64::MAX),
            memory: M::default(),
        }
    }
}

impl Join for Marks {
    #[inline]
    fn join(self, other: Self) -> Self {
        self.with(()).and(other.with(())).with(self.memory + other.memory)
    }
}

impl<M: Copy> Marks<M> {
    pub const fn with<N>(self, memory: N) -> Marks<N> {
        Marks { written: self.written, recounted: self.recounted, compactable: self.compactable, memory }
    }
}

impl Marks<()> {
    #[inline]
    pub fn and(self, other: Self) -> Self {
        Self {
            written: self.written.max(other.written),
            recounted: self.recounted.max(other.recounted),
            compactable: self.compactable.min(other.compactable),
            memory: (),
        }
    }

    /// Notes a version that follows `before` among the versions of its key.
    #[inline]
    pub fn note(&mut self, before: Option<&Version>, version: &Version) {
        let revision = version.id.main;
        let recounted = version.live().map_or(revision, |live| live.create);
        // A watch may start at the compact revision, so a version outlives a compaction at its own revision.
        let compactable = match before {
            Some(before) => revision.max(before.id.main.next()),
            None => Self::default().compactable,
        };
        let compactable = if version.is_tombstone() { compactable.min(revision.next()) } else { compactable };
        *self = self.and(Self { written: revision, recounted, compactable, memory: () });
    }
}
