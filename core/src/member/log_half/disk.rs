//! Carries out the decisions of [`crate::member::disk`].

use super::LogHalf;
use crate::command::{
    Alarm, AlarmChange, AlarmKind, Command, Prepared, RequestError, decode_command, growth_bytes,
};
use crate::consensus::{
    ConsensusInput, DiskShortage, Entry, Envelope, Message, Payload, RaftMessage, ShortageKind,
    SnapshotMessage, WalWork,
};
use crate::member::disk::DiskSpace;
use crate::member::io::{LogEffect, MemberEvent, ToStateHalf};
use crate::storage::WalOp;
use crate::types::Now;
use alloc::vec::Vec;
use core::time::Duration;

/// Interval after which a member without room repeats its requests for a snapshot and for a compaction.
const REMEDY_INTERVAL: Duration = Duration::from_secs(1);

impl LogHalf {
    /// Whether the member has dropped an append for lack of room, and may drop the next one.
    #[must_use]
    pub const fn stays_behind(&self) -> bool {
        self.disk.stays_behind
    }

    pub(super) fn on_disk(&mut self, now: Now, space: DiskSpace, out: &mut Vec<LogEffect>) {
        let was_exhausted = self.disk.is_exhausted();
        self.disk.measure(now.monotonic, space);
        self.consensus.set_room(self.disk.judge(0));
        let is_exhausted = self.disk.is_exhausted();
        if is_exhausted != was_exhausted {
            out.push(LogEffect::Event(MemberEvent::DiskExhausted(is_exhausted)));
        }
        let row_room = self.disk.row_room_bytes();
        if core::mem::replace(&mut self.limits_rows, row_room.is_some()) || self.limits_rows {
            out.push(LogEffect::State(ToStateHalf::RowRoom(row_room.unwrap_or(u64::MAX))));
        }
        let before = self.shortage;
        let after = self.disk.shortage();
        self.shortage = after;
        if before.is_some() != after.is_some() {
            out.push(LogEffect::State(ToStateHalf::Short(after.is_some())));
        }
        let [before, after] = [before, after].map(|of| of.filter(|of| of.kind >= ShortageKind::BelowReserve));
        let cause = |shortage: Option<DiskShortage>| shortage.map(|of| (of.kind, of.is_memory));
        if cause(before) != cause(after) {
            out.push(LogEffect::Event(MemberEvent::DiskShortage(after)));
            out.push(LogEffect::State(ToStateHalf::SaveSpace(after.is_some_and(|of| !of.is_memory))));
        }
        let log_bytes = self.disk.log_bytes();
        self.consensus.shorten_log(log_bytes);
        if log_bytes.is_some() {
            out.push(LogEffect::State(ToStateHalf::SyncThrough(self.applied)));
        }
        self.change_disk_alarm(now, out);
        self.seek_room(now, out);
    }

    /// A segment takes its whole length at once. So until the next measurement, rows must not count on that space.
    pub(super) fn send_to_wal(&self, work: WalWork, out: &mut Vec<LogEffect>) {
        if self.limits_rows {
            let created = |op: &WalOp| if let WalOp::Create { length, .. } = op { *length } else { 0 };
            let bytes = match &work {
                WalWork::Prepare { length, .. } => *length,
                WalWork::Write { ops, .. } => ops.iter().map(created).sum(),
                _ => 0,
            };
            out.extend((bytes > 0).then_some(LogEffect::State(ToStateHalf::RowRoomTaken(bytes))));
        }
        out.push(LogEffect::Wal(work));
    }

    /// Takes the steps that end a shortage after an operator has deleted keys and compacted.
    fn seek_room(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let Some(leader) = self.consensus.status().leader else { return };
        if now.monotonic < self.seek_room_at || self.is_stopping {
            return;
        }
        let wants_snapshot = self.disk.wants_snapshot() && leader != self.member;
        if wants_snapshot {
            let first = self.consensus.last().index.next().next();
            self.step_consensus(now, ConsensusInput::AskForState { first }, out);
        }
        let compaction = if self.disk.declines_for_memory() {
            self.disk.memory.compaction_for_snapshot()
        } else {
            let is_possible = self.revision > self.compacted && !self.disk.stays_behind;
            self.disk.memory.compaction_for_state(self.disk.size, self.compacted).filter(|_| is_possible)
        };
        if let Some(revision) = compaction {
            self.compact(now, revision, out);
        }
        if wants_snapshot || compaction.is_some() {
            self.seek_room_at = now.monotonic + REMEDY_INTERVAL;
        }
    }

    /// Rejects a command that adds data, if no quorum has room. Applying would reject the
    /// command, too, but only after every member has written it to its WAL.
    pub(super) fn check_disk(
        &mut self,
        now: Now,
        prepared: &Prepared,
        out: &mut Vec<LogEffect>,
    ) -> Result<(), RequestError> {
        if !self.disk.admits_kept(prepared.kept_bytes, self.consensus.configuration().peer_urls.len()) {
            return Err(RequestError::NoSpace);
        }
        self.consensus.set_room(self.disk.judge(prepared.command.len() + prepared.kept_bytes as usize));
        if self.consensus.voter_without_room().is_some() {
            self.change_disk_alarm(now, out);
        } else if self.alarms.disk.is_none() {
            return Ok(());
        }
        Err(RequestError::NoSpace)
    }

    /// Drops a message for which the disk has no room. Its sender repeats it, as after a loss in the network.
    pub(super) fn admit_to_disk(
        &mut self,
        now: Now,
        mut envelope: Envelope,
        out: &mut Vec<LogEffect>,
    ) -> Option<Envelope> {
        match &envelope.message {
            Message::Raft(RaftMessage::Append { previous, entries, commit, .. })
                if !self
                    .disk
                    .admits_puts(previous.index < *commit, || entries.iter().map(put_bytes).sum()) =>
            {
                return None;
            }
            Message::Snapshot(SnapshotMessage::Offer(offer))
                if offer.last.index >= self.applied && !self.disk.admits_snapshot(now.monotonic, offer) =>
            {
                self.consensus.decline_leadership();
                out.push(LogEffect::State(ToStateHalf::DropUnfinished));
                return None;
            }
            // The state half then deletes the rows that it has received.
            &Message::Snapshot(SnapshotMessage::Chunk { snapshot, .. }) if !self.disk.admits_chunk() => {
                envelope.message = SnapshotMessage::Gone { snapshot }.into();
            }
            _ => {}
        }
        self.disk.add(envelope.bytes());
        Some(envelope)
    }

    /// Only the leader knows the room of all voters, so only it raises and clears the alarm.
    fn change_disk_alarm(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        let is_redundant = self.alarms.any_quota && self.alarms.disk.is_none();
        if self.consensus.term_start().is_none() || self.is_stopping || is_redundant {
            return;
        }
        let short = self.consensus.voter_without_room();
        let Some(due) = self.disk_alarm.take_due(now.monotonic, self.alarms.disk, short) else { return };
        if !due.is_retry {
            out.push(LogEffect::Event(MemberEvent::DiskAlarm { active: due.active, member: due.member }));
        }
        let alarm = Alarm { member: due.member, kind: AlarmKind::DiskFull };
        let request = self.next_request();
        self.propose_own(now, request, &Command::Alarm(AlarmChange { alarm, active: due.active }), out);
    }
}

/// The size of an entry that adds data, and 0 for any other.
fn put_bytes(entry: &Entry) -> usize {
    let Payload::Command { command, .. } = &entry.payload else { return 0 };
    if decode_command(command).is_ok_and(|command| growth_bytes(&command) > 0) { entry.bytes() } else { 0 }
}
