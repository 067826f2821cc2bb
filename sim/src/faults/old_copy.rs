//! An operator starts a stopped member several times on an old copy of its log, made before the member's last
//! start. The receipt of every member that has seen it acknowledge later entries must stop this process. Then the member
//! starts again with its right data. The [stories](crate::faults::stories) let such copies take part in the cluster.

use crate::engine::checker::Checker;
use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng, bytes};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::faults::schedule::{Schedule, ScheduledFault};
use crate::member::event::Event;
use quorate_core::consensus::{
    Consensus, ConsensusEffect, ConsensusInput, Envelope, MemberHistory, Message, Settings,
};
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
        let receipt = |other: usize| {
            let consensus = scene.world.members.process(other).log.consensus();
            let receipt = consensus.receipts().of(host.id);
            let (from, term) = (scene.world.members[other].id, consensus.status().term);
            (other != member && receipt.id() > begun).then_some(Envelope {
                from,
                to: host.id,
                term,
                message: Message::Receipt(receipt),
            })
        };
        let receipts: Vec<Envelope> = scene.world.members.alive().filter_map(receipt).collect();
        let settings = scene.world.members.process(member).log.consensus().settings().clone();
        let Some(disk) = scene.script::<OldLogs>().0.get(&member).cloned().filter(|_| !receipts.is_empty())
        else {
            return;
        };
        scene.kill(member, down_ms * MILLISECOND);
        let copy = LogCopy { member, pause_ms: down_ms / (STARTS + 1), disk, starts: 0, receipts, settings };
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

/// A copy of a member's log, and the messages that must stop it.
struct LogCopy {
    member: usize,
    pause_ms: u64,
    disk: SimDisk,
    starts: u64,
    receipts: Vec<Envelope>,
    settings: Settings,
}

impl LogCopy {
    /// Starts a process on the copy, which gets the receipts and ends.
    fn start(mut self, scene: &mut Scene) {
        let member = self.member;
        self.starts += 1;
        let seed = bytes(scene.outline.seed, Purpose::OldCopy, self.starts);
        let recovery = || Recovery::new(LogIndex(0), scene.parameters.wal, seed);
        let (Ok(log), Ok(mut recovered)) = (self.disk.recover(recovery()), self.disk.recover(recovery()))
        else {
            return;
        };
        let (now, applied) = (scene.members[member].clock.now(scene.now), log.before.index);
        let mut copy = Consensus::new(
            self.settings.clone(),
            log,
            Default::default(),
            MemberHistory::default(),
            applied,
            now,
        );
        for receipt in &self.receipts {
            let mut effects = Vec::new();
            copy.step(now, ConsensusInput::Receive(receipt.clone()), &mut effects);
            if !matches!(effects[..], [ConsensusEffect::LostEntries(_) | ConsensusEffect::WentBack { .. }]) {
                let text = about!([member], "{member} continues on an old copy of its data after {receipt}");
                return scene.verdict.report(Checker::Membership, text);
            }
            scene.fault_counters.mattered(FaultClass::OldCopy);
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

/// A peer takes the member for an old copy, but the member has received the missing entry since its campaign.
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
        let (consensus, to) = (process.log.consensus(), scene.members[self.member].id);
        let Some(from) = consensus.configuration().members().into_iter().find(|peer| *peer != to) else {
            return;
        };
        let message = Message::Receipt(process.view.outline().end.mark);
        let receipt = Envelope { from, to, term: consensus.status().term, message };
        scene.mattered_if(Self::CLASS, true);
        scene.act(Action::Receive(self.member, receipt));
    }
}
