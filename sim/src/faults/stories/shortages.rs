//! A cluster whose memory, disks or quota fill, twice in a row. Each time, the operator follows the advice.
//!
//! The machines are equal, or one is smaller. A member may be down meanwhile, and another program may fill its disk
//! while it receives a snapshot. No member may ever exceed its machine, see [`crate::checks::capacity`].

use super::accidents::PRODUCTION;
use super::stage::{Checked, Cluster, Stage};
use super::writers::{LEASE, Load, Writers, delete_all};
use crate::engine::checker::Checker;
use crate::engine::text::about;
use crate::faults::scene::Scene;
use crate::member::hardware::Hardware;
use crate::member::host::Process;
use crate::recording::words;
use crate::setting::outline::SCALE;
use quorate_core::command::{AlarmChange, AlarmKind, Command, Compact, LeaseGrant, LeaseRevoke};
use quorate_core::consensus::ShortageKind;

const ROUNDS: usize = 2;
/// Enough to fill the largest machines with the shortest keys.
const FILLING_TICKS: u64 = 10_000;
/// The puts in a row that each member must accept after the advice.
const PROBES: u64 = 10;
/// Another program leaves this much of a disk: too little for a snapshot, but enough for a segment of the WAL.
const LEFT_BYTES: u64 = 30 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scarce {
    Memory,
    Disk,
    Quota,
}

struct Story<'a> {
    stage: &'a Stage,
    all: Vec<usize>,
    scarce: Scarce,
    smaller: Option<usize>,
}

pub(super) async fn tell(stage: &Stage) -> Checked {
    let names = stage.pick(&["a", "abc", "abc", "abc", "abc", "abc"]).await;
    let all = stage.plan(0, Cluster { names, ..PRODUCTION }).await;
    let (scarce, smaller) = stage.with(|scene| draw_hardware(scene, names.len())).await;
    let story = Story { stage, all, scarce, smaller };
    let told = story.tell().await;
    stage.with(note_states).await;
    told
}

/// Returns what the first `count` hosts lack, and the one that is smaller than the others.
fn draw_hardware(scene: &mut Scene, count: usize) -> (Scarce, Option<usize>) {
    let mut writers = scene.script::<Writers>();
    let rng = &mut *scene.rng;
    let scarce = *rng.pick(&[Scarce::Memory, Scarce::Memory, Scarce::Disk, Scarce::Disk, Scarce::Quota]);
    let smaller =
        (count > 1 && scarce != Scarce::Quota && rng.permille(400)).then(|| rng.below(count as u64) as usize);
    let small_index_bytes = rng.between(128, 256) * SCALE;
    let small_disk_bytes = rng.between(400, 700) * SCALE;
    let quota_bytes = (scarce == Scarce::Quota).then(|| rng.between(20, 40) * SCALE);
    let (key_bytes, value_bytes) =
        if scarce == Scarce::Disk { (8, rng.between(1_000, 2_000)) } else { (rng.between(200, 600), 0) };
    (writers.key_bytes, writers.value_bytes) = (key_bytes as usize, value_bytes as usize);
    for at in 0..count {
        let factor = |of| match smaller {
            _ if of != scarce => 100,
            Some(smaller) if smaller != at => 3,
            _ => 1,
        };
        let hardware = Hardware {
            index_bytes: small_index_bytes * factor(Scarce::Memory),
            disk_bytes: small_disk_bytes * factor(Scarce::Disk),
            foreign_bytes: 0,
            quota_bytes,
        };
        scene.log(|| about!([at], "{at} has {hardware}"));
        scene.change(at, move |host| (host.flags.auto_join, host.hardware) = (false, Some(hardware)));
    }
    (scarce, smaller)
}

impl Story<'_> {
    async fn tell(&self) -> Checked {
        self.stage.start(&self.all).await;
        self.probe("after the start").await?;
        for _ in 0..ROUNDS {
            self.round().await?;
        }
        Ok(())
    }

    async fn round(&self) -> Checked {
        let (stage, scarce) = (self.stage, self.scarce);
        self.order(Command::LeaseGrant(LeaseGrant { lease: LEASE, ttl_s: 100_000 })).await?;
        let special = stage.with(move |scene| match scarce {
            Scarce::Disk => Load::Rewrites(scene.rng.between(5, 45)),
            Scarce::Memory | Scarce::Quota => Load::Churn(scene.rng.between(3, 20)),
        });
        let load = stage.pick(&[Load::Growth, special.await]).await;
        let mut down = Some(stage.pick(&self.all).await);
        if self.all.len() == 1 || !stage.chance(600).await {
            down = None;
        }
        self.load(load).await;
        let ticks = stage.with(|scene| scene.rng.below(150)).await;
        // The member goes down after these ticks, but before a machine gets low.
        let is_low =
            |scene: &Scene| scene.script::<Writers>().is_full || processes(scene).any(|(_, own)| is_low(own));
        let _ = stage.within(ticks, "", is_low).await;
        stage.stop(down.as_slice()).await;
        let is_full = |scene: &Scene| scene.script::<Writers>().is_full;
        stage.within(FILLING_TICKS, "a write fails for lack of space", is_full).await?;
        stage.pass_below(20).await;
        self.rest().await?;
        stage.with(note_states).await;
        let returns_early = stage.chance(600).await;
        if let Some(at) = down.take_if(|_| returns_early) {
            self.bring_back(at, load).await?;
        }
        self.follow_advice(load).await?;
        if let Some(at) = down {
            self.probe("after the advice, while a member is down").await?;
            stage.start(&[at]).await;
        }
        self.probe("after the advice").await
    }

    async fn load(&self, load: Load) {
        let begin = move |scene: &mut Scene| {
            scene.log(|| format!("the clients send {load}"));
            scene.script::<Writers>().begin(load);
        };
        self.stage.with(begin).await;
    }

    /// Starts a member while the cluster is full. On equal machines, the alarm has come early enough for it to return,
    /// unless one txn has written a large part of a disk.
    async fn bring_back(&self, at: usize, load: Load) -> Checked {
        self.stage.start(&[at]).await;
        // The rows of the index do not shrink with the machines. With long keys, one exceeds the rest of a disk.
        if self.scarce == Scarce::Disk && self.stage.chance(400).await {
            self.disturb_transfer(at).await;
        } else if self.smaller == Some(at) || matches!(load, Load::Rewrites(_)) {
            self.stage.pass(300).await;
        } else {
            self.catch_up(at).await?;
        }
        Ok(())
    }

    async fn catch_up(&self, at: usize) -> Checked {
        let goal = self.stage.with(|scene| processes(scene).map(|(_, own)| own.view.applied()).max()).await;
        let has_returned =
            move |scene: &Scene| scene.members[at].process.as_ref().map(|own| own.view.applied()) >= goal;
        self.stage.until(about!([at], "{at} catches up"), has_returned).await
    }

    async fn disturb_transfer(&self, at: usize) {
        let receives =
            move |scene: &Scene| scene.members[at].receiving.as_ref().is_some_and(|(_, of)| !of.is_empty());
        if self.stage.within(100, "", receives).await.is_ok() {
            let free_bytes =
                self.stage.look(at, |host| host.space().map_or(0, |space| space.free_bytes)).await;
            self.set_foreign(at, free_bytes.saturating_sub(LEFT_BYTES)).await;
            self.stage.pass(100).await;
            self.set_foreign(at, 0).await;
        }
    }

    async fn set_foreign(&self, at: usize, bytes: u64) {
        let set = move |scene: &mut Scene| {
            scene.log(|| about!([at], "{at} shares its disk with {bytes} bytes of another program"));
            scene.change(at, move |host| host.hardware.iter_mut().for_each(|own| own.foreign_bytes = bytes));
        };
        self.stage.with(set).await;
    }

    /// The steps of the guide: delete keys, compact at the newest revision, and disarm the alarm.
    async fn follow_advice(&self, load: Load) -> Checked {
        // The remaining fifth of the keys would not fit on a smaller machine.
        let revokes = load == Load::Growth && self.smaller.is_none() && self.stage.chance(500).await;
        self.order(if revokes { Command::LeaseRevoke(LeaseRevoke { lease: LEASE }) } else { delete_all() })
            .await?;
        let at = self.healthiest().await;
        let view = self.stage.with(move |scene| scene.members.process(at).view.clone()).await;
        self.order(Command::Compact(Compact { revision: view.revision(), physical: false })).await?;
        self.stage.pass(10).await;
        for &alarm in view.alarms().iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace) {
            self.order(Command::Alarm(AlarmChange { alarm, active: false })).await?;
        }
        Ok(())
    }

    async fn order(&self, command: Command) -> Checked {
        self.stage.order(self.healthiest().await, command).await
    }

    /// Each running member must accept puts.
    async fn probe(&self, when: &str) -> Checked {
        let all = self.all.clone();
        let running = self
            .stage
            .with(|scene| Vec::from_iter(all.into_iter().filter(|at| !scene.members[*at].lost)))
            .await;
        // As in etcd, a member that still has the state from before the compaction raises its own alarm.
        if self.scarce == Scarce::Quota {
            for &at in &running {
                self.catch_up(at).await?;
            }
            self.stage.pass(10).await;
        }
        self.load(Load::Probes).await;
        self.stage.trouble(&running).await;
        for &at in &running {
            let serves = move |scene: &Scene| scene.script::<Writers>().successes.get(&at) >= Some(&PROBES);
            let served = self.stage.until(about!([at], "{at} accepts puts {when}"), serves).await;
            served.map_err(|(_, text)| (Checker::Advice, text))?;
        }
        self.rest().await
    }

    async fn rest(&self) -> Checked {
        self.load(Load::None).await;
        self.stage.until("each request has its reply", |scene| scene.script::<Writers>().is_idle()).await?;
        self.stage.pass(10).await;
        Ok(())
    }

    /// The running member with the newest state. Among equals, not the smaller one.
    async fn healthiest(&self) -> usize {
        let smaller = self.smaller;
        let rank = move |(at, own): &(usize, &Process)| (own.view.applied(), smaller != Some(*at));
        self.stage.with(move |scene| processes(scene).max_by_key(rank).expect("a majority runs").0).await
    }
}

fn processes<'a>(scene: &Scene<'a>) -> impl Iterator<Item = (usize, &'a Process)> {
    scene.world.members.iter().enumerate().filter_map(|(at, host)| Some((at, host.process.as_deref()?)))
}

fn is_low(process: &Process) -> bool {
    process.log.status().shortage.is_some_and(|of| of.kind >= ShortageKind::BelowReserve)
}

fn note_states(scene: &mut Scene) {
    for (at, process) in processes(scene) {
        let (status, view) = (process.log.status(), &process.view);
        scene.log(|| {
            about!(
                [at],
                "{at} has applied {} at revision {}, uses {} bytes of memory, and has {} bytes free; shortage: {}; alarms: {}",
                status.applied,
                view.revision(),
                view.state_size().memory_bytes,
                words::or_none(scene.members[at].space().map(|space| space.free_bytes)),
                words::or_none(status.shortage.map(|shortage| shortage.kind)),
                view.alarms().len()
            )
        });
    }
}
