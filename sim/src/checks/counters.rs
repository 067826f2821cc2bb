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

    /// The numbers that differ: `revision 7 against 8, keys 2 against 3`.
    pub fn difference(&self, other: &Self) -> String {
        let pairs = self.named().into_iter().zip(other.named()).filter(|(ours, theirs)| ours != theirs);
        let texts = pairs.map(|((name, ours), (_, theirs))| format!("{name} {ours} against {theirs}"));
        texts.collect::<Vec<_>>().join(", ")
    }

    fn named(&self) -> [(&'static str, String); 8] {
        [
            ("revision", self.revision.to_string()),
            ("compact revision", self.compact_revision.to_string()),
            ("v2 index", self.v2_index.to_string()),
            ("keys", self.keys.to_string()),
            ("live bytes", self.live_bytes.to_string()),
            ("other bytes", self.other_bytes.to_string()),
            ("bytes of deletions", self.deletion_bytes.to_string()),
            ("digest", format!("{:08x}", self.digest as u32)),
        ]
    }
}
