//! Leases in the log half: calls to the lease clock from clients and other members, and the entries that the
//! clock appends.
//!
//! A *call* is a keepalive or a query for a lease's remaining time. A follower forwards each call to the
//! leader, with a read id. The leader collects calls until the next flush, and then starts one linearizable
//! read for all of them. The read round that confirms this read also confirms the calls.

use super::{LogEffect, LogHalf};
use crate::command::{encode_command, leases_of};
use crate::consensus::{ConsensusInput, LeaseMessage, Payload, Proposal};
use crate::kv::lease::clock::{Answered, LeaseClock};
use crate::kv::lease::{Lease, LeaseCall, LeaseChange, LeaseClockCounts, LeaseLimits};
use crate::member::io::ToStateHalf;
use crate::member::request::MemberReply;
use crate::types::{LeaseId, LogIndex, MemberId, Monotonic, Now, ReadId, Term};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::time::Duration;

/// Calls or answers per message.
const CALLS_PER_MESSAGE: usize = 2_048;
/// Pause before the clock tries again while the log accepts no entries: leadership is being transferred, or
/// apply is behind.
const BLOCKED_PAUSE: Duration = Duration::from_millis(20);

type Call = (ReadId, LeaseCall);

#[derive(Debug)]
pub(super) struct Leases {
    clock: LeaseClock,
    calls_max: usize,
    /// Calls since the last flush.
    gathered: Vec<Call>,
    /// Calls by the sequence of the read that will confirm them.
    asked: BTreeMap<u64, (Term, Vec<Call>)>,
    /// Confirmed calls, to be answered once the index is applied. The indices ascend.
    confirmed: VecDeque<(LogIndex, Vec<Call>)>,
    /// Answers since the last flush.
    answers: Vec<Answered>,
    /// Messages for the next flush.
    outbox: Vec<(MemberId, LeaseMessage)>,
    /// Calls at this member that are not yet answered, rejected or forwarded.
    pub(super) open: usize,
    blocked_until: Monotonic,
}

impl Leases {
    pub(super) fn new(limits: LeaseLimits, leases: impl IntoIterator<Item = (LeaseId, Lease)>) -> Self {
        Self {
            clock: LeaseClock::new(limits, leases),
            calls_max: limits.calls,
            gathered: Vec::new(),
            asked: BTreeMap::new(),
            confirmed: VecDeque::new(),
            answers: Vec::new(),
            outbox: Vec::new(),
            open: 0,
            blocked_until: Monotonic::default(),
        }
    }

    pub(super) fn gather(&mut self, now: Monotonic, (caller, call): Call) {
        self.clock.on_arrival(now, call);
        self.gathered.push((caller, call));
        self.open += 1;
    }

    pub(super) fn counts(&self) -> LeaseClockCounts {
        self.clock.counts
    }

    pub(super) fn deadline(&self) -> Monotonic {
        self.clock.deadline().max(self.blocked_until)
    }
}

impl LogHalf {
    /// Asserts the invariants of all leases and reads that hold after a flush.
    #[cfg(feature = "test-hooks")]
    pub fn check_flushed(&self, now: Monotonic) {
        let Leases { clock, asked, confirmed, answers, open, blocked_until, .. } = &self.leases;
        clock.check(now);
        let leads = self.consensus.status().leader == Some(self.member);
        assert!(answers.is_empty(), "answers about leases wait for another flush: {answers:?}");
        assert!(leads || *open == 0, "a follower keeps lease calls: {:?}", self.leases);
        assert!(asked.len() <= self.consensus.pending_reads(), "lease calls without a read: {asked:?}");
        assert!(confirmed.front().is_none_or(|of| of.0 > self.applied), "lease calls wait: {confirmed:?}");
        let timers =
            [self.reads.due(), self.v2_expiry.due(), self.quota_tick.due(), self.auto_compaction.deadline()];
        let due = timers.into_iter().fold(clock.deadline().max(*blocked_until), Monotonic::min);
        assert!(self.deadline() <= due, "the log half sleeps beyond {due:?}");
        self.reads.check(now, self.settings.limits.read_retry, self.consensus.pending_reads());
    }

    pub(super) fn flush_leases(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        if !self.leases.gathered.is_empty() {
            self.ask_about_leases(now, out);
        }
        self.append_due(now);
        self.send_lease_answers(now, out);
    }

    /// A leader makes one read for all calls. Another member sends them to the leader in one message.
    fn ask_about_leases(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let calls = core::mem::take(&mut self.leases.gathered);
        let status = self.consensus.status();
        match status.leader {
            Some(leader) if leader == self.member => {
                // A deposed leader that answered on its own would promise time that the new leader does not
                // know of. The client would then rely on a lease, or a lock, that has expired.
                let sequence = self.take_sequence();
                self.leases.asked.insert(sequence, (status.term, calls));
                let read = ReadId { member: self.member, incarnation: self.incarnation, sequence };
                self.step_consensus(now, ConsensusInput::Read(read), out);
            }
            Some(leader) => {
                let (own, theirs): (Vec<Call>, Vec<Call>) =
                    calls.into_iter().partition(|(caller, _)| caller.member == self.member);
                self.leases.open -= own.len();
                for calls in own.chunks(knob!(CALLS_PER_MESSAGE, 1)) {
                    self.leases.outbox.push((leader, LeaseMessage::Request(calls.to_vec())));
                }
                self.reject_lease_calls(now, theirs.into_iter().map(|(caller, _)| caller));
            }
            None => self.reject_lease_calls(now, calls.into_iter().map(|(caller, _)| caller)),
        }
    }

    /// Appends the expiries and checkpoints that are due. Only a leader appends them, and it never forwards
    /// them.
    fn append_due(&mut self, now: Now) {
        self.leases.clock.load();
        // A wall clock that jumps forward would expire leases early.
        let time = now.monotonic;
        if self.leases.clock.deadline() > time || self.leases.blocked_until > now.monotonic {
            return;
        }
        while self.consensus.accepts_own() {
            let Some(command) = self.leases.clock.next_command(time) else { return };
            let request = self.next_request();
            self.consensus.append_own(Proposal { request, command: encode_command(&command) });
        }
        self.leases.blocked_until = now.monotonic + BLOCKED_PAUSE;
    }

    /// Also sends all other messages about leases.
    pub(super) fn send_lease_answers(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let answers = core::mem::take(&mut self.leases.answers);
        self.leases.open -= answers.len();
        let mut theirs: BTreeMap<MemberId, Vec<Answered>> = BTreeMap::new();
        for (caller, time) in answers {
            if caller.member == self.member {
                self.answer_lease_call(now, (caller, time), out);
            } else {
                theirs.entry(caller.member).or_default().push((caller, time));
            }
        }
        for (to, answers) in theirs {
            for answers in answers.chunks(knob!(CALLS_PER_MESSAGE, 1)) {
                self.leases.outbox.push((to, LeaseMessage::Reply(answers.to_vec())));
            }
        }
        for (to, message) in core::mem::take(&mut self.leases.outbox) {
            self.step_consensus(now, ConsensusInput::Lease { to, message }, out);
        }
    }

    /// Answers the client of this member, if it still waits.
    fn answer_lease_call(&mut self, now: Now, (caller, time): Answered, out: &mut Vec<LogEffect>) {
        // Sequence numbers restart with each incarnation, so a reply to an earlier incarnation could match a
        // different request.
        if caller.incarnation != self.incarnation {
            return;
        }
        if let Some((local_id, _, timeline)) = self.reads.confirm(now, caller.sequence) {
            out.push(LogEffect::Reply(local_id, Ok(MemberReply::Lease(time)), timeline));
        }
    }

    /// Rejects calls that this member cannot answer. Their callers retry.
    fn reject_lease_calls(&mut self, now: Now, callers: impl IntoIterator<Item = ReadId>) {
        let mut theirs: BTreeMap<MemberId, Vec<ReadId>> = BTreeMap::new();
        for caller in callers {
            self.leases.open -= 1;
            if caller.member == self.member {
                self.reads.reject(now, caller.sequence, self.settings.limits.read_retry);
            } else {
                theirs.entry(caller.member).or_default().push(caller);
            }
        }
        for (to, callers) in theirs {
            self.leases.outbox.push((to, LeaseMessage::Rejected(callers)));
        }
    }

    pub(super) fn on_lease_message(
        &mut self,
        now: Now,
        from: MemberId,
        message: LeaseMessage,
        out: &mut Vec<LogEffect>,
    ) {
        match message {
            LeaseMessage::Request(mut calls) => {
                // Rejected calls return together. So a batch that had to fit as a whole might never be accepted.
                let room = self.leases.calls_max.saturating_sub(self.leases.open);
                let mut rejected = Vec::new();
                for (caller, call) in calls.drain(room.min(calls.len())..) {
                    self.leases.clock.on_arrival(now.monotonic, call);
                    rejected.push(caller);
                }
                calls.into_iter().for_each(|call| self.leases.gather(now.monotonic, call));
                if !rejected.is_empty() {
                    self.leases.outbox.push((from, LeaseMessage::Rejected(rejected)));
                }
            }
            LeaseMessage::Reply(answers) => {
                for answered in answers {
                    self.answer_lease_call(now, answered, out);
                }
            }
            LeaseMessage::Rejected(callers) => {
                for caller in callers {
                    self.reads.reject(now, caller.sequence, self.settings.limits.read_retry);
                }
            }
        }
    }

    /// If the confirmed read was for lease calls, answers each once it knows enough of the log. Returns whether the
    /// read was for lease calls.
    pub(super) fn on_lease_round(
        &mut self,
        now: Now,
        sequence: u64,
        index: LogIndex,
        out: &mut Vec<LogEffect>,
    ) -> bool {
        let Some((term, calls)) = self.leases.asked.remove(&sequence) else { return false };
        let status = self.consensus.status();
        if status.leader != Some(self.member) || status.term != term {
            // Another leader confirmed the read. So this member's lease clock is no longer valid.
            self.reject_lease_calls(now, calls.into_iter().map(|(caller, _)| caller));
        } else if index <= self.applied {
            self.call_clock(now, calls);
        } else {
            // The clock knows only applied entries. It could renew a lease whose revocation is committed, or
            // deny one whose grant is.
            let changing = self.leases_changing_through(index);
            let (ready, waiting): (Vec<Call>, Vec<Call>) = calls
                .into_iter()
                .partition(|(_, call)| matches!(call, LeaseCall::KeepAlive(id) if !changing.contains(id)));
            self.call_clock(now, ready);
            if !waiting.is_empty() {
                out.push(LogEffect::State(ToStateHalf::ReportApplied { index }));
                self.leases.confirmed.push_back((index, waiting));
            }
        }
        true
    }

    /// The leases that are named in unapplied entries through `last`.
    fn leases_changing_through(&self, last: LogIndex) -> BTreeSet<LeaseId> {
        let entry = |index| self.consensus.entry(LogIndex(index)).expect("unapplied entries are in memory");
        let leases = (self.applied.0 + 1..=last.0).flat_map(|index| match &entry(index).payload {
            Payload::Command { command, .. } => leases_of(command),
            _ => Vec::new(),
        });
        leases.collect()
    }

    /// If the failed read was for lease calls, rejects them. Returns whether the read was for lease calls.
    pub(super) fn on_lease_round_rejected(&mut self, now: Now, sequence: u64) -> bool {
        let Some((_, calls)) = self.leases.asked.remove(&sequence) else { return false };
        self.reject_lease_calls(now, calls.into_iter().map(|(caller, _)| caller));
        true
    }

    fn call_clock(&mut self, now: Now, calls: Vec<Call>) {
        let Leases { clock, answers, .. } = &mut self.leases;
        for (caller, call) in calls {
            clock.call(now.monotonic, caller, call, answers);
        }
    }

    pub(super) fn on_lease_changes(&mut self, now: Now, changes: Vec<LeaseChange>) {
        self.leases.clock.on_changes(now.monotonic, changes, &mut self.leases.answers);
    }

    /// Answers the calls whose index is now applied. The changes of leases up to there were reported earlier.
    pub(super) fn on_applied_for_leases(&mut self, now: Now) {
        let applied = self.applied;
        self.leases.clock.on_applied(applied);
        while let Some((_, calls)) = self.leases.confirmed.pop_front_if(|(index, _)| *index <= applied) {
            self.call_clock(now, calls);
        }
    }

    /// Starts the clock of a new leader and stops that of a deposed one.
    pub(super) fn on_role_for_leases(&mut self, now: Now, leads: Option<Term>) {
        // Keepalives now go to another leader, so this clock would find every lease expired (etcd issue
        // 15247).
        let mut callers = self.leases.clock.end();
        let asked = core::mem::take(&mut self.leases.asked).into_values().flat_map(|(_, calls)| calls);
        let confirmed = core::mem::take(&mut self.leases.confirmed).into_iter().flat_map(|(_, calls)| calls);
        callers.extend(asked.chain(confirmed).map(|(caller, _)| caller));
        self.reject_lease_calls(now, callers);
        if let Some(term) = leads {
            let first = self.consensus.term_start().expect("this member leads");
            self.leases.clock.begin(term, first, now.monotonic);
            self.leases.blocked_until = Monotonic::default();
        }
    }
}
