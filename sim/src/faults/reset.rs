//! A firewall resets the connections of a member, so the others believe for a moment that it has died.

use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reset {
    pub member: usize,
}

impl Inject for Reset {
    const CLASS: FaultClass = FaultClass::new("Reset", "the member was the leader");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(500, |member, _| Self { member });
    }

    fn describe(&self) -> Text {
        let member = self.member;
        about!([member], "the connections of {member} are reset")
    }

    fn begin(&self, scene: &mut Scene) {
        scene.mattered_if(Self::CLASS, scene.members[self.member].leads());
        scene.act(Action::CloseConnections(self.member));
    }
}
