//! The numbers of a state that depend only on its applied entries. Reading them takes constant time.

use quorate_core::machine::View;
use quorate_core::types::{LogIndex, Revision};
use quorate_testkit::MemoryStore;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Counters {
    digest: u128,
    revision: Revision,
    compact_revision: Revision,
    v2_index: u64,
    keys: u64,
    live_bytes: u64,
    other_bytes: u64,
    deletion_bytes: u64,
}

impl Counters {
    pub fn of(state: &View<MemoryStore>) -> Self {
        Self {
            digest: state.digest(),
            revision: state.revision(),
            compact_revision: state.compact_revision(),
            // Before the first entry, only founders know the first index of the tree.
            v2_index: if state.applied().index > LogIndex(0) { state.v2_index() } else { 0 },
            keys: state.key_count(),
            live_bytes: state.live_bytes(),
            other_bytes: state.other_bytes(),
            deletion_bytes: state.state_size().deletion_bytes,
        }
    }
}
