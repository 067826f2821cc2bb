//! Requests that are rare in the workload.

use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use serde::{Deserialize, Serialize};

/// Clients compact to the newest revision while others read and watch around it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compaction {
    pub times: u64,
}

impl Inject for Compaction {
    const CLASS: FaultClass = FaultClass::Compaction;

    fn describe(&self) -> Text {
        "clients compact to the newest revision".into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { times } = *self;
        scene.act(Action::Compact { times });
    }
}

/// An operator browses the member and restores a backup of it, see [`crate::checks::inspection`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Inspect {
    pub member: usize,
}

impl Inject for Inspect {
    const CLASS: FaultClass = FaultClass::Inspect;

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(1_000, |member, _| Self { member });
    }

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "an operator browses {member} and restores a backup of it")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member } = *self;
        scene.act(Action::Inspect(member));
    }
}
