//! An operator stops a member in order, as with SIGTERM.

use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use quorate_core::member::Body;
use serde::{Deserialize, Serialize};

/// The member hands over its leadership and ends its streams. Its process ends after `ms`, and starts again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shutdown {
    pub member: usize,
    pub ms: u64,
}

impl Inject for Shutdown {
    const CLASS: FaultClass = FaultClass::new("Shutdown", "the member was running");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(400, |member, rng| Self { member, ms: rng.between(1, 2_500) });
    }

    fn describe(&self) -> Text {
        let member = self.member;
        about!([member], "{member} is stopped in order")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, ms } = *self;
        let host = &scene.members[member];
        if host.process.is_some() && host.paused == 0 {
            scene.mattered_if(Self::CLASS, true);
            scene.submit(member, Body::HandOver);
            scene.act(Action::StopServing(member));
            scene.kill_after(member, ms * MILLISECOND, SECOND / 2);
        }
    }
}
