//! Drives compaction below the compact revision in slices (see [`crate::mvcc`]).
//!
//! A compaction has three steps. For each step, a separate revision records how far it has come. First, a log
//! entry sets the compact revision. Second, background work moves the rows that are still needed to the
//! current-version table, and records its progress. Third, once the moved rows are synced, the *retired*
//! revision advances: rows below it are deleted from the revision table.

use super::tables;
use crate::mutant::{Mutant, planted};
use crate::mvcc::compaction::compact_some;
use crate::mvcc::store::{Store, UNCOMPACTED, after};
use crate::storage::{ReadFailed, StateReader, WriteBatch};
use crate::types::{BatchNumber, Revision, RevisionId};
use alloc::collections::VecDeque;

/// The work since the state was opened, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompactionCounts {
    pub slices: u64,
    /// Versions of keys, including tombstones.
    pub deleted_versions: u64,
}

#[derive(Debug)]
pub(super) struct Compactor {
    /// The progress of compaction. `Store::compacted_to` catches up with it once the moved rows are
    /// persisted.
    compacted_to: RevisionId,
    /// Batches with moved rows that are not synced yet. At most one per slice since the last sync.
    moves: VecDeque<(BatchNumber, RevisionId)>,
    /// Whether the sync that ends the current compaction was requested.
    sync_asked: bool,
    /// Rows up to here are gone from the revision table.
    retired: RevisionId,
    /// The progress when the state was opened.
    opened: RevisionId,
    pub counts: CompactionCounts,
}

impl Compactor {
    /// Starts as if the last moves of the previous incarnation were not synced and their old rows still
    /// present, because either is possible.
    pub fn new(compacted_to: RevisionId) -> Self {
        let moves = VecDeque::from([(BatchNumber(0), compacted_to)]);
        Self {
            compacted_to,
            moves,
            sync_asked: false,
            retired: UNCOMPACTED,
            opened: compacted_to,
            counts: CompactionCounts::default(),
        }
    }

    pub const fn compacted_to(&self) -> RevisionId {
        self.compacted_to
    }

    /// Whether there are persisted revisions to compact.
    pub fn has_work(&self, compacted: Revision, persisted: Revision) -> bool {
        self.compacted_to < end(compacted).min(last_change_of(persisted))
    }

    /// Compacts up to `limit` rows. Must only be called while [`Self::has_work`].
    pub fn slice<R: StateReader>(
        &mut self,
        store: &mut Store<R>,
        persisted: Revision,
        limit: usize,
        batch: &mut WriteBatch,
    ) -> Result<(), ReadFailed> {
        let through = end(store.compact_revision).min(last_change_of(persisted)).main;
        let (compacted_to, deleted) = compact_some(store, self.compacted_to, through, limit.max(1), batch)?;
        assert!(
            compacted_to > self.compacted_to,
            "compaction must advance from {}, not to {compacted_to}",
            self.compacted_to
        );
        self.compacted_to = compacted_to;
        self.counts.slices += 1;
        self.counts.deleted_versions += deleted;
        tables::write_compacted_to(compacted_to, batch);
        self.sync_asked = false;
        Ok(())
    }

    /// Records that all rows moved so far are in this batch or in earlier ones. Returns whether this batch
    /// has newly moved rows.
    pub fn on_batch(&mut self, number: BatchNumber) -> bool {
        let moves = self.moves.back().is_none_or(|(_, compacted_to)| *compacted_to < self.compacted_to);
        if moves {
            self.moves.push_back((number, self.compacted_to));
        }
        moves
    }

    /// Notes that the reader has the moves up to `seen`. Returns whether the host should sync, because these
    /// were the last moves of a compaction.
    pub fn on_persisted(&mut self, compacted: Revision, seen: RevisionId) -> bool {
        let all_moved = self.compacted_to >= end(compacted) && seen == self.compacted_to;
        let wanted = all_moved && self.retired < self.compacted_to && !self.sync_asked;
        self.sync_asked |= wanted;
        wanted
    }

    /// Notes that batches up to `number` are synced. If more rows of the revision table may now be dropped,
    /// returns the change below which they lie.
    pub fn on_synced(&mut self, number: BatchNumber) -> Option<RevisionId> {
        let mut through = None;
        while let Some((_, compacted_to)) = self.moves.pop_front_if(|(batch, _)| *batch <= number) {
            through = Some(compacted_to);
        }
        let retired = through.filter(|compacted_to| *compacted_to > self.retired);
        self.retired = retired.unwrap_or(self.retired);
        self.sync_asked = self.sync_asked && self.retired < self.compacted_to && through.is_none();
        retired.map(after)
    }

    /// The newest compact revision whose old rows are durably deleted, but at most `compacted`. Compactions
    /// from before the state was opened count as finished, because an idle member has no batch to sync.
    /// Otherwise, if a received snapshot replaced the state while a client waited for a compaction, the
    /// client would wait until the next write.
    pub fn finished(&self, compacted: Revision) -> Revision {
        let done = if planted(Mutant::FinishCompactionEarly) { self.compacted_to } else { self.retired };
        if planted(Mutant::FinishInsideRevision) {
            return done.max(self.opened).main.next().min(compacted);
        }
        // A slice may end inside a revision, which then still has old rows.
        after(done.max(self.opened)).main.min(compacted)
    }

    pub fn check_invariants<R: StateReader>(&self, store: &Store<R>) {
        let (compacted_to, compacted) = (self.compacted_to, store.compact_revision);
        assert!(
            compacted_to.main < compacted || compacted_to == UNCOMPACTED || planted(Mutant::CompactOneTooFar),
            "compacted to {compacted_to} with the compact revision at {compacted}"
        );
        assert!(
            store.compacted_to <= compacted_to,
            "the reader is compacted to {}, the machine to {compacted_to}",
            store.compacted_to
        );
        assert!(
            self.retired <= compacted_to,
            "retired {} but compacted only to {compacted_to}",
            self.retired
        );
    }
}

/// The last change that a compaction covers: the one before its revision, because a watch may start at that
/// revision.
fn end(compacted: Revision) -> RevisionId {
    last_change_of(if planted(Mutant::CompactOneTooFar) { compacted } else { Revision(compacted.0 - 1) })
}

const fn last_change_of(revision: Revision) -> RevisionId {
    RevisionId { main: revision, sub: u32::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compaction_is_not_finished_while_a_part_of_its_last_revision_remains() {
        let finished = |sub| {
            let mut compactor = Compactor::new(UNCOMPACTED);
            compactor.compacted_to = RevisionId { main: Revision(7), sub };
            compactor.on_batch(BatchNumber(1));
            compactor.on_synced(BatchNumber(1));
            compactor.finished(Revision(8))
        };
        assert_eq!([finished(10), finished(u32::MAX)], [Revision(7), Revision(8)]);
    }
}
