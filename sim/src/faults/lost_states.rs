//! All members but one lose their state stores at the same moment. The spared member has missed the last
//! entries, so it cannot be elected. No write is lost, and the cluster must come back without an operator.

use crate::checks::situations::Situation;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::Event;
use crate::engine::randomness::{Purpose, Rng};
use crate::faults::control::Control;
use crate::faults::directories::DirectoryFaults;
use crate::faults::memory_rot::MemoryRotState;
use crate::faults::schedule::{Directory, Fault, FaultClass, ScheduledFault};

/// Until this time, the fault is tried again if the spared member could still be elected.
const RETRY_UNTIL: Nanos = 40 * SECOND;
const RETRY_PAUSE: Nanos = 500 * MILLISECOND;

/// Adds the fault if no other fault can destroy the spared state. Returns whether it did.
pub(crate) fn draw(seed: u64, members: usize, faults: &mut Vec<ScheduledFault>) -> bool {
    let mut rng = Rng::new(seed, Purpose::LostStates, 0);
    let needs_states =
        |item: &ScheduledFault| item.fault.may_lose_data() || matches!(item.fault, Fault::OldCopy { .. });
    if faults.iter().any(needs_states) {
        return false;
    }
    let (at_ms, spared) = (rng.between(10_000, 30_000), rng.below(members as u64) as usize);
    let (lag_ms, down_ms) = (rng.long_tail(30, 500), rng.long_tail(50, 3_000));
    faults.push(ScheduledFault { at_ms, fault: Fault::LoseStates { spared, lag_ms, down_ms } });
    faults.sort_by_key(|item| item.at_ms);
    true
}

impl Control<'_> {
    /// Kills the other members and deletes their states. A member keeps its state if it has released an entry
    /// that the spared member lacks, because this entry would be lost.
    pub fn lose_states(
        &mut self,
        directories: &mut DirectoryFaults,
        memory_rot: &MemoryRotState,
        item: usize,
        spared: usize,
        down: Nanos,
    ) {
        self.world.network.remove_disturbance(item as u64);
        let consensus = |member: usize| Some(self.world.members[member].process.as_ref()?.log.consensus());
        let Some(kept) = consensus(spared) else { return };
        if !self.world.members[spared].has_state() {
            return self.world.fault_counters.reached(Situation::SparedMemberHasNoState);
        }
        let (status, end) = (kept.status(), kept.last());
        let loses_nothing = |member: &usize| {
            consensus(*member).is_some_and(|other| {
                let released = other.status().first.previous();
                let has_same =
                    kept.term_at(released).is_some_and(|term| other.term_at(released) == Some(term));
                released <= status.durable && (released <= status.committed || has_same)
            })
        };
        let struck: Vec<usize> =
            (0..self.world.members.len()).filter(|member| *member != spared).filter(loses_nothing).collect();
        let is_ahead = |member: &usize| {
            consensus(*member).is_some_and(|other| other.last() > end && other.status().first.0 > 1)
        };
        if struck.iter().copied().filter(is_ahead).count() == self.world.members.len() - 1 {
            self.world.fault_counters.mattered(FaultClass::LoseStates);
        } else if self.world.now
            < RETRY_UNTIL.min((self.world.schedule.chaos_end_ms * MILLISECOND).saturating_sub(2 * SECOND))
        {
            return self.world.after(RETRY_PAUSE, Event::Fault { item });
        }
        for member in struck {
            self.kill(member, Some(down));
            directories.mislay(self.world, memory_rot, member, Directory::State);
        }
    }
}
