//! The storage that all members share stops for a while. No member is better off, so the leader must stay.

use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::Text;
use crate::faults::inject::Inject;
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use crate::setting::phase::Phase;
use serde::{Deserialize, Serialize};

/// How many of a thousand suitable runs end with a stall.
const STANDING_PERMILLE: u64 = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StallAll {
    pub ms: u64,
}

impl Inject for StallAll {
    const CLASS: FaultClass = FaultClass::new("StallAll", "the cluster had a leader");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(150, |_, rng| Self { ms: rng.long_tail(500, 10_000) });
    }

    fn describe(&self) -> Text {
        format!("all disks stall for {} ms", self.ms).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let end = scene.now + self.ms * MILLISECOND;
        let until = if scene.phase == Phase::Chaos { end.min(scene.outline.chaos_end) } else { end };
        scene.mattered_if(Self::CLASS, scene.members.leader().is_some());
        scene.act(Action::StallDisks { until });
    }
}

/// As the standing cut, a stall meets a cluster that has no other reason for an election.
pub(crate) fn draw(schedule: &mut Schedule) {
    let mut rng = Rng::new(schedule.seed, Purpose::Machines, 2);
    if schedule.can_have_standing_cut() && rng.permille(STANDING_PERMILLE) {
        let timeout_ms = schedule.parameters().election / MILLISECOND;
        schedule.standing_cut = Some(StallAll { ms: rng.between(2 * timeout_ms, 8 * timeout_ms) }.into());
    }
}
