//! A lasting trouble of one member, as the standing cut of a run. While it lasts, each healthy member must accept a
//! write, and the ill member must not keep the lead.

use crate::checks::invariants::Checker;
use crate::engine::parameters::Parameters;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::world::World;
use crate::faults::schedule::{Fault, FaultClass, Illness, Schedule};
use crate::recording::text::about;
use quorate_core::member::{DiskSpace, FileSystem, LogInput};
use std::collections::BTreeMap;

/// How many of a thousand suitable runs end with an illness.
const ILL_PERMILLE: u64 = 350;
const FULL: FileSystem = FileSystem { total_bytes: 1 << 30, free_bytes: 0 };

pub(crate) fn draw(schedule: &mut Schedule) {
    use Illness::{DeadConnection, Deaf, FullDisk, Mute, StalledApply};
    let mut rng = Rng::new(schedule.seed, Purpose::Schedule, 5);
    let is_suitable = schedule.standing_cut.is_none()
        && schedule.lost_quorum_ms.is_none()
        && !schedule.reconfigures()
        && Parameters::draw(schedule).member.quota_bytes.is_none();
    if is_suitable && rng.permille(ILL_PERMILLE) {
        let illness = *rng.pick(&[FullDisk, StalledApply, DeadConnection, Deaf, Mute]);
        schedule.standing_cut = Some(Fault::Ill { illness, leads: rng.permille(650) });
    }
}

/// The ill member and the others.
#[derive(Debug)]
pub(crate) struct Patient {
    member: usize,
    /// The healthy members, and whether each has accepted a write.
    pub healthy: BTreeMap<usize, bool>,
}

impl Patient {
    /// `None` if the other members would not be a healthy majority. `cut`: the id of a disturbance.
    pub fn infect(world: &mut World, illness: Illness, leads: bool, cut: u64) -> Option<Self> {
        let members = &world.members;
        let member = members.alive().find(|member| members[*member].leads() == leads)?;
        let is_healthy =
            |other: &usize| *other != member && members[*other].is_intact() && members[*other].has_state();
        let healthy: BTreeMap<usize, bool> =
            members.alive().filter(is_healthy).map(|other| (other, false)).collect();
        if healthy.len() * 2 <= members.current().len() {
            return None;
        }
        world.log(|| about!([member], "{member} falls ill: {illness}"));
        world.fault_counters.mattered(FaultClass::Ill);
        world.members[member].faults.illness = Some(illness);
        if matches!(illness, Illness::Deaf | Illness::Mute) {
            world.disturb(cut, &Fault::OneWay { member, inbound: illness == Illness::Deaf, ms: 0 });
        }
        Some(Self { member, healthy })
    }

    pub fn check(&self, world: &mut World) {
        let ill = self.member;
        if let Some((&member, _)) = self.healthy.iter().find(|(_, has_served)| !**has_served) {
            let text = about!([member, ill], "{member} accepts no write, although only {ill} is ill");
            world.checks.report(Checker::Liveness, text);
        } else if world.members[ill].leads() {
            world.checks.report(Checker::Liveness, about!([ill], "{ill} is ill, but keeps the lead"));
        }
    }
}

impl World {
    /// A member measures its disk only from the beginning of an [`Illness::FullDisk`] on.
    pub fn measure_disk(&mut self, member: usize) {
        let host = &mut self.members[member];
        let is_full = host.faults.illness == Some(Illness::FullDisk);
        host.measures_disk |= is_full;
        if host.measures_disk {
            let disk = if is_full { FULL } else { FileSystem::UNLIMITED };
            self.send_to_log_half(member, LogInput::Disk(DiskSpace { state: disk, wal: disk }));
        }
    }
}
