//! A member that has found damage in its log must get rid of the damage, so that it can start again.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::network::MEMBERS_MAX;
use crate::member::event::Event;
use crate::member::files::read_log;
use crate::member::host::Illness;
use crate::setting::phase::Phase;
use quorate_core::member::{LogEffect, MemberEvent};
use quorate_core::types::{LogIndex, SegmentId};
use std::collections::BTreeMap;

/// A repair needs two syncs of the state store and a write to the log, and each of them needs new entries. So
/// its time is counted in steps: moments at which a member of a healed cluster applies entries.
const STEPS_MAX: u32 = 12;
/// The minimum time between two steps. It is longer than any sync of a fast machine.
const STEP_PAUSE: Nanos = 100 * MILLISECOND;

/// The time that a member had for the repair of one segment.
#[derive(Debug)]
struct Repair {
    /// The next step must apply a later entry. At first, this is the end of the log when the damage was
    /// found.
    end: LogIndex,
    steps: u32,
    stepped: Nanos,
}

#[derive(Debug, Default)]
pub(crate) struct RepairChecks {
    /// The segments that each member's process has reported as damaged.
    damaged: [BTreeMap<SegmentId, Repair>; MEMBERS_MAX],
}

impl Check for RepairChecks {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match *event {
            Event::Started { .. } => self.damaged[member].clear(),
            Event::Published { .. } => {
                self.on_published(cluster, member, cluster.members.process(member).view.applied().index)
            }
            Event::LogEffect(&LogEffect::Event(MemberEvent::LogDamaged(segment))) => {
                self.on_log_damaged(cluster, member, segment)
            }
            _ => {}
        }
    }

    fn on_phase(&mut self, cluster: &ClusterView, phase: Phase) {
        if phase == Phase::Steady {
            cluster.members.alive().for_each(|member| self.check_could_start(cluster, member));
        }
    }
}

impl RepairChecks {
    /// A member has applied new entries.
    fn on_published(&mut self, cluster: &ClusterView, member: usize, applied: LogIndex) {
        // A member with a full disk writes no state, so it still needs the damaged segment.
        let can_repair = cluster.phase != Phase::Chaos
            && cluster.members[member].faults.illness != Some(Illness::FullDisk);
        let mut is_due = false;
        for repair in self.damaged[member].values_mut().filter(|_| can_repair) {
            if applied > repair.end
                && repair.stepped + STEP_PAUSE + cluster.parameters.write_delay / 4 <= cluster.now
            {
                *repair = Repair { end: applied, steps: repair.steps + 1, stepped: cluster.now };
                is_due |= repair.steps == STEPS_MAX;
            }
        }
        if is_due {
            self.check_could_start(cluster, member);
        }
    }

    /// Runs recovery on the disk of a running member. Only recent or unnoticed damage excuses a failure.
    fn check_could_start(&self, cluster: &ClusterView, member: usize) {
        let host = &cluster.members[member];
        let process = host.process.as_ref().expect("runs");
        let is_overdue =
            |segment| self.damaged[member].get(&segment).is_some_and(|repair| repair.steps >= STEPS_MAX);
        if !cluster.logs.has_durable_log(member) || !host.disk.rotten().all(is_overdue) {
            return;
        }
        let text = match read_log(cluster, member, process.view.applied().index) {
            Err((_, why)) => format!("had time to repair its log, but could not start again: {why}"),
            Ok(log) if log.state < host.state => {
                format!("uses state {}, but its log names {}", host.state, log.state)
            }
            Ok(log) if process.log.is_open() && log.incarnation <= process.incarnation => {
                format!("would use incarnation {} again after a restart", log.incarnation)
            }
            Ok(_) => return,
        };
        cluster.verdict.blame(Checker::Repair, member, text);
    }

    /// A member reports a damaged segment. Only a fault in this very segment explains that.
    fn on_log_damaged(&mut self, cluster: &ClusterView, member: usize, segment: SegmentId) {
        let (host, process) = (&cluster.members[member], cluster.members.process(member));
        let end = process.log.consensus().last().index;
        self.damaged[member].entry(segment).or_insert(Repair { end, steps: 0, stepped: 0 });
        if host.disk.rotten().any(|rotten| rotten == segment) {
            cluster.fault_counters.mattered(FaultClass::LogRot);
        } else if process.failed_reads.contains(&segment) {
            cluster.fault_counters.mattered(FaultClass::ReadError);
        } else {
            let text = format!("finds segment {segment} damaged, although it has no flipped bit");
            cluster.verdict.blame(Checker::Health, member, text);
        }
    }
}
