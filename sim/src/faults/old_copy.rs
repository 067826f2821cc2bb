//! An operator starts a stopped member several times on an old copy of its log, made before the member's last
//! start. Every member that knows that the real log was longer must reject this process. Then the member
//! starts again with its right data and must be accepted.

use crate::checks::invariants::Checker;
use crate::engine::clock::Nanos;
use crate::engine::event::Event;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::world::World;
use crate::faults::control::Control;
use crate::faults::schedule::{Fault, FaultClass, ScheduledFault};
use crate::member::connections::Connections;
use crate::recording::text::about;
use quorate_core::types::LogIndex;
use quorate_core::wal::Recovery;
use quorate_testkit::disk::SimDisk;
use std::collections::BTreeMap;

/// How often a member is started on the same copy.
const STARTS: u64 = 3;
/// How many of a thousand runs have such a fault, if no member can lose its data for good.
const OLD_COPY_PERMILLE: u64 = 500;

/// Adds the fault to some runs, with a random stream of its own.
pub(crate) fn draw(seed: u64, members: usize, faults: &mut Vec<ScheduledFault>) {
    let mut rng = Rng::new(seed, Purpose::OldCopy, 0);
    if faults.iter().any(|item| item.fault.may_lose_data()) || !rng.permille(OLD_COPY_PERMILLE) {
        return;
    }
    for _ in 0..2 {
        let (at_ms, member) = (rng.between(10_000, 38_000), rng.below(members as u64) as usize);
        faults.push(ScheduledFault {
            at_ms,
            fault: Fault::OldCopy { member, down_ms: rng.between(1_000, 6_000) },
        });
    }
}

/// A copy of a member's log, and the members that must reject it.
#[derive(Debug)]
struct OldCopy {
    disk: SimDisk,
    starts: u64,
    informed: Vec<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct OldCopies {
    /// The log of each member at its last start.
    logs: BTreeMap<usize, SimDisk>,
    by_member: BTreeMap<usize, OldCopy>,
}

impl OldCopies {
    /// Copies the log if the run has this fault for the member.
    pub fn on_start(&mut self, world: &World, member: usize) {
        let restores = |fault: &Fault| matches!(fault, Fault::OldCopy { member: of, .. } if *of == member);
        if world.schedule.faults.iter().any(|item| restores(&item.fault)) {
            self.logs.insert(member, world.members[member].disk.clone());
        }
    }

    /// Kills the member and plans starts on the copy that was made before its last start.
    pub fn begin(&mut self, control: &mut Control, item: usize, member: usize, down: Nanos) {
        let host = &control.world.members[member];
        let Some(begun) = host.process.as_ref().map(|process| process.connections.begun()) else { return };
        let is_informed = |other: &usize| {
            let process = control.world.members.process(*other);
            let confirmed = process.view.confirmed_logs().get(&host.id);
            let is_durable = process.log.status().durable >= process.view.applied().index;
            *other != member && is_durable && confirmed.is_some_and(|last| *last > begun)
        };
        let informed: Vec<usize> = control.world.members.alive().filter(is_informed).collect();
        let Some(disk) = self.logs.get(&member).cloned().filter(|_| !informed.is_empty()) else {
            return;
        };
        control.kill(member, Some(down));
        self.by_member.insert(member, OldCopy { disk, starts: 0, informed });
        control.world.after(down / (STARTS + 1), Event::FaultEnd { item });
    }

    /// Starts a process on the copy, which sends its hello to all members and ends.
    pub fn start(&mut self, world: &mut World, item: usize, member: usize, down: Nanos) {
        let Some(mut copy) = self.by_member.remove(&member) else { return };
        copy.starts += 1;
        let seed = bytes(world.schedule.seed, Purpose::OldCopy, copy.starts);
        let recovery = Recovery::new(LogIndex(0), world.parameters.wal, seed);
        let Ok(mut recovered) = copy.disk.recover(recovery) else { return };
        let host = &world.members[member];
        let process = u64::MAX - (item as u64 * STARTS + copy.starts);
        let (silence, now) = (world.parameters.election, host.clock.now(world.now).monotonic);
        let peer = Connections::new(host.id, process, &recovered, host.moves, silence, now);
        for other in copy.informed.clone() {
            // A member that has lost its state knows nothing about the other members until it has received a
            // snapshot, so it cannot reject the copy. It cannot lead during that time either.
            if world.members[other].process.is_none() || world.members[other].state_lost {
                continue;
            }
            match world.check_hello(other, &peer) {
                Ok(()) => {
                    let text =
                        about!([other, member], "{other} accepts {member} with an old copy of its data");
                    return world.checks.report(Checker::Membership, text);
                }
                Err(error) => {
                    world.log(|| about!([other], "{other} rejects the old copy: {error}"));
                    world.fault_counters.mattered(FaultClass::OldCopy);
                }
            }
        }
        // The next start continues from the incarnation of this one.
        let (_, ops) = recovered.planner.seal().expect("each start writes its incarnation");
        let is_written = ops.iter().all(|op| copy.disk.apply(op).is_ok());
        if is_written && copy.starts < STARTS {
            self.by_member.insert(member, copy);
            world.after(down / (STARTS + 1), Event::FaultEnd { item });
        }
    }
}
