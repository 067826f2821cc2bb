//! Faults during snapshot transfers between members, and the outcome of the transfers.

use crate::checks::invariants::Checker;
use crate::checks::liveness::LivenessChecks;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase};
use crate::engine::network::link;
use crate::engine::world::World;
use crate::faults::memory_rot::MemoryRotState;
use crate::faults::schedule::{Fault, FaultClass};
use crate::recording::text::about;
use bytes::Bytes;
use quorate_core::consensus::{Envelope, Message, SnapshotMessage};
use quorate_core::member::{SnapshotEvent, StoreWork};

/// Before a fault takes effect, a random number of chunks below this bound passes unharmed.
const CHUNKS_BEFORE_FAULT_MAX: u64 = 4;
/// The maximum delay between the awaited moment and the kill.
const KILL_DELAY_MAX: Nanos = 8 * MILLISECOND;

/// Faults that wait for the next snapshot transfer. Some count the chunks that they let pass first.
#[derive(Debug, Default)]
pub(crate) struct SnapshotFaults {
    waiting: Vec<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    /// The index of the fault in the schedule.
    item: usize,
    fault: Fault,
    spared_chunks: u64,
}

/// The number of phases in which a receiver may die.
pub(crate) const RECEIVER_PHASES: u64 = 6;

impl SnapshotFaults {
    /// Drops the waiting faults. A damaged chunk may still be in flight.
    pub fn on_healed(&mut self) {
        self.waiting.clear();
    }

    pub fn on_fault(&mut self, world: &mut World, item: usize, fault: Fault) {
        self.waiting.push(Waiting { item, fault, spared_chunks: world.rng.below(CHUNKS_BEFORE_FAULT_MAX) });
    }

    /// Counts a chunk for the oldest fault of this class. Returns the fault if the chunk is its target.
    fn take_due(&mut self, class: FaultClass) -> Option<Waiting> {
        let at = self.waiting.iter().position(|waiting| waiting.fault.class() == class)?;
        if self.waiting[at].spared_chunks == 0 {
            return Some(self.waiting.remove(at));
        }
        self.waiting[at].spared_chunks -= 1;
        None
    }

    /// Applies the waiting faults to a chunk that leaves a member.
    pub fn on_message(&mut self, world: &mut World, member: usize, to: usize, envelope: &mut Envelope) {
        let Message::Snapshot(SnapshotMessage::Chunk { chunk, .. }) = &mut envelope.message else { return };
        if self.take_due(FaultClass::SnapshotFlip).is_some() {
            let mut body = chunk.body.to_vec();
            let bit = world.rng.below(body.len() as u64 * 8) as usize;
            body[bit / 8] ^= 1 << (bit % 8);
            chunk.body = Bytes::from(body);
        }
        if let Some(Waiting { item, fault: Fault::SnapshotCut { ms }, .. }) =
            self.take_due(FaultClass::SnapshotCut)
        {
            world.fault_counters.mattered(FaultClass::SnapshotCut);
            let links = link(member, to) | link(to, member);
            world.network.cut_links(item as u64, FaultClass::SnapshotCut, links);
            world.after(ms * MILLISECOND, Event::FaultEnd { item });
        }
        if let Some(Waiting { fault: Fault::SenderKill { down_ms }, .. }) =
            self.take_due(FaultClass::SenderKill)
        {
            world.fault_counters.mattered(FaultClass::SenderKill);
            Self::kill_soon(world, member, down_ms * MILLISECOND);
        }
    }

    fn kill_soon(world: &mut World, member: usize, down: Nanos) {
        let at = world.members[member].rng.below(KILL_DELAY_MAX);
        world.kill_after(member, at, down);
    }

    /// Kills the receiver if a fault waits for this task.
    pub fn on_task(&mut self, world: &mut World, member: usize, task: &StoreWork) {
        let phase = match task {
            StoreWork::BeginState { .. } => 0,
            StoreWork::StoreRows { .. } => 1,
            StoreWork::SyncState { .. } => 2,
            StoreWork::SwitchState { .. } => 4,
            _ => return,
        };
        self.kill_receiver_in_phase(world, member, phase);
    }

    /// Kills the receiver if a fault waits for its log to install the snapshot. The sync of the log stalls,
    /// so that the receiver dies before it.
    pub fn on_install(&mut self, world: &mut World, member: usize) {
        if self.kill_receiver_in_phase(world, member, 3) {
            world.members[member].stall = KILL_DELAY_MAX;
        }
    }

    /// Returns whether a fault has waited for this phase.
    fn kill_receiver_in_phase(&mut self, world: &mut World, member: usize, now: u64) -> bool {
        let due = self.waiting.iter().enumerate().find_map(|(at, waiting)| match waiting.fault {
            Fault::ReceiverKill { phase, down_ms } if phase == now => Some((at, down_ms)),
            _ => None,
        });
        let Some((at, down_ms)) = due else { return false };
        self.waiting.remove(at);
        world.fault_counters.mattered(FaultClass::ReceiverKill);
        Self::kill_soon(world, member, down_ms * MILLISECOND);
        true
    }

    pub fn on_event(
        &mut self,
        world: &mut World,
        liveness: &LivenessChecks,
        memory_rot: &mut MemoryRotState,
        member: usize,
        event: &SnapshotEvent,
    ) {
        world.log(|| about!([member], "{member}: {event}"));
        memory_rot.on_snapshot(&world.members, member, event);
        match event {
            SnapshotEvent::Sending { .. } => world.fault_counters.fired(FaultClass::Snapshot),
            SnapshotEvent::Installed { .. } => {
                world.fault_counters.mattered(FaultClass::Snapshot);
                world.fault_counters.mattered_if(FaultClass::LateReturn, world.phase == Phase::Converging);
                let returns = world.phase == Phase::Returning && liveness.is_returning(member);
                world.fault_counters.mattered_if(FaultClass::SlowReturn, returns);
                world.members[member].diverged = false;
                world.members[member].unreadable = false;
                world.members[member].state_lost = false;
                self.kill_receiver_in_phase(world, member, 5);
            }
            SnapshotEvent::ReceivedBad { .. } => world.fault_counters.mattered(FaultClass::SnapshotFlip),
            SnapshotEvent::NotStored { reason }
                if memory_rot.is_rotten_index(&world.members, member, reason) => {}
            SnapshotEvent::NotStored { reason } => {
                world.checks.blame(Checker::Health, member, format!("cannot store a snapshot: {reason}"));
            }
            SnapshotEvent::SentChunk { .. }
            | SnapshotEvent::SendingEnded { .. }
            | SnapshotEvent::Receiving { .. }
            | SnapshotEvent::ReceivedChunk { .. }
            | SnapshotEvent::NotNeeded { .. } => {}
        }
    }
}
