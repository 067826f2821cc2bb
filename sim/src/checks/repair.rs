//! A member that has found damage in its log must get rid of the damage, so that it can start again.

use crate::checks::invariants::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::world::World;

/// The time for a repair in a healed cluster. The time for which the state machine may stall is added.
const REPAIR_MAX: Nanos = 3 * SECOND;

impl World {
    /// Runs recovery on the disk of every running member. Only recent or unnoticed damage excuses a failure.
    pub(crate) fn check_repairs(&mut self) {
        let allowed = REPAIR_MAX + 2 * self.parameters.apply_stall;
        for member in self.alive().collect::<Vec<_>>() {
            let host = &self.members[member];
            let process = host.process.as_ref().expect("alive");
            let is_overdue =
                |segment| process.damaged.get(&segment).is_some_and(|at| at + allowed <= self.now);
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
}
