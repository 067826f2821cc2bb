//! An operator starts a stopped member several times on an old copy of its log, made before the member's last
//! start. Every member that knows that the real log was longer must reject this process. Then the member
//! starts again with its right data and must be accepted.

use crate::engine::checker::Checker;
use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::{Schedule, ScheduledFault};
use crate::member::connections::Connections;
use crate::member::event::Event;
use crate::member::handshake::check_hello;
use quorate_core::cluster::admission::Dismissal;
use quorate_core::types::LogIndex;
use quorate_core::wal::Recovery;
use quorate_testkit::disk::SimDisk;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How often a member is started on the same copy.
const STARTS: u64 = 3;
/// How many of a thousand runs have such a fault, if no member can lose its data for good.
const OLD_COPY_PERMILLE: u64 = 500;

/// The process dies, and while it is down, an operator starts the member several times on a copy of its
/// log from before its last start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OldCopy {
    pub member: usize,
    pub down_ms: u64,
}

impl Inject for OldCopy {
    const CLASS: FaultClass = FaultClass::OldCopy;

    fn describe(&self) -> Text {
        let Self { member, .. } = *self;
        about!([member], "{member} is killed, and a second process runs on an old copy of its data")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, down_ms } = *self;
        let host = &scene.world.members[member];
        let Some(begun) = host.process.as_ref().map(|process| process.connections.begun()) else { return };
        let is_informed = |other: &usize| {
            let process = scene.world.members.process(*other);
            let confirmed = process.view.confirmed_logs().get(&host.id);
            let is_durable = process.log.status().durable >= process.view.applied().index;
            *other != member && is_durable && confirmed.is_some_and(|last| *last > begun)
        };
        let informed: Vec<usize> = scene.world.members.alive().filter(is_informed).collect();
        let Some(disk) = scene.script::<OldLogs>().0.get(&member).cloned().filter(|_| !informed.is_empty())
        else {
            return;
        };
        scene.kill(member, down_ms * MILLISECOND);
        let copy = LogCopy { member, pause_ms: down_ms / (STARTS + 1), disk, starts: 0, informed };
        scene.end_after(copy.pause_ms, move |scene| copy.start(scene));
    }

    fn prepare(&self, scene: &mut Scene) {
        scene.script::<OldLogs>().0.entry(self.member).or_default();
    }
}

/// The log at its last start of each member that has this fault.
#[derive(Default)]
struct OldLogs(BTreeMap<usize, SimDisk>);

impl Script for OldLogs {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        if let (Event::Started { .. }, Some(log)) = (event, self.0.get_mut(&member)) {
            log.clone_from(&scene.members[member].disk);
        }
    }
}

/// A copy of a member's log, and the members that must reject it.
struct LogCopy {
    member: usize,
    pause_ms: u64,
    disk: SimDisk,
    starts: u64,
    informed: Vec<usize>,
}

impl LogCopy {
    /// Starts a process on the copy, which sends its hello to all members and ends.
    fn start(mut self, scene: &mut Scene) {
        let member = self.member;
        self.starts += 1;
        let seed = bytes(scene.outline.seed, Purpose::OldCopy, self.starts);
        let recovery = Recovery::new(LogIndex(0), scene.parameters.wal, seed);
        let Ok(mut recovered) = self.disk.recover(recovery) else { return };
        let host = &scene.members[member];
        let process = u64::MAX - (scene.item as u64 * STARTS + self.starts);
        let (silence, now) = (scene.parameters.election, host.clock.now(scene.now).monotonic);
        let peer = Connections::new(host.id, process, &recovered, host.moves, silence, now);
        for other in self.informed.iter().copied() {
            // A member that has lost its state knows nothing about the other members until it has received a
            // snapshot, so it cannot reject the copy. It cannot lead during that time, and checks its peers again afterwards.
            if scene.members[other].process.is_none() || scene.members[other].state_lost {
                continue;
            }
            match check_hello(scene, other, &peer) {
                Ok(()) => {
                    let text =
                        about!([other, member], "{other} accepts {member} with an old copy of its data");
                    return scene.verdict.report(Checker::Membership, text);
                }
                Err(error) => {
                    scene.log(|| about!([other], "{other} rejects the old copy: {error}"));
                    scene.fault_counters.mattered(FaultClass::OldCopy);
                }
            }
        }
        // The next start continues from the incarnation of this one.
        let (_, ops) = recovered.planner.seal().expect("each start writes its incarnation");
        let is_written = ops.iter().all(|op| self.disk.apply(op).is_ok());
        if is_written && self.starts < STARTS {
            scene.end_after(self.pause_ms, move |scene| self.start(scene));
        }
    }
}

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
            fault: Fault::OldCopy(OldCopy { member, down_ms: rng.between(1_000, 6_000) }),
        });
    }
}

/// A peer calls the member an old copy, but the member has received the missing entry since its hello.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LateDismissal {
    pub member: usize,
}

impl Inject for LateDismissal {
    const CLASS: FaultClass = FaultClass::new("LateDismissal", "the member was running");

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(300, |member, _| Self { member });
    }

    fn describe(&self) -> Text {
        let Self { member } = *self;
        about!([member], "{member} is dismissed for the lack of an entry that it has")
    }

    fn begin(&self, scene: &mut Scene) {
        let Some(process) = &scene.members[self.member].process else { return };
        let dismissal = Dismissal::OldCopy(process.view.applied());
        scene.mattered_if(Self::CLASS, true);
        scene.act(Action::Dismiss(self.member, dismissal));
    }
}
