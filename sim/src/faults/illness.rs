//! A lasting trouble of one member, as the standing cut of a run. While it lasts, each healthy member must accept a
//! write, and the ill member must not keep the lead.

use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::Inject;
use crate::faults::network::one_way;
use crate::faults::scene::Scene;
use crate::faults::schedule::Schedule;
use crate::member::host::Illness;
use serde::{Deserialize, Serialize};

/// How many of a thousand suitable runs end with an illness.
const ILL_PERMILLE: u64 = 350;

/// The leader (`leads`) or a follower has lasting trouble. Only for [`Schedule::standing_cut`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ill {
    pub illness: Illness,
    pub leads: bool,
}

impl Inject for Ill {
    const CLASS: FaultClass = FaultClass::Ill;

    fn describe(&self) -> Text {
        let Self { illness, leads } = *self;
        format!("{} is ill: {illness}", if leads { "the leader" } else { "a follower" }).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { illness, leads } = *self;
        let members = &scene.world.members;
        let Some(member) = members.alive().find(|member| members[*member].leads() == leads) else { return };
        if members.healthy_besides(member).count() * 2 <= members.current().len() {
            return;
        }
        scene.log(|| about!([member], "{member} falls ill: {illness}"));
        scene.fault_counters.mattered(Self::CLASS);
        scene.change(member, move |host| host.faults.illness = Some(illness));
        if matches!(illness, Illness::Deaf | Illness::Mute) {
            scene.cut(FaultClass::OneWay, one_way(members.len(), member, illness == Illness::Deaf));
        }
    }
}

pub(crate) fn draw(schedule: &mut Schedule) {
    use Illness::{DeadConnection, Deaf, FullDisk, Mute, StalledApply};
    let mut rng = Rng::new(schedule.seed, Purpose::Schedule, 5);
    if schedule.can_have_standing_cut() && rng.permille(ILL_PERMILLE) {
        let illness = *rng.pick(&[FullDisk, StalledApply, DeadConnection, Deaf, Mute]);
        schedule.standing_cut = Some(Fault::Ill(Ill { illness, leads: rng.permille(650) }));
    }
}
