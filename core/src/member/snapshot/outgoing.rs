//! The sender of snapshots. It pins one state for all members that need one, and sends each member as many
//! chunks as its window allows.
//!
//! Chunks that may still be on their way are never sent again. The chunks that follow one request are a *run*
//! and arrive in order. So a receiver that finds a gap requests a new run from its last row on. If a receiver
//! has received nothing for a while, it asks again, and the sender replies with the position of the last row
//! that it has sent. This reply arrives after all chunks that were sent before it, so the receiver also
//! learns whether the last chunks were lost.

use super::super::io::{StateEffect, ToLogHalf};
use super::{
    ChunkRead, Needed, PATIENCE, Part, ReadChunk, Rows, SnapshotEvent, SnapshotLimits, Window, send_message,
};
use crate::consensus::{Snapshot, SnapshotMessage};
use crate::machine::Machine;
use crate::storage::{Position, ReadFailed, StateReader};
use crate::types::{LogIndex, MemberId, Monotonic, SnapshotId};
use alloc::{boxed::Box, collections::BTreeMap, format, vec::Vec};

#[derive(Debug)]
pub(in super::super) struct Outgoing<R: StateReader> {
    limits: SnapshotLimits,
    /// The number of the last pinned state.
    number: u64,
    pin: Option<Pin<R>>,
    /// The members that receive the pinned state. Empty if none is pinned. Bounded by the number of members.
    sending: BTreeMap<MemberId, Sending>,
}

#[derive(Debug)]
struct Pin<R> {
    snapshot: Snapshot,
    reader: R,
    needed: Needed,
}

#[derive(Debug)]
struct Sending {
    /// The last request from the member.
    heard: Monotonic,
    /// The last time the member had stored more than before.
    progressed: Monotonic,
    offer_at: Monotonic,
    /// `None`: the member has not sent a request yet.
    run: Option<u64>,
    /// The last row sent in this run.
    sent: Option<Position>,
    /// Whether no row follows that one.
    is_whole: bool,
    /// Chunks sent and not stored.
    window: Window,
    /// The next chunk, to be sent as soon as the window has room.
    next: Option<Part>,
    is_reading: bool,
    /// The earliest time to read the next chunk.
    read_at: Monotonic,
    /// The member has repeated its request, and waits for the position of the last row that was sent.
    is_asked: bool,
}

impl Sending {
    fn begun(now: Monotonic) -> Self {
        Self {
            heard: now,
            progressed: now,
            offer_at: now,
            run: None,
            sent: None,
            is_whole: false,
            window: Window::default(),
            next: None,
            is_reading: false,
            read_at: now,
            is_asked: false,
        }
    }

    fn begin_run(&mut self, run: u64, after: Option<Position>) {
        self.run = Some(run);
        self.sent = after;
        self.is_whole = false;
        self.window = Window::default();
        self.next = None;
        self.is_asked = false;
    }

    fn may_read(&self) -> bool {
        self.run.is_some() && self.next.is_none() && !self.is_reading && !self.is_whole
    }

    /// When the transfer ends without further requests or progress.
    fn ends_at(&self, limits: SnapshotLimits) -> Monotonic {
        (self.heard + limits.idle).min(self.progressed + limits.stall)
    }
}

impl<R: StateReader> Outgoing<R> {
    pub fn new(limits: SnapshotLimits) -> Self {
        Self { limits, number: 0, pin: None, sending: BTreeMap::new() }
    }

    pub fn deadline(&self) -> Monotonic {
        let each = |sending: &Sending| {
            let read_at = if sending.may_read() { sending.read_at } else { Monotonic::NEVER };
            sending.offer_at.min(sending.ends_at(self.limits)).min(read_at)
        };
        self.sending.values().map(each).fold(Monotonic::NEVER, Monotonic::min)
    }

    pub fn is_sending(&self, to: MemberId) -> bool {
        self.sending.contains_key(&to)
    }

    pub fn is_pinned(&self, snapshot: SnapshotId) -> bool {
        self.pin.as_ref().is_some_and(|pin| pin.snapshot.id == snapshot)
    }

    /// Ends all transfers, because the pinned state has diverged or is damaged.
    pub fn give_up(&mut self, out: &mut Vec<StateEffect<R>>) {
        for to in self.sending.keys().copied().collect::<Vec<_>>() {
            self.end(to, false, out);
        }
    }

    /// Starts a transfer to a member that needs a state to which a log from `first` on can be applied.
    pub fn begin(
        &mut self,
        now: Monotonic,
        to: MemberId,
        first: LogIndex,
        machine: &Machine<R>,
        out: &mut Vec<StateEffect<R>>,
    ) {
        let usable = self.pin.as_ref().is_some_and(|pin| pin.snapshot.last.index.next() >= first);
        if !usable {
            match self.pin(now, first, machine) {
                Ok(true) => {}
                // The log half will ask again.
                Ok(false) => return out.push(StateEffect::Log(ToLogHalf::SnapshotEnded(to))),
                Err(failed) => {
                    return out.push(StateEffect::Fatal(format!(
                        "cannot read the state for a snapshot to member {to}: {failed}"
                    )));
                }
            }
        }
        let Some(pin) = &self.pin else { return };
        out.push(StateEffect::Snapshot(SnapshotEvent::Sending { to, last: pin.snapshot.last }));
        self.sending.insert(to, Sending::begun(now));
        self.wake(now, out);
    }

    /// Pins the current state of the store instead of an older one. Members that were receiving the older one
    /// get a new offer. Returns false if the store has not reached `first` yet.
    fn pin(&mut self, now: Monotonic, first: LogIndex, machine: &Machine<R>) -> Result<bool, ReadFailed> {
        let id = SnapshotId {
            sender: machine.member(),
            incarnation: machine.incarnation(),
            number: self.number + 1,
        };
        let reader = machine.reader();
        let snapshot = machine.describe(&reader, id)?;
        let Some(snapshot) = snapshot.filter(|snapshot| snapshot.last.index.next() >= first) else {
            return Ok(false);
        };
        self.number += 1;
        let needed = Needed { index: machine.index(), compact_revision: snapshot.compact_revision };
        self.pin = Some(Pin { snapshot, reader, needed });
        self.sending.values_mut().for_each(|sending| *sending = Sending::begun(now));
        Ok(true)
    }

    /// Offers the current state instead of a larger one that no member fetches. The members may lack the room for
    /// that one, and it keeps deleted keys in this member's memory and on its disk.
    pub fn offer_smaller(&mut self, now: Monotonic, machine: &Machine<R>, out: &mut Vec<StateEffect<R>>) {
        let Some(Pin { snapshot, .. }) = &self.pin else { return };
        let is_silent = |sending: &Sending| now.since(sending.heard) >= self.limits.retry * PATIENCE;
        let is_due = self.sending.values().any(|sending| sending.offer_at <= now);
        if is_due
            && self.sending.values().all(is_silent)
            && machine.has_shrunk_since(snapshot)
            && let Err(failed) = self.pin(now, snapshot.last.index.next(), machine)
        {
            out.push(StateEffect::Fatal(format!("cannot read the state for a snapshot: {failed}")));
        }
    }

    pub fn on_fetch(
        &mut self,
        now: Monotonic,
        from: MemberId,
        snapshot: SnapshotId,
        (run, stored): (u64, Option<Position>),
        out: &mut Vec<StateEffect<R>>,
    ) {
        if !self.is_pinned(snapshot) {
            return send_message(from, SnapshotMessage::Gone { snapshot }, out);
        }
        let sending = self.sending.entry(from).or_insert_with(|| Sending::begun(now));
        sending.heard = now;
        let has_progressed = sending.window.pop_through(&stored);
        if has_progressed {
            sending.progressed = now;
        }
        if sending.run != Some(run) {
            sending.begin_run(run, stored);
        } else {
            sending.is_asked = !has_progressed;
        }
        self.wake(now, out);
    }

    pub fn on_over(&mut self, from: MemberId, snapshot: SnapshotId, out: &mut Vec<StateEffect<R>>) {
        if self.is_pinned(snapshot) {
            self.end(from, true, out);
        }
    }

    /// Ends a transfer at the request of the log half, which therefore gets no `SnapshotEnded`.
    pub fn stop(&mut self, to: MemberId, out: &mut Vec<StateEffect<R>>) {
        self.remove(to, true, out);
    }

    /// A row that cannot be read ends the process, as it does in apply. Otherwise the damage would go
    /// unnoticed.
    pub fn on_read(&mut self, now: Monotonic, read: ChunkRead, out: &mut Vec<StateEffect<R>>) {
        let ChunkRead { to, snapshot, run, part } = read;
        let part = match part {
            Ok(part) => part,
            Err(failed) => {
                return out.push(StateEffect::Fatal(format!(
                    "cannot read the state for a snapshot to member {to}: {failed}"
                )));
            }
        };
        if !self.is_pinned(snapshot) {
            return;
        }
        let Some(sending) = self.sending.get_mut(&to) else { return };
        sending.is_reading = false;
        sending.next = (sending.run == Some(run)).then_some(part);
        self.wake(now, out);
    }

    /// Does what is due.
    pub fn wake(&mut self, now: Monotonic, out: &mut Vec<StateEffect<R>>) {
        let limits = self.limits;
        let over = self.sending.iter().filter(|(_, sending)| sending.ends_at(limits) <= now);
        for to in over.map(|(to, _)| *to).collect::<Vec<_>>() {
            self.end(to, false, out);
        }
        let Some(pin) = &self.pin else { return };
        for (to, sending) in &mut self.sending {
            if sending.offer_at <= now {
                sending.offer_at = now + limits.retry;
                send_message(*to, SnapshotMessage::Offer(Box::new(pin.snapshot.clone())), out);
            }
            send(*to, sending, pin.snapshot.id, limits, out);
            if sending.may_read() && sending.read_at <= now {
                sending.is_reading = true;
                sending.read_at = now + limits.pause;
                out.push(StateEffect::ReadChunk(ReadChunk {
                    to: *to,
                    snapshot: pin.snapshot.id,
                    run: sending.run.unwrap_or_default(),
                    reader: pin.reader.clone(),
                    needed: pin.needed.clone(),
                    after: sending.sent.clone(),
                    bytes: limits.chunk_bytes,
                }));
            }
        }
    }

    fn end(&mut self, to: MemberId, over: bool, out: &mut Vec<StateEffect<R>>) {
        if self.remove(to, over, out) {
            out.push(StateEffect::Log(ToLogHalf::SnapshotEnded(to)));
        }
    }

    fn remove(&mut self, to: MemberId, over: bool, out: &mut Vec<StateEffect<R>>) -> bool {
        let was_sent = self.sending.remove(&to).is_some();
        if was_sent {
            out.push(StateEffect::Snapshot(SnapshotEvent::SendingEnded { to, over }));
        }
        if self.sending.is_empty() {
            self.pin = None;
        }
        was_sent
    }

    /// A state is pinned exactly while some member receives it.
    pub fn check_invariants(&self) {
        assert_eq!(
            self.pin.is_none(),
            self.sending.is_empty(),
            "a state is pinned for {} members",
            self.sending.len()
        );
    }
}

/// Sends the next chunk if the window has room. Otherwise reports the position of the last row sent, if the
/// member has asked for it.
fn send<R: StateReader>(
    to: MemberId,
    sending: &mut Sending,
    snapshot: SnapshotId,
    limits: SnapshotLimits,
    out: &mut Vec<StateEffect<R>>,
) {
    let Some(run) = sending.run else { return };
    let window = &mut sending.window;
    if let Some(Part { chunk, through, last }) =
        sending.next.take_if(|next| window.has_room(next.chunk.body.len(), limits.window_bytes))
    {
        let bytes = chunk.body.len();
        window.push(through.clone(), bytes);
        sending.sent = through;
        sending.is_whole = last;
        sending.is_asked = false;
        out.push(StateEffect::Snapshot(SnapshotEvent::SentChunk { to, bytes }));
        send_message(to, SnapshotMessage::Chunk { snapshot, run, chunk }, out);
    } else if core::mem::take(&mut sending.is_asked) {
        let nothing = Rows { after: sending.sent.clone(), rows: Vec::new(), last: sending.is_whole };
        send_message(to, SnapshotMessage::Chunk { snapshot, run, chunk: nothing.encode() }, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{MachineLimits, MachineSettings};
    use crate::testkit::MemoryStore;
    use crate::types::Incarnation;

    #[test]
    fn empty_store_sends_nothing_and_is_asked_again() {
        let settings = MachineSettings {
            member: MemberId(1),
            incarnation: Incarnation(1),
            limits: MachineLimits::default(),
        };
        let machine = Machine::open(settings, MemoryStore::default()).unwrap();
        let mut outgoing = Outgoing::new(SnapshotLimits::default());
        let mut out = Vec::new();
        outgoing.begin(Monotonic::default(), MemberId(2), LogIndex(1), &machine, &mut out);
        assert!(matches!(out[..], [StateEffect::Log(ToLogHalf::SnapshotEnded(MemberId(2)))]), "{out:?}");
        outgoing.check_invariants();
    }
}
