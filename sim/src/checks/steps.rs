//! Judges each decision of a member in the step that makes it, from the inputs that the member has had.
//!
//! These checks know no faults, and excuse only a suspected clone that ignores its peers. Each keeps its own
//! record of one process, so a wrong vote or commit is a violation even if it never does harm.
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
mod renewals;
mod requests;
mod responses;
mod snapshots;
mod state_syncs;

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::engine::text::about;
use crate::engine::verdict::Verdict;
use crate::member::event::{Event, Position};
use event::{LogStep, StateStep};
use quorate_core::cluster::admission::Dismissal;
use quorate_core::consensus::Settings;
use quorate_core::machine::View;
use quorate_core::member::{LogHalf, LogInput, MemberSettings, StateEffect, StateHalf, ToLogHalf, WalDone};
use quorate_core::types::MemberId;
use quorate_testkit::MemoryStore;
use std::collections::{BTreeMap, BTreeSet};

/// The checks of each member's newest process.
#[derive(Debug, Default)]
pub(crate) struct Steps(BTreeMap<usize, StepChecks>);

impl Check for Steps {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let Some(process) = &cluster.members[member].process else { return };
        if let Event::Started { settings, .. } = *event {
            let checks = StepChecks::new(
                member,
                settings.clone(),
                cluster.parameters.member.clone(),
                &process.log,
                &process.view,
            );
            self.0.insert(member, checks);
        }
        let checks = self.0.get_mut(&member).expect("has started");
        checks.on_log_step(&cluster.verdict, &process.log, event);
        checks.on_state_step(&cluster.verdict, &process.state, event);
    }

    fn on_end(&mut self, cluster: &ClusterView) {
        for member in cluster.members.alive() {
            let StepChecks { backlog, raft, .. } = &self.0[&member];
            cluster.verdict.judge(
                Checker::Cleanup,
                member,
                backlog.on_end(&cluster.members.process(member).log, raft),
            );
        }
    }
}

/// The checks of one process.
#[derive(Debug)]
struct StepChecks {
    member: usize,
    raft: Settings,
    settings: MemberSettings,
    removed: BTreeSet<MemberId>,
    has_failed: bool,
    was_called_clone: bool,
    /// The state half has asked for the end of the process.
    is_ending: bool,
    elections: elections::Elections,
    responses: responses::Responses,
    leader: Option<(leader::Leader, read_rounds::ReadRounds)>,
    priorities: priorities::Priorities,
    proposals: proposals::Proposals,
    renewals: renewals::Renewals,
    requests: requests::Requests,
    publication: publication::Publication,
    snapshots: snapshots::Snapshots,
    agreement: agreement::Agreement,
    backlog: backlog::Backlog,
    state_syncs: state_syncs::StateSyncs,
    notices: notices::Notices,
}

impl StepChecks {
    fn new(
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
            was_called_clone: false,
            is_ending: false,
            elections: elections::Elections::new(view.applied().index >= log.status().applied),
            responses: responses::Responses::default(),
            leader: None,
            priorities: priorities::Priorities::default(),
            proposals: proposals::Proposals::default(),
            renewals: renewals::Renewals::default(),
            requests: requests::Requests::new(view.size_bytes()),
            publication: publication::Publication::new(view.applied().index),
            snapshots: snapshots::Snapshots::default(),
            agreement: agreement::Agreement::default(),
            backlog: backlog::Backlog::default(),
            state_syncs: state_syncs::StateSyncs::default(),
            notices: notices::Notices::default(),
        }
    }

    fn on_log_step(&mut self, verdict: &Verdict, log: &LogHalf, event: &Event) {
        let Event::LogStep { now, input, before, effects } = *event else { return };
        match input {
            Some(LogInput::State(ToLogHalf::Members(history))) => self.removed.clone_from(&history.removed),
            Some(LogInput::Wal(WalDone::Failed(_))) => self.has_failed = true,
            Some(LogInput::Dismissed(Dismissal::Cloned)) => self.was_called_clone = true,
            _ => {}
        }
        let step = &LogStep {
            now,
            input,
            effects,
            before,
            after: Position::of(log),
            log,
            raft: &self.raft,
            settings: &self.settings,
            removed: &self.removed,
            has_failed: self.has_failed,
            was_called_clone: self.was_called_clone,
        };
        let member = self.member;
        let note = |checker: Checker, result: Result<(), String>| {
            if let Err(text) = result {
                let text = about!([member], "{member} {text}.\n{step}").with(step.after.term);
                let text = if checker == Checker::Elections { text } else { text.with(step.after.commit) };
                verdict.report(checker, text.with_all(step.received().map(|envelope| envelope.from)));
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
        note(Checker::Leases, self.renewals.on_step(step));
        note(Checker::Replication, self.notices.on_step(step));
        self.backlog.on_step(step);
    }

    fn on_state_step(&mut self, verdict: &Verdict, state: &StateHalf<MemoryStore>, event: &Event) {
        let Event::StateStep { now, is_flush, message, stored, effects } = *event else { return };
        let step = &StateStep {
            now,
            is_flush,
            message,
            stored,
            effects,
            state,
            raft: &self.raft,
            settings: &self.settings,
        };
        verdict.judge(Checker::Requests, self.member, self.publication.on_step(step));
        verdict.judge(Checker::Replication, self.member, self.snapshots.on_step(step));
        verdict.judge(Checker::Digests, self.member, self.agreement.on_step(step));
        self.is_ending |= effects.iter().any(|effect| matches!(effect, StateEffect::Fatal(_)));
        if !self.is_ending {
            verdict.judge(Checker::StateBehindLog, self.member, self.state_syncs.on_step(step));
        }
    }
}
