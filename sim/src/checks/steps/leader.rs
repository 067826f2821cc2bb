//! A leader commits, sends and steps down by the responses of its own term (Raft §5.3, §5.4.2, §6).

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use crate::recording::words;
use quorate_core::consensus::{Configuration, Entry, Envelope, Message, RaftMessage, SnapshotMessage};
use quorate_core::member::{LogEffect, LogInput, ToStateHalf, WalDone};
use quorate_core::types::{LogIndex, MemberId, Monotonic};
use std::collections::{BTreeMap, VecDeque};

/// One term of a leader.
#[derive(Debug, Default)]
pub(super) struct Leader {
    pub term_start: LogIndex,
    /// The last change of the members in this term, and the configuration before it.
    change: Option<(LogIndex, Configuration)>,
    configuration: Configuration,
    /// The other members of the configuration.
    peers: BTreeMap<MemberId, Peer>,
    /// The last step at which a quorum had responded within the election timeout.
    had_quorum_at: Monotonic,
    /// The last step at which the commit index rose, or was the end of the log.
    committed_at: Monotonic,
    /// When the term began, and its first cluster time in milliseconds.
    elected: Option<(Monotonic, u64)>,
}

#[derive(Debug, Default)]
struct Peer {
    matched: LogIndex,
    round: u64,
    heard: Monotonic,
    sent_at: Monotonic,
    /// The logs certainly agree, so the leader must keep the entries that this peer lacks.
    is_replicating: bool,
    /// The last index and the size of appends that certainly count against the window.
    in_flight: VecDeque<(LogIndex, usize)>,
}

impl Leader {
    pub fn new(step: &LogStep) -> Self {
        let mut leader = Self {
            term_start: step.after.last.index,
            had_quorum_at: step.now,
            committed_at: step.now,
            ..Self::default()
        };
        let time = step.log.consensus().cluster_time().filter(|_| !step.before.leads);
        leader.elected = time.map(|time| (step.now, time.0));
        leader.configure(step);
        leader
    }

    fn configure(&mut self, step: &LogStep) {
        self.configuration = step.configuration().clone();
        self.peers.retain(|id, _| step.configuration().contains(*id));
        for id in self.configuration.members().into_iter().filter(|id| *id != step.raft.member) {
            self.peers.entry(id).or_insert_with(|| Peer {
                heard: step.now,
                sent_at: step.now,
                ..Peer::default()
            });
        }
    }

    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        self.record(step);
        self.check_commit(step)?;
        if step.after.commit > step.before.commit || step.after.commit == step.after.last.index {
            self.committed_at = step.now;
        }
        if step.after.last != step.before.last && *step.configuration() != self.configuration {
            let needed = self.change.as_ref().map_or(self.term_start, |(index, _)| *index);
            let is_stored = is_quorum(step.configuration(), |id| self.matched(id, step) >= needed);
            ensure!(is_stored || !self.configuration.is_joint(), "ends a joint configuration too early");
            self.change = Some((step.after.last.index, self.configuration.clone()));
            self.configure(step);
            ensure!(step.after.commit >= needed, "changes the members before entry {needed} is committed");
        }
        self.check_heartbeats(step)?;
        if let (None, Some((since, first))) = (step.input, self.elected) {
            let least = first + step.now.since(since).as_millis() as u64;
            let time = step.log.consensus().cluster_time().map_or(least, |time| time.0);
            ensure!(time >= least, "has the cluster time {time} instead of at least {least}");
        }
        step.effects.iter().try_for_each(|effect| match effect {
            LogEffect::Send(envelope) => self.check_message(step, envelope),
            LogEffect::State(ToStateHalf::SendSnapshot { to, first }) => self.on_snapshot(*to, *first),
            _ => Ok(()),
        })
    }

    pub fn on_step_down(&self, step: &LogStep) -> Result<(), String> {
        let may_lead = !step.has_failed && self.configuration.is_voter(step.raft.member);
        let is_stuck = step.now.since(self.committed_at) > 3 * step.raft.election_timeout;
        let has_reason =
            step.after.term > step.before.term || !may_lead || is_stuck || !self.hears_quorum(step);
        ensure!(has_reason, "steps down, although a quorum has responded within the election timeout");
        Ok(())
    }

    /// Whether a quorum has responded to this read round. The leader is the only voter that is not a peer.
    pub fn is_confirmed(&self, round: u64) -> bool {
        is_quorum(&self.configuration, |id| self.peers.get(&id).is_none_or(|peer| peer.round >= round))
    }

    fn matched(&self, id: MemberId, step: &LogStep) -> LogIndex {
        self.peers.get(&id).map_or(step.after.durable, |peer| peer.matched)
    }

    fn hears_quorum(&self, step: &LogStep) -> bool {
        let is_recent = |peer: &Peer| step.now.since(peer.heard) <= step.raft.election_timeout;
        is_quorum(&self.configuration, |id| self.peers.get(&id).is_none_or(is_recent))
    }

    fn record(&mut self, step: &LogStep) {
        // After a failed read, the leader probes again.
        if matches!(step.input, Some(LogInput::Wal(WalDone::Read { .. }))) {
            self.peers.values_mut().for_each(Peer::restart);
        }
        let Some((from, Message::Raft(message))) = step.current() else { return };
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let round = match *message {
            RaftMessage::Appended { matched, round } => {
                peer.is_replicating |= matched > peer.matched;
                peer.matched = peer.matched.max(matched);
                peer.in_flight.retain(|(last, _)| *last > matched);
                round
            }
            RaftMessage::AppendRejected { previous, round, .. } => {
                peer.is_replicating &= previous.index <= peer.matched;
                peer.in_flight.clear();
                round
            }
            RaftMessage::HeartbeatReply { round } => round,
            _ => return,
        };
        peer.round = peer.round.max(round);
        peer.heard = step.now;
    }

    fn check_commit(&self, step: &LogStep) -> Result<(), String> {
        let (commit, members) = (step.after.commit, &self.configuration);
        let matched = |id: MemberId| self.matched(id, step);
        let is_durable = |index: LogIndex, on: &Configuration| is_quorum(on, |id| matched(id) >= index);
        let copies =
            || words::list(members.members().into_iter().map(|id| format!("n{id} through {}", matched(id))));
        // A member that has lost its state names an entry that it knows to be committed.
        let is_named =
            |got: &Envelope| matches!(got.message, Message::Snapshot(SnapshotMessage::Lost { .. }));
        if commit > step.before.commit && !step.received().is_some_and(is_named) {
            ensure!(
                commit >= self.term_start,
                "commits entry {commit} of an earlier term by counting; its own term begins with entry {}",
                self.term_start
            );
            // New voters start only after the previous ones have committed their addition.
            let is_addition = self.change.as_ref().is_some_and(|(index, before)| {
                let all_stay = before.voters.union(&before.outgoing).all(|id| members.is_voter(*id));
                all_stay && commit <= *index && is_durable(commit, before)
            });
            ensure!(
                is_addition || is_durable(commit, members),
                "commits entry {commit} without a quorum of the {}; acknowledged: {}",
                words::configuration(members),
                copies()
            );
        }
        if step.input.is_none() && commit < step.after.last.index {
            let next = commit.next().max(self.term_start);
            ensure!(!is_durable(next, members), "does not commit entry {next}; acknowledged: {}", copies());
        }
        Ok(())
    }

    fn check_heartbeats(&mut self, step: &LogStep) -> Result<(), String> {
        if self.hears_quorum(step) {
            self.had_quorum_at = step.now;
        }
        for sent in step.sent() {
            self.peers.entry(sent.to).and_modify(|peer| peer.sent_at = step.now);
        }
        let silence_max = step.raft.heartbeat_interval * 2;
        if step.input.is_none() {
            let sleep = step.log.deadline().since(step.now);
            ensure!(
                self.peers.is_empty() || sleep <= silence_max,
                "plans no heartbeat for {}",
                words::duration(sleep)
            );
        }
        // A paused process can act only once its timer has woken it.
        if step.wakes() {
            let may_lead = step.now.since(self.had_quorum_at) <= step.raft.election_timeout;
            ensure!(may_lead, "still leads after two election timeouts without a quorum");
            for (id, peer) in &self.peers {
                ensure!(step.now.since(peer.sent_at) <= silence_max, "sends no heartbeat to n{id}");
            }
        }
        Ok(())
    }

    fn check_message(&mut self, step: &LogStep, envelope: &Envelope) -> Result<(), String> {
        ensure!(envelope.to != envelope.from, "sends a message to itself: {envelope}");
        let (Some(peer), Message::Raft(message)) = (self.peers.get_mut(&envelope.to), &envelope.message)
        else {
            return Ok(());
        };
        let matched = peer.matched;
        let is_right = match message {
            RaftMessage::Heartbeat { commit, receipts, replicated, .. } => {
                let is_absent = step.now.since(peer.heard) >= step.raft.limits.absent_after;
                let keeps_log = is_absent || !peer.is_replicating || *replicated <= matched;
                let own = receipts.of(envelope.to).index;
                // A receipt of an earlier term needs no acknowledgement in this one.
                let is_earned = own <= step.after.commit.min(matched) || own < self.term_start;
                keeps_log && commit.index <= step.after.commit.min(matched) && is_earned
            }
            // With a shorter log, the successor would depose the leader and lose the election.
            RaftMessage::TimeoutNow => matched == step.after.last.index,
            RaftMessage::Append { entries, commit, .. } => {
                peer.check_window(step, entries).map_err(|text| format!("{text}: {envelope}"))?;
                *commit <= step.after.commit
            }
            _ => true,
        };
        ensure!(is_right, "wrongly sends {envelope} to a member that has acknowledged entry {matched}");
        Ok(())
    }

    /// `first` is the oldest entry that the leader can send.
    fn on_snapshot(&mut self, to: MemberId, first: LogIndex) -> Result<(), String> {
        let peer = self.peers.get_mut(&to).ok_or_else(|| format!("sends a snapshot to the removed n{to}"))?;
        peer.restart();
        let needs = peer.matched == LogIndex(0) || peer.matched.next() < first;
        ensure!(
            needs,
            "sends a snapshot to n{to}, which has acknowledged entry {}, although it has the entries from {first} on",
            peer.matched
        );
        Ok(())
    }
}

impl Peer {
    fn restart(&mut self) {
        self.in_flight.clear();
        self.is_replicating = false;
    }

    fn check_window(&mut self, step: &LogStep, entries: &[Entry]) -> Result<(), String> {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(()) };
        let limits = &step.raft.limits;
        let (count, bytes) = (self.in_flight.len(), self.in_flight.iter().map(|sent| sent.1).sum::<usize>());
        let is_open = count < limits.inflight_appends && bytes < limits.inflight_bytes;
        ensure!(is_open, "exceeds its window after {count} appends with {bytes} bytes");
        let (count, bytes) = (entries.len(), entries.iter().map(Entry::bytes).sum::<usize>());
        self.in_flight.push_back((last.id.index, bytes));
        // Entries from the WAL are limited by the size of their records instead.
        let is_from_wal = step.log.consensus().entry(first.id.index).is_none();
        let fits = count == 1 || (count <= limits.append_entries && bytes <= limits.append_bytes);
        ensure!(fits || is_from_wal, "exceeds the limits of an append with {count} entries of {bytes} bytes");
        Ok(())
    }
}
