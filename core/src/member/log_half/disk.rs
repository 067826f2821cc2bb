//! Carries out the decisions of [`crate::member::disk`].

use super::LogHalf;
use crate::command::{Alarm, AlarmChange, AlarmKind, Command, RequestError, decode_command, growth_bytes};
use crate::consensus::{Entry, Envelope, Message, Payload, RaftMessage, SnapshotMessage};
use crate::member::disk::DiskSpace;
use crate::member::io::{LogEffect, MemberEvent, ToStateHalf};
use crate::types::Now;
use alloc::vec::Vec;
use core::time::Duration;

/// A follower raises no alarm for this time after it has found its first leader, after each message with a
/// snapshot, and after each dropped append. Meanwhile puts do not reach its disk, and it could not apply the
/// alarm to clear it later.
pub(super) const SNAPSHOT_TIME: Duration = Duration::from_secs(2);
/// Size of the puts in one append that a follower accepts on a nearly full disk. The last puts before the
/// alarm must pass, because the deletes come after them.
const LAST_PUTS_BYTES: usize = 64 << 10;

impl LogHalf {
    pub(super) fn on_disk(&mut self, now: Now, space: DiskSpace, out: &mut Vec<LogEffect>) {
        let was_exhausted = self.disk.is_exhausted();
        self.disk.measure(now.monotonic, space);
        let is_exhausted = self.disk.is_exhausted();
        if is_exhausted != was_exhausted {
            out.push(LogEffect::Event(MemberEvent::DiskExhausted(is_exhausted)));
            out.push(LogEffect::State(ToStateHalf::HoldRows(is_exhausted)));
        }
        if self.disk.headroom(0).is_low() {
            self.consensus.decline_leadership();
        }
        let log_bytes = self.disk.log_bytes();
        self.consensus.shorten_log(log_bytes);
        if log_bytes.is_some() {
            out.push(LogEffect::State(ToStateHalf::SyncThrough(self.applied)));
        }
        self.change_disk_alarm(now, 0, out);
    }

    /// Rejects a command of this size that adds data, if the disk of any member is low. Applying would reject
    /// the command, too, but only after every member has written it to its WAL.
    pub(super) fn check_disk(
        &mut self,
        now: Now,
        bytes: usize,
        out: &mut Vec<LogEffect>,
    ) -> Result<(), RequestError> {
        if self.disk.headroom(bytes).is_low() {
            self.change_disk_alarm(now, bytes, out);
        } else if !self.alarms.any_disk {
            return Ok(());
        }
        Err(RequestError::NoSpace)
    }

    /// Whether the disk has room for a message. The leader repeats a dropped append, as after a loss in the
    /// network.
    pub(super) fn admit_to_disk(&mut self, now: Now, envelope: &Envelope) -> bool {
        match &envelope.message {
            Message::Raft(RaftMessage::Append { entries, .. })
                if self.disk.is_critical()
                    && entries.iter().map(put_bytes).sum::<usize>() > LAST_PUTS_BYTES =>
            {
                self.may_raise_at = now.monotonic + SNAPSHOT_TIME;
                return false;
            }
            Message::Snapshot(SnapshotMessage::Offer(_) | SnapshotMessage::Chunk { .. }) => {
                self.may_raise_at = now.monotonic + SNAPSHOT_TIME;
            }
            _ => {}
        }
        self.disk.add(envelope.bytes());
        true
    }

    fn change_disk_alarm(&mut self, now: Now, more_bytes: usize, out: &mut Vec<LogEffect>) {
        let is_raised = self.alarms.own_disk;
        let may_raise = || {
            let leads = self.consensus.status().leader == Some(self.member);
            !self.alarms.own_quota && (leads || now.monotonic >= self.may_raise_at)
        };
        if !self.is_open || self.is_stopping || !(is_raised || may_raise()) {
            return;
        }
        let Some(due) = self.disk.take_due(now.monotonic, is_raised, more_bytes) else { return };
        if !due.is_retry {
            let headroom = self.disk.headroom(more_bytes);
            out.push(LogEffect::Event(MemberEvent::DiskAlarm { active: due.active, headroom }));
        }
        let alarm = Alarm { member: self.member, kind: AlarmKind::DiskFull };
        let request = self.next_request();
        self.propose_own(now, request, &Command::Alarm(AlarmChange { alarm, active: due.active }), out);
    }
}

/// The size of an entry that adds data, and 0 for any other.
fn put_bytes(entry: &Entry) -> usize {
    let Payload::Command { command, .. } = &entry.payload else { return 0 };
    if decode_command(command).is_ok_and(|command| growth_bytes(&command) > 0) { entry.bytes() } else { 0 }
}
