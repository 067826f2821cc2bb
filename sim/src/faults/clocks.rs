//! Clocks that drift or jump.

use crate::engine::clock::MILLISECOND;
use crate::engine::event::Job;
use crate::engine::world::World;
use crate::faults::schedule::{Fault, FaultClass};
use crate::member::host::Half;
use quorate_core::consensus::Role;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct ClockFaults {
    /// The last fault that changed each member's wall clock.
    walls: BTreeMap<usize, FaultClass>,
}

impl ClockFaults {
    pub fn on_fault(&mut self, world: &mut World, fault: &Fault) {
        match *fault {
            Fault::ClockDrift { member, ppm, .. } => set_drift(world, member, ppm),
            Fault::LeaseDrift { ppm, .. } => {
                for member in 0..world.members.len() {
                    let sign = if member.is_multiple_of(2) { 1 } else { -1 };
                    set_drift(world, member, sign * ppm.cast_signed());
                }
            }
            Fault::ClockOffset { member, wall_ms } | Fault::ClockStep { member, wall_ms } => {
                world.members[member].clock.step_wall(wall_ms);
                self.walls.insert(member, fault.class());
            }
            Fault::ClockStrobe { member, wall_ms, period_ms, .. } => {
                world.members[member].clock.strobe_wall(world.now, wall_ms, period_ms * MILLISECOND);
                self.walls.insert(member, fault.class());
            }
            _ => unreachable!("{fault:?} changes no clock"),
        }
    }

    pub fn end_strobe(&mut self, world: &mut World, member: usize) {
        world.members[member].clock.end_strobe();
        self.walls.retain(|of, class| (*of, *class) != (member, FaultClass::ClockStrobe));
    }

    pub fn on_role_changed(&self, world: &mut World, member: usize, role: Role) {
        if let Some(class) = self.walls.get(&member).filter(|_| role == Role::Leader) {
            world.fault_counters.mattered(*class);
        }
        let drifts = world.members[member].clock.drift_ppm() != 0;
        world.fault_counters.mattered_if(FaultClass::ClockDrift, drifts);
    }
}

/// Changes the rate of a member's clock, and plans its next wake-up again.
pub(super) fn set_drift(world: &mut World, member: usize, ppm: i64) {
    world.members[member].clock.set_drift(world.now, ppm);
    if let Some(process) = world.members[member].process.as_mut() {
        process.wake_planned[Half::Log as usize] = None;
        world.plan(member, 0, Job::Wake { half: Half::Log });
    }
}
