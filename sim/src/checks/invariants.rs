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

pub use membership::is_quorum;

use crate::engine::checker::Checker;
use crate::engine::hash::Hash128;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::text::Text;
use crate::engine::verdict::Verdict;
use crate::member::event::Event;
use crate::member::host::Half;
use crate::member::world::World;
use bytes::Bytes;
pub use mirror::HardState;
use mirror::Mirror;
use quorate_core::consensus::{Configuration, Consensus, Envelope, Message, RaftMessage, Role};
use quorate_core::member::{
    Body, LocalRequestId, LogEffect, LogInput, MemberEvent, MemberReply, StateEffect, StoreWork, ToStateHalf,
    WalWork,
};
use quorate_core::types::{LogId, LogIndex, MemberId, RequestId, Revision, Term, WriteNumber};
use std::collections::{BTreeMap, BTreeSet};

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

/// Follows the logs of all members, and runs the invariants.
#[derive(Debug, Default)]
pub struct Invariants {
    pub facts: Facts,
    /// Members of a lost cluster. They are not checked, because the invariants only hold among the members of
    /// one cluster.
    strangers: BTreeSet<usize>,
    /// The commit index of the cluster when each open read reached its log half.
    reads: BTreeMap<(usize, LocalRequestId), LogIndex>,
    verdict: Verdict,
}

type CheckResult = Result<(), Text>;
/// The result of an invariant that belongs to several checks.
type Judged = Result<(), (Checker, Text)>;

impl Invariants {
    pub fn new(verdict: Verdict) -> Self {
        let facts = Facts { members: vec![Mirror::default(); MEMBERS_MAX], ..Facts::default() };
        Self { facts, verdict, ..Self::default() }
    }

    pub fn on_member(&mut self, world: &World, member: usize, event: &Event) {
        let process = || world.members.process(member);
        match *event {
            Event::Started { term, .. } => self.on_recovered(member, process().log.consensus(), term),
            Event::Died { .. } => self.facts.members[member].crash(),
            Event::Wiped => self.on_wiped(member),
            Event::LogStep { input: Some(LogInput::Client(request)), .. }
                if matches!(request.body, Body::Read) =>
            {
                self.reads.insert((member, request.local_id), self.committed());
            }
            Event::Turn { half: Half::Log, .. } => self.on_log_turn(world, member),
            Event::LogEffect(LogEffect::Send(envelope)) => self.on_sent(member, process().reported, envelope),
            Event::LogEffect(&LogEffect::Wal(WalWork::Write { number, .. })) => {
                self.facts.members[member].seal(number)
            }
            Event::LogEffect(&LogEffect::Event(MemberEvent::RoleChanged { term, role, .. })) => {
                self.on_role(member, term, role)
            }
            Event::Durable(write) => self.facts.members[member].durable(write.number),
            Event::StateEffect(&StateEffect::Store(StoreWork::Persist { applied, after, .. })) => {
                self.note(
                    Checker::CommittedIsDurable,
                    state_behind_log::follows_write(member, applied, after, process().reported),
                );
                self.on_persist(member, applied);
            }
            Event::Published { .. } => {
                let view = &process().view;
                self.on_published(member, view.revision(), view.applied(), view.configuration());
            }
            Event::Answered { local_id, op, answer } => {
                if let (Some(committed), Some(op), Ok(MemberReply::Ready)) =
                    (self.reads.remove(&(member, local_id)), op, answer)
                {
                    let applied = process().view.applied().index;
                    self.note(
                        Checker::ReadSeesCommitted,
                        read_sees_committed::check(member, op, committed, applied),
                    );
                }
            }
            _ => {}
        }
    }

    fn on_log_turn(&mut self, world: &World, member: usize) {
        let process = world.members.process(member);
        for effect in &process.log_effects {
            if let LogEffect::State(ToStateHalf::Install { last, .. }) = effect {
                self.on_install(member, *last);
            }
        }
        let consensus = process.log.consensus();
        self.observe(member, consensus, world.outline.members);
        // Without its state, a member does not know the released configurations.
        if !world.members[member].state_lost && !self.strangers.contains(&member) {
            self.note(
                Checker::Membership,
                membership::in_force(&self.facts, member, consensus.configuration()),
            );
        }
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

    /// The last entry, the term and the vote that a member may have told others to rely on.
    pub fn promised(&self, member: usize) -> (LogId, HardState) {
        let mirror = &self.facts.members[member];
        let index = mirror.durable_end();
        (LogId { term: mirror.at(index.0).map_or(Term(0), |(term, _)| term), index }, mirror.durable_state)
    }

    /// Whether any write to the member's log was reported durable.
    pub fn has_durable_log(&self, member: usize) -> bool {
        self.facts.members[member].has_begun
    }

    fn note(&self, checker: Checker, result: CheckResult) {
        result.unwrap_or_else(|text| self.verdict.report(checker, text));
    }

    /// After every step of a member: follows its log and commit index.
    fn observe(&mut self, member: usize, consensus: &Consensus, founders: usize) {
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

    fn on_role(&mut self, member: usize, term: Term, role: Role) {
        if role == Role::Leader && !self.strangers.contains(&member) {
            let safety = election_safety::elected(&mut self.facts, member, term);
            self.note(Checker::ElectionSafety, safety);
            self.note(Checker::LeaderCompleteness, leader_completeness::check(&self.facts, member, term));
        }
    }

    /// Checks a message that leaves a member.
    fn on_sent(&mut self, member: usize, reported: WriteNumber, envelope: &Envelope) {
        if self.strangers.contains(&member) {
            return;
        }
        let durable = durable_before_sent::check(&mut self.facts, member, reported, envelope);
        durable.unwrap_or_else(|(checker, text)| self.verdict.report(checker, text));
        if let Message::Raft(RaftMessage::PreVote { .. } | RaftMessage::RequestVote { .. }) = envelope.message
        {
            self.note(Checker::Membership, membership::campaigns(&self.facts, member, envelope.from));
        }
    }

    /// The log of the member is about to continue from a received state.
    fn on_install(&mut self, member: usize, last: LogId) {
        let installed = state_machine_safety::install(&mut self.facts, member, last);
        self.note(Checker::StateMachineSafety, installed);
    }

    fn on_persist(&mut self, member: usize, applied: LogId) {
        if !self.strangers.contains(&member) {
            self.note(Checker::StateBehindLog, state_behind_log::check(&self.facts, member, applied));
        }
    }

    /// The disk of the member was replaced, so everything that it had stored is gone.
    fn on_wiped(&mut self, member: usize) {
        let log = std::mem::take(&mut self.facts.members[member]);
        self.facts.wiped.push((MemberId(member as u64 + 1), log));
    }

    fn on_recovered(&mut self, member: usize, consensus: &Consensus, term: Term) {
        if self.strangers.contains(&member) {
            return;
        }
        let survived = durable_log_survives::check(&mut self.facts, member, consensus);
        survived.unwrap_or_else(|(checker, text)| self.verdict.report(checker, text));
        let (found, durable) =
            (HardState { term, vote: consensus.vote() }, self.facts.members[member].durable_state);
        if !found.covers(durable.term, durable.vote) {
            let text = format!("had synced {durable}, but restarts with {found}");
            self.verdict.blame(Checker::VoteOnce, member, text);
        }
    }

    fn on_published(&mut self, member: usize, revision: Revision, applied: LogId, shown: &Configuration) {
        if self.strangers.contains(&member) {
            return;
        }
        let monotone = revision_monotone::check(&mut self.facts, member, revision, applied);
        self.note(Checker::RevisionMonotone, monotone);
        self.note(Checker::Membership, membership::published(&self.facts, member, applied, shown));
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
