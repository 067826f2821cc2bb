//! Three revisions that each node of the index has for the keys below it. They let a walk skip the nodes in
//! which nothing has happened, so that its cost follows the changes and not the number of keys. A node also has
//! their memory.

use super::Version;
use crate::kv::mvcc::tree::Join;
use crate::types::Revision;

/// Each revision may err towards more work: both halves of a split leaf inherit its marks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Marks {
    /// No key was changed after this revision.
    pub written: Revision,
    /// No key was created or deleted after this revision.
    pub recounted: Revision,
    /// A compaction at an earlier revision than this one removes no version.
    pub compactable: Revision,
    /// 0 within a leaf, which computes it on demand.
    pub memory_bytes: u64,
    /// The part of it in leaves whose keys are all deleted.
    pub emptied_bytes: u64,
}

impl Default for Marks {
    fn default() -> Self {
        Self {
            written: Revision(0),
            recounted: Revision(0),
            compactable: Revision(i64::MAX),
            memory_bytes: 0,
            emptied_bytes: 0,
        }
    }
}

impl Join for Marks {
    #[inline]
    fn join(self, other: Self) -> Self {
        Self {
            written: self.written.max(other.written),
            recounted: self.recounted.max(other.recounted),
            compactable: self.compactable.min(other.compactable),
            memory_bytes: self.memory_bytes + other.memory_bytes,
            emptied_bytes: self.emptied_bytes + other.emptied_bytes,
        }
    }
}

impl Marks {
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
        *self = self.join(Self { written: revision, recounted, compactable, ..Self::default() });
    }
}
