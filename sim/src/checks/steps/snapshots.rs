//! The sender of a snapshot obeys its limits, sends no state that it knows to be diverged, and reports the end
//! of each transfer to its log half. The receiver stores exactly the next chunk, and asks when that is due.

use super::event::StateStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::SnapshotMessage;
use quorate_core::member::{Rows, SnapshotEvent, StateEffect, StoreDone, StoreWork, ToLogHalf, ToStateHalf};
use quorate_core::storage::Position;
use quorate_core::types::{MemberId, Monotonic, SnapshotId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

#[derive(Debug, Default)]
pub(super) struct Snapshots {
    offered: BTreeMap<MemberId, Transfer>,
    /// The log half waits for the end of these transfers.
    awaited: BTreeSet<MemberId>,
    receiver: Receiver,
}

#[derive(Debug, Default)]
struct Receiver {
    run: Option<(SnapshotId, u64)>,
    received: Option<Position>,
    unstored_bytes: VecDeque<usize>,
    has_gap: bool,
    is_whole: bool,
    ask_at: Monotonic,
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
                    let has_reason = *over || diverges || step.hears_of_damage();
                    ensure!(has_reason || of.ends[0].min(of.ends[1]) <= now, "gives up {of:?} early");
                }
                StateEffect::ReadChunk(read) => {
                    let of = self.transfer(step, read.to, read.snapshot);
                    ensure!(of.run.is_some() && of.read_at <= now, "reads a chunk early: {of:?}");
                    of.read_at = now + limits.pause;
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
        self.receiver.on_step(step)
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
            SnapshotMessage::Chunk { snapshot, run, chunk } => {
                let of = self.transfer(step, to, *snapshot);
                ensure!(of.run == Some(*run), "sends n{to} a chunk without a request: {of:?}");
                let (asks_again, bytes) = (take(&mut of.asks_again), chunk.body.len());
                let sent = SnapshotEvent::SentChunk { to, bytes };
                if !step.effects.iter().any(|of| matches!(of, StateEffect::Snapshot(of) if *of == sent)) {
                    ensure!(asks_again, "tells n{to} its position without a request");
                    return Ok(());
                }
                let read = Rows::decode(chunk)?;
                of.window.push_back((read.through(), bytes));
                let open: usize = of.window.iter().map(|chunk| chunk.1).sum();
                ensure!(open <= limits.window_bytes.max(bytes), "sends {open} bytes despite {limits:?}");
                // The last row may exceed the limit.
                let bytes: usize = read.rows.iter().rev().skip(1).map(|row| row.1.len() + row.2.len()).sum();
                ensure!(bytes < limits.chunk_bytes, "adds a row to {bytes} bytes despite {limits:?}");
            }
            _ => {}
        }
        Ok(())
    }
}

impl Receiver {
    fn on_step(&mut self, step: &StateStep) -> Result<(), String> {
        use {SnapshotMessage::Fetch, StateEffect::Store, StoreWork::*};
        let (limits, pulls) = (step.settings.snapshot, !self.has_gap && !self.is_whole);
        let (mut is_damaged, mut is_next, ask_at) = (false, false, step.now + limits.retry);
        if let Some(ToStateHalf::Snapshot { message, .. }) = step.message.filter(|_| pulls)
            && let SnapshotMessage::Chunk { snapshot, run, chunk } = message
            && self.run == Some((*snapshot, *run))
        {
            let (read, bytes) = (Rows::decode(chunk).ok(), chunk.body.len());
            (is_damaged, self.ask_at) = (read.is_none(), ask_at);
            self.has_gap = read.as_ref().is_none_or(|read| read.after > self.received);
            let fits = self.unstored_bytes.iter().sum::<usize>() <= limits.window_bytes.saturating_sub(bytes);
            let follows = |read: &Rows| read.after == self.received && (read.last || !read.rows.is_empty());
            if let Some(read) = read.filter(follows).filter(|_| fits) {
                (is_next, self.received, self.is_whole) = (true, read.through(), read.last);
                self.unstored_bytes.push_back(bytes);
            }
        }
        let is_stored = matches!(step.stored, Some(StoreDone::StateStored { .. }));
        let confirms = is_stored && self.unstored_bytes.pop_front().is_some() && pulls;
        let restarts = self.has_gap && self.unstored_bytes.is_empty();
        let is_due = restarts || confirms || (!step.is_flush && self.ask_at <= step.now);
        let mut due = self.run.filter(|_| is_due).map(|(id, run)| (id, run + u64::from(restarts)));
        for effect in step.effects {
            match effect {
                Store(BeginState { .. } | DropState { .. } | SwitchState { .. }) => self.run = None,
                Store(StoreRows { .. }) => ensure!(take(&mut is_next), "stores a wrong chunk"),
                StateEffect::Snapshot(SnapshotEvent::ReceivedBad { what, .. }) => {
                    ensure!(is_damaged, "rejects an intact snapshot: {what}");
                }
                StateEffect::Log(ToLogHalf::Send { message: Fetch { snapshot, run, after }, .. }) => {
                    let run = Some((*snapshot, *run));
                    ensure!(due.take() == run || self.run.is_none(), "asks for {run:?} needlessly: {self:?}");
                    if self.run != run {
                        *self = Self { run, received: after.clone(), ..Self::default() };
                    }
                    self.ask_at = ask_at;
                }
                _ => {}
            }
        }
        let is_timely = self.run.is_none() || (due.is_none() && step.state.deadline() <= self.ask_at);
        ensure!(is_timely && !is_next, "drops a chunk ({is_next}) or delays its request {due:?}: {self:?}");
        Ok(())
    }
}
