//! The stories in which one guard of the start stands between a mistake and a loss.

use super::machine::{Disk, Run};
use super::stories::{ALL, NOTICE_TICKS, have_or_refuse, plan, restart_on, wait_for_backup};
use super::{Checked, Site};
use crate::engine::checker::Checker;
use std::mem::take;

/// The place for the backup of a single member, or for a snapshot file.
const SPARE: usize = 2;

/// Two members without `--auto-join` start before their volumes are mounted. The third runs, or starts later.
pub(super) fn two_empty_disks(site: &mut Site) -> Checked {
    const EMPTY: [usize; 2] = [0, 1];
    let (keys, is_late) = (site.machines[2].disk.keys.clone(), site.rng.permille(500));
    let volumes = EMPTY.map(|at| site.mount(at, Disk::default()));
    for at in EMPTY {
        let flags = &mut site.machines[at].flags;
        (flags.auto_join, flags.restore_from) = (false, None);
    }
    if is_late {
        site.stop(&[2]);
        site.start(&EMPTY)?;
        site.serve(&EMPTY)?;
        site.start(&[2])?;
    } else {
        site.start(&EMPTY)?;
        if let Some(founder) = EMPTY.iter().find(|at| !site.machines[**at].disk.log.segments().is_empty()) {
            let text =
                format!("{} founds a cluster beside a member with data", site.machines[*founder].flags);
            return Err((Checker::Lineage, text));
        }
    }
    have_or_refuse(site, &EMPTY, &keys)?;
    for (at, volume) in EMPTY.into_iter().zip(volumes) {
        site.mount(at, volume);
        site.machines[at].flags.auto_join = true;
    }
    site.start(&EMPTY)
}

/// A stale member starts with `--force-new-cluster`, although the others are healthy.
pub(super) fn forced_beside_majority(site: &mut Site) -> Checked {
    site.stop(&[0]);
    site.serve(&[1, 2])?;
    site.machines[0].flags.is_forced = true;
    site.start(&[0])?;
    site.pass(NOTICE_TICKS)?;
    if let Some(ended) = [1, 2].iter().find(|at| !matches!(site.machines[**at].run, Run::Member(_))) {
        let text = format!("a forced start ends the healthy member {}", site.machines[*ended].flags);
        return Err((Checker::LastCopy, text));
    }
    site.stop(&[0]);
    site.machines[0].flags.is_forced = false;
    site.start(&[0])
}

/// A single member that restores itself starts before the volume of its log is mounted. Its backup is behind.
pub(super) fn late_log_volume(site: &mut Site) -> Checked {
    let at = plan(site, "single", "single", "s", 10 + site.machines.len())[0];
    site.buckets[SPARE] = Default::default();
    site.machines[at].flags.backup_to = Some(SPARE);
    site.start(&[at])?;
    site.until("the single member is backed up", |site| !site.buckets[SPARE].keys().is_empty())?;
    site.buckets[SPARE].is_unreachable = true;
    site.serve(&[at])?;
    site.until("the state is stored", |site| !site.machines[at].disk.store.is_empty())?;
    site.stop(&[at]);
    site.buckets[SPARE].is_unreachable = false;
    site.machines[at].flags.restore_from = Some(SPARE);
    let volume = take(&mut site.machines[at].disk.log);
    site.start(&[at])?;
    site.pass(NOTICE_TICKS)?;
    site.stop(&[at]);
    site.machines[at].disk.log = volume;
    site.start(&[at])?;
    site.serve(&[at])?;
    site.stop(&[at]);
    Ok(())
}

/// One snapshot is restored twice. No backup remembers the first restore.
pub(super) fn one_file_twice(site: &mut Site) -> Checked {
    wait_for_backup(site)?;
    site.buckets[SPARE] = site.buckets[site.machines[ALL[0]].flags.backup_to.expect("is set")].clone();
    let at = plan(site, "production copy", "copy", "c", 10 + site.machines.len())[0];
    site.machines[at].flags.restore_from = Some(SPARE);
    let mut seen = None;
    for _ in 0..2 {
        restart_on(site, at, Disk::default())?;
        site.pass(NOTICE_TICKS / 2)?;
        // The place may have a drill, too, and then a person must choose.
        if matches!(site.machines[at].run, Run::Stopped) {
            return Ok(());
        }
        site.serve(&[at])?;
        let view = site.machines[at].process().expect("it serves").view.clone();
        if let Some(seen) = seen.replace(view.revision()).filter(|seen| view.compact_revision() < *seen) {
            return Err((Checker::RevisionMonotone, format!("the second restore repeats revision {seen}")));
        }
    }
    site.stop(&[at]);
    Ok(())
}
