//! The accidents and mistakes at a site. A run founds the cluster "production", and then has several of them in a row.
//! Each story ends with the repair that the errors advise.

use super::first_steps::{forced_beside_majority, late_log_volume, one_file_twice, two_empty_disks};
use super::machine::{Disk, Flags, Run};
use super::{Checked, Site, rollbacks};
use crate::engine::checker::Checker;
use quorate_core::command::{Alarm, AlarmChange, AlarmKind, Command};
use quorate_core::types::MemberId;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const PRODUCTION: &str = "production";
pub(super) const ALL: [usize; 3] = [0, 1, 2];
const STORIES_MAX: u64 = 3;
/// Ten election timeouts, in which the members can notice a situation.
pub(super) const NOTICE_TICKS: u64 = 100;
/// These fill more than a segment of the WAL.
const OUTGROWING_PUTS: u64 = 300;

type Story = fn(&mut Site) -> Checked;

pub(super) fn tell(site: &mut Site) -> Checked {
    for at in plan(site, PRODUCTION, PRODUCTION, "abc", 0) {
        site.machines[at].flags.backup_to = Some(0);
    }
    if site.rng.permille(300) {
        grow_from_one(site)?;
    } else {
        site.start(&ALL)?;
    }
    site.serve(&ALL)?;
    let stories: [Story; 18] = [
        lost_disk,
        outdated_list,
        recycled_address,
        late_volumes,
        old_copy,
        clone,
        old_disks,
        old_majority,
        recovery,
        drill,
        restore,
        two_empty_disks,
        forced_beside_majority,
        late_log_volume,
        one_file_twice,
        rollbacks::of_one,
        rollbacks::of_majority,
        rollbacks::of_all,
    ];
    for _ in 0..site.rng.between(1, STORIES_MAX) {
        site.rng.pick(&stories)(site)?;
        site.serve(&ALL)?;
    }
    Ok(())
}

/// Adds a machine for each letter of `names`, at consecutive addresses.
pub(super) fn plan(
    site: &mut Site,
    tenant: &'static str,
    token: &'static str,
    names: &str,
    first: usize,
) -> Vec<usize> {
    let listed =
        BTreeMap::from_iter(names.chars().zip(first..).map(|(name, at)| (name.into(), format!("host{at}"))));
    let flags = |(name, url)| Flags {
        name,
        url,
        listed: listed.clone(),
        token,
        auto_join: true,
        is_forced: false,
        backup_to: None,
        restore_from: None,
        tenant,
        hardware: None,
    };
    listed.clone().into_iter().map(|member| site.add(flags(member))).collect()
}

fn set(site: &mut Site, change: impl Fn(&mut Flags)) {
    ALL.iter().for_each(|at| change(&mut site.machines[*at].flags));
}

fn wipe_all(site: &mut Site) -> [Disk; 3] {
    ALL.map(|at| site.mount(at, Disk::default()))
}

fn mount_all(site: &mut Site, disks: [Disk; 3]) -> [Disk; 3] {
    let previous = ALL.map(|at| site.mount(at, disks[at].clone()));
    set(site, |flags| flags.restore_from = None);
    previous
}

pub(super) fn restart_on(site: &mut Site, at: usize, disk: Disk) -> Checked {
    site.mount(at, disk);
    site.start(&[at])
}

/// Returns keys that the backup of production has.
pub(super) fn wait_for_backup(site: &mut Site) -> Result<BTreeSet<String>, (Checker, String)> {
    let (keys, place) =
        (site.machines[0].disk.keys.clone(), site.machines[0].flags.backup_to.expect("is set"));
    site.serve(&ALL)?;
    let writes = site.buckets[place].writes;
    site.until("production is backed up", |site| site.buckets[place].writes > writes)?;
    Ok(keys)
}

/// These machines can know that `keys` exist. After a short time, they must have them, or acknowledge no put.
pub(super) fn have_or_refuse(site: &mut Site, machines: &[usize], keys: &BTreeSet<String>) -> Checked {
    site.pass(NOTICE_TICKS)?;
    machines.iter().for_each(|at| site.machines[*at].acknowledged = 0);
    site.pass(NOTICE_TICKS / 2)?;
    check_writers(site, machines, keys)
}

/// Each machine that has acknowledged a put must have `keys`.
pub(super) fn check_writers(site: &Site, machines: &[usize], keys: &BTreeSet<String>) -> Checked {
    for machine in machines.iter().map(|at| &site.machines[*at]).filter(|machine| machine.acknowledged > 0) {
        if let Some(key) = keys.difference(&machine.disk.keys).next() {
            return Err((
                Checker::WentBack,
                format!("{} lacks the key {key}, but accepts writes", machine.flags),
            ));
        }
    }
    Ok(())
}

fn grow_from_one(site: &mut Site) -> Checked {
    site.machines[0].flags.listed.retain(|name, _| name == "a");
    site.start(&[0])?;
    site.serve(&[0])?;
    let alone = site.machines[0].disk.clone();
    site.start(&[1, 2])?;
    site.serve(&ALL)?;
    if site.rng.permille(500) {
        copy_of_the_only_voter(site, alone)?;
    }
    outdated_list(site)
}

/// This copy needs no other member for an election.
fn copy_of_the_only_voter(site: &mut Site, copy: Disk) -> Checked {
    site.machines[0].flags.auto_join = false;
    let keys = site.mount(0, copy).keys;
    site.start(&[0])?;
    have_or_refuse(site, &[0], &keys)?;
    site.machines[0].flags.auto_join = true;
    site.serve(&[1, 2])
}

/// The first member lists only itself, and loses its disk in a power cut.
fn outdated_list(site: &mut Site) -> Checked {
    site.machines[0].flags.listed.retain(|name, _| name == "a");
    site.machines[0].flags.restore_from = None;
    site.stop(&[1, 2]);
    let keys = site.mount(0, Disk::default()).keys;
    site.start(&[0])?;
    let ticks = site.rng.below(NOTICE_TICKS);
    site.pass(ticks)?;
    site.start(&[1, 2])?;
    site.serve(&[1, 2])?;
    have_or_refuse(site, &[0], &keys)?;
    site.machines[0].flags.listed = site.machines[1].flags.listed.clone();
    restart_on(site, 0, Disk::default())
}

fn lost_disk(site: &mut Site) -> Checked {
    let at = *site.rng.pick(&ALL);
    restart_on(site, at, Disk::default())
}

/// A new cluster gets the address of a dead member. Its names and its token may be copied from production.
fn recycled_address(site: &mut Site) -> Checked {
    site.stop(&[2]);
    let (token, names) = (*site.rng.pick(&[PRODUCTION, "staging"]), *site.rng.pick(&["cab", "xyz"]));
    let staging = plan(site, "staging", token, names, 2);
    site.start(&staging)?;
    site.serve(&staging)?;
    site.stop(&staging);
    site.serve(&[0, 1])?;
    site.start(&[2])
}

/// The members start before their volumes are mounted. Then the volumes return one by one, or never.
fn late_volumes(site: &mut Site) -> Checked {
    let (keys, auto_join) = (wait_for_backup(site)?, site.rng.permille(500));
    let volumes = mount_all(site, Default::default());
    set(site, |flags| flags.auto_join = auto_join);
    site.start(&ALL)?;
    site.serve(&ALL)?;
    set(site, |flags| flags.auto_join = true);
    if site.rng.permille(300) {
        return lose_all_disks(site, &keys).map(drop);
    }
    let empty = site.machines[0].disk.keys.clone();
    let has_grown = site.machines[0].process().is_some_and(|own| !own.roster().has_only_founders);
    for (at, volume) in volumes.into_iter().enumerate() {
        restart_on(site, at, volume)?;
        site.pass(NOTICE_TICKS / 2)?;
        let [real, last] = [0, 2].map(|at| &site.machines[at]);
        if at == 0 && real.disk.keys.intersection(&last.disk.keys).next().is_some()
            || !real.disk.keys.is_disjoint(&empty)
        {
            return Err((Checker::Lineage, format!("{} shares keys with the empty cluster", real.flags)));
        }
    }
    // The real cluster cannot know that one with equal flags and a further member is the wrong one.
    if has_grown { disarm(site) } else { Ok(()) }
}

fn disarm(site: &mut Site) -> Checked {
    site.until("production has a leader", |site| {
        matches!(&site.machines[0].run, Run::Member(own) if own.is_ready && own.log.status().leader.is_some())
    })?;
    let alarm = Alarm { member: MemberId(0), kind: AlarmKind::Corrupt };
    let own = site.machines[0].process().expect("it has a leader");
    own.propose(&Command::Alarm(AlarmChange { alarm, active: false }));
    site.note(0, "disarms the alarm CORRUPT");
    Ok(())
}

/// Returns a copy of a member's disk from before its last start.
fn copy_disk(site: &mut Site, at: usize) -> Result<Disk, (Checker, String)> {
    site.stop(&[at]);
    let copy = site.machines[at].disk.clone();
    site.start(&[at])?;
    site.serve(&ALL)?;
    Ok(copy)
}

fn old_copy(site: &mut Site) -> Checked {
    let at = *site.rng.pick(&ALL);
    let copy = copy_disk(site, at)?;
    restart_on(site, at, copy)
}

/// The copy is from a stopped member, or a snapshot of a running machine.
fn clone(site: &mut Site) -> Checked {
    let at = *site.rng.pick(&ALL);
    let copy = if site.rng.permille(500) { copy_disk(site, at)? } else { site.machines[at].disk.clone() };
    let auto_join = site.rng.permille(500);
    let clone = site.add(Flags { url: "host7".into(), auto_join, ..site.machines[at].flags.clone() });
    restart_on(site, clone, copy)?;
    site.until("the clone ends", |site| !matches!(site.machines[clone].run, Run::Member(_)))?;
    copy_disk(site, at)?;
    site.stop(&[clone]);
    Ok(())
}

/// All machines return to a snapshot of their disks, but the backup has later writes.
fn old_disks(site: &mut Site) -> Checked {
    let copies = ALL.map(|at| site.machines[at].disk.clone());
    site.serve(&ALL)?;
    go_back(site, copies)
}

/// Two machines return to old disks, and write without the third. No backup can tell them. Then the third returns.
fn old_majority(site: &mut Site) -> Checked {
    const MAJORITY: [usize; 2] = [0, 1];
    site.stop(&ALL);
    let copies = MAJORITY.map(|at| site.machines[at].disk.clone());
    site.start(&ALL)?;
    site.serve(&ALL)?;
    site.serve(&ALL)?;
    site.stop(&ALL);
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = true);
    let newest = ALL.map(|at| site.machines[at].disk.clone());
    for (at, copy) in MAJORITY.into_iter().zip(copies) {
        site.mount(at, copy);
    }
    site.start(&MAJORITY)?;
    site.serve(&MAJORITY)?;
    if site.rng.permille(500) {
        outgrow_log(site, &MAJORITY)?;
    }
    let keys = &newest[2].keys | &site.machines[0].disk.keys;
    site.start(&[2])?;
    have_or_refuse(site, &ALL, &keys)?;
    mount_all(site, newest);
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = false);
    site.start(&ALL)
}

/// Writes until these machines have deleted their present entries, so that an absent member needs a snapshot.
pub(super) fn outgrow_log(site: &mut Site, machines: &[usize]) -> Checked {
    for &at in machines {
        let status = |site: &Site| match &site.machines[at].run {
            Run::Member(process) => Some(process.log.status()),
            _ => None,
        };
        let present = status(site).map(|status| status.committed);
        for _ in 0..OUTGROWING_PUTS {
            site.puts += 1;
            site.machines[at].put(site.puts);
        }
        site.until("the log is deleted", |site| status(site).map(|status| status.first) > present)?;
    }
    Ok(())
}

fn go_back(site: &mut Site, old: [Disk; 3]) -> Checked {
    let keys = wait_for_backup(site)?;
    let newest = mount_all(site, old);
    // The backup answers, so the members must not accept a single write.
    ALL.iter().for_each(|at| site.machines[*at].acknowledged = 0);
    site.start(&ALL)?;
    site.pass(NOTICE_TICKS * 3 / 2)?;
    check_writers(site, &ALL, &keys)?;
    mount_all(site, newest);
    site.start(&ALL)
}

/// An operator lets a member continue alone, although it may be behind. Then the others return.
fn recovery(site: &mut Site) -> Checked {
    wait_for_backup(site)?;
    site.stop(&[0]);
    if site.rng.permille(500) {
        site.serve(&[1, 2])?;
    }
    site.stop(&[1, 2]);
    site.machines[0].disk.recover(site.now, &mut site.rng);
    let moves_backup = site.machines[0].flags.backup_to == Some(0) && site.rng.permille(500);
    if moves_backup {
        set(site, |flags| flags.backup_to = Some(1));
    }
    let (saved, highest) =
        (site.buckets[site.machines[0].flags.backup_to.expect("is set")].keys(), site.highest);
    site.start(&[0])?;
    have_or_refuse(site, &[0], &saved)?;
    if !saved.is_subset(&site.machines[0].disk.keys) {
        // The operator gives the survivor up, together with its revisions.
        site.mount(0, Disk::default());
        site.highest = highest;
        return site.start(&ALL);
    }
    site.serve(&[0])?;
    site.start(&[1, 2])?;
    site.pass(NOTICE_TICKS)?;
    for at in [1, 2] {
        if matches!(site.machines[at].run, Run::Stopped) {
            restart_on(site, at, Disk::default())?;
        }
    }
    if moves_backup { stale_restore(site) } else { Ok(()) }
}

/// `--restore-from` still names the previous place of the backup.
fn stale_restore(site: &mut Site) -> Checked {
    let keys = wait_for_backup(site)?;
    wipe_all(site);
    set(site, |flags| flags.restore_from = Some(0));
    site.start(&ALL)?;
    have_or_refuse(site, &ALL, &keys)?;
    lose_all_disks(site, &keys).map(drop)
}

/// One machine tries a restore, with the backup flags of production.
fn drill(site: &mut Site) -> Checked {
    wait_for_backup(site)?;
    let drill = plan(site, "production drill", "drill", "d", 10 + site.machines.len());
    let place = site.machines[0].flags.backup_to;
    let flags = &mut site.machines[drill[0]].flags;
    (flags.restore_from, flags.backup_to) = (place, place);
    site.start(&drill)?;
    site.pass(NOTICE_TICKS)?;
    site.stop(&drill);
    restore(site)
}

/// All disks are lost with their last writes. Later, one of them returns, and then all.
fn restore(site: &mut Site) -> Checked {
    let keys = wait_for_backup(site)?;
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = true);
    site.serve(&ALL)?;
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = false);
    let old = lose_all_disks(site, &keys)?;
    let restored = site.mount(2, old[2].clone());
    site.start(&[2])?;
    site.until("the disk from before the restore ends", |site| matches!(site.machines[2].run, Run::Stopped))?;
    site.serve(&[0, 1])?;
    restart_on(site, 2, restored)?;
    go_back(site, old)
}

/// The members must restore `keys` by themselves, and repeat no revision. Returns the lost disks.
fn lose_all_disks(site: &mut Site, keys: &BTreeSet<String>) -> Result<[Disk; 3], (Checker, String)> {
    let (lost, seen) = (wipe_all(site), site.highest);
    set(site, |flags| flags.restore_from = flags.backup_to);
    site.start(&ALL)?;
    site.serve(&ALL)?;
    if let Some(key) = keys.difference(&site.machines[0].disk.keys).next() {
        return Err((Checker::LastCopy, format!("the restored cluster lacks the saved key {key}")));
    }
    if site.machines[0].process().is_some_and(|own| own.view.compact_revision() < seen) {
        return Err((Checker::RevisionMonotone, format!("the restored cluster repeats revision {seen}")));
    }
    Ok(lost)
}
