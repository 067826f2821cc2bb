//! Judges each decision of a member in the step that makes it, from the inputs that the member has had.
//!
//! These checks know no faults and excuse none. Each keeps its own record of one process, so a wrong vote or
//! commit is a violation even if it never does harm.
//!
//! A rule here states a promise: safety, the order of durability, a configured limit, or a generous deadline.
//! It must still hold if `core` changes its batches, pauses or retries.

mod agreement;
mod backlog;
mod elections;
mod event;
mod follower;
mod leader;
mod notices;
mod priorities;
mod proposals;
mod publication;
mod read_rounds;
mod requests;
mod responses;
mod snapshots;
mod state_syncs;

use crate::checks::invariants::{Checker, Checks};
use crate::recording::text::about;
use event::{LogStep, Position, StateStep};
use quorate_core::consensus::Settings;
use quorate_core::machine::View;
use quorate_core::member::{
    LogEffect, LogHalf, LogInput, MemberSettings, StateEffect, StateHalf, StateInput, ToLogHalf, WalDone,
};
use quorate_core::types::{MemberId, Now};
use quorate_testkit::MemoryStore;
use std::collections::BTreeSet;

/// The checks of one process.
#[derive(Debug)]
pub(crate) struct StepChecks {
    member: usize,
    raft: Settings,
    settings: MemberSettings,
    removed: BTreeSet<MemberId>,
    has_failed: bool,
    elections: elections::Elections,
    responses: responses::Responses,
    leader: Option<(leader::Leader, read_rounds::ReadRounds)>,
    priorities: priorities::Priorities,
    proposals: proposals::Proposals,
    requests: requests::Requests,
    publication: publication::Publication,
    snapshots: snapshots::Snapshots,
    agreement: agreement::Agreement,
    backlog: backlog::Backlog,
    state_syncs: state_syncs::StateSyncs,
    notices: notices::Notices,
}

impl StepChecks {
    pub fn new(
        member: usize,
        raft: Settings,
        settings: MemberSettings,
        log: &LogHalf,
        view: &View<MemoryStore>,
    ) -> Self {
        Self {
            member,
            raft,
            settings,
            removed: view.removed().clone(),
            has_failed: false,
            elections: elections::Elections::new(view.applied().index >= log.status().applied),
            responses: responses::Responses::default(),
            leader: None,
            priorities: priorities::Priorities::default(),
            proposals: proposals::Proposals::default(),
            requests: requests::Requests::new(view.size_bytes()),
            publication: publication::Publication::new(view.applied().index),
            snapshots: snapshots::Snapshots::default(),
            agreement: agreement::Agreement::default(),
            backlog: backlog::Backlog::default(),
            state_syncs: state_syncs::StateSyncs::default(),
            notices: notices::Notices::default(),
        }
    }

    /// Runs and checks one step of the log half. Without an input, the step is a flush.
    pub fn step_log(
        &mut self,
        checks: &mut Checks,
        log: &mut LogHalf,
        now: Now,
        input: Option<LogInput>,
        out: &mut Vec<LogEffect>,
    ) {
        let (before, first) = (Position::of(log), out.len());
        match input.clone() {
            Some(input) => log.step(now, input, out),
            None => log.flush(now, out),
        }
        match &input {
            Some(LogInput::State(ToLogHalf::Members(history))) => self.removed.clone_from(&history.removed),
            Some(LogInput::Wal(WalDone::Failed(_))) => self.has_failed = true,
            _ => {}
        }
        let step = &LogStep {
            now: now.monotonic,
            input: input.as_ref(),
            effects: &out[first..],
            before,
            after: Position::of(log),
            log,
            raft: &self.raft,
            settings: &self.settings,
            removed: &self.removed,
            has_failed: self.has_failed,
        };
        let member = self.member;
        let mut note = |checker: Checker, result: Result<(), String>| {
            if let Err(text) = result {
                let text = about!([member], "{member} {text} ({step})").with(step.after.term);
                let text = if checker == Checker::Elections { text } else { text.with(step.after.commit) };
                checks.report(checker, text.with_all(step.received().map(|envelope| envelope.from)));
            }
        };
        note(Checker::Elections, self.elections.on_step(step));
        note(Checker::Elections, self.priorities.on_step(step));
        note(Checker::Replication, self.responses.on_step(step));
        if !step.after.leads {
            if let Some((leader, _)) = self.leader.take() {
                note(Checker::Elections, leader.on_step_down(step));
            }
            note(Checker::Replication, follower::check(step));
        } else if let Some((leader, rounds)) = &mut self.leader {
            note(Checker::Replication, leader.on_step(step));
            note(Checker::ReadSeesCommitted, rounds.on_step(step, leader));
        } else {
            self.leader = Some((leader::Leader::new(step), read_rounds::ReadRounds::default()));
        }
        note(Checker::Requests, self.proposals.on_step(step));
        note(Checker::Requests, self.requests.on_step(step));
        note(Checker::Replication, self.notices.on_step(step));
        self.backlog.on_step(step);
    }

    /// Runs and checks one step of the state half. Without an input, the step is a flush.
    pub fn step_state(
        &mut self,
        checks: &mut Checks,
        state: &mut StateHalf<MemoryStore>,
        now: Now,
        input: Option<StateInput<MemoryStore>>,
        out: &mut Vec<StateEffect<MemoryStore>>,
    ) {
        let is_flush = input.is_none();
        let first = out.len();
        let message = if let Some(StateInput::Log(message)) = &input { Some(message.clone()) } else { None };
        let stored = if let Some(StateInput::Store(done)) = &input { Some(done.clone()) } else { None };
        match input {
            Some(input) => state.step(now, input, out),
            None => state.flush(now, out),
        }
        let step = &StateStep {
            now: now.monotonic,
            is_flush,
            message: message.as_ref(),
            stored: stored.as_ref(),
            effects: &out[first..],
            state,
            raft: &self.raft,
            settings: &self.settings,
        };
        checks.judge(Checker::Requests, self.member, self.publication.on_step(step));
        checks.judge(Checker::Replication, self.member, self.snapshots.on_step(step));
        checks.judge(Checker::Digests, self.member, self.agreement.on_step(step));
        if !out.iter().any(|effect| matches!(effect, StateEffect::Fatal(_))) {
            checks.judge(Checker::StateBehindLog, self.member, self.state_syncs.on_step(step));
        }
    }

    /// The run is over, and the cluster is idle.
    pub fn on_end(&self, checks: &mut Checks, log: &LogHalf) {
        checks.judge(Checker::Cleanup, self.member, self.backlog.on_end(log, &self.raft));
    }
}
