//! The simulated state store. After a crash it has any prefix of the batches since the last sync, or cannot
//! be opened at all. Reads may fail, and stored data may be damaged: a damaged row is noticed by its checksum
//! when it is read, a damaged journal when the store is opened.

use crate::engine::randomness::Rng;
use bytes::Bytes;
use quorate_core::kv::mvcc::Cleaning;
use quorate_core::storage::{Table, WriteBatch};
use quorate_testkit::MemoryStore;

/// After this many synced batches, the journal is written to the tables and starts again.
const JOURNAL_BATCHES: usize = 64;

/// The effect of a damaged byte in the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JournalRot {
    /// The journal was empty.
    Nothing,
    /// The byte was not synced, so the damage looks like a torn tail: this many batches are truncated.
    Cut(usize),
    /// The byte was synced: the store cannot be opened.
    WillNotOpen,
}

#[derive(Clone, Debug)]
pub struct SimStore {
    /// The synced state, then one state for each batch since. Never empty; readers see the last one.
    states: Vec<MemoryStore>,
    /// Synced batches that are still in the journal.
    journal: usize,
    /// The store cannot be opened, because synced data is missing or damaged.
    lost: bool,
    /// The state at the sync before the newest one, unless rows were deleted or damaged since.
    earlier: Option<MemoryStore>,
    /// The next start reads every row, because the state has stopped the member.
    pub is_suspect: bool,
}

impl Default for SimStore {
    fn default() -> Self {
        let states = vec![MemoryStore::default()];
        Self { states, journal: 0, lost: false, earlier: None, is_suspect: false }
    }
}

impl SimStore {
    /// A store with these durable rows.
    pub fn of(rows: MemoryStore) -> Self {
        Self { states: vec![rows], ..Self::default() }
    }

    /// A copy, as if an operator had copied the directory.
    pub fn copied(&self) -> Self {
        Self::of(self.newest().clone())
    }

    fn newest(&self) -> &MemoryStore {
        self.states.last().expect("there is always a state")
    }

    pub fn commit(&mut self, batch: &WriteBatch) {
        let mut state = self.newest().clone();
        state.write(batch);
        self.states.push(state);
    }

    pub fn reader(&self) -> MemoryStore {
        self.newest().clone()
    }

    /// The rows that every crash leaves.
    pub fn synced(&self) -> MemoryStore {
        self.states[0].clone()
    }

    /// The size of all rows.
    pub fn bytes(&self) -> u64 {
        self.newest().bytes()
    }

    /// Whether the store has no rows.
    pub fn is_empty(&self) -> bool {
        self.newest().is_empty()
    }

    /// The number of batches that a crash could lose.
    pub fn unsynced(&self) -> usize {
        self.states.len() - 1
    }

    /// Makes everything committed so far durable.
    pub fn sync(&mut self) {
        if self.unsynced() > 0 {
            self.earlier = Some(self.states[0].clone());
        }
        self.settle();
    }

    /// A sync that the member requests. Without new rows it repeats the sync mark, so no earlier state can return.
    pub fn sync_and_mark(&mut self) {
        self.earlier = Some(self.states[0].clone());
        self.settle();
    }

    fn settle(&mut self) {
        self.journal += self.unsynced();
        if self.journal > JOURNAL_BATCHES {
            self.journal = 0;
        }
        self.states.drain(..self.states.len() - 1);
    }

    /// Deletes rows immediately and durably, also from every state that a crash could fall back to.
    pub fn delete(&mut self, rows: &[(Table, Bytes)]) {
        self.earlier.take_if(|_| !rows.is_empty());
        self.states.iter_mut().for_each(|state| state.delete(rows));
    }

    /// Deletes garbage. Returns the number of deleted rows.
    pub fn clean(&mut self, cleaning: Cleaning) -> usize {
        let garbage = self.newest().garbage(cleaning);
        self.delete(&garbage);
        garbage.len()
    }

    /// Returns whether this crash has destroyed the store.
    pub fn crash(&mut self, rng: &mut Rng, may_break: bool) -> bool {
        if may_break && self.unsynced() > 0 && rng.permille(30) {
            self.lost = true;
            return true;
        }
        let kept = rng.between(0, self.unsynced() as u64) as usize;
        self.states.truncate(kept + 1);
        self.settle();
        false
    }

    /// Falls back to the sync before the newest one, as a journal does if its damaged end looks like a torn
    /// tail. Returns false if that state is gone.
    pub fn lose_newest_sync(&mut self) -> bool {
        self.earlier.take().map(|earlier| self.states = vec![earlier]).is_some()
    }

    /// The read with this number fails, counted from now on and starting with 1; 0: no read fails. Returns
    /// the previous setting.
    pub fn fail_read(&self, number: u64) -> u64 {
        self.newest().fail_read(number)
    }

    /// Damages a row. Returns it, or `None` if the store is empty.
    pub fn rot_row(&mut self, rng: &mut Rng) -> Option<(Table, Bytes)> {
        let tables = [Table::Meta, Table::Revisions, Table::IndexLog];
        let synced = self.states[0].clone();
        self.earlier = None;
        let filled: Vec<Table> =
            tables.into_iter().filter(|table| synced.keys(*table).next().is_some()).collect();
        let table = *filled.get(rng.below(filled.len() as u64) as usize)?;
        let key = synced.keys(table).nth(rng.below(synced.keys(table).count() as u64) as usize)?.clone();
        for state in &mut self.states {
            state.rot(table, &key, &synced);
        }
        Some((table, key))
    }

    /// Damages a byte of the journal.
    pub fn rot_journal(&mut self, rng: &mut Rng) -> JournalRot {
        let batches = self.journal + self.unsynced();
        let at = rng.below(batches as u64) as usize;
        if batches == 0 {
            JournalRot::Nothing
        } else if at < self.journal {
            self.lost = true;
            JournalRot::WillNotOpen
        } else {
            self.states.truncate(at - self.journal + 1);
            JournalRot::Cut(batches - at)
        }
    }

    /// Whether any row is damaged.
    pub fn has_rot(&self) -> bool {
        self.newest().has_rot()
    }

    pub fn is_lost(&self) -> bool {
        self.lost
    }

    /// Replaces the store by an empty one.
    pub fn reset(&mut self) {
        *self = Self { states: vec![self.newest().emptied()], ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::randomness::Purpose;
    use quorate_core::storage::{StateReader, revision_key};
    use quorate_core::types::{Revision, RevisionId};
    use std::ops::ControlFlow;

    fn row(revision: i64) -> Bytes {
        Bytes::copy_from_slice(&revision_key(RevisionId { main: Revision(revision), sub: 0 }))
    }

    fn keys(store: &SimStore) -> Vec<i64> {
        let mut seen = Vec::new();
        let visit = &mut |key: &[u8], _: Bytes| {
            seen.push(quorate_core::storage::parse_revision_key(key).expect("12 bytes").main.0);
            ControlFlow::Continue(())
        };
        store.reader().scan(Table::Revisions, &row(3), &row(60), visit).expect("never fails");
        seen
    }

    fn put(store: &mut SimStore, revision: i64) {
        let mut batch = WriteBatch::default();
        batch.put(Table::Revisions, row(revision), Bytes::new());
        store.commit(&batch);
    }

    #[test]
    fn a_crash_leaves_a_prefix_with_all_synced_batches() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed, Purpose::Store, 0);
            let mut store = SimStore::default();
            let synced = rng.between(3, 40).cast_signed();
            let last = synced + rng.below(40).cast_signed();
            for revision in 3..=last {
                put(&mut store, revision);
                if revision == synced {
                    store.sync();
                }
            }
            let held = store.reader();
            assert!(!store.crash(&mut rng, false));
            let left = keys(&store);
            let newest = *left.last().expect("a batch was synced");
            assert_eq!(left, (3..=newest).collect::<Vec<_>>());
            assert!((synced..=last).contains(&newest));
            assert!(
                held.get(Table::Revisions, &row(last)).expect("never fails").is_some(),
                "a snapshot does not change"
            );
        }
    }
}
