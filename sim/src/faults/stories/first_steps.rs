//! The stories in which one guard of the start stands between a mistake and a loss.

use super::accidents::{ALL, NOTICE_TICKS, OTHER, have_or_refuse, keys_of, plan_single, wait_for_backup};
use super::stage::{Checked, Stage};
use crate::engine::checker::Checker;
use crate::engine::text::about;
use crate::member::volume::Volume;

/// The place for the backup of a single member, or for a snapshot file.
const SPARE: usize = 2;

/// Two members without `--auto-join` start before their volumes are mounted. The third runs, or starts later.
pub(super) async fn two_empty_disks(stage: &Stage) -> Checked {
    const EMPTY: [usize; 2] = [0, 1];
    let (keys, is_late) = (keys_of(stage, 2).await, stage.chance(500).await);
    let volumes = [stage.mount(0, Volume::default()).await, stage.mount(1, Volume::default()).await];
    stage.change(&EMPTY, |host| (host.flags.auto_join, host.flags.restore_from) = (false, None)).await;
    if is_late {
        stage.stop(&[2]).await;
        stage.start(&EMPTY).await;
        stage.serve(&EMPTY).await?;
        stage.start(&[2]).await;
    } else {
        stage.start(&EMPTY).await;
        for at in EMPTY {
            let has_decided = about!([at], "{at} ends its start");
            stage.until(has_decided, move |scene| scene.members[at].starting.is_none()).await?;
            if stage.look(at, |host| host.marks.owner.is_some()).await {
                return Err((
                    Checker::Lineage,
                    about!([at], "{at} founds a cluster beside a member with data"),
                ));
            }
        }
    }
    have_or_refuse(stage, &EMPTY, &keys).await?;
    for (at, volume) in EMPTY.into_iter().zip(volumes) {
        stage.mount(at, volume).await;
    }
    stage.change(&EMPTY, |host| host.flags.auto_join = true).await;
    stage.start(&EMPTY).await;
    Ok(())
}

/// A stale member starts with `--force-new-cluster`, although the others are healthy.
pub(super) async fn forced_beside_majority(stage: &Stage) -> Checked {
    stage.stop(&[0]).await;
    stage.serve(&[1, 2]).await?;
    stage.change(&[0], |host| host.flags.is_forced = true).await;
    stage.start(&[0]).await;
    stage.pass(NOTICE_TICKS).await;
    for at in [1, 2] {
        if stage.look(at, |host| host.process.is_none()).await {
            return Err((Checker::LastCopy, about!([at], "a forced start ends the healthy member {at}")));
        }
    }
    stage.stop(&[0]).await;
    stage.change(&[0], |host| host.flags.is_forced = false).await;
    stage.start(&[0]).await;
    Ok(())
}

/// A single member that restores itself starts before the volume of its log is mounted. Its backup is behind.
pub(super) async fn late_log_volume(stage: &Stage) -> Checked {
    plan_single(stage, "single").await;
    stage.change_buckets(|buckets| buckets[SPARE] = Default::default()).await;
    stage.change(&[OTHER], |host| host.flags.backup_to = Some(SPARE)).await;
    stage.start(&[OTHER]).await;
    stage.until("the single member is backed up", |scene| !scene.buckets[SPARE].keys().is_empty()).await?;
    stage.change_buckets(|buckets| buckets[SPARE].is_unreachable = true).await;
    stage.serve(&[OTHER]).await?;
    stage.until("the state is stored", |scene| !scene.members[OTHER].store.is_empty()).await?;
    // Without a state, nothing would show that the member has run.
    stage.change(&[OTHER], |host| host.store.sync()).await;
    stage.stop(&[OTHER]).await;
    stage.change_buckets(|buckets| buckets[SPARE].is_unreachable = false).await;
    let log = stage.look(OTHER, |host| host.disk.clone()).await;
    stage
        .change(&[OTHER], |host| (host.flags.restore_from, host.disk) = (Some(SPARE), Default::default()))
        .await;
    stage.start(&[OTHER]).await;
    stage.pass(NOTICE_TICKS).await;
    stage.stop(&[OTHER]).await;
    stage.change(&[OTHER], move |host| host.disk = log.clone()).await;
    stage.start(&[OTHER]).await;
    stage.serve(&[OTHER]).await?;
    stage.stop(&[OTHER]).await;
    Ok(())
}

/// One snapshot is restored twice. No backup remembers the first restore.
pub(super) async fn one_file_twice(stage: &Stage) -> Checked {
    wait_for_backup(stage).await?;
    let place = stage.look(ALL[0], |host| host.flags.backup_to.expect("is set")).await;
    stage.change_buckets(move |buckets| buckets[SPARE] = buckets[place].clone()).await;
    plan_single(stage, "production copy").await;
    stage.change(&[OTHER], |host| host.flags.restore_from = Some(SPARE)).await;
    let mut seen = None;
    for _ in 0..2 {
        stage.restart_on(OTHER, Volume::default()).await;
        stage.pass(NOTICE_TICKS / 2).await;
        // The place may have a drill, too, and then a person must choose.
        if stage.look(OTHER, |host| host.lost).await {
            return Ok(());
        }
        stage.serve(&[OTHER]).await?;
        let view = stage.with(|scene| scene.members.process(OTHER).view.clone()).await;
        if let Some(seen) = seen.replace(view.revision()).filter(|seen| view.compact_revision() < *seen) {
            return Err((
                Checker::RevisionMonotone,
                format!("the second restore repeats revision {seen}").into(),
            ));
        }
    }
    stage.stop(&[OTHER]).await;
    Ok(())
}
