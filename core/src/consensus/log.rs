//! The steps that change the replicated log of a member in any role. They append entries, write them to the
//! WAL, deliver the committed ones to the state half, and release the applied ones.

use super::{ConsensusEffect, Payload, ToStateHalf, WalWork, shared::Shared};
use crate::history::{History as _, Mark};
use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, Term};
use crate::wal::Record;
use alloc::vec::Vec;

impl Shared {
    /// The term of an entry in memory or in the WAL; `None` beyond the end, and for released entries.
    pub(super) fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.log.term(index).or_else(|| self.durability.planner().term(index))
    }

    /// As [`Self::term_of`], for the mark.
    pub(super) fn mark_of(&self, index: LogIndex) -> Option<Mark> {
        self.durability.planner().mark(index)
    }

    /// Whether this log is equal to the sender's through that entry. `false` if the entry is released.
    pub(super) fn has_entry(&self, mark: Mark) -> bool {
        self.mark_of(mark.index) == Some(mark)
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
            // A configuration applies before it is committed (Raft thesis §4.1). Followers learn of a commit
            // late, so they could otherwise be two changes behind, and form a quorum that does not overlap
            // the leader's.
            self.membership.append(entry.id.index, configuration.clone());
        }
        self.cluster_clock.on_entry(&entry);
        self.log.append(entry);
    }

    /// Removes the entries from `from` on, which a leader overruled. The WAL gets a [`Record::Truncate`].
    pub(super) fn truncate(&mut self, from: LogIndex) {
        assert!(from > self.commit, "truncation at {from}, but entries up to {} are committed", self.commit);
        self.log.truncate(from);
        // An overruled change never happened. If its configuration stayed, this member would count other
        // quorums than the rest of the cluster (Raft thesis §4.1).
        if self.membership.changed_at() >= from {
            self.membership.truncate(from);
        }
        self.durability.record(&Record::Truncate { from });
        // An acknowledgement from before the truncation must not promise the removed entries.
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
        if self.durability.will_seal() {
            self.record_receipts();
        }
        if let Some((number, ops)) = self.durability.seal(self.now, self.log.last().index) {
            out.push(ConsensusEffect::Wal(WalWork::Write { number, ops }));
        }
        while let Some((segment, length)) = self.durability.planner_mut().prepare() {
            out.push(ConsensusEffect::Wal(WalWork::Prepare { segment, length }));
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
            self.settle_proposals_before(term, out);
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
        // Applied is not enough: a crash takes the state store back to its last sync, and only the log can
        // bring it forward again.
        let synced = self.state_synced;
        let unneeded = self.before_retained(synced);
        let kept_bytes =
            self.state_bytes.clamp(limits.kept_bytes, limits.kept_bytes.max(limits.kept_bytes_max));
        let kept_bytes = kept_bytes.min(self.short_log_bytes.unwrap_or(u64::MAX));
        let surplus = self.durability.planner().surplus(unneeded, kept_bytes);
        let through = unneeded.min(self.before_retained(self.replicated).max(surplus));
        // A corrupt segment goes even if other members need it, because this member could not start with it.
        let damaged = self.log_check.damaged().min(synced);
        let through = through.max(damaged).max(self.purged().min(synced));
        #[cfg(any(debug_assertions, feature = "test-hooks"))]
        self.check_invariants_of_release(through);
        if through > self.released {
            self.released = through;
            self.durability.planner_mut().release(self.released);
            self.log.compact(self.durability.planner().first());
        }
    }

    /// Only corruption, a purge or a limit of bytes may take entries that are retained, or that a member needs.
    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    fn check_invariants_of_release(&self, end: LogIndex) {
        let Self { settings: super::Settings { limits, .. }, state_synced, replicated, .. } = self;
        let spare = state_synced.0.min(replicated.0).saturating_sub(limits.retained_entries);
        let room = self.short_log_bytes.map_or(limits.kept_bytes.min(limits.retained_bytes), |_| 0);
        let lacks_room = || self.durability.planner().releasable_bytes(*state_synced) > room;
        let discarded = self.log_check.damaged().max(self.purged());
        assert!(end.0 <= spare || end <= discarded || lacks_room(), "{end} is still needed");
    }

    /// The last entry that may be released if the entries through `index` are only kept as a precaution.
    pub(super) fn before_retained(&self, index: LogIndex) -> LogIndex {
        let limits = &self.settings.limits;
        let bytes = if self.short_log_bytes.is_some() { 0 } else { limits.retained_bytes };
        let by_bytes = self.durability.planner().surplus(index, bytes);
        LogIndex(index.0.saturating_sub(limits.retained_entries)).max(by_bytes)
    }

    pub(super) fn evict(&mut self) {
        // An evicted entry is read from the WAL, which serves only durable entries.
        self.log.evict(self.applied.min(self.durability.durable()), self.settings.limits.tail_bytes);
    }
}
