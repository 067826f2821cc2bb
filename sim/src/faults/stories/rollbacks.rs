//! Machines return to a snapshot that was taken under load, with or without their memory.
//!
//! A loss is excused only where no design can prevent it: a quorum in which nobody has heard of a write must continue
//! without it, until it meets a witness. And nobody hears of a commit in less than a heartbeat interval.
//!
//! If the other members had three heartbeats to record a write, that write must survive, or the cluster must refuse to
//! serve. With the newest disks, it must serve again.

use super::accidents::{
    ALL, NOTICE_TICKS, check_writers, cut_off_buckets, have_or_refuse, keys_of, outgrow_log, wait_for_backup,
};
use super::stage::{Checked, Stage, TICK};
use super::writers::{Writers, put};
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::faults::scene::{Action, Scene};
use crate::member::host::{Illness, Member};
use crate::member::readiness::proposal;
use crate::member::volume::{Keys, Volume, keys};
use quorate_core::command::{Command, Compact};

/// The time in which all members learn of a commit and record its receipts: three heartbeats, and their syncs.
const WITNESS_TICKS: u64 = 15;
/// More entries than a cluster writes before it notices that a member is silent.
const LONG_PUTS: u64 = 60;
/// The attempts to find a moment at which processes are at rest.
const REST_ATTEMPTS: u64 = 1_000;

/// Snapshots of some machines, and the writes after them.
struct Accident {
    snapshots: Vec<(usize, Volume)>,
    has_memory: bool,
    /// Keys whose commit each member that hears the leader has witnessed.
    keys: Keys,
    /// The disks that the rollback has replaced.
    newest: Vec<(usize, Volume)>,
}

impl Accident {
    /// Restarts each of the hosts, and copies it at a random moment.
    async fn prepare(stage: &Stage, hosts: &[usize]) -> Checked<Self> {
        let (has_memory, is_at_once) = (stage.chance(500).await, stage.chance(500).await);
        stage.stop(hosts).await;
        stage.change(hosts, move |host| host.starts_twins = has_memory).await;
        stage.start(hosts).await;
        stage.serve(&ALL).await?;
        // The restarts have moved the lead away, but only a leader that resumes can keep its term.
        for other in ALL.into_iter().filter(|at| has_memory && !hosts.contains(at)) {
            if stage.look(other, Member::leads).await && stage.chance(700).await {
                stage.stop(&[other]).await;
                stage.serve(hosts).await?;
                stage.start(&[other]).await;
                stage.serve(&ALL).await?;
            }
        }
        let mut snapshots = Vec::new();
        for together in hosts.chunks(if is_at_once { hosts.len() } else { 1 }) {
            stage.pass_below(WITNESS_TICKS).await;
            snapshots.extend(take_snapshots(stage, together, has_memory).await?);
        }
        // A later copy may have applied a key without recording its commit. The earlier ones may overrule that entry.
        let common = snapshots.iter().map(|(_, copy)| copy.keys.clone()).reduce(|all, keys| &all & &keys);
        for (_, copy) in &mut snapshots {
            copy.keys = common.clone().unwrap_or_default();
        }
        Ok(Self { snapshots, has_memory, keys: Keys::new(), newest: Vec::new() })
    }

    /// Lets the first of the hosts apply later writes, and gives the others time to hear of them.
    async fn write_beyond(&mut self, stage: &Stage, puts: u64) -> Checked {
        let at = self.snapshots[0].0;
        stage.with(move |scene| (0..puts).for_each(|_| put(scene, at))).await;
        stage.serve(&[at]).await?;
        self.keys = keys_of(stage, at).await;
        stage.pass(WITNESS_TICKS).await;
        Ok(())
    }

    /// Returns the time of the rollback.
    async fn roll_back(&mut self, stage: &Stage) -> Nanos {
        let hosts = Vec::from_iter(self.snapshots.iter().map(|(at, _)| *at));
        stage.stop(&hosts).await;
        let since = stage.with(|scene| scene.now).await;
        // A replacement would hide what the copy does.
        stage.change(&hosts, |host| host.flags.auto_join = false).await;
        for (at, volume) in self.snapshots.drain(..) {
            self.newest.push((at, stage.mount(at, volume).await));
            if self.has_memory {
                stage.with(move |scene| scene.act(Action::Resume(at))).await;
            } else {
                stage.start(&[at]).await;
            }
        }
        since
    }

    /// With their newest disks, the same members must serve again, after a restart of the `hosts`.
    async fn repair(self, stage: &Stage, hosts: &[usize]) -> Checked {
        stage.stop(hosts).await;
        for (at, volume) in self.newest {
            stage.mount(at, volume).await;
        }
        stage.start(&ALL).await;
        cut_off_buckets(stage, false).await;
        stage.serve(&ALL).await?;
        stage.change(&ALL, |host| host.flags.auto_join = true).await;
        Ok(())
    }
}

/// Copies the hosts at one moment.
async fn take_snapshots(stage: &Stage, hosts: &[usize], has_memory: bool) -> Checked<Vec<(usize, Volume)>> {
    for _ in 0..REST_ATTEMPTS {
        let hosts = hosts.to_vec();
        let copy = move |scene: &mut Scene| {
            let members = &scene.world.members;
            let rests = |at: &usize| members[*at].process.as_ref().is_some_and(|own| own.is_at_rest());
            if has_memory && !hosts.iter().all(rests) {
                return None;
            }
            for &at in &hosts {
                scene.log(|| {
                    about!([at], "{at} is copied{}", if has_memory { " with its memory" } else { "" })
                });
                if has_memory {
                    let now = scene.now;
                    scene.change(at, move |host| host.save_memory(now));
                }
            }
            Some(hosts.into_iter().map(|at| (at, members[at].volume())).collect())
        };
        if let Some(snapshots) = stage.cue(TICK / 7, copy).await {
            return Ok(snapshots);
        }
    }
    Err((Checker::Effort, "the members of an almost idle cluster never rest".into()))
}

/// The hosts in a random order, and no backup that could tell them.
async fn without_backup(stage: &Stage) -> [usize; 3] {
    cut_off_buckets(stage, true).await;
    let mut order = ALL;
    order.rotate_left(stage.pick(&ALL).await);
    order
}

/// Each quorum has a witness, so no write is lost, even if that witness lags and the other one is down.
pub(super) async fn of_one(stage: &Stage) -> Checked {
    let [old, witness, other] = without_backup(stage).await;
    let mut accident = Accident::prepare(stage, &[old]).await?;
    if !stage.look(witness, Member::leads).await && stage.chance(500).await {
        stage.change(&[witness], |host| host.faults.illness = Some(Illness::DeadConnection)).await;
    }
    accident.write_beyond(stage, 0).await?;
    let restarts = stage.chance(500).await;
    if restarts || stage.chance(500).await {
        stage.stop(&[other]).await;
    }
    if restarts {
        stage.stop(&[witness]).await;
    }
    let since = accident.roll_back(stage).await;
    stage.change(&[witness], |host| host.faults.illness = None).await;
    // A leader that has resumed can refill the log of the witness in one append.
    if accident.has_memory && stage.chance(500).await {
        stage.with(move |scene| (0..LONG_PUTS).for_each(|_| put(scene, old))).await;
    }
    if restarts {
        stage.start(&[witness]).await;
    }
    stage.pass(NOTICE_TICKS).await;
    check_writers(stage, &ALL, &accident.keys, since).await?;
    if stage.look(old, |host| host.process.as_ref().is_some_and(|own| own.log.status().fork.is_none())).await
    {
        return Err((Checker::WentBack, about!([old], "{old} runs on an old copy, and nobody notices")));
    }
    // Members that keep running remember the process of the old copy.
    let has_stopped = stage.look(old, |host| host.process.is_none()).await;
    accident.repair(stage, if has_stopped { &ALL[old..=old] } else { &ALL }).await
}

/// The majority may write without the witness. When they meet, it must stop, and the witness must keep its data.
pub(super) async fn of_majority(stage: &Stage) -> Checked {
    let [first, second, witness] = without_backup(stage).await;
    let mut accident = Accident::prepare(stage, &[first, second]).await?;
    let (is_away, outgrows) = (stage.chance(700).await, stage.chance(400).await);
    accident.write_beyond(stage, if outgrows { LONG_PUTS } else { 0 }).await?;
    if is_away {
        stage.stop(&[witness]).await;
    }
    let since = accident.roll_back(stage).await;
    if is_away && !outgrows && stage.chance(500).await {
        // The log regains its length before the leader misses the witness, so only the commands differ.
        stage.with(move |scene| (0..LONG_PUTS).for_each(|_| put(scene, first))).await;
        stage.pass(WITNESS_TICKS / 3).await;
        stage.start(&[witness]).await;
    } else if is_away {
        // Of two snapshots from different moments, the later one may be a witness against the earlier one.
        stage.pass(NOTICE_TICKS).await;
        let writes = move |scene: &mut Scene| {
            [first, second].into_iter().all(|at| scene.script::<Writers>().has_acknowledged(at, since))
        };
        if outgrows && stage.with(writes).await {
            outgrow_log(stage, &[first, second]).await?;
        }
        stage.start(&[witness]).await;
    }
    have_or_refuse(stage, &ALL, &accident.keys).await?;
    let kept = stage.look(witness, |host| host.process.as_ref().map(|own| keys(&own.view))).await;
    if kept.is_none_or(|kept| !accident.keys.is_subset(&kept)) {
        return Err((Checker::LastCopy, about!([witness], "{witness} has given up the newest data")));
    }
    accident.repair(stage, &ALL).await
}

/// Only the backup knows. While it is unreachable, the cluster may pass its revision, and compact it.
pub(super) async fn of_all(stage: &Stage) -> Checked {
    let mut accident = Accident::prepare(stage, &ALL).await?;
    accident.write_beyond(stage, 0).await?;
    wait_for_backup(stage).await?;
    cut_off_buckets(stage, true).await;
    accident.roll_back(stage).await;
    // Without its backup, a starting member waits for ten seconds.
    stage.pass(if accident.has_memory { NOTICE_TICKS } else { 7 * NOTICE_TICKS }).await;
    // A leader that has resumed marks no fork, so only its changes can reveal it.
    if !accident.has_memory {
        let compact = |scene: &mut Scene| {
            if let Some(revision) = scene.members[0].process.as_ref().map(|own| own.view.revision()) {
                scene.submit(0, proposal(&Command::Compact(Compact { revision, physical: false })));
            }
        };
        stage.with(compact).await;
        stage.pass(WITNESS_TICKS).await;
    }
    cut_off_buckets(stage, false).await;
    have_or_refuse(stage, &ALL, &accident.keys).await?;
    accident.repair(stage, &ALL).await
}
