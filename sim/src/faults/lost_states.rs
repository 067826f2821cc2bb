//! All members but one lose their state stores at the same moment. The spared member has missed the last
//! entries, so it cannot be elected. No write is lost, and the cluster must come back without an operator.

use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::situations::Situation;
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::directories::{Directory, mislay};
use crate::faults::inject::Inject;
use crate::faults::network::deafen;
use crate::faults::scene::Scene;
use crate::faults::schedule::ScheduledFault;
use serde::{Deserialize, Serialize};

/// Until this time, the fault is tried again if the spared member could still be elected.
const RETRY_UNTIL: Nanos = 40 * SECOND;
const RETRY_PAUSE: Nanos = 500 * MILLISECOND;

/// One member receives no messages for `lag_ms`. Then all other members die and lose their state stores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoseStates {
    pub spared: usize,
    pub lag_ms: u64,
    pub down_ms: u64,
}

impl Inject for LoseStates {
    const CLASS: FaultClass = FaultClass::LoseStates;

    fn describe(&self) -> Text {
        let Self { spared, .. } = *self;
        about!([spared], "{spared} lags, then all other members lose their state stores")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { spared, lag_ms, .. } = *self;
        deafen(scene, spared, lag_ms);
        let fault = *self;
        scene.end_after(lag_ms, move |scene| fault.strike(scene));
    }
}

impl LoseStates {
    /// Kills the other members and deletes their states. A member keeps its state if it has released an entry that the
    /// spared member lacks, because this entry would be lost.
    fn strike(self, scene: &mut Scene) {
        let spared = self.spared;
        let consensus = |member: usize| Some(scene.world.members[member].process.as_ref()?.log.consensus());
        let Some(kept) = consensus(spared) else { return };
        if !scene.world.members[spared].has_state() {
            return scene.fault_counters.reached(Situation::SparedMemberHasNoState);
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
            (0..scene.world.members.len()).filter(|member| *member != spared).filter(loses_nothing).collect();
        let is_ahead = |member: &usize| {
            consensus(*member).is_some_and(|other| other.last() > end && other.status().first.0 > 1)
        };
        if struck.iter().copied().filter(is_ahead).count() == scene.members.len() - 1 {
            scene.fault_counters.mattered(Self::CLASS);
        } else if scene.now < RETRY_UNTIL.min(scene.outline.chaos_end.saturating_sub(2 * SECOND)) {
            return scene.after(RETRY_PAUSE, move |scene| self.begin(scene));
        }
        for member in struck {
            scene.kill(member, self.down_ms * MILLISECOND);
            scene.then(move |scene| mislay(scene, member, Directory::State));
        }
    }
}

/// Adds the fault if no other fault can destroy the spared state. Returns whether it did.
pub(crate) fn draw(seed: u64, members: usize, faults: &mut Vec<ScheduledFault>) -> bool {
    let mut rng = Rng::new(seed, Purpose::LostStates, 0);
    let needs_states =
        |item: &ScheduledFault| item.fault.may_lose_data() || matches!(item.fault, Fault::OldCopy(_));
    if faults.iter().any(needs_states) {
        return false;
    }
    let (at_ms, spared) = (rng.between(10_000, 30_000), rng.below(members as u64) as usize);
    let (lag_ms, down_ms) = (rng.long_tail(30, 500), rng.long_tail(50, 3_000));
    faults.push(ScheduledFault { at_ms, fault: Fault::LoseStates(LoseStates { spared, lag_ms, down_ms }) });
    faults.sort_by_key(|item| item.at_ms);
    true
}
