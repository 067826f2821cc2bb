//! Decides what a member does as its index fills the memory that the budget leaves.
//!
//! | part in use | the member |
//! |---|---|
//! | 30 % | warns |
//! | 40 % | has reached its reserve |
//! | 45 %, with the tombstones that do not count otherwise | removes these, by a compaction at the next revision |
//! | 60 % | accepts a last few puts, and then stays behind |
//!
//! So two states of equal members fit side by side, as they must while a snapshot is installed.

use crate::consensus::{DiskShortage, ShortageKind, Snapshot};
use crate::machine::StateSize;
use crate::types::{Monotonic, Revision};
use core::time::Duration;

/// Only a transfer shows the memory of a snapshot. After one that was too large, the next waits this long, unless
/// the state has shrunk. Each failure doubles the wait.
const OVERSIZED_PAUSE: Duration = Duration::from_secs(4);
const OVERSIZED_PAUSE_MAX: Duration = Duration::from_secs(256);

/// The size at which the index has reached the reserve of its memory. A delete of all keys copies the index and
/// adds a tombstone to each key, while readers still have the original.
#[must_use]
pub const fn index_quota_bytes(memory_bytes: u64) -> u64 {
    memory_bytes / 5 * 2
}

const fn percent(index_bytes: u64, percent: u64) -> u64 {
    index_bytes / 100 * percent
}

pub(super) const fn warning_bytes(index_bytes: u64) -> u64 {
    percent(index_bytes, 30)
}

const fn critical_bytes(index_bytes: u64) -> u64 {
    percent(index_bytes, 60)
}

/// The memory for a received state. It must fit next to the current one, and leave room to delete its keys.
pub(super) fn snapshot_allowance(index_bytes: u64, used_bytes: u64) -> u64 {
    index_bytes.saturating_sub(used_bytes).min(critical_bytes(index_bytes))
}

#[derive(Debug)]
pub(super) struct IndexMemory {
    /// See [`super::MemberSettings::index_bytes`].
    index_bytes: u64,
    oversized: Option<Oversized>,
    /// The last revision at which this member has compacted for the sake of a snapshot.
    compacted_for_snapshot: Revision,
}

/// The last snapshot that was too large.
#[derive(Debug)]
struct Oversized {
    snapshot: Snapshot,
    at: Monotonic,
    pause: Duration,
}

impl IndexMemory {
    pub fn new(index_bytes: u64) -> Self {
        Self { index_bytes, oversized: None, compacted_for_snapshot: Revision::default() }
    }

    pub const fn is_critical(&self, size: StateSize) -> bool {
        size.counted_memory_bytes() > critical_bytes(self.index_bytes)
    }

    /// The size of the puts that a member accepts in critical memory.
    pub const fn last_puts_bytes(&self) -> u64 {
        percent(self.index_bytes, 3)
    }

    /// With the margin, the next few writes do not begin another shortage.
    const fn reserve_from(&self, was_low: bool) -> u64 {
        if was_low { percent(self.index_bytes, 35) } else { index_quota_bytes(self.index_bytes) }
    }

    pub const fn is_low(&self, size: StateSize, was_low: bool) -> bool {
        size.counted_memory_bytes() > self.reserve_from(was_low)
    }

    pub fn shortage(&self, size: StateSize, was_low: bool, stays_behind: bool) -> Option<DiskShortage> {
        let (kind, threshold) = if stays_behind && self.is_critical(size) {
            (ShortageKind::StaysBehind, critical_bytes(self.index_bytes))
        } else if self.is_low(size, was_low) {
            (ShortageKind::BelowReserve, self.reserve_from(was_low))
        } else {
            (ShortageKind::NearReserve, warning_bytes(self.index_bytes))
        };
        let used_bytes = size.counted_memory_bytes();
        let [free_bytes, needed_bytes] =
            [used_bytes, threshold].map(|bytes| self.index_bytes.saturating_sub(bytes));
        (used_bytes > threshold).then_some(DiskShortage { is_memory: true, kind, free_bytes, needed_bytes })
    }

    pub fn on_oversized(&mut self, now: Monotonic, snapshot: Snapshot) {
        let earlier = self.oversized.as_ref().filter(|earlier| !earlier.snapshot.exceeds(snapshot.bytes));
        let pause = earlier.map_or(OVERSIZED_PAUSE, |earlier| OVERSIZED_PAUSE_MAX.min(2 * earlier.pause));
        self.oversized = Some(Oversized { snapshot, at: now, pause });
    }

    /// The shortage for which a transfer of this snapshot is not worth a try now.
    pub fn declines(&self, now: Monotonic, offer: &Snapshot, size: StateSize) -> Option<DiskShortage> {
        let Oversized { snapshot, at, pause } = self.oversized.as_ref()?;
        let free_bytes = snapshot_allowance(self.index_bytes, size.memory_bytes);
        let kind = ShortageKind::SnapshotTooLarge;
        (now.since(*at) < *pause && !snapshot.exceeds(offer.bytes)).then_some(DiskShortage {
            is_memory: true,
            kind,
            free_bytes,
            needed_bytes: free_bytes + 1,
        })
    }

    /// The revision after the compact revision, if its tombstones fill the memory of this member.
    pub fn compaction_for_state(&self, size: StateSize, compacted: Revision) -> Option<Revision> {
        let is_due = size.memory_bytes > percent(self.index_bytes, 45)
            && size.compacted.memory_bytes > percent(self.index_bytes, 5);
        is_due.then(|| compacted.next())
    }

    /// The revision after the compact revision of a snapshot that was too large, because its tombstones may be the
    /// cause. That is only a guess, so it costs one revision of history after each compaction by somebody else.
    pub fn compaction_for_snapshot(&mut self) -> Option<Revision> {
        let compacted = self.oversized.as_ref()?.snapshot.compact_revision;
        (compacted.0 > 0 && compacted != self.compacted_for_snapshot).then(|| {
            self.compacted_for_snapshot = compacted.next();
            compacted.next()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::mvcc::Tombstones;
    use alloc::vec::Vec;

    fn offer(bytes: u64, compacted: i64) -> Snapshot {
        Snapshot { compact_revision: Revision(compacted), ..Snapshot::of_size(bytes) }
    }

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn transfers_that_cannot_fit_become_rarer_until_the_state_shrinks() {
        let mut memory = IndexMemory::new(1_000);
        let mut is_tried = |(seconds, bytes)| {
            let is_tried = memory.declines(at(seconds), &offer(bytes, -1), StateSize::default()).is_none();
            if is_tried {
                memory.on_oversized(at(seconds), offer(bytes, -1));
            }
            is_tried
        };
        let tries = Vec::from_iter((0..30).filter(|seconds| is_tried((*seconds, 800))));
        assert_eq!(tries, [0, 4, 12, 28]);
        assert_eq!([(30, 700), (30, 699), (33, 699), (34, 699)].map(is_tried), [false, true, false, true]);
    }

    #[test]
    fn a_large_snapshot_costs_one_revision_for_each_compaction() {
        let mut memory = IndexMemory::new(1_000);
        let due = [-1, 50, 50, 51, 51, 70].map(|compacted| {
            memory.on_oversized(at(0), offer(800, compacted));
            memory.compaction_for_snapshot().map(|revision| revision.0)
        });
        assert_eq!(due, [None, Some(51), Some(51), None, None, Some(71)]);
    }

    #[test]
    fn tombstones_of_the_compact_revision_stay_until_their_memory_is_needed() {
        let due = [(450, 400), (451, 50), (451, 400)].map(|(memory_bytes, of_tombstones)| {
            let compacted = Tombstones { memory_bytes: of_tombstones, stored_bytes: 0 };
            let size = StateSize { memory_bytes, compacted, ..StateSize::default() };
            IndexMemory::new(1_000).compaction_for_state(size, Revision(7))
        });
        assert_eq!(due, [None, None, Some(Revision(8))]);
    }
}
