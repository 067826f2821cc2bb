//! Machines return to a snapshot that was taken under load, with or without their memory.
//!
//! A loss is excused only where no design can prevent it: a quorum in which nobody has heard of a write must continue
//! without it, until it meets a witness. And nobody hears of a commit in less than a heartbeat interval.

use super::machine::{Disk, Machine, Run, keys};
use super::stories::{ALL, NOTICE_TICKS, check_writers, have_or_refuse, outgrow_log, wait_for_backup};
use super::{Checked, Site};
use crate::engine::checker::Checker;
use crate::engine::randomness::{Purpose, Rng};
use quorate_core::command::{Command, Compact};
use quorate_core::types::Now;
use std::collections::BTreeSet;

/// The time in which all members learn of a commit and record its receipts: three heartbeats, and missed turns.
const WITNESS_TICKS: u64 = 15;
/// More entries than a cluster writes before it notices that a member is silent.
const LONG_PUTS: u64 = 60;

/// The facts from which a process can be made again.
struct Birth {
    disk: Disk,
    seed: u64,
    now: Now,
}

impl Birth {
    fn run(&self, machine: &mut Machine) {
        let rng = &mut Rng::new(self.seed, Purpose::Site, 0);
        machine.disk = self.disk.clone();
        machine.run_on(machine.disk.read_log(rng).expect("the member has served"), None, self.now, rng);
    }
}

/// Snapshots of some machines, and the writes after them.
struct Accident {
    snapshots: Vec<(usize, Machine)>,
    /// Keys whose commit each member that hears the leader has witnessed.
    keys: BTreeSet<String>,
    /// The disks that the rollback has replaced.
    newest: Vec<(usize, Disk)>,
}

/// Restarts each of the machines, and copies it at a random moment.
fn take_snapshots(site: &mut Site, machines: &[usize]) -> Result<Vec<(usize, Machine)>, (Checker, String)> {
    let mut births = Vec::new();
    for &at in machines {
        site.stop(&[at]);
        let birth =
            Birth { disk: site.machines[at].disk.clone(), seed: site.rng.below(u64::MAX), now: site.now };
        birth.run(&mut site.machines[at]);
        site.machines[at].process().expect("it has started").journal = Some(Vec::new());
        births.push((at, birth));
    }
    site.serve(&ALL)?;
    let (has_memory, is_at_once) = (site.rng.permille(500), site.rng.permille(500));
    let mut snapshots = Vec::new();
    for (at, birth) in births {
        let ticks = if is_at_once { 0 } else { site.rng.below(WITNESS_TICKS) };
        site.pass(ticks)?;
        site.note(at, if has_memory { "is copied with its memory" } else { "is copied" });
        let original = &mut site.machines[at];
        let (flags, disk) = (original.flags.clone(), original.disk.clone());
        let mut copy = Machine { flags, disk, run: Run::Stopped, acknowledged: 0 };
        if has_memory {
            birth.run(&mut copy);
            let Run::Member(process) = &mut copy.run else { unreachable!("it has started") };
            process.replay(original.process().expect("it has served"), &mut copy.disk);
        }
        snapshots.push((at, copy));
    }
    Ok(snapshots)
}

/// Lets the first of the machines apply later writes, and gives the others time to hear of them.
fn write_beyond(
    site: &mut Site,
    snapshots: Vec<(usize, Machine)>,
    puts: u64,
) -> Result<Accident, (Checker, String)> {
    let at = snapshots[0].0;
    for _ in 0..puts {
        site.puts += 1;
        site.machines[at].put(site.puts);
    }
    site.serve(&[at])?;
    let keys = site.machines[at].disk.keys.clone();
    site.pass(WITNESS_TICKS)?;
    Ok(Accident { snapshots, keys, newest: Vec::new() })
}

impl Accident {
    fn roll_back(&mut self, site: &mut Site) -> Checked {
        let machines = Vec::from_iter(self.snapshots.iter().map(|(at, _)| *at));
        site.stop(&machines);
        ALL.iter().for_each(|at| site.machines[*at].acknowledged = 0);
        for (at, copy) in self.snapshots.drain(..) {
            self.newest.push((at, std::mem::replace(&mut site.machines[at], copy).disk));
            // A replacement would hide what the copy does.
            site.machines[at].flags.auto_join = false;
            site.note(at, "returns to its snapshot");
            if matches!(site.machines[at].run, Run::Stopped) {
                site.start(&[at])?;
            }
        }
        Ok(())
    }

    /// With their newest disks, the same members must serve again.
    fn repair(self, site: &mut Site) -> Checked {
        site.lagging = None;
        site.stop(&ALL);
        self.newest.into_iter().for_each(|(at, disk)| drop(site.mount(at, disk)));
        site.start(&ALL)?;
        site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = false);
        site.serve(&ALL)?;
        ALL.iter().for_each(|at| site.machines[*at].flags.auto_join = true);
        Ok(())
    }
}

/// The machines in a random order, and no backup that could tell them.
fn without_backup(site: &mut Site) -> [usize; 3] {
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = true);
    let mut order = ALL;
    order.rotate_left(site.rng.below(3) as usize);
    order
}

/// Each quorum has a witness, so no write is lost, even if that witness lags and the other one is down.
pub(super) fn of_one(site: &mut Site) -> Checked {
    let [old, witness, other] = without_backup(site);
    let snapshots = take_snapshots(site, &[old])?;
    let may_lag = site.machines[witness].process().is_some_and(|process| !process.leads());
    site.lagging = (may_lag && site.rng.permille(500)).then_some(witness);
    let mut accident = write_beyond(site, snapshots, 0)?;
    let restarts = site.rng.permille(500);
    if restarts || site.rng.permille(500) {
        site.stop(&[other]);
    }
    if restarts {
        site.stop(&[witness]);
    }
    accident.roll_back(site)?;
    site.lagging = None;
    if restarts {
        site.start(&[witness])?;
    }
    site.pass(NOTICE_TICKS)?;
    check_writers(site, &ALL, &accident.keys)?;
    let copy = &mut site.machines[old];
    if copy.process().is_some_and(|process| process.log.status().fork.is_none()) {
        return Err((Checker::WentBack, format!("{} runs on an old copy, and nobody notices", copy.flags)));
    }
    accident.repair(site)
}

/// The majority may write without the witness. When they meet, it must stop, and the witness must keep its data.
pub(super) fn of_majority(site: &mut Site) -> Checked {
    let [first, second, witness] = without_backup(site);
    let snapshots = take_snapshots(site, &[first, second])?;
    let (is_away, outgrows) = (site.rng.permille(700), site.rng.permille(400));
    let mut accident = write_beyond(site, snapshots, if outgrows { LONG_PUTS } else { 0 })?;
    if is_away {
        site.stop(&[witness]);
    }
    accident.roll_back(site)?;
    if is_away {
        // Of two snapshots from different moments, the later one may be a witness against the earlier one.
        site.pass(NOTICE_TICKS)?;
        if outgrows && [first, second].iter().all(|at| site.machines[*at].acknowledged > 0) {
            outgrow_log(site, &[first, second])?;
        }
        site.start(&[witness])?;
    }
    have_or_refuse(site, &ALL, &accident.keys)?;
    let kept = site.machines[witness].process().map(|process| keys(&process.view));
    if kept.is_none_or(|kept| !accident.keys.is_subset(&kept)) {
        return Err((
            Checker::LastCopy,
            format!("{} has given up the newest data", site.machines[witness].flags),
        ));
    }
    accident.repair(site)
}

/// Only the backup knows. While it is unreachable, the cluster may pass its revision, and compact it.
pub(super) fn of_all(site: &mut Site) -> Checked {
    let snapshots = take_snapshots(site, &ALL)?;
    let has_memory = snapshots.iter().any(|(_, copy)| matches!(copy.run, Run::Member(_)));
    let mut accident = write_beyond(site, snapshots, 0)?;
    wait_for_backup(site)?;
    without_backup(site);
    accident.roll_back(site)?;
    // Without its backup, a starting member waits for ten seconds.
    site.pass(if has_memory { NOTICE_TICKS } else { 7 * NOTICE_TICKS })?;
    // A leader that has resumed marks no fork, so only its changes can reveal it.
    if let Some(process) = site.machines[0].process().filter(|_| !has_memory) {
        let revision = process.view.revision();
        process.propose(&Command::Compact(Compact { revision, physical: false }));
        site.pass(WITNESS_TICKS)?;
    }
    site.buckets.iter_mut().for_each(|bucket| bucket.is_unreachable = false);
    have_or_refuse(site, &ALL, &accident.keys)?;
    accident.repair(site)
}
