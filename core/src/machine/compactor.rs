//! Frees memory and disk in the background (see [`crate::kv::mvcc`]), in this order:
//!
//! 1. A log entry sets the compact revision, or a checkpoint of the index is complete.
//! 2. The state store is synced. After a crash, the member now never returns to a state before step 1.
//! 3. Slices remove the unreadable versions from the index. This frees memory and quota.
//! 4. The host gets the index, and may delete the rows that it does not refer to.

use crate::kv::mvcc::store::Store;
use crate::storage::StateReader;
use crate::types::{BatchNumber, Revision};

/// A slice removes at most this many versions for each leaf that it may visit.
const VERSIONS_PER_LEAF: u64 = 8;

/// The work since the state was opened, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionCounts {
    /// Only slices that removed a version.
    pub slices: u64,
    /// Versions of keys, including tombstones.
    pub deleted_versions: u64,
}

/// The oldest data that a state needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Horizon {
    pub compact_revision: Revision,
    /// The first row of the index log.
    pub index_log_from: u64,
}

#[derive(Debug)]
pub(super) struct Compactor {
    /// The horizon of the synced state.
    pub synced: Horizon,
    /// The batch whose sync was requested, and its horizon.
    syncing: Option<(BatchNumber, Horizon)>,
    /// Whether steps 3 and 4 are due.
    is_due: bool,
    pub counts: CompactionCounts,
}

impl Compactor {
    /// A state is synced when it is opened, but the previous incarnation may not have cleaned it.
    pub fn new(synced: Horizon) -> Self {
        let is_due = synced.compact_revision.0 > 0 || synced.index_log_from > 0;
        Self { synced, syncing: None, is_due, counts: CompactionCounts::default() }
    }

    /// Notes the newest persisted batch. Returns whether the host should sync.
    pub fn on_persisted(&mut self, number: BatchNumber, horizon: Horizon) -> bool {
        let is_wanted = horizon != self.synced && self.syncing.is_none();
        if is_wanted {
            self.syncing = Some((number, horizon));
        }
        is_wanted
    }

    /// Notes that batches up to `number` are synced.
    pub fn on_synced(&mut self, number: BatchNumber) {
        if let Some((_, horizon)) = self.syncing.take_if(|(batch, _)| *batch <= number) {
            self.synced = horizon;
            self.is_due = true;
        }
    }

    /// Repeats step 4, because less garbage is tolerated now.
    pub const fn clean_again(&mut self) {
        self.is_due = true;
    }

    pub const fn has_work(&self) -> bool {
        self.is_due
    }

    /// Compacts up to `leaves` leaves of the index. Returns the number of removed versions and, after the last
    /// slice, the horizon for the host.
    pub fn slice<R: StateReader>(&mut self, store: &mut Store<R>, leaves: usize) -> (u64, Option<Horizon>) {
        let revision = self.synced.compact_revision;
        let removed = store.compact(revision, leaves, leaves as u64 * VERSIONS_PER_LEAF);
        self.counts.slices += u64::from(removed > 0);
        self.counts.deleted_versions += removed;
        self.is_due = store.index.marks().compactable <= revision;
        (removed, Some(self.synced).filter(|_| !self.is_due))
    }

    /// The newest compact revision that is synced and has no version left to remove.
    pub fn finished<R: StateReader>(&self, store: &Store<R>) -> Revision {
        let unfinished = store.index.marks().compactable;
        self.synced.compact_revision.min(Revision(unfinished.0 - 1))
    }
}
