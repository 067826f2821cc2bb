//! Deletes the parts that compactions have emptied.
//!
//! fjall deletes the files of a keyspace on the thread that drops the last reference to it. That would often
//! be the thread that applies entries, and all writes would wait for the disk. So the persister thread holds
//! the last reference itself: it keeps the keyspaces until no reader uses them. Then it drops the emptied
//! parts (keyspaces of the revision table) one at a time.

use super::Keyspaces;
use fjall::Keyspace;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Pause between two parts, because the disk also serves the log.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct RetiredParts {
    /// Earlier sets of keyspaces that readers may still use. Bounded by the readers and by the parts that
    /// were added or emptied meanwhile.
    earlier: Vec<Arc<Keyspaces>>,
    /// Parts that some of the earlier sets contained and no reader uses, by their first revision.
    unused: BTreeMap<i64, Keyspace>,
    next_at: Option<Instant>,
}

impl RetiredParts {
    /// Notes a set of keyspaces that was replaced.
    pub fn add(&mut self, replaced: Arc<Keyspaces>) {
        self.earlier.push(replaced);
    }

    pub fn is_empty(&self) -> bool {
        self.earlier.is_empty() && self.unused.is_empty()
    }

    /// Deletes at most one part, unless the last deletion was a moment ago.
    pub fn sweep(&mut self, current: &Keyspaces, now: Instant) {
        if self.is_empty() || self.next_at.is_some_and(|at| now < at) {
            return;
        }
        for free in self.earlier.extract_if(.., |keyspaces| Arc::strong_count(keyspaces) == 1) {
            let parts = Arc::into_inner(free).into_iter().flat_map(|keyspaces| keyspaces.revisions);
            self.unused.extend(parts.filter(|(first, _)| !current.revisions.contains_key(first)));
        }
        drop(self.unused.pop_first());
        self.next_at = Some(now + PAUSE);
    }
}
