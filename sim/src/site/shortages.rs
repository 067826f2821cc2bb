//! A cluster whose memory, disks or quota fill, twice in a row. Each time, the operator follows the advice.
//!
//! The machines are equal, or one is smaller. A member may be down meanwhile, and another program may fill its disk
//! while it receives a snapshot. No member may ever exceed its machine, see [`Hardware::check`].

use super::hardware::{Hardware, SCALE};
use super::machine::Run;
use super::process::Process;
use super::stories::{PRODUCTION, plan};
use super::writers::{LEASE, Load, delete_all};
use super::{Checked, Site};
use crate::engine::checker::Checker;
use crate::recording::words;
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
    site: &'a mut Site,
    all: Vec<usize>,
    scarce: Scarce,
    smaller: Option<usize>,
}

pub(super) fn tell(site: &mut Site) -> Checked {
    quorate_core::knobs::shrink_disks(SCALE);
    let result = Story::draw(site).tell();
    (0..site.machines.len()).for_each(|at| note_state(site, at));
    quorate_core::knobs::shrink_disks(1);
    result
}

impl<'a> Story<'a> {
    fn draw(site: &'a mut Site) -> Self {
        let names = *site.rng.pick(&["a", "abc", "abc", "abc", "abc", "abc"]);
        let all = plan(site, PRODUCTION, PRODUCTION, names, 0);
        let rng = &mut site.rng;
        let scarce = *rng.pick(&[Scarce::Memory, Scarce::Memory, Scarce::Disk, Scarce::Disk, Scarce::Quota]);
        let smaller =
            (all.len() > 1 && scarce != Scarce::Quota && rng.permille(400)).then(|| *rng.pick(&all));
        let small_index_bytes = rng.between(128, 256) * SCALE;
        let small_disk_bytes = rng.between(400, 700) * SCALE;
        let quota_bytes = (scarce == Scarce::Quota).then(|| rng.between(20, 40) * SCALE);
        let (key_bytes, value_bytes) =
            if scarce == Scarce::Disk { (8, rng.between(1_000, 2_000)) } else { (rng.between(200, 600), 0) };
        (site.writers.key_bytes, site.writers.value_bytes) = (key_bytes as usize, value_bytes as usize);
        for &at in &all {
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
            let flags = &mut site.machines[at].flags;
            (flags.auto_join, flags.hardware) = (false, Some(hardware));
            site.note(at, &format!("has {hardware}"));
        }
        Self { site, all, scarce, smaller }
    }

    fn tell(mut self) -> Checked {
        self.site.start(&self.all)?;
        self.probe("after the start")?;
        (0..ROUNDS).try_for_each(|_| self.round())
    }

    fn round(&mut self) -> Checked {
        self.order(Command::LeaseGrant(LeaseGrant { lease: LEASE, ttl_s: 100_000 }))?;
        let rng = &mut self.site.rng;
        let special = if self.scarce == Scarce::Disk {
            Load::Rewrites(rng.between(5, 45))
        } else {
            Load::Churn(rng.between(3, 20))
        };
        let load = *rng.pick(&[Load::Growth, special]);
        let ticks = rng.below(150);
        let mut down = (self.all.len() > 1 && rng.permille(600)).then(|| *rng.pick(&self.all));
        self.site.writers.begin(load);
        self.site.note(self.healthiest(), &format!("and the others get {load}"));
        for _ in 0..ticks {
            if !self.site.writers.is_full && !self.all.iter().any(|at| self.is_low(*at)) {
                self.site.tick()?;
            }
        }
        self.site.stop(down.as_slice());
        self.site.within(FILLING_TICKS, "a write fails for lack of space", |site| site.writers.is_full)?;
        let ticks = self.site.rng.below(20);
        self.site.pass(ticks)?;
        self.rest()?;
        self.running().into_iter().for_each(|at| note_state(self.site, at));
        if let Some(at) = down.take_if(|_| self.site.rng.permille(600)) {
            self.bring_back(at)?;
        }
        self.follow_advice(load)?;
        if let Some(at) = down {
            self.probe("after the advice, while a member is down")?;
            self.site.start(&[at])?;
        }
        self.probe("after the advice")
    }

    /// Starts a member while the cluster is full. On equal machines, the alarm has come early enough for it to return.
    fn bring_back(&mut self, at: usize) -> Checked {
        self.site.start(&[at])?;
        if self.site.rng.permille(300) {
            self.disturb_transfer(at)
        } else if self.smaller == Some(at) {
            self.site.pass(300)
        } else {
            self.catch_up(at)
        }
    }

    fn catch_up(&mut self, at: usize) -> Checked {
        let goal = self.process(self.healthiest()).view.applied();
        let has_returned = |site: &Site| member(site, at).is_some_and(|of| of.view.applied() >= goal);
        self.site.until(&format!("{} catches up", self.site.machines[at].flags), has_returned)
    }

    fn disturb_transfer(&mut self, at: usize) -> Checked {
        for _ in 0..100 {
            if !self.process(at).received.is_empty() {
                let free_bytes = self.site.machines[at].space().map_or(0, |space| space.free_bytes);
                self.set_foreign(at, free_bytes.saturating_sub(LEFT_BYTES));
                self.site.pass(100)?;
                self.set_foreign(at, 0);
                break;
            }
            self.site.tick()?;
        }
        Ok(())
    }

    fn set_foreign(&mut self, at: usize, bytes: u64) {
        self.site.note(at, &format!("shares its disk with {bytes} bytes of another program"));
        self.site.machines[at].flags.hardware.iter_mut().for_each(|hardware| hardware.foreign_bytes = bytes);
    }

    /// The steps of the guide: delete keys, compact at the newest revision, and disarm the alarm.
    fn follow_advice(&mut self, load: Load) -> Checked {
        // The remaining fifth of the keys would not fit on a smaller machine.
        let revokes = load == Load::Growth && self.smaller.is_none() && self.site.rng.permille(500);
        self.order(if revokes { Command::LeaseRevoke(LeaseRevoke { lease: LEASE }) } else { delete_all() })?;
        let view = self.process(self.healthiest()).view.clone();
        self.order(Command::Compact(Compact { revision: view.revision(), physical: false }))?;
        self.site.pass(10)?;
        let mut of_quota = view.alarms().iter().filter(|alarm| alarm.kind == AlarmKind::NoSpace);
        of_quota.try_for_each(|&alarm| self.order(Command::Alarm(AlarmChange { alarm, active: false })))
    }

    fn order(&mut self, command: Command) -> Checked {
        let at = self.healthiest();
        let what = words::command(&command);
        let wish = format!("the command \"{what}\" succeeds");
        self.site.note(at, &format!("gets the command \"{what}\""));
        self.site.writers.order = Some((at, command));
        self.site.until(&wish, |site| site.writers.order.is_none())
    }

    /// Each running member must accept puts.
    fn probe(&mut self, when: &str) -> Checked {
        // As in etcd, a member that still has the state from before the compaction raises its own alarm.
        if self.scarce == Scarce::Quota {
            self.running().into_iter().try_for_each(|at| self.catch_up(at))?;
            self.site.pass(10)?;
        }
        self.site.writers.begin(Load::Probes);
        for at in self.running() {
            let serves = |site: &Site| site.writers.successes.get(&at) >= Some(&PROBES);
            let wish = format!("{} accepts puts {when}", self.site.machines[at].flags);
            let rename = |checker| if checker == Checker::Liveness { Checker::Advice } else { checker };
            self.site.until(&wish, serves).map_err(|(checker, text)| (rename(checker), text))?;
        }
        self.rest()
    }

    fn rest(&mut self) -> Checked {
        self.site.writers.begin(Load::None);
        self.site.until("each request has its reply", |site| site.writers.is_idle())?;
        self.site.pass(10)
    }

    fn running(&self) -> Vec<usize> {
        self.all.iter().copied().filter(|at| member(self.site, *at).is_some()).collect()
    }

    fn process(&self, at: usize) -> &Process {
        member(self.site, at).expect("the member runs")
    }

    fn is_low(&self, at: usize) -> bool {
        self.process(at).log.status().shortage.is_some_and(|of| of.kind >= ShortageKind::BelowReserve)
    }

    /// The running member with the newest state. Among equals, not the smaller one.
    fn healthiest(&self) -> usize {
        let rank = |at: &usize| (self.process(*at).view.applied(), self.smaller != Some(*at));
        self.running().into_iter().max_by_key(rank).expect("a majority runs")
    }
}

fn note_state(site: &mut Site, at: usize) {
    let Some((process, space)) = member(site, at).zip(site.machines[at].space()) else { return };
    let (status, view) = (process.log.status(), &process.view);
    let text = format!(
        "follows {}, has applied {} at revision {}, uses {} bytes of memory, and has {} bytes free; shortage: {}; alarms: {}",
        words::or_none(status.leader),
        status.applied,
        view.revision(),
        view.state_size().memory_bytes,
        space.free_bytes,
        words::or_none(status.shortage.map(|shortage| shortage.kind)),
        view.alarms().len()
    );
    site.note(at, &text);
}

fn member(site: &Site, at: usize) -> Option<&Process> {
    if let Run::Member(process) = &site.machines[at].run { Some(process) } else { None }
}
