//! Each new term, vote, pre-vote and victory follows from the received messages (Raft §5.2, §5.4.1; thesis
//! §9.6).

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::checks::invariants::is_quorum;
use crate::recording::words;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::{LogEffect, LogInput, MemberEvent, WalDone, WalWork};
use quorate_core::types::{LogId, MemberId, Monotonic, Term, WriteNumber};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Elections {
    /// The grants that this process has received.
    pre_votes: BTreeSet<(Term, MemberId)>,
    votes: BTreeSet<(Term, MemberId)>,
    leader_heard: Monotonic,
    has_state: bool,
    written: WriteNumber,
    /// The last write without the current term and vote, until a later one is durable.
    unsynced_after: Option<WriteNumber>,
    /// Until then, the member may wait for the outcome of its vote.
    awaits_until: Monotonic,
}

impl Elections {
    pub fn new(has_state: bool) -> Self {
        Self { has_state, ..Self::default() }
    }

    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        let is_recent = step.now.since(self.leader_heard) < step.raft.election_timeout;
        let has_leader = step.before.leads || (step.before.leader.is_some() && is_recent);
        self.record(step);
        self.record_writes(step);
        self.check_campaign(step)?;
        check_term(step, has_leader)?;
        check_vote(step)?;
        let is_busy = self.unsynced_after.is_some() || step.now < self.awaits_until;
        check_pre_vote(step, has_leader, is_busy)
    }

    fn record_writes(&mut self, step: &LogStep) {
        if (step.before.term, step.before.vote) != (step.after.term, step.after.vote) {
            self.unsynced_after = Some(self.written);
        }
        if let Some(LogInput::Wal(WalDone::Durable(number))) = step.input {
            self.unsynced_after.take_if(|before| *before < *number);
        }
        for effect in step.effects {
            match effect {
                LogEffect::Wal(WalWork::Write { number, .. }) => self.written = *number,
                LogEffect::Send(sent)
                    if sent.message == Message::Raft(RaftMessage::Vote { granted: true }) =>
                {
                    self.awaits_until = step.now + step.raft.election_timeout;
                }
                _ => {}
            }
        }
        if step.after.leader.is_some() {
            self.awaits_until = Monotonic::default();
        }
    }

    fn record(&mut self, step: &LogStep) {
        self.has_state |= step.installs();
        let Some(Envelope { from, term, message: Message::Raft(message), .. }) = step.received() else {
            return;
        };
        match message {
            RaftMessage::PreVoteReply { granted: true } => drop(self.pre_votes.insert((*term, *from))),
            RaftMessage::Vote { granted: true } => drop(self.votes.insert((*term, *from))),
            RaftMessage::Append { .. } | RaftMessage::Heartbeat { .. } | RaftMessage::TimeoutNow
                if *term == step.after.term =>
            {
                self.leader_heard = step.now
            }
            _ => {}
        }
    }

    fn check_campaign(&self, step: &LogStep) -> Result<(), String> {
        let (term, members) = (step.after.term, step.configuration());
        let has_won = |grants: &BTreeSet<(Term, MemberId)>| {
            is_quorum(members, |id| id == step.raft.member || grants.contains(&(term, id)))
        };
        let tally = |grants: &BTreeSet<(Term, MemberId)>| {
            let granted = grants.iter().filter(|(of, _)| *of == term).map(|(_, id)| words::index(*id));
            format!(
                "besides its own, it has those of {} among the {}",
                words::names(granted),
                words::configuration(members)
            )
        };
        if begins_campaign(step) {
            let is_transfer =
                step.received().is_some_and(|got| got.message == Message::Raft(RaftMessage::TimeoutNow));
            let may_campaign = is_transfer || !step.raft.pre_vote || has_won(&self.pre_votes);
            ensure!(
                may_campaign,
                "campaigns in term {term} without a quorum of pre-votes: {}",
                tally(&self.pre_votes)
            );
        }
        if step.after.leads && !step.before.leads {
            ensure!(
                has_won(&self.votes),
                "leads term {term} without a quorum of votes: {}",
                tally(&self.votes)
            );
        }
        for envelope in step.sent() {
            if let Message::Raft(RaftMessage::PreVote { end }) = envelope.message {
                ensure!(self.has_state, "campaigns, although it has lost its state");
                ensure!(end == step.after.last, "campaigns with the wrong end of its log: {envelope}");
            }
        }
        Ok(())
    }
}

const fn standing(has_leader: bool) -> &'static str {
    if has_leader { "it has a live leader" } else { "it has no live leader" }
}

fn begins_campaign(step: &LogStep) -> bool {
    step.after.term > step.before.term && step.after.vote == Some(step.raft.member)
}

/// Whether a log with this end has the voter's entries, and the commits that the voter knows of.
fn is_electable(step: &LogStep, end: LogId) -> bool {
    let known = step.log.consensus().receipts().newest();
    end >= step.before.last.max(known.id()) && end.index >= known.index
}

fn check_term(step: &LogStep, has_leader: bool) -> Result<(), String> {
    let term = step.after.term;
    let is_binding = |envelope: &&Envelope| match envelope.message {
        Message::Raft(RaftMessage::PreVote { .. }) | Message::Digest(_) | Message::Receipt(_) => false,
        Message::Raft(RaftMessage::PreVoteReply { granted }) => !granted,
        Message::Raft(RaftMessage::RequestVote { transfer, .. }) => transfer || !has_leader,
        _ => true,
    };
    ensure!(step.accepted().filter(is_binding).is_none_or(|got| got.term <= term), "ignores a higher term");
    let is_adopted = step.received().filter(is_binding).is_some_and(|got| got.term == term);
    let has_reason = term == step.before.term || is_adopted || begins_campaign(step);
    ensure!(has_reason, "enters term {term} without a reason; {}", standing(has_leader));
    let announces = |effect: &LogEffect| matches!(effect, LogEffect::Event(MemberEvent::RoleChanged { .. }));
    let is_silent = step.changes_term_or_leader() && !step.effects.iter().any(announces);
    ensure!(!is_silent, "does not announce its new term or leader");
    Ok(())
}

fn check_vote(step: &LogStep) -> Result<(), String> {
    let (before, after) = (step.before, step.after);
    let is_new_term = after.term > before.term;
    let kept = before.vote.filter(|_| !is_new_term);
    let is_free = kept.is_none() && (is_new_term || before.leader.is_none());
    let vote_after = |envelope: Option<&Envelope>| match envelope {
        Some(Envelope {
            from, term, message: Message::Raft(RaftMessage::RequestVote { end, .. }), ..
        }) if is_free && *term == after.term && is_electable(step, *end) => Some(*from),
        _ => kept,
    };
    let (vote, expected) = (after.vote, vote_after(step.accepted()));
    let is_right = vote == expected || vote == vote_after(step.received()) || begins_campaign(step);
    ensure!(
        is_right,
        "votes for {} instead of {}; in term {}, it had voted for {} and followed {}",
        words::name(vote),
        words::name(expected),
        after.term,
        words::name(kept),
        words::name(before.leader.filter(|_| !is_new_term))
    );
    Ok(())
}

/// `is_busy`: the member takes part in an election that may still succeed.
fn check_pre_vote(step: &LogStep, has_leader: bool, is_busy: bool) -> Result<(), String> {
    if let Some(Envelope { term, message: Message::Raft(RaftMessage::PreVote { end }), .. }) = step.accepted()
    {
        let is_due = *term > step.before.term && is_electable(step, *end) && !has_leader;
        let grant = Message::Raft(RaftMessage::PreVoteReply { granted: true });
        let grants = step.sent().any(|sent| sent.message == grant && sent.term == *term);
        let verb = if grants { "grants" } else { "rejects" };
        ensure!(
            grants == is_due || (is_busy && !grants),
            "wrongly {verb} a pre-vote; {}",
            standing(has_leader)
        );
    }
    Ok(())
}
