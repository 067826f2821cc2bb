//! The sender of a snapshot obeys its limits, sends no state that it knows to be diverged, and reports the end
//! of each transfer to its log half. The receiver keeps its window, and rejects only a damaged chunk.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::consensus::SnapshotMessage;
use quorate_core::member::{Rows, SnapshotEvent, StateEffect, StoreDone, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::storage::Position;
use quorate_core::types::{MemberId, SnapshotId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    offered: BTreeMap<MemberId, Transfer>,
    /// The log half waits for the end of these transfers.
    awaited: BTreeSet<MemberId>,
    receiver: Receiver,
}

#[derive(Debug, Default)]
struct Receiver {
    unstored_bytes: VecDeque<usize>,
}

#[derive(Debug, Default)]
struct Transfer {
    snapshot: Option<SnapshotId>,
    run: Option<u64>,
    /// The last row and the size of each chunk that the receiver has not confirmed.
    window: VecDeque<(Option<Position>, usize)>,
}

impl Snapshots {
    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        match step.message {
            Some(ToStateHalf::SendSnapshot { to, .. }) => drop(self.awaited.insert(*to)),
            Some(ToStateHalf::StopSnapshot(to)) => drop(self.awaited.remove(to)),
            Some(ToStateHalf::Snapshot {
                from,
                message: SnapshotMessage::Fetch { snapshot, run, after },
            }) if self.offered.values().any(|of| of.snapshot == Some(*snapshot)) => {
                let of = self.transfer(*from, *snapshot);
                let continues = of.run.replace(*run) == Some(*run);
                of.window.retain(|(last, _)| continues && last > after);
            }
            _ => {}
        }
        for effect in step.effects {
            match effect {
                StateEffect::Log(ToLogHalf::Send { to, message }) => self.on_sent(step, *to, message)?,
                StateEffect::Log(ToLogHalf::SnapshotEnded(to)) => drop(self.awaited.remove(to)),
                StateEffect::Snapshot(SnapshotEvent::SendingEnded { to, .. }) => {
                    self.offered.remove(to).ok_or("ends a transfer that it has not begun")?;
                }
                StateEffect::ReadChunk(read) => {
                    self.transfer(read.to, read.snapshot);
                }
                StateEffect::Snapshot(SnapshotEvent::Sending { to, .. }) => drop(self.offered.remove(to)),
                StateEffect::Fatal(_) => self.awaited.clear(),
                _ => {}
            }
        }
        for (to, of) in &self.offered {
            let over =
                |snapshot| ToStateHalf::Snapshot { from: *to, message: SnapshotMessage::Over { snapshot } };
            ensure!(of.snapshot.map(over).as_ref() != step.message, "keeps a needless snapshot for n{to}");
        }
        let lacking = self.awaited.iter().find(|to| !self.offered.contains_key(*to));
        ensure!(
            lacking.is_none(),
            "sends no snapshot to {}, but its log half waits for one",
            words::name(lacking.copied())
        );
        let is_allowed = self.offered.is_empty() || step.state.view().check_not_diverged().is_ok();
        ensure!(
            is_allowed,
            "sends its diverged state to {}",
            words::names(self.offered.keys().copied().map(words::index))
        );
        self.receiver.on_step(step)
    }

    /// The transfer of this snapshot, which replaces that of another one.
    fn transfer(&mut self, to: MemberId, snapshot: SnapshotId) -> &mut Transfer {
        let of = self.offered.entry(to).or_default();
        if of.snapshot != Some(snapshot) {
            *of = Transfer { snapshot: Some(snapshot), ..Transfer::default() };
        }
        of
    }

    fn on_sent(&mut self, step: &StateStep, to: MemberId, message: &SnapshotMessage) -> Result<(), String> {
        let limits = step.settings.snapshot;
        match message {
            SnapshotMessage::Offer(snapshot) => {
                self.transfer(to, snapshot.id);
            }
            SnapshotMessage::Chunk { snapshot, run, chunk } => {
                let of = self.transfer(to, *snapshot);
                ensure!(
                    of.run == Some(*run),
                    "sends n{to} a chunk for request {run}, but its last request is {}",
                    words::or_none(of.run)
                );
                let bytes = chunk.body.len();
                let sent = SnapshotEvent::SentChunk { to, bytes };
                if !step.effects.iter().any(|of| matches!(of, StateEffect::Snapshot(of) if *of == sent)) {
                    return Ok(());
                }
                let read = Rows::decode(chunk)?;
                of.window.push_back((read.through(), bytes));
                let open: usize = of.window.iter().map(|chunk| chunk.1).sum();
                ensure!(
                    open <= limits.window_bytes.max(bytes),
                    "sends n{to} {open} unconfirmed bytes in a window of {}",
                    limits.window_bytes
                );
                // The last row may exceed the limit.
                let bytes: usize = read.rows.iter().rev().skip(1).map(|row| row.1.len() + row.2.len()).sum();
                ensure!(
                    bytes < limits.chunk_bytes,
                    "adds a row to a chunk of {bytes} bytes, but the limit is {}",
                    limits.chunk_bytes
                );
            }
            _ => {}
        }
        Ok(())
    }
}

impl Receiver {
    fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        if matches!(step.stored, Some(StoreDone::StateStored { .. })) {
            self.unstored_bytes.pop_front();
        }
        let received = match step.message {
            Some(ToStateHalf::Snapshot { message: SnapshotMessage::Chunk { chunk, .. }, .. }) => Some(chunk),
            _ => None,
        };
        for effect in step.effects {
            match effect {
                StateEffect::Store(StoreWork::BeginState { .. }) => *self = Self::default(),
                StateEffect::Store(StoreWork::StoreRows { .. }) => {
                    let bytes = received.map_or(0, |chunk| chunk.body.len());
                    self.unstored_bytes.push_back(bytes);
                    let unstored: usize = self.unstored_bytes.iter().sum();
                    let limit = step.settings.snapshot.window_bytes;
                    ensure!(unstored <= limit.max(bytes), "holds {unstored} bytes in a window of {limit}");
                }
                StateEffect::Snapshot(SnapshotEvent::ReceivedBad { what, .. }) => {
                    let is_damaged = received.is_some_and(|chunk| Rows::decode(chunk).is_err());
                    ensure!(is_damaged, "rejects an intact snapshot: {what}");
                }
                _ => {}
            }
        }
        Ok(())
    }
}
