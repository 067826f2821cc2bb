//! Disks that are slow, full or fail, and bits that flip on them.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::Schedule;
use crate::member::event::Event;
use crate::member::host::Member;
use crate::member::store::JournalRot as Rot;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Syncs take up to `sync_ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowDisk {
    pub member: usize,
    pub sync_ms: u64,
    pub ms: u64,
}

impl Inject for SlowDisk {
    const CLASS: FaultClass = FaultClass::SlowDisk;

    fn describe(&self) -> Text {
        let Self { member, sync_ms, .. } = *self;
        about!([member], "syncs of {member} take up to {sync_ms} ms")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, sync_ms, ms } = *self;
        let item = scene.item;
        scene.change(member, move |host| host.faults.slow.push((item, sync_ms * MILLISECOND)));
        scene.end_after(ms, move |scene| {
            scene.change(member, move |host| host.faults.slow.retain(|slow| slow.0 != item))
        });
    }
}

/// The next sync fails and may lose what it should have synced. The process stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FsyncError {
    pub member: usize,
    pub down_ms: u64,
}

impl Inject for FsyncError {
    const CLASS: FaultClass = FaultClass::FsyncError;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "the next sync of {member} will fail, and may lose its data")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms } = *self;
        scene.change(member, move |host| host.faults.fail_next_sync = Some(down_ms * MILLISECOND));
    }
}

/// Writes fail until there is space again. The process stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskFull {
    pub member: usize,
    pub ms: u64,
}

impl Inject for DiskFull {
    const CLASS: FaultClass = FaultClass::DiskFull;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "the disk of {member} is full")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, ms } = *self;
        scene.change(member, move |host| host.faults.full += 1);
        scene.end_after(ms, move |scene| scene.change(member, move |host| host.faults.full -= 1));
    }
}

/// The process dies, and a bit of its synced log flips.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BitRot {
    pub member: usize,
    pub down_ms: u64,
}

impl Inject for BitRot {
    const CLASS: FaultClass = FaultClass::BitRot;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is killed, and a bit flips in its synced log")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms } = *self;
        scene.kill(member, down_ms * MILLISECOND);
        scene.change(member, rot_log);
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

/// A bit of the synced log flips while the process runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LogRot {
    pub member: usize,
}

impl Inject for LogRot {
    const CLASS: FaultClass = FaultClass::LogRot;

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "a bit flips in the synced log of {member}")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member } = *self;
        scene.change(member, rot_log);
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

fn rot_log(host: &mut Member) {
    host.disk.rot(host.disk_rng.stream(), host.proven);
}

/// One read of the state store fails, after `reads` successful ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadError {
    pub member: usize,
    pub reads: u64,
}

impl Inject for ReadError {
    const CLASS: FaultClass = FaultClass::ReadError;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "a read of the state store of {member} will fail")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, reads } = *self;
        scene.change(member, move |host| {
            host.store.fail_read(reads + 1);
            host.faults.read_errors += 1;
        });
    }
}

/// One read of the state store fails that applying the next entries needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ApplyReadError {
    pub member: usize,
}

impl Inject for ApplyReadError {
    const CLASS: FaultClass = FaultClass::ReadError;

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "a read will fail while {member} applies entries")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member } = *self;
        scene.change(member, |host| host.faults.fail_next_apply = true);
    }
}

/// This many reads of the watch hub fail, at most one in each of its turns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HubReadError {
    pub member: usize,
    pub times: u64,
}

impl Inject for HubReadError {
    const CLASS: FaultClass = FaultClass::HubReadError;

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(500, |member, rng| Self { member, times: rng.between(3, 30) });
    }

    fn describe(&self) -> Text {
        let Self { member, times } = *self;
        about!([member], "{times} reads of the watch hub of {member} will fail")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, times } = *self;
        scene.change(member, move |host| host.faults.hub_read_errors = times);
    }
}

/// A row of the state store is damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowRot {
    pub member: usize,
}

impl Inject for RowRot {
    const CLASS: FaultClass = FaultClass::RowRot;

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "a row in the state store of {member} is damaged")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member } = *self;
        scene.change(member, |host| drop(host.store.rot_row(&mut host.store_rng)));
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

/// The process dies, and a byte in the journal of its state store is damaged, synced or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JournalRot {
    pub member: usize,
    pub down_ms: u64,
}

impl Inject for JournalRot {
    const CLASS: FaultClass = FaultClass::JournalRot;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is killed, and the journal of its state store is damaged")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms } = *self;
        scene.strike(member, Self::CLASS, |host| host.store.rot_journal(&mut host.store_rng) != Rot::Nothing);
        scene.kill(member, down_ms * MILLISECOND);
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

/// The process dies, and its state store falls back to the sync before the newest one. `at_release`: not
/// at once, but directly after the next removal of a segment from its log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoseSync {
    pub member: usize,
    pub down_ms: u64,
    pub at_release: bool,
}

impl Inject for LoseSync {
    const CLASS: FaultClass = FaultClass::LoseSync;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} will be killed, and its state store will lose its newest sync")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms, at_release } = *self;
        if at_release {
            scene.script::<LostSyncs>().0.insert(member, down_ms * MILLISECOND);
        } else {
            lose_newest_sync(scene, member, down_ms * MILLISECOND);
        }
    }
}

/// The members that will lose a sync at their next release of a segment, with their downtimes.
#[derive(Default)]
struct LostSyncs(BTreeMap<usize, Nanos>);

impl Script for LostSyncs {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        if matches!(event, Event::Durable(write) if write.carries.release)
            && let Some(down) = self.0.remove(&member)
        {
            lose_newest_sync(scene, member, down);
        }
    }

    fn on_healed(&mut self) {
        self.0.clear();
    }
}

fn lose_newest_sync(scene: &mut Scene, member: usize, down: Nanos) {
    let host = &scene.world.members[member];
    // The earlier state could lack the mark of a diverged or lost state.
    let is_marked = scene.members.damage.any || host.state_lost || host.unreadable;
    scene.kill(member, down);
    if host.process.is_some() && !is_marked {
        scene.strike(member, LoseSync::CLASS, |host| host.store.lose_newest_sync());
    }
}

/// The process dies, its disk is replaced by an empty one, and it restarts under its old id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Wipe {
    pub member: usize,
    pub down_ms: u64,
}

impl Inject for Wipe {
    const CLASS: FaultClass = FaultClass::Wipe;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is killed and restarts with an empty disk")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms } = *self;
        scene.kill(member, down_ms * MILLISECOND);
        scene.act(Action::Wipe(member));
    }

    fn condemns(&self) -> Option<usize> {
        Some(self.member)
    }
}

/// From now on, the disk of the member is near its reserve. This deserves a warning, and nothing else.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LowDisk {
    pub member: usize,
}

impl Inject for LowDisk {
    const CLASS: FaultClass = FaultClass::new("LowDisk", "the member was running");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(300, |member, _| Self { member });
    }

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "the disk of {member} gets near its reserve")
    }

    fn begin(&self, scene: &mut Scene) {
        scene.mattered_if(Self::CLASS, scene.members[self.member].process.is_some());
        scene.change(self.member, |host| host.has_low_disk = true);
    }
}

/// The process dies, and for `ms` after its restart some of its files cannot be opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shortage {
    pub member: usize,
    pub down_ms: u64,
    pub ms: u64,
}

impl Inject for Shortage {
    const CLASS: FaultClass = FaultClass::Shortage;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is killed, and then cannot open some files")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms, ms } = *self;
        scene.kill(member, down_ms * MILLISECOND);
        scene.change(member, move |host| host.faults.short += 1);
        scene.end_after(down_ms + ms, move |scene| scene.change(member, move |host| host.faults.short -= 1));
    }
}
