//! Clocks that drift or jump.

use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::member::event::Event;
use crate::setting::outline::Outline;
use quorate_core::consensus::Role;
use quorate_core::member::{LogEffect, MemberEvent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Both clocks of the member run fast or slow by `ppm` millionths.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockDrift {
    pub member: usize,
    pub ppm: i64,
    pub ms: u64,
}

impl Inject for ClockDrift {
    const CLASS: FaultClass = FaultClass::ClockDrift;

    fn describe(&self) -> Text {
        let Self { member, ppm, .. } = *self;
        about!([member], "the clocks of {member} drift by {:+} %", ppm / 10_000)
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, ppm, ms } = *self;
        scene.script::<WrongClocks>();
        drift(scene, member, ppm, ms);
    }

    fn outline(&self, outline: &mut Outline) {
        outline.drift_ppm = outline.drift_ppm.max(self.ppm.unsigned_abs());
    }
}

/// All clocks drift, alternately fast and slow, so that leases run at another rate under each new leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LeaseDrift {
    pub ppm: u64,
    pub ms: u64,
}

impl Inject for LeaseDrift {
    const CLASS: FaultClass = FaultClass::LeaseDrift;

    fn describe(&self) -> Text {
        let Self { ppm, .. } = *self;
        format!("all clocks drift by {} %, fast or slow", ppm / 10_000).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ppm, ms } = *self;
        for member in 0..scene.members.len() {
            let sign = if member.is_multiple_of(2) { 1 } else { -1 };
            drift(scene, member, sign * ppm.cast_signed(), ms);
        }
    }

    fn outline(&self, outline: &mut Outline) {
        outline.drift_ppm = outline.drift_ppm.max(self.ppm);
    }
}

fn drift(scene: &mut Scene, member: usize, ppm: i64, ms: u64) {
    scene.act(Action::Drift { member, ppm });
    scene.end_after(ms, move |scene| scene.act(Action::Drift { member, ppm: 0 }));
}

/// The wall clock is wrong by `wall_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockOffset {
    pub member: usize,
    pub wall_ms: i64,
}

impl Inject for ClockOffset {
    const CLASS: FaultClass = FaultClass::ClockOffset;

    fn describe(&self) -> Text {
        let Self { member, wall_ms } = *self;
        about!([member], "the wall clock of {member} is wrong by {wall_ms:+} ms")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, wall_ms } = *self;
        scene.script::<WrongClocks>().0.insert(member, Self::CLASS);
        scene.change(member, move |host| host.clock.step_wall(wall_ms));
    }
}

/// The wall clock jumps by `wall_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockStep {
    pub member: usize,
    pub wall_ms: i64,
}

impl Inject for ClockStep {
    const CLASS: FaultClass = FaultClass::ClockStep;

    fn describe(&self) -> Text {
        let Self { member, wall_ms } = *self;
        about!([member], "the wall clock of {member} jumps by {wall_ms:+} ms")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, wall_ms } = *self;
        scene.script::<WrongClocks>().0.insert(member, Self::CLASS);
        scene.change(member, move |host| host.clock.step_wall(wall_ms));
    }
}

/// The wall clock jumps ahead and back, again and again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClockStrobe {
    pub member: usize,
    pub wall_ms: i64,
    pub period_ms: u64,
    pub ms: u64,
}

impl Inject for ClockStrobe {
    const CLASS: FaultClass = FaultClass::ClockStrobe;

    fn describe(&self) -> Text {
        let Self { member, wall_ms, .. } = *self;
        about!([member], "the wall clock of {member} keeps jumping by {wall_ms:+} ms and back")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, wall_ms, period_ms, ms } = *self;
        scene.script::<WrongClocks>().0.insert(member, Self::CLASS);
        let now = scene.now;
        scene.change(member, move |host| host.clock.strobe_wall(now, wall_ms, period_ms * MILLISECOND));
        scene.end_after(ms, move |scene| {
            scene.script::<WrongClocks>().0.retain(|of, class| (*of, *class) != (member, Self::CLASS));
            scene.change(member, |host| host.clock.end_strobe());
        });
    }
}

/// The last fault that changed each member's wall clock. This only counts the faults that matter.
#[derive(Default)]
struct WrongClocks(BTreeMap<usize, FaultClass>);

impl Script for WrongClocks {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        let Event::LogEffect(LogEffect::Event(MemberEvent::RoleChanged { role, .. })) = event else { return };
        if let Some(class) = self.0.get(&member) {
            scene.mattered_if(*class, *role == Role::Leader);
        }
        scene.mattered_if(ClockDrift::CLASS, scene.members[member].clock.drift_ppm() != 0);
    }
}
