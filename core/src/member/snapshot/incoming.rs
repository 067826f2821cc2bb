//! The receiver of a snapshot. It writes the rows to a directory next to the current state, and continues
//! after the last row that is there.
//!
//! ```text
//!   Idle ─ Offer ─> Opening ─> Pulling ─ the last chunk, or a gap ──> Storing ─┐ (after a gap)
//!                                 ^                                            │
//!                                 └──── Fetch what follows, in a new run ──────┤
//!                      Deciding <─ opened, matches offer <─ Syncing <──────────┘ (complete)
//!                         │
//!             NotInstalled│Install
//!                         v
//!          Idle        Awaiting ─ the log confirms it durably ─> the state half swaps
//! ```

use super::super::index_memory::snapshot_allowance;
use super::super::io::{StateEffect, StoreWork, ToLogHalf};
use super::{PATIENCE, Rows, SnapshotEvent, SnapshotLimits, Window, send_message};
use crate::consensus::{Chunk, Installable, Snapshot, SnapshotMessage};
use crate::kv::mvcc::allowance::Allowance;
use crate::machine::{self, Machine};
use crate::storage::{Position, ReadFailed, StateReader, WriteBatch};
use crate::types::{LogId, LogIndex, MemberId, Monotonic, SnapshotId, StateNumber, WriteNumber};
use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

#[derive(Debug)]
pub(in super::super) struct Incoming<R: StateReader> {
    limits: SnapshotLimits,
    /// See [`crate::member::MemberSettings::index_bytes`].
    index_bytes: u64,
    /// The directory of the current state. A received state goes to the next one.
    state: StateNumber,
    transfer: Option<Transfer<R>>,
    /// After a failure, no transfer starts before this time.
    pause_until: Monotonic,
    /// When to remove rows received by an earlier incarnation, unless they are offered again. `NEVER` once
    /// that is decided.
    leftover_until: Monotonic,
}

#[derive(Debug)]
struct Transfer<R: StateReader> {
    from: MemberId,
    snapshot: Snapshot,
    phase: Phase<R>,
    /// The number of the current run. Chunks of earlier runs are ignored.
    run: u64,
    /// The last row received.
    received: Option<Position>,
    /// The last row stored.
    stored: Option<Position>,
    /// Chunks received and not stored.
    window: Window,
    /// The last sign of life from the sender, and the arrival of the last chunk.
    heard: Monotonic,
    progressed: Monotonic,
    ask_at: Monotonic,
}

#[derive(Debug)]
enum Phase<R: StateReader> {
    Opening {
        anew: bool,
    },
    Pulling,
    /// Accepts no chunks until all received ones are stored.
    Storing {
        last: bool,
    },
    Syncing,
    /// The log half decides whether the state is needed.
    Deciding(Box<Received<R>>),
    /// The state is needed. It replaces the current state once this WAL write, which records the replacement,
    /// is durable.
    Awaiting(Box<Received<R>>, WriteNumber),
}

/// A state that replaces this member's.
#[derive(Debug)]
pub(in super::super) struct Received<R: StateReader> {
    pub machine: Machine<R>,
    pub state: StateNumber,
}

impl<R: StateReader> Incoming<R> {
    pub fn new(limits: SnapshotLimits, index_bytes: u64, state: StateNumber, now: Monotonic) -> Self {
        Self {
            limits,
            index_bytes,
            state,
            transfer: None,
            pause_until: Monotonic::default(),
            leftover_until: now + limits.idle,
        }
    }

    pub fn deadline(&self) -> Monotonic {
        match &self.transfer {
            Some(Transfer { phase: Phase::Opening { .. }, .. }) => Monotonic::NEVER,
            Some(Transfer { phase: Phase::Pulling, heard, ask_at, .. }) => {
                (*ask_at).min(*heard + self.limits.idle)
            }
            Some(transfer) => transfer.ask_at,
            None => self.leftover_until,
        }
    }

    /// Whether committed entries wait for the received state.
    pub fn is_awaited(&self) -> bool {
        matches!(self.transfer, Some(Transfer { phase: Phase::Awaiting(..), .. }))
    }

    pub const fn retry(&self) -> Duration {
        self.limits.retry
    }

    /// Whether a transfer is in progress that no other may replace. A transfer may be replaced if its sender
    /// is silent or sends no rows.
    pub fn is_busy(&self, now: Monotonic) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| {
            let is_silent = now.since(transfer.heard) >= self.limits.retry * PATIENCE;
            let is_stuck = now.since(transfer.progressed) >= self.limits.idle;
            match transfer.phase {
                Phase::Pulling => !is_silent && !is_stuck,
                Phase::Opening { .. }
                | Phase::Storing { .. }
                | Phase::Syncing
                | Phase::Deciding(_)
                | Phase::Awaiting(..) => true,
            }
        })
    }

    fn next(&self) -> StateNumber {
        self.state.next()
    }

    /// Accepts an offer, unless another sender still answers. A sender that is replaced gets no message.
    ///
    /// `replaces`: the state through `applied` has diverged, so another state at the same entry is as good as
    /// a later one.
    pub fn on_offer(
        &mut self,
        now: Monotonic,
        from: MemberId,
        snapshot: Snapshot,
        applied: LogIndex,
        replaces: bool,
        out: &mut Vec<StateEffect<R>>,
    ) {
        if snapshot.last.index < applied || (snapshot.last.index == applied && !replaces) {
            return send_message(from, SnapshotMessage::Over { snapshot: snapshot.id }, out);
        }
        if now < self.pause_until {
            return;
        }
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.snapshot.id == snapshot.id)
        {
            return transfer.heard = now;
        }
        if self.is_busy(now) {
            return;
        }
        self.leftover_until = Monotonic::NEVER;
        let phase = Phase::Opening { anew: false };
        self.transfer = Some(Transfer {
            from,
            snapshot,
            phase,
            run: 0,
            received: None,
            stored: None,
            window: Window::default(),
            heard: now,
            progressed: now,
            ask_at: now,
        });
        out.push(StateEffect::Store(StoreWork::BeginState { state: self.next(), anew: false }));
    }

    /// The directory exists. Rows of this snapshot from an earlier incarnation are not requested again.
    pub fn on_begun(&mut self, now: Monotonic, reader: &R, out: &mut Vec<StateEffect<R>>) {
        let state = self.next();
        let Some(transfer) = &mut self.transfer else { return };
        let Phase::Opening { anew } = transfer.phase else { return };
        let found = match machine::receiving(reader) {
            Ok(found) => found,
            Err(failed) => return self.fail(now, failed.to_string(), out),
        };
        match found {
            machine::Receiving::Nothing => transfer.received = None,
            machine::Receiving::Part { snapshot, after } if snapshot == transfer.snapshot.id => {
                transfer.received = Some(after)
            }
            _ if anew => return self.fail(now, "the new state directory is not empty".into(), out),
            _ => {
                transfer.phase = Phase::Opening { anew: true };
                return out.push(StateEffect::Store(StoreWork::BeginState { state, anew: true }));
            }
        }
        let from = transfer.from;
        let last = transfer.snapshot.last;
        let resumed = transfer.received.is_some();
        out.push(StateEffect::Snapshot(SnapshotEvent::Receiving { from, last, resumed }));
        transfer.heard = now;
        self.begin_run(now, out);
    }

    /// Requests everything after the last received row. All received rows are stored.
    fn begin_run(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.phase = Phase::Pulling;
        transfer.run += 1;
        transfer.stored = transfer.received.clone();
        self.fetch(now, out);
    }

    /// Reports the last stored row to the sender, which makes room in its window for more chunks. If the same
    /// row is reported again, the sender replies with the position of the last row that it has sent.
    fn fetch(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.ask_at = now + self.limits.retry;
        let snapshot = transfer.snapshot.id;
        let run = transfer.run;
        let after = transfer.stored.clone();
        send_message(transfer.from, SnapshotMessage::Fetch { snapshot, run, after }, out);
    }

    pub fn on_chunk(
        &mut self,
        now: Monotonic,
        snapshot: SnapshotId,
        run: u64,
        chunk: &Chunk,
        out: &mut Vec<StateEffect<R>>,
    ) {
        let state = self.next();
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.snapshot.id == snapshot)
        else {
            return;
        };
        if !matches!(transfer.phase, Phase::Pulling) || transfer.run != run {
            return;
        }
        transfer.heard = now;
        transfer.ask_at = now + self.limits.retry;
        let rows = match Rows::decode(chunk) {
            Ok(rows) => rows,
            Err(what) => {
                out.push(StateEffect::Snapshot(SnapshotEvent::ReceivedBad {
                    from: transfer.from,
                    what: what.into(),
                }));
                return self.on_gap(now, out);
            }
        };
        if rows.after > transfer.received {
            return self.on_gap(now, out);
        }
        let is_news = !rows.rows.is_empty() || rows.last;
        let bytes = chunk.body.len();
        if rows.after != transfer.received
            || !is_news
            || !transfer.window.has_room(bytes, self.limits.window_bytes)
        {
            return;
        }
        transfer.progressed = now;
        transfer.received = rows.through();
        transfer.window.push(transfer.received.clone(), bytes);
        let mut batch = WriteBatch::default();
        rows.rows.into_iter().for_each(|(table, key, value)| batch.put(table, key, value));
        let reached = transfer.received.clone().filter(|_| !rows.last);
        machine::note_receiving(reached.map(|after| (snapshot, after)), &mut batch);
        if rows.last {
            transfer.phase = Phase::Storing { last: true };
        }
        out.push(StateEffect::Snapshot(SnapshotEvent::ReceivedChunk { bytes, last: rows.last }));
        out.push(StateEffect::Store(StoreWork::StoreRows { state, batch }));
    }

    /// Handles a missing or corrupt chunk. Earlier chunks are kept.
    fn on_gap(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let Some(transfer) = &mut self.transfer else { return };
        transfer.phase = Phase::Storing { last: false };
        if transfer.window.is_empty() {
            self.begin_run(now, out);
        }
    }

    /// Drops a complete state that is damaged. The same snapshot would probably be damaged again.
    fn reject(&mut self, now: Monotonic, reason: String, out: &mut Vec<StateEffect<R>>) {
        let Some(Transfer { from, snapshot, .. }) = &self.transfer else { return };
        send_message(*from, SnapshotMessage::Damaged { snapshot: snapshot.id }, out);
        self.fail(now, reason, out);
    }

    /// Drops a complete state that exceeds the memory. The sender then offers its newest state.
    fn decline(&mut self, now: Monotonic, failed: &ReadFailed, out: &mut Vec<StateEffect<R>>) {
        let Some(Transfer { from, snapshot, .. }) = &self.transfer else { return };
        out.push(StateEffect::Log(ToLogHalf::Oversized(Box::new(snapshot.clone()))));
        send_message(*from, SnapshotMessage::Over { snapshot: snapshot.id }, out);
        self.fail(now, failed.reason().into(), out);
    }

    /// `current` is the machine that the received state would replace.
    pub fn on_stored(
        &mut self,
        now: Monotonic,
        reader: R,
        current: &Machine<R>,
        out: &mut Vec<StateEffect<R>>,
    ) {
        let state = self.next();
        let Some(transfer) = &mut self.transfer else { return };
        if matches!(transfer.phase, Phase::Pulling | Phase::Storing { .. }) {
            transfer.stored = transfer.window.pop();
        }
        match transfer.phase {
            Phase::Pulling => self.fetch(now, out),
            Phase::Storing { .. } if !transfer.window.is_empty() => {}
            Phase::Storing { last: false } => self.begin_run(now, out),
            Phase::Storing { last: true } => {
                transfer.phase = Phase::Syncing;
                out.push(StateEffect::Store(StoreWork::SyncState { state }));
            }
            Phase::Syncing => self.open(now, reader, current, out),
            Phase::Opening { .. } | Phase::Deciding(_) | Phase::Awaiting(..) => {}
        }
    }

    fn open(&mut self, now: Monotonic, reader: R, current: &Machine<R>, out: &mut Vec<StateEffect<R>>) {
        let state = self.next();
        let Some(transfer) = &mut self.transfer else { return };
        if transfer.snapshot.last.index < current.applied().index {
            return self.on_unneeded(out);
        }
        let id = transfer.snapshot.id;
        let used_bytes = current.view().state_size().memory_bytes;
        let allowance = Allowance::new(snapshot_allowance(self.index_bytes, used_bytes));
        let opened = current
            .open_another(reader.clone(), &allowance)
            .and_then(|machine| Ok((machine.describe(&reader, id)?, machine)));
        let machine = match opened {
            Ok((Some(received), machine)) if transfer.snapshot.is_like(received.clone()) => machine,
            Ok(_) => {
                return self.reject(now, "the received state differs from the offered state".into(), out);
            }
            Err(failed) if allowance.is_exceeded() => return self.decline(now, &failed, out),
            Err(failed) => return self.reject(now, format!("cannot open the received state: {failed}"), out),
        };
        let Snapshot { history, configuration, .. } = &transfer.snapshot;
        let installable = Installable {
            last: history.end.mark,
            configuration: configuration.clone(),
            time: machine.time(),
            state,
            replaces: current.is_diverged(),
        };
        transfer.phase = Phase::Deciding(Box::new(Received { machine, state }));
        out.push(StateEffect::Log(ToLogHalf::Installable(Box::new(installable))));
    }

    pub fn on_not_installed(&mut self, out: &mut Vec<StateEffect<R>>) {
        let asked =
            self.transfer.as_ref().is_none_or(|transfer| matches!(transfer.phase, Phase::Deciding(_)));
        assert!(asked, "no received state waits for the log");
        self.on_unneeded(out);
    }

    fn on_unneeded(&mut self, out: &mut Vec<StateEffect<R>>) {
        let Some(transfer) = self.transfer.take() else { return };
        out.push(StateEffect::Snapshot(SnapshotEvent::NotNeeded { last: transfer.snapshot.last }));
        self.forget(out);
        send_message(transfer.from, SnapshotMessage::Over { snapshot: transfer.snapshot.id }, out);
    }

    pub fn on_install(&mut self, last: LogId, write: WriteNumber) {
        let Some(transfer) = &mut self.transfer else { unreachable!("no received state waits for the log") };
        assert_eq!(transfer.snapshot.last, last, "the installed state is not the received one");
        let phase = core::mem::replace(&mut transfer.phase, Phase::Syncing);
        let Phase::Deciding(received) = phase else { unreachable!("no received state waits for the log") };
        transfer.phase = Phase::Awaiting(received, write);
    }

    /// The log is durable through that index, by that write. Returns the received state if the log now
    /// continues after it.
    pub fn take(
        &mut self,
        (durable, by): (LogIndex, WriteNumber),
        out: &mut Vec<StateEffect<R>>,
    ) -> Option<Received<R>> {
        let says_so = |transfer: &mut Transfer<R>| match transfer.phase {
            Phase::Awaiting(_, write) => write <= by && transfer.snapshot.last.index <= durable,
            _ => false,
        };
        let transfer = self.transfer.take_if(says_so)?;
        let Phase::Awaiting(received, _) = transfer.phase else { unreachable!("checked above") };
        self.state = received.state;
        let last = transfer.snapshot.last;
        out.push(StateEffect::Snapshot(SnapshotEvent::Installed { last, state: received.state }));
        out.push(StateEffect::Store(StoreWork::SwitchState { state: received.state }));
        send_message(transfer.from, SnapshotMessage::Over { snapshot: transfer.snapshot.id }, out);
        Some(*received)
    }

    pub fn on_gone(&mut self, snapshot: SnapshotId, out: &mut Vec<StateEffect<R>>) {
        let gone = |transfer: &mut Transfer<R>| {
            matches!(transfer.phase, Phase::Pulling) && transfer.snapshot.id == snapshot
        };
        if self.transfer.take_if(gone).is_some() {
            self.forget(out);
        }
    }

    /// Removes the rows of an earlier incarnation or of a silent sender, without waiting for their time limit.
    pub fn drop_unfinished(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        if !self.is_busy(now) && (self.transfer.take().is_some() || self.leftover_until != Monotonic::NEVER) {
            self.leftover_until = Monotonic::NEVER;
            self.forget(out);
        }
    }

    /// Removes the received rows, because no sender will offer this snapshot again.
    fn forget(&self, out: &mut Vec<StateEffect<R>>) {
        out.push(StateEffect::Store(StoreWork::DropState { state: self.next() }));
    }

    pub fn on_failed(&mut self, now: Monotonic, reason: String, out: &mut Vec<StateEffect<R>>) {
        if self.transfer.is_some() {
            self.fail(now, reason, out);
        }
    }

    fn fail(&mut self, now: Monotonic, reason: String, out: &mut Vec<StateEffect<R>>) {
        self.transfer = None;
        self.pause_until = now + self.limits.retry * PATIENCE;
        out.push(StateEffect::Snapshot(SnapshotEvent::NotStored { reason }));
        self.forget(out);
    }

    /// Repeats requests, or gives up. Requests continue until the state is installed, so that the sender
    /// keeps the state pinned.
    pub fn wake(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        match &self.transfer {
            Some(Transfer { phase: Phase::Opening { .. }, .. }) => {}
            Some(Transfer { phase: Phase::Pulling, heard, .. }) if now.since(*heard) >= self.limits.idle => {
                self.transfer = None;
                self.forget(out);
            }
            Some(transfer) if transfer.ask_at <= now => self.fetch(now, out),
            None if self.leftover_until <= now => {
                self.leftover_until = Monotonic::NEVER;
                self.forget(out);
            }
            Some(_) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::MemoryStore;

    /// A diverged member asks for a state only while it is not busy, and serves no request meanwhile.
    #[test]
    fn a_silent_sender_delays_the_next_request_only_briefly() {
        let limits = SnapshotLimits::default();
        let start = Monotonic::default();
        let sender = MemberId(2);
        let snapshot = Snapshot::of_size(0);
        let mut incoming = Incoming::new(limits, u64::MAX, StateNumber(0), start);
        incoming.on_offer(start, sender, snapshot, LogIndex(9), true, &mut Vec::new());
        incoming.on_begun(start, &MemoryStore::default(), &mut Vec::new());
        assert!(incoming.is_busy(start + limits.retry));
        assert!(limits.retry * PATIENCE < limits.idle);
        assert!(!incoming.is_busy(start + limits.retry * PATIENCE));
    }
}
