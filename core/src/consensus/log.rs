//! The replicated log of a member in any role. [`Log`] is the part in memory: the newest entries, and the
//! terms of older ones. It has the terms only of entries that this process has loaded or appended, and
//! forgets them once the WAL no longer has these entries. The methods of [`Shared`] append entries, write
//! them to the WAL, deliver the committed ones to the state half, and release the applied ones.

use super::{ConsensusEffect, Payload, ToStateHalf, WalWork, shared::Shared};
use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, Term};
use crate::wal::Record;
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

    /// The last entry at or before `hint` whose term is not higher: the two logs may agree up to there (Raft
    /// §5.3). If the terms are not known, the hint's own index.
    pub(super) fn find_conflict_by_term(&self, hint: LogId) -> LogIndex {
        let index = hint.index.min(self.last.index);
        let runs = self.runs.partition_point(|run| run.index <= index);
        let Some(newer) = self.runs.iter().take(runs).position(|run| run.term > hint.term) else {
            return index;
        };
        self.runs[newer].index.previous()
    }
}

impl Shared {
    /// The term of an entry in memory or in the WAL; `None` beyond the end, and for released entries.
    pub(super) fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.log.term(index).or_else(|| self.durability.planner().term(index))
    }

    /// Entries through this index can no longer be sent: they were released, or exist only in a corrupt part
    /// of the WAL.
    pub(super) fn unavailable_through(&self) -> LogIndex {
        self.released.max(self.log_check.damaged().min(self.log.first().previous()))
    }

    /// Appends an entry of this term to the leader's own log.
    pub(super) fn append_own(&mut self, payload: Payload) {
        let id = LogId { term: self.term, index: self.log.last().index.next() };
        self.append_entry(Entry { id, payload });
    }

    /// Appends an entry to the log in memory and to the next WAL write.
    pub(super) fn append_entry(&mut self, entry: Entry) {
        // Moves the entry into a record and out again, which is cheaper than cloning it.
        let record = Record::Entry(entry);
        self.durability.record(&record);
        let Record::Entry(entry) = record else { unreachable!("made above") };
        if let Payload::Configuration { configuration, .. } = &entry.payload {
            self.membership.append(entry.id.index, configuration.clone());
        }
        self.cluster_clock.on_entry(&entry);
        self.log.append(entry);
    }

    /// Removes the entries from `from` on, which a leader overruled. The WAL gets a [`Record::Truncate`].
    pub(super) fn truncate(&mut self, from: LogIndex) {
        assert!(from > self.commit, "truncation at {from}, but entries up to {} are committed", self.commit);
        self.log.truncate(from);
        if self.membership.changed_at() >= from {
            self.membership.truncate(from);
        }
        self.durability.record(&Record::Truncate { from });
        if let Some(acknowledgement) = &mut self.acknowledgement {
            acknowledgement.matched = acknowledgement.matched.min(from.previous());
        }
    }

    /// Raises the commit index, which never goes back or beyond the end of the log.
    pub(super) fn commit_through(&mut self, index: LogIndex) {
        assert!(
            index <= self.log.last().index,
            "commit {index}, but the log ends at {}",
            self.log.last().index
        );
        self.commit = self.commit.max(index);
    }

    /// Hands the gathered records to the disk, if it can take another write.
    pub(super) fn write(&mut self, out: &mut Vec<ConsensusEffect>) {
        if self.durability.will_seal() && self.commit > self.commit_recorded {
            self.commit_recorded = self.commit;
            self.durability.record(&Record::Commit(self.commit));
        }
        if let Some((number, ops, then)) = self.durability.seal(self.now, self.log.last().index) {
            out.push(ConsensusEffect::Wal(WalWork::Write { number, ops }, then));
        }
        while let Some((segment, length)) = self.durability.planner_mut().prepare() {
            out.push(ConsensusEffect::Wal(WalWork::Prepare { segment, length }, Vec::new()));
        }
    }

    /// Delivers committed entries to the state half, with the clients that wait for them.
    pub(super) fn deliver(&mut self, out: &mut Vec<ConsensusEffect>) {
        while self.delivered < self.commit {
            let from = self.delivered.next();
            let batch = self.settings.limits.append_entries.max(1) as u64;
            let through = self.commit.min(LogIndex(self.delivered.0.saturating_add(batch)));
            let entries = self.log.deliver(from, through);
            let own = entries
                .iter()
                .filter_map(|entry| entry.payload.request())
                .filter(|request| request.member == self.settings.member);
            let replies = own.filter_map(|request| self.proposals.committed(request, self.now)).collect();
            let term = entries.last().map_or(Term::default(), |last| last.id.term);
            out.push(ConsensusEffect::State(ToStateHalf::Apply { entries, replies }));
            self.delivered = through;
            self.give_up_proposals_before(term, out);
        }
    }

    pub(super) fn on_applied(&mut self, index: LogIndex) {
        assert!(index <= self.delivered, "applied {index}, but only {} was delivered", self.delivered);
        if index > self.applied {
            self.log.applied(self.applied.next(), index);
            self.applied = index;
            self.membership.compact(index);
        }
    }

    pub(super) fn on_state_synced(&mut self, index: LogIndex) {
        assert!(
            index <= self.applied,
            "the state is synced to {index}, but applied only to {}",
            self.applied
        );
        self.state_synced = self.state_synced.max(index);
        self.release_log();
    }

    /// Releases the entries that neither this member's state store nor any other member needs. Entries that
    /// only other members need are released too, as far as they exceed the limit `kept_bytes`.
    pub(super) fn release_log(&mut self) {
        let limits = self.settings.limits;
        let synced = self.state_synced;
        let unneeded = self.before_retained(synced);
        let kept_bytes =
            self.state_bytes.clamp(limits.kept_bytes, limits.kept_bytes.max(limits.kept_bytes_max));
        let kept_bytes = kept_bytes.min(self.short_log_bytes.unwrap_or(u64::MAX));
        let surplus = self.durability.planner().surplus(unneeded, kept_bytes);
        let through = unneeded.min(self.before_retained(self.replicated).max(surplus));
        let damaged = self.log_check.damaged().min(synced);
        let through = through.max(damaged);
        if through > self.released {
            self.released = through;
            self.durability.planner_mut().release(self.released);
            self.log.compact(self.durability.planner().first());
        }
    }

    /// The last entry that may be released if the entries through `index` are only kept as a precaution.
    pub(super) fn before_retained(&self, index: LogIndex) -> LogIndex {
        let limits = &self.settings.limits;
        let bytes = if self.short_log_bytes.is_some() { 0 } else { limits.retained_bytes };
        let by_bytes = self.durability.planner().surplus(index, bytes);
        LogIndex(index.0.saturating_sub(limits.retained_entries)).max(by_bytes)
    }

    pub(super) fn evict(&mut self) {
        self.log.evict(self.applied.min(self.durability.durable()), self.settings.limits.tail_bytes);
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
            let (mut evicted, mut compacted) = (0, 0);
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
                let hint = LogId {
                    term: Term(rng.next_u64() % (model[last as usize] + 1)),
                    index: LogIndex(rng.next_u64() % (last + 2)),
                };
                let agreement = (0..=hint.index.0.min(last))
                    .rev()
                    .find(|&index| model[index as usize] <= hint.term.0)
                    .unwrap_or(0);
                if agreement >= compacted {
                    assert_eq!(log.find_conflict_by_term(hint), LogIndex(agreement), "{model:?} {hint}");
                }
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
