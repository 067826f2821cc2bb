//! The sender of a snapshot obeys its limits, sends no state that it knows to be diverged, and reports the end
//! of each transfer to its log half. The receiver rejects only damaged chunks.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::SnapshotMessage;
use quorate_core::member::{Rows, SnapshotEvent, StateEffect, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::storage::Position;
use quorate_core::types::{MemberId, Monotonic, SnapshotId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    offered: BTreeMap<MemberId, Transfer>,
    /// The log half waits for the end of these transfers.
    awaited: BTreeSet<MemberId>,
    /// The run that this member receives, and when it may repeat its request.
    fetched: Option<(u64, Monotonic)>,
}

#[derive(Debug, Default)]
struct Transfer {
    snapshot: Option<SnapshotId>,
    run: Option<u64>,
    /// The last row and the size of each chunk that the receiver has not confirmed.
    window: VecDeque<(Option<Position>, usize)>,
    offer_at: Monotonic,
    read_at: Monotonic,
    /// When the transfer ends without a request, and without progress.
    ends: [Monotonic; 2],
    asks_again: bool,
}

impl Snapshots {
    pub fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        let (now, limits) = (step.now, step.settings.snapshot);
        match step.message {
            Some(ToStateHalf::SendSnapshot { to, .. }) => drop(self.awaited.insert(*to)),
            Some(ToStateHalf::StopSnapshot(to)) => drop(self.awaited.remove(to)),
            Some(ToStateHalf::Snapshot {
                from,
                message: SnapshotMessage::Fetch { snapshot, run, after },
            }) if self.offered.values().any(|of| of.snapshot == Some(*snapshot)) => {
                let of = self.transfer(step, *from, *snapshot);
                let continues = of.run.replace(*run) == Some(*run);
                (of.asks_again, of.ends[0]) = (continues, now + limits.idle);
                while of.window.pop_front_if(|chunk| chunk.0 <= *after).is_some() {
                    (of.asks_again, of.ends[1]) = (false, now + limits.stall);
                }
                of.window.retain(|_| continues);
            }
            _ => {}
        }
        for effect in step.effects {
            match effect {
                StateEffect::Log(ToLogHalf::Send { to, message }) => self.on_sent(step, *to, message)?,
                StateEffect::Log(ToLogHalf::SnapshotEnded(to)) => drop(self.awaited.remove(to)),
                StateEffect::Snapshot(SnapshotEvent::SendingEnded { to, over }) => {
                    let of = self.offered.remove(to).ok_or("ends a transfer that it has not begun")?;
                    let diverges = step.effects.iter().any(|of| matches!(of, StateEffect::Digest(_)));
                    ensure!(*over || diverges || of.ends[0].min(of.ends[1]) <= now, "gives up {of:?} early");
                }
                StateEffect::ReadChunk(read) => {
                    let of = self.transfer(step, read.to, read.snapshot);
                    ensure!(of.run.is_some() && of.read_at <= now, "reads a chunk early: {of:?}");
                    of.read_at = now + limits.pause;
                }
                StateEffect::Store(StoreWork::BeginState { .. }) => self.fetched = None,
                StateEffect::Store(StoreWork::StoreRows { .. }) => {
                    self.fetched = self.fetched.map(|(run, _)| (run, now + limits.retry));
                }
                StateEffect::Snapshot(SnapshotEvent::ReceivedBad { what, .. }) => {
                    ensure!(receives_damaged_chunk(step), "rejects an intact snapshot: {what}");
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
            let is_timely = step.state.deadline() <= of.offer_at.min(of.ends[0]).min(of.ends[1]);
            ensure!(is_timely && !of.asks_again, "lets n{to} wait: {of:?}");
        }
        let lacking = self.awaited.iter().find(|to| !self.offered.contains_key(*to));
        ensure!(lacking.is_none(), "sends no snapshot to {lacking:?}, but its log half waits for one");
        let is_allowed = self.offered.is_empty() || step.state.view().check_not_diverged().is_ok();
        ensure!(is_allowed, "sends its diverged state to {:?}", self.offered.keys());
        Ok(())
    }

    /// The transfer of this snapshot, which replaces that of another one.
    fn transfer(&mut self, step: &StateStep, to: MemberId, snapshot: SnapshotId) -> &mut Transfer {
        let (of, limits) = (self.offered.entry(to).or_default(), step.settings.snapshot);
        if of.snapshot != Some(snapshot) {
            let ends = [step.now + limits.idle, step.now + limits.stall];
            *of = Transfer { snapshot: Some(snapshot), ends, ..Transfer::default() };
        }
        of
    }

    fn on_sent(&mut self, step: &StateStep, to: MemberId, message: &SnapshotMessage) -> Result<(), String> {
        let (now, limits) = (step.now, step.settings.snapshot);
        match message {
            SnapshotMessage::Offer(snapshot) => {
                let of = self.transfer(step, to, snapshot.id);
                ensure!(of.offer_at <= now, "repeats its offer to n{to} early: {of:?}");
                of.offer_at = now + limits.retry;
            }
            SnapshotMessage::Fetch { run, .. } => {
                let last = self.fetched.replace((*run, now + limits.retry));
                let is_early = last.is_some_and(|last| last.0 == *run && now < last.1);
                ensure!(!is_early || step.stored.is_some(), "repeats its request to n{to} before {last:?}");
            }
            SnapshotMessage::Chunk { snapshot, run, chunk } => {
                let of = self.transfer(step, to, *snapshot);
                ensure!(of.run == Some(*run), "sends n{to} a chunk without a request: {of:?}");
                let (asks_again, bytes) = (std::mem::take(&mut of.asks_again), chunk.body.len());
                let sent = SnapshotEvent::SentChunk { to, bytes };
                if !step.effects.iter().any(|of| matches!(of, StateEffect::Snapshot(of) if *of == sent)) {
                    ensure!(asks_again, "tells n{to} its position without a request");
                    return Ok(());
                }
                let Rows { after, rows, .. } = Rows::decode(chunk)?;
                let last = rows.last().map(|row| Position { table: row.0, key: row.1.clone() });
                of.window.push_back((last.or(after), bytes));
                let open: usize = of.window.iter().map(|chunk| chunk.1).sum();
                ensure!(open <= limits.window_bytes.max(bytes), "sends {open} bytes despite {limits:?}");
                // The last row may exceed the limit.
                let bytes: usize = rows.iter().rev().skip(1).map(|row| row.1.len() + row.2.len()).sum();
                ensure!(bytes < limits.chunk_bytes, "adds a row to {bytes} bytes despite {limits:?}");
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
