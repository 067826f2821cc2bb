//! Gaps between the effects of a log half, see [`crate::faults::schedule::Fault::Stutter`].

use crate::engine::clock::{Nanos, SECOND};
use crate::engine::event::Job;
use crate::faults::control::Control;
use crate::faults::schedule::FaultClass;
use quorate_core::member::LogEffect;
use std::collections::BTreeMap;

/// In how many of a thousand gaps between two effects a stuttering process dies.
const STUTTER_DEATH_PERMILLE: u64 = 10;

#[derive(Debug, Default)]
pub(crate) struct Stutters {
    /// The longest gap of each member that stutters.
    pub(super) gaps: BTreeMap<usize, Nanos>,
}

impl Stutters {
    /// Returns true if the next effect must not be executed now.
    pub fn on_effect(&self, control: &mut Control, member: usize) -> bool {
        let host = &mut control.world.members[member];
        let (Some(most), Some(process)) = (self.gaps.get(&member).copied(), &host.process) else {
            return false;
        };
        // The checks take the time of an election from its event, so events are never delayed.
        let effects = &process.log_effects;
        if effects.is_empty() || effects.iter().any(|effect| matches!(effect, LogEffect::Event(_))) {
            return false;
        }
        let gap = host.rng.long_tail(0, most);
        if host.rng.permille(STUTTER_DEATH_PERMILLE) {
            control.world.fault_counters.mattered(FaultClass::Stutter);
            control.kill(member, Some(SECOND / 4));
        } else {
            control.world.plan(member, gap, Job::LogEffects);
        }
        true
    }
}
