//! The sender of a snapshot obeys its limits, sends no state that it knows to be diverged, and reports the end
//! of each transfer to its log half. The receiver rejects only damaged chunks.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::SnapshotMessage;
use quorate_core::member::{Rows, SnapshotEvent, StateEffect, ToLogHalf, ToStateHalf};
use quorate_core::types::{MemberId, Monotonic, SnapshotId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    /// The last offer of each transfer in progress.
    offered: BTreeMap<MemberId, SnapshotId>,
    offered_at: BTreeMap<MemberId, Monotonic>,
    /// The log half waits for the end of these transfers.
    awaited: BTreeSet<MemberId>,
    /// The size of the chunks since the last request of each receiver.
    sent_bytes: BTreeMap<MemberId, usize>,
}

impl Snapshots {
    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        match step.message {
            Some(ToStateHalf::SendSnapshot { to, .. }) => drop(self.awaited.insert(*to)),
            Some(ToStateHalf::StopSnapshot(to)) => drop(self.awaited.remove(to)),
            Some(ToStateHalf::Snapshot { from, .. }) => drop(self.sent_bytes.remove(from)),
            _ => {}
        }
        for effect in step.effects {
            match effect {
                StateEffect::Log(ToLogHalf::Send { to, message }) => self.on_sent(step, *to, message)?,
                StateEffect::Log(ToLogHalf::SnapshotEnded(to)) => drop(self.awaited.remove(to)),
                StateEffect::Snapshot(SnapshotEvent::SendingEnded { to, .. }) => {
                    self.offered.remove(to);
                }
                StateEffect::Snapshot(SnapshotEvent::SentChunk { to, bytes }) => {
                    let (sum, limit) =
                        (self.sent_bytes.entry(*to).or_default(), step.settings.snapshot.window_bytes);
                    *sum += *bytes;
                    ensure!(*sum <= limit.max(*bytes), "sends {sum} bytes to n{to} in a window of {limit}");
                }
                StateEffect::Snapshot(SnapshotEvent::ReceivedBad { what, .. }) => {
                    ensure!(
                        receives_damaged_chunk(step),
                        "rejects a snapshot without a damaged chunk: {what}"
                    );
                }
                StateEffect::Snapshot(SnapshotEvent::Sending { .. }) => self.offered_at.clear(),
                StateEffect::Fatal(_) => self.awaited.clear(),
                _ => {}
            }
        }
        if let Some(ToStateHalf::Snapshot { from, message: SnapshotMessage::Over { snapshot } }) =
            step.message
        {
            ensure!(
                self.offered.get(from) != Some(snapshot),
                "keeps a snapshot that n{from} no longer needs"
            );
        }
        for to in &self.awaited {
            ensure!(
                self.offered.contains_key(to),
                "sends no snapshot to n{to}, but its log half waits for one"
            );
        }
        let is_allowed = self.offered.is_empty() || step.state.view().check_not_diverged().is_ok();
        ensure!(is_allowed, "sends its diverged state to {:?}", self.offered.keys());
        Ok(())
    }

    fn on_sent(&mut self, step: &StateStep, to: MemberId, message: &SnapshotMessage) -> Result<(), String> {
        match message {
            SnapshotMessage::Offer(snapshot) => {
                let is_new = self.offered.insert(to, snapshot.id).is_none();
                let due = self.offered_at.insert(to, step.now).map(|at| at + step.settings.snapshot.retry);
                ensure!(is_new || due <= Some(step.now), "repeats its offer to n{to} before {due:?}");
            }
            SnapshotMessage::Chunk { snapshot, chunk, .. } => {
                ensure!(self.offered.get(&to) == Some(snapshot), "sends n{to} a snapshot without an offer");
                let rows = Rows::decode(chunk).map_err(|error| format!("sends a bad chunk: {error}"))?.rows;
                // The last row may exceed the limit.
                let bytes: usize =
                    rows.iter().rev().skip(1).map(|(_, key, value)| key.len() + value.len()).sum();
                let limit = step.settings.snapshot.chunk_bytes;
                ensure!(bytes <= limit, "sends a chunk of more than {bytes} bytes, but the limit is {limit}");
            }
            _ => {}
        }
        Ok(())
    }
}

fn receives_damaged_chunk(step: &StateStep) -> bool {
    let Some(ToStateHalf::Snapshot { message, .. }) = step.message else { return false };
    matches!(message, SnapshotMessage::Chunk { chunk, .. } if Rows::decode(chunk).is_err())
}
