//! The power fails at each step of a start: first at its first step, in the next start at the second, and so on.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::{Schedule, ScheduledFault};
use crate::member::event::{Event, StartStep};
use crate::recording::words;
use quorate_core::cluster::start::Task;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The longest time without power.
const DOWN_MAX: Nanos = 60 * MILLISECOND;
/// One seed in this many has the fault while the cluster is founded.
const FOUNDING_SEEDS: u64 = 8;

/// The member is killed. For `ms`, the power fails during each start of any member, until one start has passed all steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CutStarts {
    pub member: usize,
    pub ms: u64,
}

impl Inject for CutStarts {
    const CLASS: FaultClass = FaultClass::new("CutStarts", "the power failed at each step of a start");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(400, |member, rng| Self { member, ms: rng.between(1_000, 12_000) });
        if schedule.seed % FOUNDING_SEEDS == 1 {
            schedule.faults.push(ScheduledFault { at_ms: 0, fault: Self { member: 0, ms: 6_000 }.into() });
        }
    }

    fn describe(&self) -> Text {
        let member = self.member;
        about!([member], "{member} is killed, and the power fails at each step of all starts")
    }

    fn begin(&self, scene: &mut Scene) {
        scene.script::<Cuts>().begin(scene.now + self.ms * MILLISECOND, 0);
        scene.kill(self.member, DOWN_MAX);
    }
}

#[derive(Default)]
pub(super) struct Cuts {
    until: Nanos,
    /// The power never fails at this many first steps.
    spared: u64,
    starts: BTreeMap<usize, Progress>,
}

#[derive(Default)]
struct Progress {
    /// The process whose steps are counted, and their number.
    incarnation: u64,
    steps: u64,
    /// The power has failed at this many steps.
    cuts: u64,
}

impl Cuts {
    pub fn begin(&mut self, until: Nanos, spared: u64) {
        *self = Self { until, spared, starts: BTreeMap::new() };
    }
}

impl Script for Cuts {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        let &Event::Starting(step) = event else { return };
        if scene.now >= self.until {
            return;
        }
        let (own, incarnation) = (self.starts.entry(member).or_default(), scene.members[member].incarnation);
        own.steps = if own.incarnation == incarnation { own.steps + 1 } else { 1 };
        own.incarnation = incarnation;
        if own.steps > self.spared + own.cuts {
            own.cuts += 1;
            scene.log(|| about!([member], "the power of {member} fails before it {}", describe(step)));
            let down = scene.rng.long_tail(MILLISECOND, DOWN_MAX);
            scene.act(Action::CutPower { member, down });
        } else if matches!(step, StartStep::Readiness(Task::Serve)) {
            scene.mattered_if(CutStarts::CLASS, true);
            own.cuts = 0;
        }
    }

    fn on_healed(&mut self) {
        self.until = 0;
    }
}

fn describe(step: StartStep) -> String {
    match step {
        StartStep::Decision(step) => format!("takes the step {}", words::variant(step)),
        StartStep::Files(next) => next.into(),
        StartStep::Readiness(task) => format!("does the task {}", words::variant(task)),
    }
}
