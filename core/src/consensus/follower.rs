//! A follower accepts its leader's entries and acknowledges them once they are durable (Raft §5.3).

use super::{
    ConsensusEffect, RaftMessage,
    shared::{Acknowledgement, Shared},
};
use crate::history::{Mark, Relation, compare};
use crate::types::entry::Entry;
use crate::types::{LogId, LogIndex, MemberId, Term};
use alloc::vec::Vec;

/// An append from the leader of this term.
pub(super) struct Append {
    pub(super) previous: Mark,
    pub(super) entries: Vec<Entry>,
    pub(super) commit: LogIndex,
    pub(super) round: u64,
}

impl Append {
    /// Whether the entries follow `previous` and each other, in terms that never go back or exceed the
    /// sender's.
    pub(super) fn is_well_formed(&self, term: Term) -> bool {
        let mut last = self.previous.id();
        self.entries.iter().all(|entry| {
            let follows = entry.id.index == last.index.next() && entry.id.term >= last.term;
            last = entry.id;
            follows
        }) && last.term <= term
    }
}

/// The marks of the entries that follow `previous`.
fn marks(previous: Mark, entries: &[Entry]) -> impl Iterator<Item = Mark> {
    entries.iter().scan(previous, |mark, entry| {
        *mark = mark.then(entry);
        Some(*mark)
    })
}

impl Shared {
    /// Handles a well-formed append from the current leader.
    pub(super) fn on_append(&mut self, from: MemberId, append: Append, out: &mut Vec<ConsensusEffect>) {
        let Append { mut previous, mut entries, commit, round } = append;
        // Every later leader has the committed entries (Raft §5.4), unless a majority has returned to old disks.
        // An acknowledgement would hide that loss.
        let settled = usize::try_from(self.commit.0.saturating_sub(previous.index.0))
            .unwrap_or(usize::MAX)
            .min(entries.len());
        previous = marks(previous, &entries[..settled]).last().unwrap_or(previous);
        if previous.index <= self.commit && compare(self.durability.planner(), &previous) == Relation::Forked
        {
            return out.push(ConsensusEffect::OutdatedLeader { peer: from });
        }
        // Skips the entries that this member has committed, because it may have released them.
        entries.drain(..settled);
        if previous.index < self.commit {
            return self.acknowledge(from, self.commit, round);
        }
        // An equal mark proves that both logs are equal up to there (Log Matching, Raft §5.3). With only the
        // index, new entries could follow a deposed leader's entry, and members would apply different commands.
        if !self.has_entry(previous) {
            return self.reject_append(from, previous.id(), round, out);
        }
        if self.replaces_witnessed(previous, &entries) {
            return;
        }
        let matched = LogIndex(previous.index.0 + entries.len() as u64);
        let is_empty = entries.is_empty();
        if !self.merge_entries(previous, entries) {
            return;
        }
        // An empty append that raises the commit index is only an announcement and needs no answer. Any other
        // empty append asks which entries this log has.
        let is_announcement = is_empty && commit.min(matched) > self.commit;
        // Entries after `matched` were not compared with the leader's log. They may be a deposed leader's, so
        // the leader's commit index does not cover them (Raft, figure 2).
        self.commit_through(commit.min(matched));
        if !is_announcement {
            self.acknowledge(from, matched, round);
        }
    }

    /// Tells the leader that this log lacks `previous`, and where the two logs may agree.
    fn reject_append(&mut self, from: MemberId, previous: LogId, round: u64, out: &mut Vec<ConsensusEffect>) {
        let hint = self.hint(previous);
        self.send_after_hard_state(from, RaftMessage::AppendRejected { previous, hint, round }, out);
    }

    /// Whether a leader with old memory has used the id of the newest known commit again. Votes compare only ids, so with
    /// that entry, this member could be elected in place of one that has the real entry.
    fn replaces_witnessed(&self, previous: Mark, entries: &[Entry]) -> bool {
        let witnessed = self.witness.receipts.newest();
        let position = entries.iter().position(|entry| entry.id == witnessed.id());
        position.is_some_and(|at| marks(previous, entries).nth(at) != Some(witnessed))
    }

    /// Appends the entries that this log lacks, in place of any that conflict with them. Returns `false` if
    /// the append is dropped.
    fn merge_entries(&mut self, previous: Mark, entries: Vec<Entry>) -> bool {
        let known = self.known_entries(previous, &entries);
        let first_new = LogIndex(previous.index.0 + known as u64).next();
        let conflicts = first_new <= self.log.last().index && known < entries.len();
        if conflicts {
            self.truncate(first_new);
        } else if known < entries.len() && self.drops_entries() {
            return false;
        }
        entries.into_iter().skip(known).for_each(|entry| self.append_entry(entry));
        true
    }

    /// Whether to drop new entries because too many committed ones wait to be applied. The leader gets no
    /// answer and sends the new entries again later. Uncommitted entries do not count, because only further
    /// messages of the leader can commit them.
    fn drops_entries(&self) -> bool {
        self.log.delivered_bytes() > self.settings.limits.unapplied_bytes
    }

    /// How many of these entries the log already has. Matching entries are never truncated. Otherwise an old
    /// append that arrives late would remove the entries of a newer one.
    fn known_entries(&self, previous: Mark, entries: &[Entry]) -> usize {
        let held = entries.partition_point(|entry| entry.id.index <= self.log.last().index);
        marks(previous, &entries[..held]).take_while(|mark| self.has_entry(*mark)).count()
    }

    /// The last entry at or before `previous` whose term is not higher: the logs may agree up to there. The
    /// result is never below the commit index, because the logs certainly agree up to there.
    fn hint(&self, previous: LogId) -> LogId {
        // If only the chain differs, the term was led twice, and terms say nothing.
        let is_led_twice = self.term_of(previous.index) == Some(previous.term);
        let index = if is_led_twice {
            self.commit
        } else {
            self.durability.planner().find_conflict_by_term(previous).max(self.commit)
        };
        LogId { term: self.term_of(index).unwrap_or_default(), index }
    }

    pub(super) fn acknowledge(&mut self, to: MemberId, matched: LogIndex, round: u64) {
        let newest = self.acknowledgement.filter(|earlier| earlier.to == to);
        let (matched, round) = newest
            .map_or((matched, round), |earlier| (earlier.matched.max(matched), earlier.round.max(round)));
        self.acknowledgement = Some(Acknowledgement { to, matched, round });
    }

    /// An acknowledgement promises durable entries, so it waits for the disk.
    pub(super) fn send_acknowledgement(&mut self, out: &mut Vec<ConsensusEffect>) {
        let Some(Acknowledgement { to, matched, round }) = self.acknowledgement.take() else { return };
        let envelope = self.envelope(to, RaftMessage::Appended { matched, round });
        // The leader counts this copy towards a quorum. If a power cut could still take it, a write that a
        // client knows as done could be left on a minority, and be lost in the next election.
        if let Some(envelope) = self.durability.after_entries(matched, envelope) {
            out.push(ConsensusEffect::Send(envelope));
        }
    }

    /// Handles a heartbeat from the current leader.
    pub(super) fn on_heartbeat(
        &mut self,
        from: MemberId,
        commit: LogIndex,
        round: u64,
        replicated: LogIndex,
        out: &mut Vec<ConsensusEffect>,
    ) {
        self.commit_through(commit);
        // The leader does not wait for a long-absent member, so `replicated` may exceed the end of this log.
        self.replicated = self.replicated.max(replicated.min(self.log.last().index));
        self.write_if_idle();
        self.release_log();
        self.send_after_hard_state(from, RaftMessage::HeartbeatReply { round }, out);
    }
}
