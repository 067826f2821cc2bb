//! A member writes, marks, releases and checks its WAL when that is due, and not earlier.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::{Envelope, Message::Raft, RaftMessage::Heartbeat};
use quorate_core::member::{LogEffect, LogInput, ToLogHalf, WalDone, WalWork};
use quorate_core::types::{LogIndex, Monotonic, SegmentId};

#[derive(Debug, Default)]
pub(super) struct Upkeep {
    written_at: Monotonic,
    may_write: bool,
    /// The number of writes still needed: one for new content, and one for its sync mark.
    owed: u8,
    must_write: bool,
    synced: LogIndex,
    check_at: Monotonic,
    checked: Option<(SegmentId, u64)>,
    is_reading: bool,
}

impl Upkeep {
    pub fn new(check_at: Monotonic) -> Self {
        Self { check_at, may_write: true, ..Self::default() }
    }

    pub fn on_step(&mut self, step: &LogStep, ticks: bool, is_idle: bool) -> Result<(), String> {
        let (old, new, limits) = (&step.before, &step.after, &step.raft.limits);
        let (released, reading) = step.log.consensus().upkeep();
        match step.input {
            Some(LogInput::State(ToLogHalf::Synced(index))) => self.synced = *index,
            Some(&LogInput::Wal(WalDone::Read { segment, offset, .. })) => {
                self.is_reading &= self.checked != Some((segment, offset));
                self.may_write = true; // the segment may be corrupt
            }
            None if step.now >= self.check_at && !self.is_reading && !step.has_failed => {
                let ends = reading.is_none() && (self.checked.is_some() || !is_idle);
                ensure!(ends || reading > self.checked, "checks {reading:?} of its log next: {self:?}");
                self.check_at = if ends { step.now + limits.check_log_every } else { step.now };
                (self.checked, self.is_reading) = (reading, !ends);
            }
            _ => {}
        }
        ensure!(reading.is_some() == self.is_reading, "checks {reading:?} of its log: {self:?}");
        let replicated = |of: &Envelope| match of.message {
            Raft(Heartbeat { replicated, .. }) if of.term == new.term => Some(replicated),
            _ => None,
        };
        let beat =
            if ticks { step.sent().find_map(replicated) } else { step.accepted().and_then(replicated) };
        let unneeded = beat.unwrap_or_default().min(self.synced);
        ensure!(released.0 + limits.retained_entries >= unneeded.0, "releases only {released}: {self:?}");
        let marks = (ticks || beat.is_some()) && step.now >= self.written_at + step.raft.heartbeat_interval;
        let changes = (old.term, old.vote, old.last) != (new.term, new.vote, new.last) || step.installs();
        self.owed = if changes { 2 } else { self.owed };
        self.may_write |= changes || marks;
        self.must_write |= marks && is_idle && self.owed > 0;
        if step.effects.iter().any(|effect| matches!(effect, LogEffect::Wal(WalWork::Write { .. }))) {
            ensure!(self.may_write, "writes to its log without a reason at {:?}: {self:?}", step.now);
            (self.written_at, self.may_write, self.must_write) = (step.now, false, false);
            self.owed = self.owed.saturating_sub(1);
        }
        ensure!(!self.must_write || step.input.is_some() || step.has_failed, "writes no sync mark: {self:?}");
        Ok(())
    }
}
