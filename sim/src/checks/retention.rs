//! Checks auto-compaction: members must keep the configured history and remove what is older.

use crate::checks::check::{Check, ClusterView, Committed};
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::text::about;
use crate::member::event::Event;
use crate::setting::outline::Outline;
use crate::setting::phase::Phase;
use quorate_core::command::Command;
use quorate_core::member::Retention;
use quorate_core::types::Revision;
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

impl Check for RetentionChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match event {
            // The survivor of a lost quorum has its revisions long before it publishes the next.
            Event::Started { .. } if self.seen.is_empty() => {
                self.see(cluster.members.process(member).view.revision(), cluster.now);
            }
            Event::Published { .. } => {
                self.see(cluster.newest_revision, cluster.now);
                self.check(cluster);
            }
            _ => {}
        }
    }

    fn on_commit(&mut self, cluster: &ClusterView, entry: &Committed) {
        if let Command::Compact(compact) = &entry.command
            && !entry.is_inherited
            && !cluster.proposed.contains_key(&entry.request)
        {
            self.on_auto_compaction(cluster, compact.revision);
        }
    }

    fn on_phase(&mut self, cluster: &ClusterView, phase: Phase) {
        if phase == Phase::Converging {
            self.check(cluster);
        }
    }
}

impl RetentionChecks {
    pub fn new(outline: &Outline) -> Self {
        Self { seen: Vec::new(), drift_ppm: outline.drift_ppm }
    }

    fn see(&mut self, revision: Revision, now: Nanos) {
        self.seen.resize(self.seen.len().max(usize::try_from(revision.0).expect("counts up")), now);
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

    /// After healing: the leader must have removed the history that is too old.
    fn check(&self, cluster: &ClusterView) {
        let leader = cluster.members.alive().find(|member| cluster.members[*member].leads());
        let Some(leader) = leader.filter(|_| cluster.alive_since.is_some()) else { return };
        let slack = SLACK + cluster.parameters.lateness();
        let since = (cluster.members[leader].running_since, cluster.newest_leader.1);
        let compacted_before =
            self.compacted_before(since, cluster.parameters.member.retention, cluster.now, slack);
        let compacted = cluster.members.process(leader).view.compact_revision();
        // Before the first compaction, the compact revision is -1. Revision 0 is the empty store.
        if compacted.0.max(0) < compacted_before {
            let text = about!(
                [leader, compacted],
                "leader {leader} still has history from revision {compacted} on, but must have compacted \
                 to {compacted_before}"
            );
            cluster.verdict.report(Checker::Retention, text);
        }
    }

    /// Checks a committed compaction that no client requested.
    fn on_auto_compaction(&self, cluster: &ClusterView, revision: Revision) {
        let retained_from = self.retained_from(cluster.parameters.member.retention, cluster.now);
        if revision.0 > retained_from {
            let text = about!(
                [revision],
                "auto-compaction removes history before revision {revision}, but must keep it from \
                 {retained_from} on"
            );
            cluster.verdict.report(Checker::Retention, text);
        }
    }
}
