//! A member that has found damage in its log must get rid of the damage, so that it can start again.

use crate::checks::invariants::Checker;
use crate::checks::view::ClusterView;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::Phase;
use crate::engine::network::MEMBERS_MAX;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use quorate_core::types::{LogIndex, SegmentId};
use std::collections::BTreeMap;

/// A repair needs two syncs of the state store and a write to the log, and each of them needs new entries. So
/// its time is counted in steps: moments at which a member of a healed cluster applies entries.
const STEPS_MAX: u32 = 12;
/// The minimum time between two steps. It is longer than any sync.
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

impl RepairChecks {
    pub fn on_start(&mut self, member: usize) {
        self.damaged[member].clear();
    }

    /// A member has applied new entries.
    pub fn on_published(&mut self, world: &mut World, member: usize, applied: LogIndex) {
        let mut is_due = false;
        for repair in self.damaged[member].values_mut().filter(|_| world.phase != Phase::Chaos) {
            if applied > repair.end && repair.stepped + STEP_PAUSE <= world.now {
                *repair = Repair { end: applied, steps: repair.steps + 1, stepped: world.now };
                is_due |= repair.steps == STEPS_MAX;
            }
        }
        if is_due {
            self.check_could_start(world, member);
        }
    }

    /// Runs recovery on the disk of a running member. Only recent or unnoticed damage excuses a failure.
    pub fn check_could_start(&self, world: &mut World, member: usize) {
        let host = &world.members[member];
        let process = host.process.as_ref().expect("runs");
        let is_overdue =
            |segment| self.damaged[member].get(&segment).is_some_and(|repair| repair.steps >= STEPS_MAX);
        if !world.checks.has_durable_log(member) || !host.disk.rotten().all(is_overdue) {
            return;
        }
        let text = match world.read_log(member, process.view.applied().index) {
            Err((_, why)) => format!("had time to repair its log, but could not start again: {why}"),
            Ok(log) if log.state < host.state => {
                format!("uses state {}, but its log names {}", host.state, log.state)
            }
            Ok(log) if process.log.is_open() && log.incarnation <= process.incarnation => {
                format!("would use incarnation {} again after a restart", log.incarnation)
            }
            Ok(_) => return,
        };
        world.checks.blame(Checker::Repair, member, text);
    }

    /// A member reports a damaged segment. Only a fault in this very segment explains that.
    pub fn on_log_damaged(&mut self, cluster: &mut ClusterView, member: usize, segment: SegmentId) {
        let (host, process) = (&cluster.members[member], cluster.members.process(member));
        let end = process.log.consensus().last().index;
        self.damaged[member].entry(segment).or_insert(Repair { end, steps: 0, stepped: 0 });
        if host.disk.rotten().any(|rotten| rotten == segment) {
            cluster.fault_counters.mattered(FaultClass::LogRot);
        } else if process.failed_reads.contains(&segment) {
            cluster.fault_counters.mattered(FaultClass::ReadError);
        } else {
            let text = format!("finds segment {segment} damaged, although it has no flipped bit");
            cluster.checks.blame(Checker::Health, member, text);
        }
    }
}
