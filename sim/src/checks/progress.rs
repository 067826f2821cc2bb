//! Whenever no fault acts, the cluster commits its entries, completes its writes and keeps its leader, however slow its machines are.

use crate::checks::check::{Check, ClusterView};
use crate::checks::invariants::is_quorum;
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::member::event::Event;
use crate::member::host::{Half, HostFaults, Member};
use crate::member::members::index_of;
use crate::recording::words;
use crate::setting::phase::Phase;
use quorate_core::command::RequestError;
use quorate_core::member::{Body, LocalRequestId, LogEffect, LogInput, MemberEvent, Request};
use quorate_core::types::{LogIndex, Term};
use std::collections::BTreeMap;

/// Election timeouts of a calm cluster within which it must commit an entry, if it has one or needs a leader.
const COMMIT_TIMEOUTS: Nanos = 10;
/// Election timeouts after which no earlier fault explains the end of a leadership. Its messages are late by at most
/// three seconds, which are up to eight timeouts.
const SETTLE_TIMEOUTS: Nanos = 10;

#[derive(Debug, Default)]
pub(crate) struct ProgressChecks {
    /// Since then, no fault has acted and a quorum has been able to serve.
    calm_since: Nanos,
    committed: LogIndex,
    /// When an entry was last committed, or a leader had none to commit.
    progressed: Nanos,
    /// The open writes without a deadline of their own that each member got in a settled cluster, and their arrival.
    writes: BTreeMap<(usize, LocalRequestId), Nanos>,
}

impl Check for ProgressChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match *event {
            Event::Started { .. } | Event::Died { .. } => self.calm_since = cluster.now,
            Event::LogStep {
                input:
                    Some(&LogInput::Client(Request { local_id, deadline: None, body: Body::Propose(_), .. })),
                ..
            } if self.is_settled(cluster) => drop(self.writes.insert((member, local_id), cluster.now)),
            // A member does not send a lost write again once its client has given up.
            Event::LogStep { input: Some(&LogInput::Cancel(local_id)), .. } => {
                self.writes.remove(&(member, local_id));
            }
            Event::Answered { local_id, answer, .. } => {
                let arrived = self.writes.remove(&(member, local_id));
                if let (Some(arrived), Err(RequestError::OutcomeUnknown { .. })) = (arrived, answer) {
                    self.check_timeout(cluster, member, arrived);
                }
            }
            Event::Turn { half: Half::Log, .. } => self.check_commits(cluster, member),
            Event::LogEffect(&LogEffect::Event(MemberEvent::RoleChanged { term, .. }))
                if cluster.members[member].leads()
                    && !cluster.may_change_leader()
                    && !cluster.is_maintained =>
            {
                self.check_step_down(cluster, member, term)
            }
            _ => {}
        }
    }
}

impl ProgressChecks {
    fn check_commits(&mut self, cluster: &ClusterView, member: usize) {
        let since = if is_calm(cluster) { cluster.disturbed_at } else { cluster.now };
        self.calm_since = self.calm_since.max(since);
        let committed = cluster.logs.committed();
        let is_idle = cluster.members[member].leads()
            && cluster.members.process(member).log.consensus().last().index == committed;
        if std::mem::replace(&mut self.committed, committed) < committed || is_idle {
            self.progressed = cluster.now;
        }
        let since = self.progressed.max(self.calm_since).max(cluster.stalled_until);
        if cluster.now > since + cluster.parameters.patience(COMMIT_TIMEOUTS) {
            let text = format!(
                "no fault has acted since {}, but no entry after {committed} is committed; the term is {}",
                words::seconds(since),
                cluster.members.max_term()
            );
            cluster.verdict.report(Checker::Liveness, text);
        }
    }

    fn is_settled(&self, cluster: &ClusterView) -> bool {
        self.calm_since + cluster.parameters.patience(SETTLE_TIMEOUTS) <= cluster.now
    }

    fn check_timeout(&self, cluster: &ClusterView, member: usize, arrived: Nanos) {
        let was_calm = self.calm_since.max(cluster.stalled_until) < arrived && !cluster.may_change_leader();
        let takes_part = cluster.members.is_member(member) && serves(&cluster.members[member]);
        if was_calm && takes_part && !cluster.is_maintained {
            let text = format!(
                "lets a write from {} time out, although no fault has acted",
                words::seconds(arrived)
            );
            cluster.verdict.blame(Checker::Liveness, member, text);
        }
    }

    /// An established leader must stay until it is killed, or until the operator begins the maintenance.
    fn check_step_down(&self, cluster: &ClusterView, member: usize, term: Term) {
        let is_established = cluster.newest_leader.1 + cluster.parameters.election <= cluster.now;
        let running =
            cluster.members.voters().into_iter().filter(|voter| cluster.members[*voter].process.is_some());
        let has_quorum = running.count() * 2 > cluster.members.voters().len();
        if (cluster.phase >= Phase::Accepted || self.is_settled(cluster)) && is_established && has_quorum {
            let text = about!(
                [member, term],
                "leader {member} steps down in term {term}, although it reaches a quorum"
            );
            cluster.verdict.report(Checker::Effort, text);
        }
    }
}

fn serves(host: &Member) -> bool {
    let has_room = host.process.as_ref().is_some_and(|process| process.log.status().shortage.is_none());
    has_room && host.is_intact() && host.has_state() && !host.left_behind
}

/// Dead members are no disturbance while the others are a quorum.
fn is_calm(cluster: &ClusterView) -> bool {
    let is_disturbed = |host: &Member| {
        host.paused > 0 || host.clock.drift_ppm() != 0 || host.faults != HostFaults::default()
    };
    // A running member may have a newer configuration than the committed one.
    let has_quorum = |member: usize| {
        let configuration = cluster.members.process(member).log.consensus().configuration();
        is_quorum(configuration, |id| cluster.members.get(index_of(id)).is_some_and(serves))
    };
    !cluster.network.is_disturbed()
        && !cluster.members.iter().any(is_disturbed)
        && cluster.members.leader().map_or_else(
            || cluster.members.alive().all(has_quorum),
            |leader| serves(&cluster.members[leader]) && has_quorum(leader),
        )
}
