//! Injects the faults of a schedule, and ends them.

use crate::checks::inspection::inspect;
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::{Event, Phase, Step};
use crate::engine::network::{Disturbance, Links, MEMBERS_MAX, link, links};
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::faults::clocks::set_drift;
use crate::faults::control::{Control, control};
use crate::faults::leaders::deafen;
use crate::faults::memory_rot::MemoryRotState;
use crate::faults::schedule::{Fault, FaultClass};
use crate::member::host::HostFaults;
use crate::member::members::Members;
use crate::member::store::JournalRot;
use crate::recording::text::about;
use quorate_checker::history::Record;

/// For this time after a compaction, rejected reads and watches count as its effect.
const COMPACTION_MATTERS: u64 = 5 * SECOND;

/// The directed links that a fault cuts.
pub(crate) fn links_of(fault: &Fault, members: usize) -> Links {
    match *fault {
        Fault::OneWay { member, inbound, .. } => (0..members)
            .filter(|other| *other != member)
            .map(|other| if inbound { link(other, member) } else { link(member, other) })
            .fold(0, |set, one| set | one),
        Fault::Symmetric { side, .. } => links(members, |a, b| (side >> a) & 1 != (side >> b) & 1),
        // The cluster may have shrunk since the fault was drawn.
        Fault::Bridge { middle, .. } => {
            let middle = middle % members;
            let place = |member: usize| (member + members - middle) % members;
            let half = |member: usize| place(member) <= (members - 1) / 2;
            links(members, |a, b| a != middle && b != middle && half(a) != half(b))
        }
        Fault::Star { middle, .. } => links(members, |a, b| a != middle % members && b != middle % members),
        Fault::Chain { first, .. } => {
            let place = |member: usize| (member + members - first % members) % members;
            links(members, |a, b| place(a).abs_diff(place(b)) != 1)
        }
        _ => (0..MEMBERS_MAX * MEMBERS_MAX).fold(0, |set, bit| set | 1 << bit),
    }
}

impl Simulation {
    pub fn on_fault(&mut self, item: usize) {
        let world = &mut self.world;
        let fault = world.schedule.faults[item].fault.clone();
        let class = fault.class();
        world.trace.record(|recording| recording.add_fault(world.now, &fault, &world.schedule));
        self.sessions.history.push(Record::Fault { at: world.now, what: format!("{fault:?}") });
        world.fault_counters.fired(class);
        match fault {
            Fault::Kill { member, down_ms, at_write: true } => {
                if world.members[member].process.is_some() {
                    world.members[member].faults.kill_at_write = Some(down_ms * MILLISECOND);
                }
            }
            Fault::Kill { member, down_ms, at_write: false } => {
                world.fault_counters.mattered_if(class, world.members.is_busy(member));
                control!(self).kill(member, Some(down_ms * MILLISECOND));
            }
            Fault::KillAll { down_ms } => {
                self.world.fault_counters.mattered_if(class, !self.sessions.ops.is_empty());
                for member in 0..self.world.members.len() {
                    let down =
                        down_ms * MILLISECOND + self.world.members[member].rng.below(200 * MILLISECOND);
                    control!(self).kill(member, Some(down));
                }
            }
            Fault::Pause { member, ms } => {
                world.fault_counters.mattered_if(class, world.members[member].leads());
                world.members[member].paused += 1;
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::SlowCpu { member, turn_us, ms } => {
                world.members[member].faults.turn_delays.push((item, turn_us * 1_000));
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::Stutter { member, gap_us, ms } => {
                self.stutters.gaps.insert(member, gap_us * 1_000);
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::KillTogether { side, within_ms, down_ms } => {
                let struck: Vec<usize> =
                    (0..world.members.len()).filter(|member| (side >> member) & 1 == 1).collect();
                let writes = |member: &usize| {
                    world.members[*member].process.as_ref().is_some_and(|process| !process.writes.is_empty())
                };
                world.fault_counters.mattered_if(class, struck.iter().copied().filter(writes).count() > 1);
                for member in struck {
                    let host = &mut world.members[member];
                    let at = host.rng.below(within_ms * MILLISECOND);
                    world.kill_after(member, at, down_ms * MILLISECOND);
                }
            }
            Fault::SlowDisk { member, sync_ms, ms } => {
                world.members[member].faults.slow.push((item, sync_ms * MILLISECOND));
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::FsyncError { member, down_ms } => {
                world.members[member].faults.fail_next_sync = Some(down_ms * MILLISECOND)
            }
            Fault::DiskFull { member, ms } => {
                world.members[member].faults.full += 1;
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::BitRot { member, down_ms } => {
                control!(self).kill(member, Some(down_ms * MILLISECOND));
                control!(self).rot_log(member);
            }
            Fault::LogRot { member } => control!(self).rot_log(member),
            Fault::ReadError { member, reads } => drop(world.members[member].store.fail_read(reads + 1)),
            Fault::ApplyReadError { member } => world.members[member].faults.fail_next_apply = true,
            Fault::HubReadError { member, times } => world.members[member].faults.hub_read_errors = times,
            Fault::RowRot { member } => {
                let host = &mut world.members[member];
                let row = host.store.rot_row(&mut host.store_rng);
                world.log(|| about!([member], "a row of {member} rots: {row:?}"));
            }
            Fault::JournalRot { member, down_ms } => {
                let host = &mut world.members[member];
                let rot = host.store.rot_journal(&mut host.store_rng);
                world.log(|| about!([member], "the journal of {member} rots: {rot:?}"));
                world.fault_counters.mattered_if(class, rot != JournalRot::Nothing);
                control!(self).kill(member, Some(down_ms * MILLISECOND));
            }
            Fault::LoseSync { member, down_ms, at_release: true } => {
                world.members[member].faults.lose_sync_at_release = Some(down_ms * MILLISECOND)
            }
            Fault::LoseSync { member, down_ms, at_release: false } => {
                control!(self).lose_newest_sync(&self.memory_rot, member, down_ms * MILLISECOND)
            }
            Fault::Wipe { member, down_ms } => {
                control!(self).kill(member, Some(down_ms * MILLISECOND));
                self.world.members[member].wipe();
                self.world.checks.on_wiped(member);
            }
            Fault::Shortage { member, down_ms, ms } => {
                control!(self).kill(member, Some(down_ms * MILLISECOND));
                self.world.members[member].faults.short += 1;
                self.world.after((down_ms + ms) * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::Mislay { member, directory, down_ms } => {
                control!(self).kill(member, Some(down_ms * MILLISECOND));
                self.directory_faults.mislay(&mut self.world, &self.memory_rot, member, directory);
            }
            Fault::LoseStates { spared, lag_ms, .. } => deafen(world, item, spared, lag_ms),
            Fault::ClockOffset { .. } | Fault::ClockStep { .. } => self.clock_faults.on_fault(world, &fault),
            Fault::ClockDrift { ms, .. } | Fault::LeaseDrift { ms, .. } | Fault::ClockStrobe { ms, .. } => {
                self.clock_faults.on_fault(world, &fault);
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
            Fault::MemoryRot { .. } => MemoryRotState::begin(world, &mut self.sessions, item),
            Fault::Compaction { times } => {
                self.sessions.compaction_until = world.now + COMPACTION_MATTERS;
                for _ in 0..times {
                    let client = world.rng.below(u64::from(crate::clients::workload::CLIENTS)) as usize;
                    self.clients[client].port.mailbox.borrow_mut().compactions += 1;
                }
            }
            Fault::Transfer { target, deaf_ms } => self.leader_faults.transfer(world, item, target, deaf_ms),
            Fault::SnapshotCut { .. }
            | Fault::SnapshotFlip
            | Fault::SenderKill { .. }
            | Fault::ReceiverKill { .. } => self.snapshot_faults.on_fault(world, item, fault),
            Fault::Storm { times, most_ms } => self.leader_faults.begin_storm(world, times, most_ms),
            Fault::OldCopy { member, down_ms } => {
                self.old_copies.begin(control!(self), item, member, down_ms * MILLISECOND)
            }
            Fault::Inspect { member } => inspect(&mut world.view(), member),
            Fault::Tiny | Fault::Ill { .. } => {}
            Fault::AutoJoin { arrival, voter } => self.arrivals.on_fault(control!(self), arrival, voter),
            Fault::Scenario(_) => self.scenarios.on_step(control!(self), item, Step::Begin),
            Fault::Reconfigure(change) => self.operator.order(world, change),
            Fault::OneWay { ms, .. }
            | Fault::Symmetric { ms, .. }
            | Fault::Bridge { ms, .. }
            | Fault::Star { ms, .. }
            | Fault::Chain { ms, .. }
            | Fault::Loss { ms, .. }
            | Fault::Duplicate { ms, .. }
            | Fault::Reorder { ms, .. }
            | Fault::DelayTail { ms, .. } => {
                world.disturb(item as u64, &fault);
                world.after(ms * MILLISECOND, Event::FaultEnd { item });
            }
        }
    }

    pub fn on_fault_end(&mut self, item: usize) {
        let world = &mut self.world;
        if world.phase != Phase::Chaos {
            // [`Self::heal`] has already ended the fault.
            return;
        }
        let fault = world.schedule.faults[item].fault.clone();
        match fault {
            Fault::Pause { member, .. } => world.members[member].paused -= 1,
            Fault::SlowDisk { member, .. } => world.members[member].faults.slow.retain(|slow| slow.0 != item),
            Fault::DiskFull { member, .. } => world.members[member].faults.full -= 1,
            Fault::Shortage { member, .. } => world.members[member].faults.short -= 1,
            Fault::ClockDrift { member, .. } => set_drift(world, member, 0),
            Fault::LeaseDrift { .. } => {
                (0..world.members.len()).for_each(|member| set_drift(world, member, 0))
            }
            Fault::Stutter { member, .. } => drop(self.stutters.gaps.remove(&member)),
            Fault::ClockStrobe { member, .. } => self.clock_faults.end_strobe(world, member),
            Fault::SlowCpu { member, .. } => {
                world.members[member].faults.turn_delays.retain(|turn_delay| turn_delay.0 != item)
            }
            Fault::OldCopy { member, down_ms } => {
                self.old_copies.start(world, item, member, down_ms * MILLISECOND)
            }
            Fault::LoseStates { spared, down_ms, .. } => {
                let down = down_ms * MILLISECOND;
                control!(self).lose_states(&mut self.directory_faults, &self.memory_rot, item, spared, down);
            }
            _ => world.network.remove_disturbance(item as u64),
        }
    }

    /// Ends all faults and restarts every member that can run.
    pub fn heal(&mut self) {
        self.world.log(|| "all faults are healed");
        self.world.network.remove_disturbances();
        self.leader_faults.on_healed();
        self.scenarios.on_healed();
        self.stutters.gaps.clear();
        self.snapshot_faults.on_healed();
        for member in 0..self.world.members.len() {
            let host = &mut self.world.members[member];
            host.faults = HostFaults::default();
            host.store.fail_read(0);
            self.clock_faults.end_strobe(&mut self.world, member);
            self.world.members[member].paused = 0;
            if self.world.members[member].store.has_rot() {
                // The operator restarts the member, which then checks everything that it has stored.
                self.world.members[member].store.is_suspect = true;
                control!(self).kill(member, None);
            }
            set_drift(&mut self.world, member, 0);
            if self.world.members[member].process.is_none() && self.world.members.is_member(member) {
                self.world.restart_after(member, MILLISECOND);
            }
        }
    }
}

impl Control<'_> {
    /// See [`Fault::LoseSync`].
    pub fn lose_newest_sync(&mut self, memory_rot: &MemoryRotState, member: usize, down: Nanos) {
        let has_run = self.kill(member, Some(down));
        let host = &mut self.world.members[member];
        // The earlier state could lack the mark of a diverged or lost state.
        let is_marked = memory_rot.any || host.state_lost || host.unreadable;
        let is_lost = has_run && !is_marked && host.store.lose_newest_sync();
        self.world.fault_counters.mattered_if(FaultClass::LoseSync, is_lost);
    }

    fn rot_log(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let flipped = host.disk.rot(host.disk_rng.stream(), host.proven);
        self.world.log(|| about!([member], "a bit of {member} flipped at {flipped:?}"));
    }
}

impl World {
    pub fn disturb(&mut self, id: u64, fault: &Fault) {
        let (permille, delay_ms) = match *fault {
            Fault::Loss { permille, .. } => (permille, 0),
            Fault::Duplicate { permille, .. } => (permille, 300),
            Fault::Reorder { permille, spread_ms, .. } => (permille, spread_ms),
            Fault::DelayTail { permille, most_ms, .. } => (permille, most_ms),
            _ => (1_000, 0),
        };
        let links = match fault {
            Fault::Symmetric { .. } | Fault::Bridge { .. } | Fault::Star { .. } | Fault::Chain { .. } => {
                self.members.links_among(fault)
            }
            _ => links_of(fault, self.members.len()),
        };
        let (class, delay) = (fault.class(), delay_ms * MILLISECOND);
        self.network.disturb(Disturbance { id, class, links, permille, delay });
    }
}

impl Members {
    /// The links that a symmetric fault cuts between current members, numbered in order.
    fn links_among(&self, fault: &Fault) -> Links {
        let members = self.current();
        let cut = links_of(fault, members.len());
        let number = |member: usize| members.iter().position(|other| *other == member);
        links(self.len(), |a, b| number(a).zip(number(b)).is_some_and(|(a, b)| cut & link(a, b) != 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many members each member reaches, itself included.
    fn reach(fault: &Fault, members: usize) -> Vec<usize> {
        let cut = links_of(fault, members);
        (0..members)
            .map(|a| (0..members).filter(|b| a == *b || cut & (link(a, *b) | link(*b, a)) == 0).count())
            .collect()
    }

    #[test]
    fn a_bridge_a_star_and_a_chain_leave_one_member_with_a_quorum() {
        for members in [3, 5] {
            for middle in 0..members {
                let (bridge, star) = (Fault::Bridge { middle, ms: 0 }, Fault::Star { middle, ms: 0 });
                assert_eq!(reach(&bridge, members)[middle], members);
                assert_eq!(
                    reach(&bridge, members).iter().filter(|seen| **seen == members / 2 + 1).count(),
                    members - 1
                );
                assert_eq!(reach(&star, members)[middle], members);
                assert_eq!(reach(&star, members).iter().filter(|seen| **seen == 2).count(), members - 1);
                let chain = reach(&Fault::Chain { first: middle, ms: 0 }, members);
                assert_eq!(chain.iter().filter(|seen| **seen == 3).count(), members - 2);
            }
        }
    }

    #[test]
    fn a_partition_cuts_both_directions_between_its_sides_only() {
        let cut = links_of(&Fault::Symmetric { side: 0b001, ms: 0 }, 3);
        assert_eq!(cut, link(0, 1) | link(1, 0) | link(0, 2) | link(2, 0));
    }
}
