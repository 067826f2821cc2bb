//! Processes that die, stand still or run slowly.

use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::scene::Scene;
use crate::member::host::Member;
use crate::recording::words::names;
use crate::setting::outline::Outline;
use serde::{Deserialize, Serialize};

/// The process dies. Its disk keeps everything that was synced, and some of the other writes, in any
/// order and possibly torn. `at_write`: not at once, but in the middle of the next write to its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Kill {
    pub member: usize,
    pub down_ms: u64,
    pub at_write: bool,
}

impl Inject for Kill {
    const CLASS: FaultClass = FaultClass::Kill;

    fn describe(&self) -> Text {
        let Self { member, at_write, .. } = *self;
        if at_write {
            about!([member], "{member} will be killed during its next write")
        } else {
            about!([member], "{member} is killed")
        }
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms, at_write } = *self;
        if !at_write {
            scene.mattered_if(Self::CLASS, scene.members.is_busy(member));
            scene.kill(member, down_ms * MILLISECOND);
        } else if scene.members[member].process.is_some() {
            scene.change(member, move |host| host.faults.kill_at_write = Some(down_ms * MILLISECOND));
        }
    }
}

/// All processes die at the same moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KillAll {
    pub down_ms: u64,
}

impl Inject for KillAll {
    const CLASS: FaultClass = FaultClass::KillAll;

    fn describe(&self) -> Text {
        "all members are killed".into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { down_ms } = *self;
        let mut processes = scene.members.iter().flat_map(|host| &host.process);
        scene.mattered_if(Self::CLASS, processes.any(|process| !process.pending.is_empty()));
        for member in 0..scene.members.len() {
            let down = down_ms * MILLISECOND + scene.rng.below(200 * MILLISECOND);
            scene.kill(member, down);
        }
    }
}

/// The members in `side` (one bit each) die one after another within `within_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KillTogether {
    pub side: u64,
    pub within_ms: u64,
    pub down_ms: u64,
}

impl Inject for KillTogether {
    const CLASS: FaultClass = FaultClass::KillTogether;

    fn describe(&self) -> Text {
        let Self { side, .. } = *self;
        format!("{} are killed together", names(members_in(side))).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { side, within_ms, down_ms } = *self;
        let struck: Vec<usize> = members_in(side).filter(|member| *member < scene.members.len()).collect();
        let writes = |host: &&Member| host.process.as_ref().is_some_and(|process| !process.writes.is_empty());
        scene.mattered_if(
            Self::CLASS,
            struck.iter().map(|member| &scene.members[*member]).filter(writes).count() > 1,
        );
        for member in struck {
            let delay = scene.rng.below(within_ms * MILLISECOND);
            scene.kill_after(member, delay, down_ms * MILLISECOND);
        }
    }
}

/// The process stops while its clocks continue (SIGSTOP).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pause {
    pub member: usize,
    pub ms: u64,
}

impl Inject for Pause {
    const CLASS: FaultClass = FaultClass::Pause;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is paused")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, ms } = *self;
        scene.mattered_if(Self::CLASS, scene.members[member].leads());
        scene.change(member, move |host| host.paused += 1);
        scene.end_after(ms, move |scene| scene.change(member, move |host| host.paused -= 1));
    }
}

/// Every turn of the process takes `turn_us` longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowCpu {
    pub member: usize,
    pub turn_us: u64,
    pub ms: u64,
}

impl Inject for SlowCpu {
    const CLASS: FaultClass = FaultClass::SlowCpu;

    fn describe(&self) -> Text {
        let Self { member, turn_us, .. } = *self;
        about!([member], "each turn of {member} takes {turn_us} µs longer")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, turn_us, ms } = *self;
        let item = scene.item;
        scene.change(member, move |host| host.faults.turn_delays.push((item, turn_us * 1_000)));
        scene.end_after(ms, move |scene| {
            scene.change(member, move |host| host.faults.turn_delays.retain(|delay| delay.0 != item))
        });
    }
}

/// Up to `gap_us` pass between the effects of each flush of the log half. Sometimes the process dies in
/// such a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stutter {
    pub member: usize,
    pub gap_us: u64,
    pub ms: u64,
}

impl Inject for Stutter {
    const CLASS: FaultClass = FaultClass::Stutter;

    fn describe(&self) -> Text {
        let Self { member, gap_us, .. } = *self;
        about!([member], "up to {gap_us} µs pass between two effects of {member}")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, gap_us, ms } = *self;
        scene.change(member, move |host| host.faults.stutter = Some(gap_us * 1_000));
        scene.end_after(ms, move |scene| scene.change(member, move |host| host.faults.stutter = None));
    }
}

/// Windows, batches, segments and slices are tiny in this run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Tiny {}

impl Inject for Tiny {
    const CLASS: FaultClass = FaultClass::Tiny;

    fn describe(&self) -> Text {
        "windows, batches and segments are tiny in this run".into()
    }

    fn begin(&self, _: &mut Scene) {}

    fn outline(&self, outline: &mut Outline) {
        outline.tiny = true;
    }
}

/// The members whose bits are set.
pub(super) fn members_in(side: u64) -> impl Iterator<Item = usize> {
    (0..64).filter(move |member| side >> member & 1 == 1)
}
