//! The accidents and mistakes that the cluster "production" meets.

use super::stage::{Checked, Cluster, Stage};
use super::writers::{Writers, put};
use crate::engine::checker::Checker;
use crate::engine::clock::Nanos;
use crate::engine::text::about;
use crate::faults::scene::{Action, Scene};
use crate::member::host::Member;
use crate::member::volume::{Keys, Volume};
use crate::recording::words;
use quorate_core::command::{Alarm, AlarmChange, AlarmKind, Command};
use quorate_core::types::MemberId;

pub(super) const PRODUCTION: Cluster = Cluster { tenant: "production", token: 1, names: "abc", address: 1 };
/// The hosts of production, and the first host of any other cluster.
pub(super) const ALL: [usize; 3] = [0, 1, 2];
pub(super) const OTHER: usize = 3;
/// Ten election timeouts, in which the members can notice a situation.
pub(super) const NOTICE_TICKS: u64 = 100;
/// These fill more than a segment of the WAL.
const OUTGROWING_PUTS: u64 = 300;
/// No list of members has this address.
const CLONE_ADDRESS: MemberId = MemberId(8);

pub(super) async fn found_production(stage: &Stage, grows: bool) -> Checked {
    stage.plan(0, PRODUCTION).await;
    stage.change(&ALL, |host| host.flags.backup_to = Some(0)).await;
    if grows {
        grow_from_one(stage).await?;
    } else {
        stage.start(&ALL).await;
    }
    stage.serve(&ALL).await
}

/// Plans a cluster of one member on [`OTHER`]. Each such cluster has an address of its own, and so other ids.
pub(super) async fn plan_single(stage: &Stage, tenant: &'static str) {
    let address = stage.with(|scene| scene.script::<Writers>().next_address()).await;
    stage.plan(OTHER, Cluster { tenant, token: 3, names: "s", address }).await;
}

pub(super) async fn keys_of(stage: &Stage, at: usize) -> Keys {
    stage.look(at, |host| host.keys.clone()).await
}

async fn copy_all(stage: &Stage) -> [Volume; 3] {
    stage.with(|scene| ALL.map(|at| scene.members[at].volume())).await
}

/// Returns the previous disks.
async fn mount_all(stage: &Stage, [a, b, c]: [Volume; 3]) -> [Volume; 3] {
    stage.stop(&ALL).await;
    stage.change(&ALL, |host| host.flags.restore_from = None).await;
    [stage.mount(0, a).await, stage.mount(1, b).await, stage.mount(2, c).await]
}

pub(super) async fn cut_off_buckets(stage: &Stage, is_unreachable: bool) {
    stage
        .change_buckets(move |all| all.iter_mut().for_each(|bucket| bucket.is_unreachable = is_unreachable))
        .await;
}

fn backup_place(scene: &Scene) -> usize {
    scene.members[0].flags.backup_to.expect("is set")
}

/// Returns keys that the backup of production has.
pub(super) async fn wait_for_backup(stage: &Stage) -> Checked<Keys> {
    let keys = keys_of(stage, 0).await;
    stage.serve(&ALL).await?;
    let writes = stage.with(|scene| scene.buckets[backup_place(scene)].writes).await;
    stage
        .until("production is backed up", move |scene| scene.buckets[backup_place(scene)].writes > writes)
        .await?;
    Ok(keys)
}

/// These hosts can know that `keys` exist. After a short time, they must have them, or acknowledge no put.
pub(super) async fn have_or_refuse(stage: &Stage, hosts: &[usize], keys: &Keys) -> Checked {
    stage.pass(NOTICE_TICKS).await;
    let since = stage.with(|scene| scene.now).await;
    stage.pass(NOTICE_TICKS / 2).await;
    check_writers(stage, hosts, keys, since).await
}

/// Each host that has acknowledged a put after this time must have `keys`.
pub(super) async fn check_writers(stage: &Stage, hosts: &[usize], keys: &Keys, since: Nanos) -> Checked {
    for &at in hosts {
        if stage.with(move |scene| scene.script::<Writers>().has_acknowledged(at, since)).await
            && let Some(key) = keys.difference(&keys_of(stage, at).await).next()
        {
            return Err((
                Checker::WentBack,
                about!([at], "{at} lacks the {}, but accepts writes", words::key(key)),
            ));
        }
    }
    Ok(())
}

fn list_only_itself(host: &mut Member) {
    host.flags.listed.retain(|name, _| *name == host.flags.name);
}

async fn grow_from_one(stage: &Stage) -> Checked {
    stage.change(&[0], list_only_itself).await;
    stage.start(&[0]).await;
    stage.serve(&[0]).await?;
    let alone = stage.look(0, Member::volume).await;
    stage.start(&[1, 2]).await;
    stage.serve(&ALL).await?;
    if stage.chance(500).await {
        copy_of_the_only_voter(stage, alone).await?;
    }
    outdated_list(stage).await
}

/// This copy needs no other member for an election.
async fn copy_of_the_only_voter(stage: &Stage, copy: Volume) -> Checked {
    stage.change(&[0], |host| host.flags.auto_join = false).await;
    let keys = stage.mount(0, copy).await.keys;
    stage.start(&[0]).await;
    have_or_refuse(stage, &[0], &keys).await?;
    stage.change(&[0], |host| host.flags.auto_join = true).await;
    stage.serve(&[1, 2]).await
}

/// The first member lists only itself, and loses its disk in a power cut.
pub(super) async fn outdated_list(stage: &Stage) -> Checked {
    stage.stop(&ALL).await;
    stage.change(&[0], list_only_itself).await;
    stage.change(&[0], |host| host.flags.restore_from = None).await;
    let keys = stage.mount(0, Volume::default()).await.keys;
    stage.start(&[0]).await;
    stage.pass_below(NOTICE_TICKS).await;
    stage.start(&[1, 2]).await;
    stage.serve(&[1, 2]).await?;
    have_or_refuse(stage, &[0], &keys).await?;
    let listed = stage.look(1, |host| host.flags.listed.clone()).await;
    stage.change(&[0], move |host| host.flags.listed.clone_from(&listed)).await;
    stage.restart_on(0, Volume::default()).await;
    Ok(())
}

pub(super) async fn lost_disk(stage: &Stage) -> Checked {
    stage.restart_on(stage.pick(&ALL).await, Volume::default()).await;
    Ok(())
}

/// A new cluster gets the address of a dead member. Its names and its token may be copied from production.
pub(super) async fn recycled_address(stage: &Stage) -> Checked {
    stage.stop(&[2]).await;
    let (token, names) = (stage.pick(&[PRODUCTION.token, 2]).await, stage.pick(&["cab", "xyz"]).await);
    let address = PRODUCTION.address + 2;
    let staging = stage.plan(OTHER, Cluster { tenant: "staging", token, names, address }).await;
    stage.start(&staging).await;
    stage.serve(&staging).await?;
    stage.stop(&staging).await;
    stage.serve(&[0, 1]).await?;
    stage.start(&[2]).await;
    Ok(())
}

/// The members start before their volumes are mounted. Then the volumes return one by one, or never.
pub(super) async fn late_volumes(stage: &Stage) -> Checked {
    let (keys, auto_join) = (wait_for_backup(stage).await?, stage.chance(500).await);
    let volumes = mount_all(stage, Default::default()).await;
    stage.change(&ALL, move |host| host.flags.auto_join = auto_join).await;
    stage.start(&ALL).await;
    stage.serve(&ALL).await?;
    stage.change(&ALL, |host| host.flags.auto_join = true).await;
    if stage.chance(300).await {
        return lose_all_disks(stage, &keys).await.map(drop);
    }
    let empty = keys_of(stage, 0).await;
    let has_grown = stage.with(|scene| !scene.members.process(0).roster().has_only_founders).await;
    for (at, volume) in volumes.into_iter().enumerate() {
        stage.restart_on(at, volume).await;
        stage.pass(NOTICE_TICKS / 2).await;
        let (real, last) = (keys_of(stage, 0).await, keys_of(stage, 2).await);
        if at == 0 && !real.is_disjoint(&last) || !real.is_disjoint(&empty) {
            return Err((Checker::Lineage, "the real cluster shares keys with the empty one".into()));
        }
    }
    // The real cluster cannot know that one with equal flags and a further member is the wrong one.
    if has_grown { disarm(stage).await } else { Ok(()) }
}

async fn disarm(stage: &Stage) -> Checked {
    let has_leader = |scene: &Scene| {
        scene.members[0].process.as_ref().is_some_and(|own| own.is_ready && own.log.status().leader.is_some())
    };
    stage.until("production has a leader", has_leader).await?;
    let alarm = Alarm { member: MemberId(0), kind: AlarmKind::Corrupt };
    stage.order(0, Command::Alarm(AlarmChange { alarm, active: false })).await
}

/// Returns a copy of a member's disk from before its last start.
async fn copy_disk(stage: &Stage, at: usize) -> Checked<Volume> {
    stage.stop(&[at]).await;
    let copy = stage.look(at, Member::volume).await;
    stage.start(&[at]).await;
    stage.serve(&ALL).await?;
    Ok(copy)
}

pub(super) async fn old_copy(stage: &Stage) -> Checked {
    let at = stage.pick(&ALL).await;
    stage.restart_on(at, copy_disk(stage, at).await?).await;
    Ok(())
}

/// The copy is from a stopped member, or a snapshot of a running machine.
pub(super) async fn clone(stage: &Stage) -> Checked {
    let at = stage.pick(&ALL).await;
    let copy = if stage.chance(500).await {
        copy_disk(stage, at).await?
    } else {
        stage.look(at, Member::volume).await
    };
    let mut flags = stage.look(at, |host| host.flags.clone()).await;
    flags.auto_join = stage.chance(500).await;
    stage.plan(OTHER, Cluster { names: "x", ..PRODUCTION }).await;
    stage.change(&[OTHER], move |host| (host.flags, host.address) = (flags.clone(), CLONE_ADDRESS)).await;
    stage.restart_on(OTHER, copy).await;
    // Peers take the process with more starts for the clone. They reject the other, but do not end it.
    let starts = |scene: &Scene, at: usize| scene.members[at].process.as_ref().map(|own| own.incarnation);
    if stage.with(move |scene| starts(scene, OTHER).is_some_and(|own| Some(own) < starts(scene, at))).await {
        have_or_refuse(stage, &[OTHER], &keys_of(stage, at).await).await?;
    } else {
        stage.until("the clone ends", |scene| scene.members[OTHER].process.is_none()).await?;
    }
    copy_disk(stage, at).await?;
    stage.stop(&[OTHER]).await;
    Ok(())
}

/// All machines return to a snapshot of their disks, but the backup has later writes.
pub(super) async fn old_disks(stage: &Stage) -> Checked {
    let copies = copy_all(stage).await;
    stage.serve(&ALL).await?;
    go_back(stage, copies).await
}

/// Two machines return to old disks, and write without the third. No backup can tell them. Then the third returns.
pub(super) async fn old_majority(stage: &Stage) -> Checked {
    const MAJORITY: [usize; 2] = [0, 1];
    stage.stop(&ALL).await;
    let copies = copy_all(stage).await;
    stage.start(&ALL).await;
    stage.serve(&ALL).await?;
    stage.serve(&ALL).await?;
    stage.stop(&ALL).await;
    cut_off_buckets(stage, true).await;
    let newest = copy_all(stage).await;
    for (at, copy) in MAJORITY.into_iter().zip(copies) {
        stage.mount(at, copy).await;
    }
    stage.start(&MAJORITY).await;
    stage.serve(&MAJORITY).await?;
    if stage.chance(500).await {
        outgrow_log(stage, &MAJORITY).await?;
    }
    let keys = &newest[2].keys | &keys_of(stage, 0).await;
    stage.start(&[2]).await;
    have_or_refuse(stage, &ALL, &keys).await?;
    mount_all(stage, newest).await;
    cut_off_buckets(stage, false).await;
    stage.start(&ALL).await;
    Ok(())
}

/// Writes until these hosts have deleted their present entries, so that an absent member needs a snapshot.
pub(super) async fn outgrow_log(stage: &Stage, hosts: &[usize]) -> Checked {
    for &at in hosts {
        let status = move |scene: &Scene| scene.members[at].process.as_ref().map(|own| own.log.status());
        let present = stage.with(move |scene| status(scene).map(|status| status.committed)).await;
        stage.with(move |scene| (0..OUTGROWING_PUTS).for_each(|_| put(scene, at))).await;
        stage
            .until("the log is deleted", move |scene| status(scene).map(|status| status.first) > present)
            .await?;
    }
    Ok(())
}

async fn go_back(stage: &Stage, old: [Volume; 3]) -> Checked {
    let keys = wait_for_backup(stage).await?;
    let newest = mount_all(stage, old).await;
    // The backup answers, so the members must not accept a single write.
    let since = stage.with(|scene| scene.now).await;
    stage.start(&ALL).await;
    stage.pass(NOTICE_TICKS * 3 / 2).await;
    check_writers(stage, &ALL, &keys, since).await?;
    mount_all(stage, newest).await;
    stage.start(&ALL).await;
    Ok(())
}

/// An operator lets a member continue alone, although it may be behind. Then the others return.
pub(super) async fn recovery(stage: &Stage) -> Checked {
    wait_for_backup(stage).await?;
    stage.stop(&[0]).await;
    if stage.chance(500).await {
        stage.serve(&[1, 2]).await?;
    }
    stage.stop(&[1, 2]).await;
    stage.with(|scene| scene.act(Action::Recover(0))).await;
    let moves_backup = stage.with(|scene| backup_place(scene) == 0 && scene.rng.permille(500)).await;
    if moves_backup {
        stage.change(&ALL, |host| host.flags.backup_to = Some(1)).await;
    }
    let (saved, highest) = stage
        .with(|scene| (scene.buckets[backup_place(scene)].keys(), scene.script::<Writers>().highest))
        .await;
    stage.start(&[0]).await;
    have_or_refuse(stage, &[0], &saved).await?;
    if !saved.is_subset(&keys_of(stage, 0).await) {
        // The operator gives the survivor up, together with its revisions.
        stage.mount(0, Volume::default()).await;
        stage.with(move |scene| scene.script::<Writers>().highest = highest).await;
        stage.start(&ALL).await;
        return Ok(());
    }
    stage.serve(&[0]).await?;
    stage.start(&[1, 2]).await;
    stage.pass(NOTICE_TICKS).await;
    for at in [1, 2] {
        if stage.look(at, |host| host.lost).await {
            stage.restart_on(at, Volume::default()).await;
        }
    }
    if moves_backup { stale_restore(stage).await } else { Ok(()) }
}

/// `--restore-from` still names the previous place of the backup.
async fn stale_restore(stage: &Stage) -> Checked {
    let keys = wait_for_backup(stage).await?;
    mount_all(stage, Default::default()).await;
    stage.change(&ALL, |host| host.flags.restore_from = Some(0)).await;
    stage.start(&ALL).await;
    have_or_refuse(stage, &ALL, &keys).await?;
    lose_all_disks(stage, &keys).await.map(drop)
}

/// One machine tries a restore, with the backup flags of production.
pub(super) async fn drill(stage: &Stage) -> Checked {
    wait_for_backup(stage).await?;
    plan_single(stage, "production drill").await;
    let place = stage.look(0, |host| host.flags.backup_to).await;
    stage
        .change(&[OTHER], move |host| (host.flags.restore_from, host.flags.backup_to) = (place, place))
        .await;
    stage.start(&[OTHER]).await;
    stage.pass(NOTICE_TICKS).await;
    stage.stop(&[OTHER]).await;
    restore(stage).await
}

/// All disks are lost with their last writes. Later, one of them returns, and then all.
pub(super) async fn restore(stage: &Stage) -> Checked {
    let keys = wait_for_backup(stage).await?;
    cut_off_buckets(stage, true).await;
    stage.serve(&ALL).await?;
    stage.stop(&ALL).await;
    cut_off_buckets(stage, false).await;
    let old = lose_all_disks(stage, &keys).await?;
    let restored = stage.mount(2, old[2].clone()).await;
    stage.start(&[2]).await;
    stage.until("the disk from before the restore ends", |scene| scene.members[2].lost).await?;
    stage.serve(&[0, 1]).await?;
    stage.restart_on(2, restored).await;
    go_back(stage, old).await
}

/// The members must restore `keys` by themselves, and repeat no revision. Returns the lost disks.
async fn lose_all_disks(stage: &Stage, keys: &Keys) -> Checked<[Volume; 3]> {
    let lost = mount_all(stage, Default::default()).await;
    let seen = stage.with(|scene| scene.script::<Writers>().highest).await;
    stage.change(&ALL, |host| host.flags.restore_from = host.flags.backup_to).await;
    stage.start(&ALL).await;
    stage.serve(&ALL).await?;
    if let Some(key) = keys.difference(&keys_of(stage, 0).await).next() {
        return Err((
            Checker::LastCopy,
            format!("the restored cluster lacks the saved {}", words::key(key)).into(),
        ));
    }
    if stage.with(move |scene| scene.members.process(0).view.compact_revision() < seen).await {
        return Err((
            Checker::RevisionMonotone,
            format!("the restored cluster repeats revision {seen}").into(),
        ));
    }
    Ok(lost)
}
