//! Invariants that must hold after every step. Each file checks one of them from outside the actors.

mod applied_at_most_committed;
mod committed_is_durable;
mod durable_before_sent;
mod durable_log_survives;
mod election_safety;
mod leader_completeness;
mod log_matching;
mod membership;
mod mirror;
mod read_sees_committed;
mod revision_monotone;
mod state_behind_log;
mod state_machine_safety;

pub use super::checker::Checker;
pub use membership::is_quorum;

use crate::engine::clock::Nanos;
use crate::engine::trace::Hash128;
use crate::recording::text::{Text, about};
use bytes::Bytes;
use mirror::{HardState, Mirror};
use quorate_checker::history::OpId;
use quorate_core::consensus::{Configuration, Consensus, Envelope, Message, RaftMessage, Role};
use quorate_core::types::{LogId, LogIndex, MemberId, RequestId, Revision, Term, WriteNumber};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub checker: Checker,
    pub at: Nanos,
    pub text: Text,
}

/// Facts that several invariants need: every member's log as seen from outside, and the committed log.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    members: Vec<Mirror>,
    /// For each index, the term and chain hash of every entry that any member ever had there. The chain hash
    /// covers all earlier entries.
    known: Vec<Vec<(Term, Hash128)>>,
    /// Terms and chain hashes of the committed log; index 1 is at 0.
    committed: Vec<(Term, Hash128)>,
    /// The term in which each entry was first seen as committed.
    committed_in: Vec<Term>,
    /// Every command that any member ever had in its log.
    commands: BTreeMap<(u64, Term), (RequestId, Bytes)>,
    /// Every configuration that any member ever had in its log, with the request for it.
    configurations: BTreeMap<(u64, Term), (Option<RequestId>, Configuration)>,
    requests: BTreeMap<RequestId, u64>,
    /// Members whose disks were replaced, with the logs that they had.
    wiped: Vec<(MemberId, Mirror)>,
    /// The votes that each member has sent.
    votes: BTreeMap<(usize, Term), MemberId>,
    leaders: BTreeMap<Term, usize>,
    pub elections: u64,
}

impl Facts {
    /// Every command that any member ever had in its log.
    pub fn commands(&self) -> impl Iterator<Item = &Bytes> {
        self.commands.values().map(|(_, command)| command)
    }

    /// The number of entries in a member's log, durable or not.
    pub fn log_length(&self, member: usize) -> u64 {
        self.members[member].log.len() as u64
    }

    pub fn committed_entries(&self) -> impl Iterator<Item = LogId> {
        (1..).zip(&self.committed).map(|(index, (term, _))| LogId { term: *term, index: LogIndex(index) })
    }
}

/// Runs the invariants and keeps the first violation.
#[derive(Debug, Default)]
pub struct Checks {
    pub facts: Facts,
    /// Members of a lost cluster. They are not checked, because the invariants only hold among the members of
    /// one cluster.
    strangers: BTreeSet<usize>,
    ignored: Option<Checker>,
    found: Option<(Checker, Text)>,
}

type CheckResult = Result<(), Text>;
/// The result of an invariant that belongs to several checks.
type Verdict = Result<(), (Checker, Text)>;

impl Checks {
    pub fn new(members: usize, ignored: Option<Checker>) -> Self {
        let facts = Facts { members: vec![Mirror::default(); members], ..Facts::default() };
        Self { facts, ignored, ..Self::default() }
    }

    /// Adds a member.
    pub fn add_member(&mut self) {
        self.facts.members.push(Mirror::default());
    }

    /// The member belongs to a lost cluster.
    pub fn ignore(&mut self, member: usize) {
        self.strangers.insert(member);
    }

    /// A new cluster continues with the log of this member through `end`. `lost` has this log, as the checks
    /// recorded it while the member ran in the lost cluster.
    pub fn continue_from(&mut self, mut lost: Facts, member: usize, end: LogIndex) {
        let Facts { members, known, commands, configurations, .. } = &mut self.facts;
        members[member] = lost.members.swap_remove(member);
        members[member].crash();
        members[member].durable_state = HardState::default();
        // The new cluster may write different entries at the indexes after `end`. It may even reuse the term
        // of entries that the survivor had not synced.
        let kept = end.max(members[member].durable_end());
        members[member].truncate(kept.0);
        lost.known.truncate(usize::try_from(end.0).expect("in memory"));
        lost.commands.retain(|(index, _), _| *index <= end.0);
        lost.configurations.retain(|(index, _), _| *index <= end.0);
        (*known, *commands, *configurations) = (lost.known, lost.commands, lost.configurations);
    }

    /// The member has restarted. Its log through `end` counts as committed.
    pub fn inherit(&mut self, member: usize, end: LogIndex) {
        let end = usize::try_from(end.0).expect("in memory");
        let facts = &mut self.facts;
        facts.committed = facts.members[member].log[..end].to_vec();
        // Every new leader must have these entries.
        facts.committed_in = vec![Term(0); end];
        for (index, (term, _)) in (1..).zip(&facts.committed) {
            if let Some((request, _)) = facts.commands.get(&(index, *term)) {
                facts.requests.insert(*request, index);
            }
        }
    }

    /// The last entry of a member's log.
    pub fn log_end(&self, member: usize) -> LogId {
        let log = &self.facts.members[member].log;
        let term = log.last().map_or(Term(0), |(term, _)| *term);
        LogId { term, index: LogIndex(log.len() as u64) }
    }

    /// The last committed entry that is durable in a member's log.
    pub fn durable_committed(&self, member: usize) -> LogIndex {
        let mirror = &self.facts.members[member];
        let agreed = mirror.log.iter().zip(&self.facts.committed).take_while(|(own, other)| own == other);
        mirror.durable_end().min(LogIndex(agreed.count() as u64))
    }

    /// Whether any write to the member's log was reported durable.
    pub fn has_durable_log(&self, member: usize) -> bool {
        self.facts.members[member].has_begun
    }

    pub const fn has_found(&self) -> bool {
        self.found.is_some()
    }

    /// Takes the first violation, if any.
    pub fn found(&mut self) -> Option<(Checker, Text)> {
        self.found.take()
    }

    pub fn report(&mut self, checker: Checker, text: impl Into<Text>) {
        if self.ignored != Some(checker) && self.found.is_none() {
            self.found = Some((checker, text.into()));
        }
    }

    /// Reports the rest of a sentence that begins with the member.
    pub fn blame(&mut self, checker: Checker, member: usize, text: impl std::fmt::Display) {
        self.report(checker, about!([member], "{member} {text}"));
    }

    pub fn judge(&mut self, checker: Checker, member: usize, result: Result<(), String>) {
        result.unwrap_or_else(|text| self.blame(checker, member, text));
    }

    fn note(&mut self, checker: Checker, result: CheckResult) {
        result.unwrap_or_else(|text| self.report(checker, text));
    }

    /// After every step of a member: follows its log and commit index.
    pub fn observe(&mut self, member: usize, consensus: &Consensus, founders: usize) {
        if self.strangers.contains(&member) {
            return;
        }
        let matching = log_matching::follow(&mut self.facts, member, consensus);
        self.note(Checker::LogMatching, matching);
        let status = consensus.status();
        self.facts.members[member].hard_state = HardState { term: status.term, vote: consensus.vote() };
        self.note(Checker::AppliedAtMostCommitted, applied_at_most_committed::check(member, &status));
        let before = self.facts.committed.len();
        let safety = state_machine_safety::advance(&mut self.facts, member, &status, consensus);
        self.note(Checker::StateMachineSafety, safety);
        // The founding configuration, one entry per member, is committed by definition.
        if self.facts.committed.len() > before.max(founders) {
            let durable = committed_is_durable::check(&self.facts, consensus.configuration());
            self.note(Checker::CommittedIsDurable, durable);
        }
    }

    /// Checks the configuration that the consensus of a member uses.
    pub fn observe_configuration(&mut self, member: usize, used: &Configuration) {
        if !self.strangers.contains(&member) {
            self.note(Checker::Membership, membership::in_force(&self.facts, member, used));
        }
    }

    pub fn on_role(&mut self, member: usize, term: Term, role: Role) {
        if role == Role::Leader && !self.strangers.contains(&member) {
            let safety = election_safety::elected(&mut self.facts, member, term);
            self.note(Checker::ElectionSafety, safety);
            self.note(Checker::LeaderCompleteness, leader_completeness::check(&self.facts, member, term));
        }
    }

    /// Checks a message that leaves a member.
    pub fn on_sent(&mut self, member: usize, reported: WriteNumber, envelope: &Envelope) {
        if self.strangers.contains(&member) {
            return;
        }
        let durable = durable_before_sent::check(&mut self.facts, member, reported, envelope);
        durable.unwrap_or_else(|(checker, text)| self.report(checker, text));
        if let Message::Raft(RaftMessage::PreVote { .. } | RaftMessage::RequestVote { .. }) = envelope.message
        {
            self.note(Checker::Membership, membership::campaigns(&self.facts, member, envelope.from));
        }
    }

    /// The log of the member is about to continue from a received state.
    pub fn on_install(&mut self, member: usize, last: LogId) {
        let installed = state_machine_safety::install(&mut self.facts, member, last);
        self.note(Checker::StateMachineSafety, installed);
    }

    pub fn on_persist(&mut self, member: usize, applied: LogId) {
        if !self.strangers.contains(&member) {
            self.note(Checker::StateBehindLog, state_behind_log::check(&self.facts, member, applied));
        }
    }

    pub fn on_write(&mut self, member: usize, number: WriteNumber) {
        self.facts.members[member].seal(number);
    }

    pub fn on_durable(&mut self, member: usize, number: WriteNumber) {
        self.facts.members[member].durable(number);
    }

    pub fn on_crash(&mut self, member: usize) {
        self.facts.members[member].crash();
    }

    /// The disk of the member was replaced, so everything that it had stored is gone.
    pub fn on_wiped(&mut self, member: usize) {
        let log = std::mem::take(&mut self.facts.members[member]);
        self.facts.wiped.push((MemberId(member as u64 + 1), log));
    }

    pub fn on_recovered(&mut self, member: usize, consensus: &Consensus, term: Term) {
        if self.strangers.contains(&member) {
            return;
        }
        let survived = durable_log_survives::check(&mut self.facts, member, consensus);
        survived.unwrap_or_else(|(checker, text)| self.report(checker, text));
        let (found, durable) =
            (HardState { term, vote: consensus.vote() }, self.facts.members[member].durable_state);
        if !found.covers(durable.term, durable.vote) {
            let text = format!("had synced {durable:?}, but restarts with {found:?}");
            self.blame(Checker::VoteOnce, member, text);
        }
    }

    pub fn on_published(&mut self, member: usize, revision: Revision, applied: LogId, shown: &Configuration) {
        if self.strangers.contains(&member) {
            return;
        }
        let monotone = revision_monotone::check(&mut self.facts, member, revision, applied);
        self.note(Checker::RevisionMonotone, monotone);
        self.note(Checker::Membership, membership::published(&self.facts, member, applied, shown));
    }

    /// Checks a linearizable read. `committed`: the commit index when the read arrived; `applied`: that of
    /// the state in the response.
    pub fn on_read_answered(&mut self, member: usize, op: OpId, committed: LogIndex, applied: LogIndex) {
        self.note(Checker::ReadSeesCommitted, read_sees_committed::check(member, op, committed, applied));
    }

    /// The commands of the committed log in its order.
    pub fn committed_commands(&self) -> impl Iterator<Item = (u64, RequestId, &Bytes)> {
        (1..).zip(&self.facts.committed).filter_map(|(index, (term, _))| {
            let (request, command) = self.facts.commands.get(&(index, *term))?;
            Some((index, *request, command))
        })
    }

    /// The command of a committed entry with its term and request. `None` if the entry has no command.
    pub fn committed_command(&self, index: LogIndex) -> Option<(Term, RequestId, &Bytes)> {
        let (term, _) = self.facts.committed.get(usize::try_from(index.0.checked_sub(1)?).ok()?)?;
        let (request, command) = self.facts.commands.get(&(index.0, *term))?;
        Some((*term, *request, command))
    }

    /// The configuration of a committed entry. `None` if the entry has none.
    pub fn configuration_at(&self, index: LogIndex) -> Option<&Configuration> {
        let (at, (_, configuration)) = self.facts.configurations_below(index.0 + 1).next()?;
        (at == index).then_some(configuration)
    }

    /// All configurations of the committed log with their requests.
    pub fn configurations(&self) -> impl Iterator<Item = (LogIndex, &(Option<RequestId>, Configuration))> {
        self.facts.configurations_below(u64::MAX)
    }

    pub fn committed(&self) -> LogIndex {
        LogIndex(self.facts.committed.len() as u64)
    }
}
