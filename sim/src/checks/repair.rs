//! A member that has found damage in its log must get rid of the damage, so that it can start again.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::Phase;
use crate::engine::world::World;
use quorate_core::types::LogIndex;

/// A repair needs two syncs of the state store and a write to the log, and each of them needs new entries. So
/// its time is counted in steps: moments at which a member of a healed cluster applies entries.
const STEPS_MAX: u32 = 12;
/// The minimum time between two steps. It is longer than any sync.
const STEP_PAUSE: Nanos = 100 * MILLISECOND;

/// The time that a member had for the repair of one segment.
#[derive(Debug)]
pub struct Repair {
    /// The next step must apply a later entry. At first, this is the end of the log when the damage was
    /// found.
    end: LogIndex,
    steps: u32,
    stepped: Nanos,
}

impl Repair {
    pub const fn new(end: LogIndex) -> Self {
        Self { end, steps: 0, stepped: 0 }
    }
}

impl World {
    /// A member has applied new entries.
    pub(crate) fn follow_repairs(&mut self, member: usize, applied: LogIndex) {
        let process = self.members.process_mut(member);
        let mut is_due = false;
        for repair in process.repairs.values_mut().filter(|_| self.phase != Phase::Chaos) {
            if applied > repair.end && repair.stepped + STEP_PAUSE <= self.now {
                *repair = Repair { end: applied, steps: repair.steps + 1, stepped: self.now };
                is_due |= repair.steps == STEPS_MAX;
            }
        }
        if is_due {
            self.check_could_start(member);
        }
    }

    /// Runs recovery on the disk of a running member. Only recent or unnoticed damage excuses a failure.
    pub(crate) fn check_could_start(&mut self, member: usize) {
        let host = &self.members[member];
        let process = host.process.as_ref().expect("runs");
        let is_overdue =
            |segment| process.repairs.get(&segment).is_some_and(|repair| repair.steps >= STEPS_MAX);
        if self.checks.has_durable_log(member)
            && host.disk.rotten().all(is_overdue)
            && let Err((_, why)) = self.read_log(member, process.view.applied().index)
        {
            self.checks.report(Checker::Repair, || {
                format!("member {member} had time to repair its log, but could not start again: {why}")
            });
        }
    }
}
