//! Faults that an operator needs several steps for, and that may leave several clusters: recycled addresses, late
//! volumes, old disks, restores, and machines that fill up.
//!
//! The checks of the first world of a run assume one log for all members. So the stories of a run get a world of their
//! own, with the same hosts, disks and network, and with checks that follow only the keys of clients. Its
//! clients send puts directly to the log half.
//!
//! | check | fails if |
//! |---|---|
//! | `Lineage` | a member has a key that a client of another cluster has written |
//! | `LastCopy` | a join, a repair, a restore or the pruning of a backup gives up a key that the continuing cluster lacks |
//! | `WentBack` | a cluster accepts writes ten election timeouts after another cluster could prove newer data, or at all if its backup can |
//!
//! Some guards of the start hold only while a peer answers. So a story decides when other faults strike: the power
//! fails while it starts members, and a process, a disk or a link fails before it waits for service.

mod accidents;
mod first_steps;
mod rollbacks;
mod shortages;
mod stage;
mod writers;

use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::Text;
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::Scene;
use crate::faults::schedule::{Schedule, ScheduledFault};
use crate::member::event::Event;
use crate::setting::machines::Machines;
use crate::setting::outline::Stories;
use serde::{Deserialize, Serialize};
use stage::{Checked, Stage};

const STORIES_MAX: u64 = 3;
/// In how many of a thousand runs production begins with one member, and a further world has small machines.
const GROWING_PERMILLE: u64 = 300;
const SMALL_MACHINES_PERMILLE: u64 = 500;
/// Another program can fill a disk between two measurements. So the links of small machines, too, must be too slow to
/// carry the remaining space in that time.
const SMALL_ROUND_TRIP_US: u64 = 40_000;
/// Three hosts for production, and three for the other clusters of a story.
const HOSTS: usize = 6;
/// Seeds of the worlds of stories differ from all others in these bits.
const STORY_WORLD: u64 = 3 << 40;

/// Each story ends with the repair that the errors advise, so the next one meets a healthy cluster "production".
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Story {
    /// Counts only as the first story.
    #[display("production grows from one member")]
    GrowFromOne,
    #[display("a member loses its disk")]
    LostDisk,
    #[display("a member that lists only itself loses its disk")]
    OutdatedList,
    #[display("a new cluster gets the address of a dead member")]
    RecycledAddress,
    #[display("all members start before their volumes are mounted")]
    LateVolumes,
    #[display("a member returns to an old copy of its disk")]
    OldCopy,
    #[display("a second machine starts on a copy of a member's disk")]
    Clone,
    #[display("all members return to old copies of their disks")]
    OldDisks,
    #[display("two members return to old copies of their disks")]
    OldMajority,
    #[display("a member continues alone, although it may be behind")]
    Recovery,
    #[display("a machine tries a restore with the backup flags of production")]
    Drill,
    #[display("all disks are lost, and return after a restore")]
    Restore,
    #[display("two members without --auto-join start on empty disks")]
    TwoEmptyDisks,
    #[display("a stale member starts with --force-new-cluster")]
    ForcedBesideMajority,
    #[display("a single member starts before the volume of its log is mounted")]
    LateLogVolume,
    #[display("one snapshot is restored twice")]
    OneFileTwice,
    #[display("one machine returns to a snapshot")]
    RollbackOfOne,
    #[display("two machines return to snapshots")]
    RollbackOfMajority,
    #[display("all machines return to snapshots")]
    RollbackOfAll,
    /// Has a world of its own, because the disks of all its members are small.
    #[display("the memory, the disks or the quota of a cluster fill twice")]
    SmallMachines,
}

impl Story {
    const ACCIDENTS: [Self; 18] = [
        Self::LostDisk,
        Self::OutdatedList,
        Self::RecycledAddress,
        Self::LateVolumes,
        Self::OldCopy,
        Self::Clone,
        Self::OldDisks,
        Self::OldMajority,
        Self::Recovery,
        Self::Drill,
        Self::Restore,
        Self::TwoEmptyDisks,
        Self::ForcedBesideMajority,
        Self::LateLogVolume,
        Self::OneFileTwice,
        Self::RollbackOfOne,
        Self::RollbackOfMajority,
        Self::RollbackOfAll,
    ];

    const fn world(self) -> Stories {
        if matches!(self, Self::SmallMachines) { Stories::SmallMachines } else { Stories::Accidents }
    }

    async fn tell(self, stage: &Stage) -> Checked {
        match self {
            Self::GrowFromOne => Ok(()),
            Self::LostDisk => accidents::lost_disk(stage).await,
            Self::OutdatedList => accidents::outdated_list(stage).await,
            Self::RecycledAddress => accidents::recycled_address(stage).await,
            Self::LateVolumes => accidents::late_volumes(stage).await,
            Self::OldCopy => accidents::old_copy(stage).await,
            Self::Clone => accidents::clone(stage).await,
            Self::OldDisks => accidents::old_disks(stage).await,
            Self::OldMajority => accidents::old_majority(stage).await,
            Self::Recovery => accidents::recovery(stage).await,
            Self::Drill => accidents::drill(stage).await,
            Self::Restore => accidents::restore(stage).await,
            Self::TwoEmptyDisks => first_steps::two_empty_disks(stage).await,
            Self::ForcedBesideMajority => first_steps::forced_beside_majority(stage).await,
            Self::LateLogVolume => first_steps::late_log_volume(stage).await,
            Self::OneFileTwice => first_steps::one_file_twice(stage).await,
            Self::RollbackOfOne => rollbacks::of_one(stage).await,
            Self::RollbackOfMajority => rollbacks::of_majority(stage).await,
            Self::RollbackOfAll => rollbacks::of_all(stage).await,
            Self::SmallMachines => shortages::tell(stage).await,
        }
    }
}

impl Inject for Story {
    const CLASS: FaultClass = FaultClass::new("Story", "the story was told to its end");

    fn describe(&self) -> Text {
        format!("a story: {self}").into()
    }

    fn prepare(&self, scene: &mut Scene) {
        scene.script::<Playbill>().0.push(*self);
    }

    /// The first story takes all others with it, because each must wait for the end of the one before.
    fn begin(&self, scene: &mut Scene) {
        let stories = std::mem::take(&mut scene.script::<Playbill>().0);
        if !stories.is_empty() {
            writers::begin(scene);
            Stage::play(scene, async move |stage| tell_all(&stage, stories).await);
        }
    }
}

/// The stories of this world, until the first begins.
#[derive(Default)]
struct Playbill(Vec<Story>);

impl Script for Playbill {
    fn on_event(&mut self, _: &mut Scene, _: usize, _: &Event) {}
}

async fn tell_all(stage: &Stage, stories: Vec<Story>) -> Checked {
    let has_production = stories[0].world() == Stories::Accidents;
    if has_production {
        accidents::found_production(stage, stories[0] == Story::GrowFromOne).await?;
    }
    for story in stories {
        stage.with(move |scene| scene.log(|| format!("the story begins: {story}"))).await;
        let told = async {
            story.tell(stage).await?;
            if has_production { stage.serve(&accidents::ALL).await } else { Ok(()) }
        };
        told.await.map_err(|(checker, text)| (checker, text.after(&format!("when {story}: "))))?;
        stage.with(|scene| scene.mattered_if(Story::CLASS, true)).await;
    }
    Ok(())
}

/// Adds the stories after all other faults.
pub(crate) fn draw(schedule: &mut Schedule) {
    let mut rng = Rng::new(schedule.seed, Purpose::Stories, 0);
    let mut stories = Vec::from_iter(rng.permille(GROWING_PERMILLE).then_some(Story::GrowFromOne));
    stories.extend((0..rng.between(1, STORIES_MAX)).map(|_| *rng.pick(&Story::ACCIDENTS)));
    stories.extend(rng.permille(SMALL_MACHINES_PERMILLE).then_some(Story::SmallMachines));
    let at_ms = schedule.faults.iter().map(|item| item.at_ms).fold(schedule.chaos_end_ms, u64::max);
    schedule.faults.extend(stories.into_iter().map(|story| ScheduledFault { at_ms, fault: story.into() }));
}

impl ScheduledFault {
    /// The kind of world in which the fault acts. `None`: the first world of a run.
    pub(crate) const fn world(&self) -> Option<Stories> {
        if let Fault::Story(story) = self.fault { Some(story.world()) } else { None }
    }
}

impl Schedule {
    /// The same run without its first world.
    pub(crate) fn only_stories(mut self) -> Self {
        self.faults.retain(|item| item.world().is_some());
        Self { seed: self.seed, members: self.members, faults: self.faults, ..Self::default() }
    }

    /// Also holds for a shrunk form of such a run, with a mutant, and for its neighbours.
    pub(crate) fn has_only_stories(&self) -> bool {
        self.chaos_end_ms == 0
            && !self.faults.is_empty()
            && self.faults.iter().all(|item| item.world().is_some())
    }

    /// The schedules of the worlds that follow the first, and the recovery from its lost quorum.
    pub(crate) fn story_worlds(&self) -> impl Iterator<Item = Self> {
        [Stories::Accidents, Stories::SmallMachines].into_iter().filter_map(|kind| {
            let own = self.faults.iter().filter(|item| item.world() == Some(kind));
            let faults = Vec::from_iter(own.map(|item| ScheduledFault { at_ms: 0, fault: item.fault }));
            let (seed, stories) = (self.seed ^ STORY_WORLD, Some(kind));
            let round_trip_us = if kind == Stories::SmallMachines { SMALL_ROUND_TRIP_US } else { 0 };
            let machines = Machines { round_trip_us, ..Machines::default() };
            let schedule =
                Self { seed, members: HOSTS, machines, stories, scripted: true, faults, ..Self::default() };
            (!schedule.faults.is_empty()).then_some(schedule)
        })
    }
}
