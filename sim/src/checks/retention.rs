//! Checks auto-compaction: members must keep the configured history and remove what is older. Records each
//! auto-compaction for the checker as an operation without a response.

use crate::checks::invariants::Checker;
use crate::clients::sessions::PROBES;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::world::World;
use crate::faults::schedule::Schedule;
use crate::member::members::index_of;
use quorate_checker::history::{Outcome, Record, Request};
use quorate_core::member::Retention;
use quorate_core::types::{RequestId, Revision};
use std::time::Duration;

const MILLION: Nanos = 1_000_000;
/// The maximum delay until history that is due for compaction is removed. The time for which the state
/// machine may stall is added to this.
const SLACK: Nanos = 2 * SECOND;

/// When each revision was first seen, and the maximum drift of clocks.
#[derive(Debug)]
pub(crate) struct RetentionChecks {
    seen: Vec<Nanos>,
    drift_ppm: u64,
}

impl RetentionChecks {
    pub(crate) fn new(schedule: &Schedule) -> Self {
        Self { seen: Vec::new(), drift_ppm: schedule.drift_ppm() }
    }

    /// The newest revision that any member has published.
    pub(crate) fn newest(&self) -> Revision {
        Revision(self.seen.len() as i64)
    }

    pub(crate) fn on_published(&mut self, revision: Revision, now: Nanos) {
        let known = self.seen.len().max(usize::try_from(revision.0).expect("counts up"));
        self.seen.resize(known, now);
    }

    /// The oldest revision that must be readable now; 0 if there is no bound. An implementation of
    /// [`Retention`] that is independent of the actors'.
    fn retained_from(&self, retention: Retention, now: Nanos) -> i64 {
        let newest = self.seen.len() as i64;
        match retention {
            Retention::All => 0,
            Retention::Revisions { count, .. } => newest - count.cast_signed(),
            Retention::Time(period) => {
                let period = period.as_nanos() as Nanos * MILLION / (MILLION + self.drift_ppm);
                now.checked_sub(period).map_or(0, |since| self.newest_at(since))
            }
        }
    }

    fn newest_at(&self, at: Nanos) -> i64 {
        self.seen.partition_point(|seen| *seen <= at) as i64
    }

    /// The revision before which all history must be gone, if the leader has run and led for enough
    /// time for a compaction.
    fn compacted_before(
        &self,
        (running_since, since): (Option<Nanos>, Nanos),
        retention: Retention,
        now: Nanos,
        slack: Nanos,
    ) -> i64 {
        // The retained time and number of revisions, and the intervals at which a leader compacts and checks.
        let (period, count, interval, check_interval) = match retention {
            Retention::All => return 0,
            Retention::Revisions { count, every } => (Duration::ZERO, count, every, every),
            Retention::Time(period) => (period, 0, period, period / 10),
        };
        let longest = |time: Duration| time.as_nanos() as Nanos * MILLION / (MILLION - self.drift_ppm);
        let late = longest(interval + 2 * check_interval) + slack;
        let Some(old) = now.checked_sub(late + longest(period)) else { return 0 };
        let had_time = since + late <= now && running_since.is_some_and(|since| since <= old);
        if had_time { self.newest_at(old) - count.cast_signed() } else { 0 }
    }
}

impl World {
    /// After healing: the leader must have removed the history that is too old.
    pub(crate) fn check_retention(&mut self) {
        let Some(leader) = self.members.alive().find(|member| self.members[*member].leads()) else { return };
        if self.recovery.alive_since.is_none() {
            return;
        }
        let slack = SLACK + 2 * self.parameters.apply_stall;
        let since = (self.members[leader].running_since, self.leases.promoted.1);
        let compacted_before =
            self.retention.compacted_before(since, self.parameters.member.retention, self.now, slack);
        let compacted = self.members.process(leader).view.compact_revision();
        // Before the first compaction, the compact revision is -1. Revision 0 is the empty store.
        if compacted.0.max(0) < compacted_before {
            self.checks.report(Checker::Retention, || {
                format!(
                    "leader {leader} still has history from revision {compacted} on, but must have compacted \
                     to {compacted_before}"
                )
            });
        }
    }

    /// Checks a committed compaction that no client requested.
    pub(crate) fn on_auto_compaction(&mut self, request: RequestId, revision: Revision) {
        let retained_from = self.retention.retained_from(self.parameters.member.retention, self.now);
        if revision.0 > retained_from {
            self.checks.report(Checker::Retention, || {
                format!(
                    "auto-compaction removes history before revision {revision}, but must keep it from \
                     {retained_from} on"
                )
            });
        }
        self.record_auto_compaction(request, revision);
    }

    pub(crate) fn record_auto_compaction(&mut self, request: RequestId, revision: Revision) {
        let client = PROBES + index_of(request.member) as u32;
        let op = self.next_world_op(client);
        let compact = Request::Compact { revision: revision.0 };
        self.sessions.history.push(Record::Invoke { op, client, at: self.now, request: compact });
        self.sessions.history.push(Record::Return { op, at: self.now, outcome: Outcome::Unknown });
        self.sessions.proposed.insert(request, op);
    }
}
