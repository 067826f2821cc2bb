//! Faults that wait for the next snapshot transfer.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::network::link;
use crate::engine::text::Text;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::{Action, Scene};
use crate::member::event::Event;
use quorate_core::consensus::{Envelope, Message, SnapshotMessage};
use quorate_core::member::{LogEffect, SnapshotEvent, StateEffect, StoreWork, ToStateHalf};
use serde::{Deserialize, Serialize};

/// Before a fault takes effect, a random number of chunks below this bound passes unharmed.
const CHUNKS_BEFORE_FAULT_MAX: u64 = 4;
/// The maximum delay between the awaited moment and the kill.
const KILL_DELAY_MAX: Nanos = 8 * MILLISECOND;
/// The number of phases in which a receiver may die.
pub(crate) const RECEIVER_PHASES: u64 = 6;
/// The phase in which the log installs the snapshot.
const INSTALLING: u64 = 3;

/// During the next snapshot transfer, sender and receiver cannot reach each other for `ms`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotCut {
    pub ms: u64,
}

impl Inject for SnapshotCut {
    const CLASS: FaultClass = FaultClass::SnapshotCut;

    fn describe(&self) -> Text {
        "the next snapshot transfer will be cut off".into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ms } = *self;
        scene.script::<Transfers>().wait(scene, Target::Link { ms });
    }
}

/// A bit flips in a chunk of the next snapshot transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotFlip {}

impl Inject for SnapshotFlip {
    const CLASS: FaultClass = FaultClass::SnapshotFlip;

    fn describe(&self) -> Text {
        "a bit will flip in the next snapshot transfer".into()
    }

    fn begin(&self, scene: &mut Scene) {
        scene.script::<Transfers>().wait(scene, Target::Chunk);
    }
}

/// The sender of the next snapshot dies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SenderKill {
    pub down_ms: u64,
}

impl Inject for SenderKill {
    const CLASS: FaultClass = FaultClass::SenderKill;

    fn describe(&self) -> Text {
        "the sender of the next snapshot will die".into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { down_ms } = *self;
        scene.script::<Transfers>().wait(scene, Target::Sender { down_ms });
    }
}

/// The receiver of the next snapshot dies in one phase: before it begins, stores rows, syncs, logs the
/// installation, or switches to the received state, or after the switch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReceiverKill {
    pub phase: u64,
    pub down_ms: u64,
}

impl Inject for ReceiverKill {
    const CLASS: FaultClass = FaultClass::ReceiverKill;

    fn describe(&self) -> Text {
        "the receiver of the next snapshot will die".into()
    }

    fn begin(&self, scene: &mut Scene) {
        scene.script::<Transfers>().receivers.push(*self);
    }
}

#[derive(Default)]
struct Transfers {
    waiting: Vec<Waiting>,
    receivers: Vec<ReceiverKill>,
}

/// A fault that waits for a chunk.
struct Waiting {
    item: usize,
    target: Target,
    spared_chunks: u64,
}

enum Target {
    Link { ms: u64 },
    Chunk,
    Sender { down_ms: u64 },
}

impl Script for Transfers {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        let phase = match event {
            Event::Leaving { to, envelope } => return self.on_message(scene, member, *to, envelope),
            Event::StateEffect(StateEffect::Store(StoreWork::BeginState { .. })) => 0,
            Event::StateEffect(StateEffect::Store(StoreWork::StoreRows { .. })) => 1,
            Event::StateEffect(StateEffect::Store(StoreWork::SyncState { .. })) => 2,
            Event::LogEffect(LogEffect::State(ToStateHalf::Install { .. })) => INSTALLING,
            Event::StateEffect(StateEffect::Store(StoreWork::SwitchState { .. })) => 4,
            Event::StateEffect(StateEffect::Snapshot(SnapshotEvent::Installed { .. })) => 5,
            _ => return,
        };
        let Some(at) = self.receivers.iter().position(|fault| fault.phase == phase) else { return };
        scene.fault_counters.mattered(ReceiverKill::CLASS);
        kill_soon(scene, member, self.receivers.remove(at).down_ms);
        if phase == INSTALLING {
            // The sync of the log stalls, so that the receiver dies before it.
            scene.change(member, |host| host.stall = KILL_DELAY_MAX);
        }
    }

    /// A damaged chunk may still be in flight.
    fn on_healed(&mut self) {
        *self = Self::default();
    }
}

impl Transfers {
    fn wait(&mut self, scene: &mut Scene, target: Target) {
        self.waiting.push(Waiting {
            item: scene.item,
            target,
            spared_chunks: scene.rng.below(CHUNKS_BEFORE_FAULT_MAX),
        });
    }

    /// Counts a chunk for the oldest fault, or applies this fault to it.
    fn on_message(&mut self, scene: &mut Scene, member: usize, to: usize, envelope: &Envelope) {
        let (Message::Snapshot(SnapshotMessage::Chunk { .. }), Some(oldest)) =
            (&envelope.message, self.waiting.first_mut())
        else {
            return;
        };
        if oldest.spared_chunks > 0 {
            oldest.spared_chunks -= 1;
            return;
        }
        let Waiting { item, target, .. } = self.waiting.remove(0);
        scene.item = item;
        match target {
            Target::Link { ms } => {
                scene.fault_counters.mattered(SnapshotCut::CLASS);
                scene.cut(SnapshotCut::CLASS, link(member, to) | link(to, member));
                scene.reconnect_after(ms);
            }
            Target::Chunk => flip_bit(scene, envelope.clone()),
            Target::Sender { down_ms } => {
                scene.fault_counters.mattered(SenderKill::CLASS);
                kill_soon(scene, member, down_ms);
            }
        }
    }
}

fn flip_bit(scene: &mut Scene, mut envelope: Envelope) {
    let Message::Snapshot(SnapshotMessage::Chunk { chunk, .. }) = &mut envelope.message else { return };
    let mut body = chunk.body.to_vec();
    let bit = scene.rng.below(body.len() as u64 * 8) as usize;
    body[bit / 8] ^= 1 << (bit % 8);
    chunk.body = body.into();
    scene.act(Action::Intercept(Some(envelope)));
}

fn kill_soon(scene: &mut Scene, member: usize, down_ms: u64) {
    let delay = scene.rng.below(KILL_DELAY_MAX);
    scene.kill_after(member, delay, down_ms * MILLISECOND);
}
