//! Measures the tombstones that a compaction at the newest revision leaves, see
//! [`StateSize::counted_memory_bytes`]. That takes time in proportion to their number, so each result is kept.

use crate::kv::mvcc::Tombstones;
use crate::machine::{StateSize, View};
use crate::member::index_memory::warning_bytes;
use crate::storage::StateReader;
use crate::types::Revision;

#[derive(Debug)]
pub(super) struct LastTombstones {
    /// With less memory in use, the tombstones of the newest revision decide nothing.
    short_bytes: u64,
    compacted: Option<(Revision, Tombstones)>,
    newest: Option<(Revision, Tombstones)>,
}

impl LastTombstones {
    pub const fn new(index_bytes: u64) -> Self {
        Self { short_bytes: warning_bytes(index_bytes), compacted: None, newest: None }
    }

    /// Drops the results, because the state is replaced.
    pub const fn forget(&mut self) {
        (self.compacted, self.newest) = (None, None);
    }

    /// [`View::state_size`], with the tombstones.
    pub fn size_of<R: StateReader>(&mut self, view: &View<R>) -> StateSize {
        let index = &view.store.index;
        let measure = |known: &mut Option<(Revision, Tombstones)>, revision| {
            known.take_if(|(of, _)| *of != revision);
            known.get_or_insert_with(|| (revision, index.tombstones(revision))).1
        };
        let mut size = view.state_size();
        let finished = Some(view.compact_revision()).filter(|revision| index.marks().compactable > *revision);
        if let Some(revision) = finished {
            size.compacted = measure(&mut self.compacted, revision);
        }
        if size.memory_bytes > self.short_bytes && finished != Some(view.revision()) {
            size.newest = measure(&mut self.newest, view.revision());
        }
        size
    }
}
