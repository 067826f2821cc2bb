//! The part of the log in memory: the newest entries, and the terms of older ones. It has the terms only of
//! entries that this process has loaded or appended, and forgets them once the WAL no longer has these entries.

use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, Term};
use alloc::{collections::VecDeque, sync::Arc, vec::Vec};

/// Capacity that is kept even if the tail has few entries.
const ROOM_KEPT_ENTRIES: usize = 1_024;

#[derive(Debug)]
pub(super) struct Log {
    /// The entries from `last + 1 - tail.len()` through `last`.
    tail: VecDeque<Entry>,
    /// Sum of [`Entry::bytes`] over the tail.
    bytes: usize,
    /// The part of `bytes` that is not applied. Entries leave the tail only after they are applied.
    unapplied_bytes: usize,
    /// The part of `unapplied_bytes` that was delivered to the machine. These entries are committed, so they
    /// are applied without any further message from the leader.
    delivered_bytes: usize,
    last: LogId,
    /// The first known entry of each term, ascending. Terms of entries before the first run are not known.
    /// Invariant: never empty, and the last run has the term of `last`.
    runs: VecDeque<LogId>,
}

impl Log {
    /// `before` is the entry before `entries`.
    pub(super) fn new(before: LogId, entries: Vec<Entry>) -> Self {
        let runs = VecDeque::from([before]);
        let mut log = Self {
            tail: VecDeque::new(),
            bytes: 0,
            unapplied_bytes: 0,
            delivered_bytes: 0,
            last: before,
            runs,
        };
        entries.into_iter().for_each(|entry| log.append(entry));
        log
    }

    pub(super) fn last(&self) -> LogId {
        self.last
    }

    /// The index of the oldest entry in memory, or one past the last if there is none.
    pub(super) fn first(&self) -> LogIndex {
        LogIndex(self.last.index.0 + 1 - self.tail.len() as u64)
    }

    /// The term of an entry; `None` beyond the end, and where the term is no longer known.
    pub(super) fn term(&self, index: LogIndex) -> Option<Term> {
        if index > self.last.index {
            return None;
        }
        let run = self.runs.partition_point(|run| run.index <= index).checked_sub(1)?;
        Some(self.runs[run].term)
    }

    /// An entry, if it is in memory.
    pub(super) fn get(&self, index: LogIndex) -> Option<&Entry> {
        self.tail.get(usize::try_from(index.0.checked_sub(self.first().0)?).ok()?)
    }

    pub(super) fn append(&mut self, entry: Entry) {
        assert_eq!(entry.id.index, self.last.index.next(), "the entries are not consecutive");
        assert!(entry.id.term >= self.last.term, "terms go back: {} after {}", entry.id, self.last);
        if self.runs.back().is_none_or(|run| run.term != entry.id.term) {
            self.runs.push_back(entry.id);
        }
        self.bytes += entry.bytes();
        self.unapplied_bytes += entry.bytes();
        self.last = entry.id;
        self.tail.push_back(entry);
    }

    /// Removes the entries from `from` on. They must be in memory, because applied entries are never
    /// truncated.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        assert!(
            from >= self.first(),
            "truncation at {from}, but the first entry in memory is {}",
            self.first()
        );
        while self.last.index >= from {
            let entry = self.tail.pop_back().expect("the entry is in memory");
            self.bytes -= entry.bytes();
            self.unapplied_bytes -= entry.bytes();
            let index = entry.id.index.previous();
            if self.runs.back().is_some_and(|run| run.index == entry.id.index && self.runs.len() > 1) {
                self.runs.pop_back();
            }
            self.last = LogId { term: self.runs.back().expect("runs are never empty").term, index };
        }
    }

    /// Copies entries from `from` on: at least one, then as many as both limits allow. Commands are shared,
    /// not copied.
    pub(super) fn entries(&self, from: LogIndex, entries_max: usize, bytes_max: usize) -> Vec<Entry> {
        let start = self.position(from);
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let first = bytes == 0;
            bytes += entry.bytes();
            first || bytes <= bytes_max
        };
        self.tail.range(start..).take(entries_max.max(1)).take_while(fits).cloned().collect()
    }

    /// The entries in memory after that index.
    pub(super) fn after(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        self.tail.iter().skip_while(move |entry| entry.id.index <= index)
    }

    /// Returns the entries `from` through `through` for the machine.
    pub(super) fn deliver(&mut self, from: LogIndex, through: LogIndex) -> Arc<[Entry]> {
        let entries: Arc<[Entry]> =
            self.tail.range(self.position(from)..=self.position(through)).cloned().collect();
        self.delivered_bytes += entries.iter().map(Entry::bytes).sum::<usize>();
        entries
    }

    /// Records that the machine has applied the entries `from` through `through`.
    pub(super) fn applied(&mut self, from: LogIndex, through: LogIndex) {
        let bytes: usize =
            self.tail.range(self.position(from)..=self.position(through)).map(Entry::bytes).sum();
        self.unapplied_bytes -= bytes;
        self.delivered_bytes -= bytes;
    }

    fn position(&self, index: LogIndex) -> usize {
        let offset = index.0.checked_sub(self.first().0).expect("the index is not below the tail");
        usize::try_from(offset).expect("the tail fits in memory")
    }

    /// Removes entries through `through` from memory while the tail is larger than `tail_bytes`. Their terms
    /// stay known.
    pub(super) fn evict(&mut self, through: LogIndex, tail_bytes: usize) {
        while self.bytes > tail_bytes && self.tail.front().is_some_and(|entry| entry.id.index <= through) {
            let entry = self.tail.pop_front().expect("the tail is not empty");
            self.bytes -= entry.bytes();
        }
        // After many small entries, the tail could keep capacity that a few large ones never need.
        if self.tail.capacity() > ROOM_KEPT_ENTRIES && self.tail.len() < self.tail.capacity() / 4 {
            self.tail.shrink_to((self.tail.len() * 2).max(ROOM_KEPT_ENTRIES));
        }
    }

    /// Size of the entries that are not applied, committed or not.
    pub(super) fn unapplied_bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// Size of the entries that were delivered to the machine and are not applied.
    pub(super) fn delivered_bytes(&self) -> usize {
        self.delivered_bytes
    }

    /// Forgets the terms of entries before `first`, which the WAL no longer has.
    pub(super) fn compact(&mut self, first: LogIndex) {
        while self.runs.get(1).is_some_and(|run| run.index < first) {
            self.runs.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::entry::{ENTRY_OVERHEAD_BYTES, Payload};
    use rand_chacha::ChaCha8Rng;
    use rand_core::{RngCore, SeedableRng};

    fn entry(term: u64, index: u64) -> Entry {
        Entry { id: LogId { term: Term(term), index: LogIndex(index) }, payload: Payload::Empty }
    }

    /// Compares with a plain list of the terms of all entries.
    #[test]
    fn log_matches_a_plain_list_of_terms() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        for _ in 0..200 {
            let mut log = Log::new(LogId::default(), Vec::new());
            let mut model = alloc::vec![0_u64];
            let mut evicted = 0;
            let mut compacted = 0;
            for _ in 0..100 {
                let last = model.len() as u64 - 1;
                match rng.next_u64() % 8 {
                    0 if last > evicted => {
                        let from = evicted + 1 + rng.next_u64() % (last - evicted);
                        log.truncate(LogIndex(from));
                        model.truncate(from as usize);
                    }
                    1 => {
                        evicted = evicted.max(last / 2);
                        log.evict(LogIndex(evicted), 0);
                    }
                    2 => {
                        compacted = compacted.max(rng.next_u64() % (evicted + 1));
                        log.compact(LogIndex(compacted));
                    }
                    _ => {
                        let term = model[model.len() - 1].max(1) + u64::from(rng.next_u64() % 3 == 0);
                        model.push(term);
                        log.append(entry(term, last + 1));
                    }
                }
                let last = model.len() as u64 - 1;
                assert_eq!(log.last(), LogId { term: Term(model[last as usize]), index: LogIndex(last) });
                for index in compacted..=last {
                    assert_eq!(log.term(LogIndex(index)), Some(Term(model[index as usize])));
                }
                assert_eq!(log.term(LogIndex(last + 1)), None);
            }
        }
    }

    #[test]
    fn first_entry_is_returned_even_above_the_limit() {
        let mut log = Log::new(LogId::default(), Vec::new());
        (1..=5).for_each(|index| log.append(entry(1, index)));
        assert_eq!(log.entries(LogIndex(2), 10, 1).len(), 1);
        assert_eq!(log.entries(LogIndex(2), 10, 2 * ENTRY_OVERHEAD_BYTES).len(), 2);
        assert_eq!(log.entries(LogIndex(2), 3, usize::MAX).len(), 3);
        assert_eq!(log.deliver(LogIndex(2), LogIndex(4)).len(), 3);
    }

    #[test]
    fn entries_count_until_applied_or_truncated() {
        let mut log = Log::new(LogId::default(), Vec::new());
        (1..=5).for_each(|index| log.append(entry(1, index)));
        assert_eq!((log.unapplied_bytes(), log.delivered_bytes()), (5 * ENTRY_OVERHEAD_BYTES, 0));
        log.deliver(LogIndex(1), LogIndex(3));
        assert_eq!(
            (log.unapplied_bytes(), log.delivered_bytes()),
            (5 * ENTRY_OVERHEAD_BYTES, 3 * ENTRY_OVERHEAD_BYTES)
        );
        log.applied(LogIndex(1), LogIndex(2));
        log.evict(LogIndex(2), 0);
        log.truncate(LogIndex(5));
        assert_eq!(
            (log.unapplied_bytes(), log.delivered_bytes()),
            (2 * ENTRY_OVERHEAD_BYTES, ENTRY_OVERHEAD_BYTES)
        );
    }
}
