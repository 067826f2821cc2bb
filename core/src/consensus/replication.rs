//! The leader brings every log up to date with its own, with pipelined appends (Raft §5.3), and commits what
//! a quorum has. Its [`Progress`] for a member determines how it sends to that member:
//!
//! ```text
//!            acknowledged                 rejected, or the log could not be read
//!   Probe ────────────────> Replicate     Replicate ────────────────> Probe
//!   one append, then wait   a window of appends, none waited for
//!
//!          next entry was released                  the member has the state, or the transfer ended
//!   Probe, Replicate ────────────────> Snapshot     Snapshot ────────────────> Probe, Replicate
//!                                      no append
//! ```
//!
//! Appends arrive in order. So the reply to an empty append shows whether earlier appends were lost. The
//! leader sends entries again only after such a loss.

use super::{
    ConsensusEffect, Entry, RaftMessage, ToStateHalf, WalWork, leader::Leader, quorum, shared::Shared,
};
use crate::history::Receipts;
use crate::types::entry::Configuration;
use crate::types::{LogId, LogIndex, MemberId, Monotonic, SegmentId};
use crate::wal::{Location, Planner};
use alloc::{collections::VecDeque, vec::Vec};
use bytes::Bytes;
use core::time::Duration;

/// How the leader sends to a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ProgressState {
    /// It is unknown where the logs agree. The leader sends one append with entries. Until the member answers
    /// an append, the leader sends an empty append after each heartbeat reply.
    Probe { waiting: bool },
    /// Appends follow each other within the window, without waiting for answers.
    Replicate,
    /// The member needs a state instead of entries. Meanwhile the log after `holds` is kept for it.
    Snapshot { holds: LogIndex },
}

/// The leader's knowledge of another member in this term.
#[derive(Debug)]
pub(super) struct Progress {
    pub(super) state: ProgressState,
    /// The member's log durably agrees with the leader's through this index.
    pub(super) matched: LogIndex,
    /// The next entry to send. Invariant: above `matched`.
    pub(super) next: LogIndex,
    /// The last entry of a probe that got no answer. The leader has sent an empty append to ask whether the
    /// member has this entry.
    pub(super) asked: Option<LogIndex>,
    /// The unacknowledged appends. Bounded by `inflight_appends` and `inflight_bytes`.
    inflight: VecDeque<Inflight>,
    inflight_bytes: usize,
    /// When the last acknowledged append left, and how long its acknowledgement took.
    pub(super) stored: (Monotonic, Duration),
    /// The last commit index sent.
    pub(super) commit_sent: LogIndex,
    /// Whether to send an append, even an empty one, which will show whether earlier ones were lost.
    pub(super) probe_due: bool,
    /// The location in the WAL that is being read, for entries from `next` on.
    pub(super) reading: Option<Location>,
    /// Entries from `next` on that were read from the WAL.
    pub(super) read: Vec<Entry>,
    /// The newest read round that the member has answered.
    pub(super) round: u64,
    /// The last sign of life in this term.
    pub(super) heard: Monotonic,
    /// The connection of the member has closed since then.
    pub(super) is_closed: bool,
    /// The member has given a sign of life since the last [`super::Payload::Begin`] for its silence.
    pub(super) has_answered: bool,
}

#[derive(Debug)]
struct Inflight {
    last: LogIndex,
    bytes: usize,
    sent: Monotonic,
}

impl Leader {
    /// Sends each other member as many appends as its window allows.
    pub(super) fn replicate(&mut self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let peers: Vec<MemberId> = self.peers.keys().copied().collect();
        for peer in peers {
            while self.send_append(peer, shared, out) {}
        }
        self.send_timeout_now(shared, out);
    }

    /// Sends one append if it is useful and fits the window. Returns whether another one may follow.
    fn send_append(&mut self, peer: MemberId, shared: &Shared, out: &mut Vec<ConsensusEffect>) -> bool {
        let limits = shared.settings.limits;
        let round = self.rounds.newest;
        let commit = shared.commit;
        let is_spared = self.spares(peer, shared);
        let Some(progress) = self.peers.get_mut(&peer) else { return false };
        if progress.waits_for_snapshot() {
            return false;
        }
        let probed = progress.probed();
        let previous = probed.unwrap_or_else(|| progress.next.previous());
        let known =
            if progress.next > shared.unavailable_through() { shared.mark_of(previous) } else { None };
        let Some(previous) = known else {
            self.begin_snapshot(peer, shared, out);
            return false;
        };
        let has_window = progress.has_window(limits.inflight_appends, limits.inflight_bytes);
        // Entries leave before they are durable here, so a write waits for one sync instead of two in a row.
        // This is safe because `matched_by` counts only the durable part of this log (Raft thesis §10.2.1).
        let has_entries = has_window && progress.next <= shared.log.last().index;
        // An append without entries announces a commit, or shows where the logs agree.
        let is_useful = if progress.is_probing() {
            has_window
        } else {
            has_entries || progress.probe_due || progress.commit_sent < commit
        };
        if !is_useful || is_spared {
            return false;
        }
        let entries = if !has_entries || probed.is_some() {
            Vec::new()
        } else if !progress.read.is_empty() {
            core::mem::take(&mut progress.read)
        } else if progress.next >= shared.log.first() {
            shared.log.entries(progress.next, limits.append_entries, limits.append_bytes)
        } else {
            self.read_log(peer, shared, out);
            return false;
        };
        let last = entries.last().map_or(previous.index, |entry| entry.id.index);
        let bytes = entries.iter().map(Entry::bytes).sum();
        let more = !entries.is_empty();
        progress.on_sent(shared.now, last, bytes);
        progress.asked = probed;
        progress.commit_sent = commit;
        shared.send(peer, RaftMessage::Append { previous, entries, commit, round }, out);
        more
    }

    /// Reads entries from the WAL that are no longer in memory. [`Self::on_log_read`] continues.
    fn read_log(&mut self, peer: MemberId, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let Some(progress) = self.peers.get_mut(&peer) else { return };
        if progress.reading.is_some() {
            return;
        }
        let bytes = u32::try_from(shared.settings.limits.append_bytes).unwrap_or(u32::MAX);
        let Some(location) = shared.durability.planner().locate(progress.next, bytes) else { return };
        progress.reading = Some(location);
        let Location { segment, offset, length } = location;
        out.push(ConsensusEffect::Wal(WalWork::Read { segment, offset, length }));
    }

    pub(super) fn on_log_read(
        &mut self,
        segment: SegmentId,
        offset: u64,
        bytes: &Bytes,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        for progress in self.peers.values_mut() {
            let Some(location) =
                progress.reading.take_if(|reading| (reading.segment, reading.offset) == (segment, offset))
            else {
                continue;
            };
            let found = shared.durability.planner().read_entries(location, bytes).unwrap_or_default();
            if !found.iter().any(|entry| entry.id.index == progress.next) {
                shared.on_log_damaged(segment, out);
            }
            progress.on_log_read(shared.durability.planner(), found);
        }
    }

    pub(super) fn on_appended(
        &mut self,
        from: MemberId,
        matched: LogIndex,
        round: u64,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let Some(progress) = self.heard_from(from, round, shared.now) else { return };
        if matched > shared.log.last().index {
            return shared.report_invalid(from, "acknowledged entries that were never sent", out);
        }
        let waited = progress.waits_for_snapshot();
        progress.on_matched(shared.now, matched);
        if waited && !progress.waits_for_snapshot() {
            out.push(ConsensusEffect::State(ToStateHalf::StopSnapshot(from)));
        }
        self.advance_commit(shared);
        self.finish_round(shared, out);
    }

    /// Commits through the greatest index that a quorum has durably, if its entry is of this term. Older
    /// entries are never committed by counting (Raft §5.4.2).
    pub(super) fn advance_commit(&self, shared: &mut Shared) {
        let mut reached = self.matched_by(shared.configuration(), shared);
        if let Some((before, at)) = shared.membership.before_addition() {
            reached = reached.max(self.matched_by(before, shared).min(at));
        }
        // An entry of an earlier term is not safe even on a quorum: a member whose last entry has a later
        // term can still be elected, and overwrite it (Raft, figure 8).
        if reached > shared.commit && shared.log.term(reached) == Some(shared.term) {
            shared.commit_through(reached);
        }
    }

    /// The greatest index that a quorum of this configuration has durably.
    pub(super) fn matched_by(&self, configuration: &Configuration, shared: &Shared) -> LogIndex {
        let member = shared.member();
        // With the end of the log in memory, a power cut at the leader could leave a committed entry on fewer
        // disks than a quorum.
        let own = shared.durability.durable();
        let matched = |id| {
            if id == member { own } else { self.peers.get(&id).map_or(LogIndex(0), |peer| peer.matched) }
        };
        quorum::reached(configuration, matched)
    }

    pub(super) fn on_append_rejected(
        &mut self,
        from: MemberId,
        previous: LogId,
        hint: LogId,
        round: u64,
        shared: &Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let Some(progress) = self.heard_from(from, round, shared.now) else { return };
        // A late rejection describes a log that has changed since. It would make the leader send entries
        // again that have arrived, or are on their way.
        let stale = match progress.state {
            ProgressState::Probe { .. } => {
                previous.index != progress.next.previous() && Some(previous.index) != progress.asked
            }
            ProgressState::Replicate => previous.index <= progress.matched,
            ProgressState::Snapshot { .. } => true,
        };
        // Entries would repair an old copy before the next heartbeat tells it, and nobody would learn of the rollback.
        let lacks_receipt = hint.index < shared.witness.receipts.of(from).index;
        if !stale && !lacks_receipt {
            let agreeing = shared.durability.planner().find_conflict_by_term(hint);
            // Successive probes can end with the same entry, so the answer to an earlier question must not undo the search.
            let next = agreeing.next().min(previous.index).min(progress.next).max(progress.matched.next());
            progress.probe_from(next);
        }
        self.finish_round(shared, out);
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        from: MemberId,
        round: u64,
        shared: &Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let Some(progress) = self.heard_from(from, round, shared.now) else { return };
        if let ProgressState::Probe { waiting } = &mut progress.state {
            *waiting = false;
        }
        progress.probe_due |= progress.matched < shared.log.last().index;
        self.finish_round(shared, out);
    }

    /// Heartbeats tell each member how far it may commit, and the newest read round.
    pub(super) fn send_heartbeats(
        &self,
        receipts: &Receipts,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let round = self.rounds.newest;
        let replicated = self.unneeded_through(shared);
        shared.replicated = shared.replicated.max(replicated);
        for (peer, progress) in &self.peers {
            // A heartbeat compares no logs. Beyond `matched`, the follower may have a deposed leader's
            // entries, and would apply them.
            let commit = shared.receipt_at(progress.matched);
            shared.send(
                *peer,
                RaftMessage::Heartbeat { commit, receipts: receipts.clone(), round, replicated },
                out,
            );
        }
    }
}

impl Progress {
    pub(super) fn new(next: LogIndex, now: Monotonic) -> Self {
        Self {
            state: ProgressState::Probe { waiting: false },
            matched: LogIndex::default(),
            next,
            asked: None,
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            stored: Default::default(),
            commit_sent: LogIndex::default(),
            probe_due: false,
            reading: None,
            read: Vec::new(),
            round: 0,
            heard: now,
            is_closed: false,
            has_answered: false,
        }
    }

    pub(super) fn is_probing(&self) -> bool {
        matches!(self.state, ProgressState::Probe { .. })
    }

    /// How long the member takes to store entries, as far as the leader can tell now.
    pub(super) fn delay(&self, now: Monotonic) -> Duration {
        let waits = self.inflight.front().map_or(Duration::ZERO, |append| now.since(append.sent));
        waits.max(self.stored.1)
    }

    /// The last entry of the unanswered probe.
    pub(super) fn probed(&self) -> Option<LogIndex> {
        self.inflight.back().filter(|_| self.is_probing()).map(|append| append.last)
    }

    /// Sends nothing before the next sign of life.
    pub(super) fn pause(&mut self) {
        self.state = ProgressState::Probe { waiting: true };
    }

    pub(super) fn waits_for_snapshot(&self) -> bool {
        matches!(self.state, ProgressState::Snapshot { .. })
    }

    pub(super) fn wait_for_snapshot(&mut self, holds: LogIndex) {
        self.probe_from(self.next);
        self.reading = None;
        self.read.clear();
        self.state = ProgressState::Snapshot { holds };
    }

    /// The member needs no entry through this index.
    pub(super) fn holds(&self) -> LogIndex {
        match self.state {
            ProgressState::Snapshot { holds } => holds.max(self.matched),
            ProgressState::Probe { .. } | ProgressState::Replicate => self.matched,
        }
    }

    pub(super) fn on_matched(&mut self, now: Monotonic, matched: LogIndex) {
        // An acknowledgement that does not advance `matched` does not show that the member has installed the
        // snapshot.
        if self.waits_for_snapshot() && matched <= self.matched {
            return;
        }
        self.matched = self.matched.max(matched);
        while let Some(append) = self.inflight.pop_front_if(|append| append.last <= matched) {
            self.inflight_bytes -= append.bytes;
            self.stored = (append.sent, now.since(append.sent));
        }
        match self.state {
            ProgressState::Probe { .. } | ProgressState::Snapshot { .. } => {
                self.state = ProgressState::Replicate;
                // The entries of the probe may still be on their way.
                let sent = self.inflight.back().map_or(self.matched, |append| append.last);
                self.restart_at(sent.next());
            }
            ProgressState::Replicate => {
                if self.next <= self.matched {
                    self.restart_at(self.matched.next());
                }
            }
        }
        self.check_invariants();
    }

    pub(super) fn probe_from(&mut self, next: LogIndex) {
        self.state = ProgressState::Probe { waiting: false };
        self.asked = None;
        self.inflight.clear();
        self.inflight_bytes = 0;
        self.restart_at(next);
        self.check_invariants();
    }

    fn restart_at(&mut self, next: LogIndex) {
        if self.next != next {
            self.next = next;
            self.reading = None;
            self.read.clear();
        }
    }

    pub(super) fn has_window(&self, appends_max: usize, bytes_max: usize) -> bool {
        match self.state {
            ProgressState::Probe { waiting } => !waiting,
            ProgressState::Replicate => self.inflight.len() < appends_max && self.inflight_bytes < bytes_max,
            ProgressState::Snapshot { .. } => false,
        }
    }

    pub(super) fn on_sent(&mut self, now: Monotonic, last: LogIndex, bytes: usize) {
        if bytes > 0 {
            self.inflight.push_back(Inflight { last, bytes, sent: now });
            self.inflight_bytes += bytes;
        }
        match &mut self.state {
            ProgressState::Probe { waiting } => *waiting = true,
            ProgressState::Replicate if bytes > 0 => self.next = last.next(),
            ProgressState::Replicate => {}
            ProgressState::Snapshot { .. } => {
                unreachable!("no append leaves for a member that waits for a snapshot")
            }
        }
        self.probe_due = false;
        self.check_invariants();
    }

    /// Takes the valid entries from `next` on that were read from the WAL; truncated entries may lie between
    /// them. If no valid entry was read, the leader waits for the next sign of life and probes again.
    pub(super) fn on_log_read(&mut self, planner: &Planner, found: Vec<Entry>) {
        self.read.clear();
        for entry in found {
            let expected = LogIndex(self.next.0 + self.read.len() as u64);
            if entry.id.index == expected && planner.term(expected) == Some(entry.id.term) {
                self.read.push(entry);
            }
        }
        if self.read.is_empty() {
            self.probe_from(self.next);
            self.pause();
        }
    }

    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    pub(super) fn check_invariants_after_flush(&self) {
        assert!(self.inflight.front().is_none_or(|of| of.last > self.matched), "a stale window: {self:?}");
        assert!(self.read.first().is_none_or(|of| of.id.index == self.next), "stale entries: {self:?}");
        if matches!(self.state, ProgressState::Replicate) {
            let sent = self.inflight.back().map_or(self.matched, |of| of.last);
            assert_eq!(self.next.previous(), sent, "a gap: {self:?}");
        }
    }

    fn check_invariants(&self) {
        assert!(
            self.next > self.matched,
            "entry {} would be sent again, although the logs agree through {}",
            self.next,
            self.matched
        );
        assert_eq!(
            self.inflight.is_empty(),
            self.inflight_bytes == 0,
            "{} bytes of {} appends",
            self.inflight_bytes,
            self.inflight.len()
        );
    }
}
