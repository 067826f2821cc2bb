//! Faults during snapshot transfers between members, and the outcome of the transfers.

use crate::checks::invariants::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::{Event, Phase};
use crate::engine::network::link;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::host::StoreTask;
use bytes::Bytes;
use quorate_core::consensus::{Envelope, Message, SnapshotMessage};
use quorate_core::member::SnapshotEvent;

/// Before a fault takes effect, a random number of chunks below this bound passes unharmed.
const CHUNKS_BEFORE_FAULT_MAX: u64 = 4;
/// The maximum delay between the awaited moment and the kill.
const KILL_DELAY_MAX: Nanos = 8 * MILLISECOND;

/// Faults that wait for the next snapshot transfer. Some count the chunks that they let pass first.
#[derive(Debug, Default)]
pub(crate) struct SnapshotFaults {
    /// Index of the fault, duration, and chunks to let pass.
    cuts: Vec<(usize, Nanos, u64)>,
    flips: Vec<u64>,
    /// How long the sender is down, and chunks to let pass.
    senders: Vec<(Nanos, u64)>,
    /// The phase in which the receiver dies, and how long it is down.
    receivers: Vec<(u64, Nanos)>,
    /// A bit of a chunk was flipped. The chunk may arrive more than once.
    flipped: bool,
}

/// The number of phases in which a receiver may die.
pub(crate) const RECEIVER_PHASES: u64 = 6;

impl SnapshotFaults {
    /// Drops the waiting faults. A damaged chunk may still be in flight.
    pub(crate) fn disarm(&mut self) {
        *self = Self { flipped: self.flipped, ..Self::default() };
    }
}

fn phase_of(task: &StoreTask) -> Option<u64> {
    match task {
        StoreTask::BeginState(..) => Some(0),
        StoreTask::StoreRows(..) => Some(1),
        StoreTask::SyncState(_) => Some(2),
        StoreTask::SwitchState(_) => Some(4),
        _ => None,
    }
}

impl World {
    pub(crate) fn arm_snapshot_fault(&mut self, item: usize, class: FaultClass, phase: u64, ms: u64) {
        let spared = self.rng.below(CHUNKS_BEFORE_FAULT_MAX);
        let time = ms * MILLISECOND;
        match class {
            FaultClass::SnapshotCut => self.snapshot_faults.cuts.push((item, time, spared)),
            FaultClass::SnapshotFlip => self.snapshot_faults.flips.push(spared),
            FaultClass::SenderKill => self.snapshot_faults.senders.push((time, spared)),
            _ => self.snapshot_faults.receivers.push((phase, time)),
        }
    }

    /// Applies the waiting faults to a chunk that leaves a member.
    pub(crate) fn apply_chunk_faults(&mut self, member: usize, to: usize, envelope: &mut Envelope) {
        let Message::Snapshot(SnapshotMessage::Chunk { chunk, .. }) = &mut envelope.message else { return };
        let due = |spared: &mut u64| {
            let due = *spared == 0;
            *spared = spared.saturating_sub(1);
            due
        };
        if self.snapshot_faults.flips.first_mut().is_some_and(due) {
            self.snapshot_faults.flips.remove(0);
            self.snapshot_faults.flipped = true;
            let mut body = chunk.body.to_vec();
            let bit = self.rng.below(body.len() as u64 * 8) as usize;
            body[bit / 8] ^= 1 << (bit % 8);
            chunk.body = Bytes::from(body);
        }
        if self.snapshot_faults.cuts.first_mut().is_some_and(|(_, _, spared)| due(spared)) {
            let (item, time, _) = self.snapshot_faults.cuts.remove(0);
            self.fault_counters.mattered(FaultClass::SnapshotCut);
            let links = link(member, to) | link(to, member);
            self.network.cut_links(item as u64, FaultClass::SnapshotCut, links);
            self.after(time, Event::FaultEnd { item });
        }
        if self.snapshot_faults.senders.first_mut().is_some_and(|(_, spared)| due(spared)) {
            let (down, _) = self.snapshot_faults.senders.remove(0);
            self.fault_counters.mattered(FaultClass::SenderKill);
            self.kill_soon(member, down);
        }
    }

    fn kill_soon(&mut self, member: usize, down: Nanos) {
        let host = &mut self.members[member];
        let (at, incarnation) = (host.rng.below(KILL_DELAY_MAX), host.incarnation);
        self.after(at, Event::Die { member, incarnation, down });
    }

    /// Kills the receiver if a fault waits for this task.
    pub(crate) fn apply_receiver_faults(&mut self, member: usize, task: &StoreTask) {
        if let Some(phase) = phase_of(task) {
            self.kill_receiver_in_phase(member, phase);
        }
    }

    /// Kills the receiver if a fault waits for its log to install the snapshot. The sync of the log stalls,
    /// so that the receiver dies before it.
    pub(crate) fn apply_installer_faults(&mut self, member: usize) {
        if self.snapshot_faults.receivers.iter().any(|(phase, _)| *phase == 3) {
            self.members[member].stall = KILL_DELAY_MAX;
        }
        self.kill_receiver_in_phase(member, 3);
    }

    fn kill_receiver_in_phase(&mut self, member: usize, now: u64) {
        if let Some(at) = self.snapshot_faults.receivers.iter().position(|(phase, _)| *phase == now) {
            let (_, down) = self.snapshot_faults.receivers.remove(at);
            self.fault_counters.mattered(FaultClass::ReceiverKill);
            self.kill_soon(member, down);
        }
    }

    pub(crate) fn on_snapshot_event(&mut self, member: usize, event: &SnapshotEvent) {
        self.trace.log(self.now, || format!("member {member}: {event}"));
        match event {
            SnapshotEvent::Sending { .. } => {
                self.fault_counters.fired(FaultClass::Snapshot);
                self.on_state_sent(member);
            }
            SnapshotEvent::Installed { .. } => {
                self.fault_counters.mattered(FaultClass::Snapshot);
                if self.phase == Phase::Converging {
                    self.fault_counters.mattered(FaultClass::LateReturn);
                }
                if self.phase == Phase::Returning && self.recovery.is_returning(member) {
                    self.fault_counters.mattered(FaultClass::SlowReturn);
                }
                self.members[member].diverged = false;
                self.members[member].unreadable = false;
                self.members[member].state_lost = false;
                self.kill_receiver_in_phase(member, 5);
            }
            SnapshotEvent::ReceivedBad { what, .. } => {
                if !self.snapshot_faults.flipped {
                    self.checks.report(Checker::Health, || {
                        format!("member {member} received a damaged snapshot without a fault: {what}")
                    });
                }
                self.fault_counters.mattered(FaultClass::SnapshotFlip);
            }
            SnapshotEvent::NotStored { reason } => {
                self.checks
                    .report(Checker::Health, || format!("member {member} cannot store a snapshot: {reason}"));
            }
            SnapshotEvent::SentChunk { .. }
            | SnapshotEvent::SendingEnded { .. }
            | SnapshotEvent::Receiving { .. }
            | SnapshotEvent::ReceivedChunk { .. }
            | SnapshotEvent::NotNeeded { .. } => {}
        }
    }
}
