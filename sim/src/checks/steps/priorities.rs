//! A follower reports its true priority. A leader yields exactly when a voter of a higher priority has reported
//! without a gap and kept up with the log for long enough. Each attempt doubles the required time.

use super::{event::LogStep, leader::Leader};
use crate::checks::ensure::ensure;
use quorate_core::consensus::{Message, RaftMessage, SnapshotMessage};
use quorate_core::member::{LogEffect, MemberEvent::Yielding};
use quorate_core::types::{LogIndex, MemberId, Monotonic};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

#[derive(Debug, Default)]
pub(super) struct Priorities {
    reports: BTreeMap<MemberId, Report>,
    attempts: u32,
    report_at: Monotonic,
    declines_until: Monotonic,
}

#[derive(Debug)]
struct Report {
    last: (u8, Monotonic),
    /// The entry that the member must reach next, and since when.
    goal: (LogIndex, Monotonic),
    fit_since: Option<Monotonic>,
}

impl Priorities {
    pub fn on_follower_step(&mut self, step: &LogStep) -> Result<(), String> {
        self.reports.clear();
        let is_asked = match step.current() {
            Some((_, Message::Raft(RaftMessage::Heartbeat { .. }))) => step.raft.priority != 1,
            Some((from, Message::Raft(RaftMessage::Priority(_)))) => step.after.leader == Some(from),
            _ => false,
        };
        if let Some((_, Message::Snapshot(SnapshotMessage::Offer(_)))) = step.current() {
            self.declines_until = step.now + Duration::from_secs(5);
        }
        let report = step.sent().find(|sent| matches!(sent.message, Message::Raft(RaftMessage::Priority(_))));
        let is_due = is_asked && step.now >= self.report_at;
        ensure!(report.is_some() == is_due || step.accepted().is_none(), "reports {report:?}: {self:?}");
        let Some(report) = report else { return Ok(()) };
        self.report_at = step.now + step.raft.heartbeat_interval / 2;
        let declines = report.message == Message::Raft(RaftMessage::Priority(0));
        ensure!(declines || step.now >= self.declines_until, "wants to lead right after a snapshot");
        Ok(())
    }

    pub fn on_leader_step(&mut self, step: &LogStep, leader: &Leader) -> Result<(), String> {
        let (now, timeout, goal) = (step.now, step.raft.election_timeout, (step.before.last.index, step.now));
        if let Some((from, &Message::Raft(RaftMessage::Priority(priority)))) = step.current() {
            let of = self.reports.entry(from).or_insert(Report { last: (0, now), goal, fit_since: None });
            let (old, at) = std::mem::replace(&mut of.last, (priority, now));
            of.fit_since.take_if(|_| old != priority || now.since(at) >= timeout / 2);
        }
        if !leader.ticks(step) {
            return Ok(());
        }
        let yields = step.effects.iter().any(|of| matches!(of, LogEffect::Event(Yielding { .. })));
        self.reports.retain(|id, _| step.configuration().voters.contains(id));
        for (id, of) in &mut self.reports {
            of.goal = if leader.matched(*id, step) >= of.goal.0 { goal } else { of.goal };
            let is_fit = yields == step.after.transfers && now.since(of.last.1.min(of.goal.1)) < timeout / 2;
            of.fit_since = of.fit_since.or(Some(now)).filter(|_| is_fit && of.last.0 > step.raft.priority);
        }
        let best = self.reports.iter().filter_map(|(id, of)| Some((Reverse(of.last.0), of.fit_since?, *id)));
        let due = best.min().filter(|best| now.since(best.1) >= timeout * (5_u32 << self.attempts.min(6)));
        let due = due.map(|(_, _, to)| LogEffect::Event(Yielding { to }));
        let is_right = due.map_or(!yields, |due| step.effects.contains(&due));
        ensure!(is_right, "yields {yields} at {now:?}: {self:?}");
        self.attempts += u32::from(yields);
        Ok(())
    }
}
