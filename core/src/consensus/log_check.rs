//! Reads the log back while the member runs, so that disk corruption is found before a restart needs the
//! data.
//!
//! A corrupt segment needs no repair from other members: its entries are applied, and later segments repeat
//! term and vote. Once all entries of the segment are durable in the state store, the segment and all earlier
//! ones are removed. A member that needed entries from them gets a snapshot.

use super::{ConsensusEffect, WalWork, shared::Shared};
use crate::types::{LogIndex, Monotonic, SegmentId};
use crate::wal::Location;
use alloc::vec::Vec;
use bytes::Bytes;

#[derive(Debug)]
pub(super) struct LogCheck {
    /// The next position to read.
    next: (SegmentId, u64),
    reading: Option<Location>,
    due: Monotonic,
    /// The last entry in a corrupt segment or an earlier one.
    damaged: LogIndex,
}

impl LogCheck {
    /// Recovery has just read the whole log, so the first check waits for a full interval.
    pub(super) fn new(due: Monotonic) -> Self {
        Self { next: (SegmentId(0), 0), reading: None, due, damaged: LogIndex(0) }
    }

    /// The log must be removed through this entry, as soon as the state is synced up to there.
    pub(super) fn damaged(&self) -> LogIndex {
        self.damaged
    }
}

impl Shared {
    /// Reads the next part of the log if a check is due. Each flush reads at most one part, so an idle member
    /// reads one part per heartbeat.
    pub(super) fn check_log(&mut self, out: &mut Vec<ConsensusEffect>) {
        let limits = self.settings.limits;
        let check = &mut self.log_check;
        if self.now < check.due || check.reading.is_some() || self.durability.has_failed() {
            return;
        }
        let (segment, offset) = check.next;
        check.reading = self.durability.planner().stretch(
            segment,
            offset,
            u32::try_from(limits.append_bytes).unwrap_or(u32::MAX),
        );
        if let Some(Location { segment, offset, length }) = check.reading {
            out.push(ConsensusEffect::Wal(WalWork::Read { segment, offset, length }));
        } else {
            check.next = (SegmentId(0), 0);
            check.due = self.now + limits.check_log_every;
        }
    }

    pub(super) fn on_log_checked(
        &mut self,
        segment: SegmentId,
        offset: u64,
        bytes: &Bytes,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let check = &mut self.log_check;
        let Some(location) =
            check.reading.take_if(|reading| (reading.segment, reading.offset) == (segment, offset))
        else {
            return;
        };
        if let Some(whole) = self.durability.planner().verify(location, bytes) {
            check.next = (segment, offset + whole);
        } else {
            check.next = (segment.next(), 0);
            self.on_log_damaged(segment, out);
        }
    }

    /// Reports a corrupt segment.
    pub(super) fn on_log_damaged(&mut self, segment: SegmentId, out: &mut Vec<ConsensusEffect>) {
        // The segment may have been removed meanwhile.
        let Some(through) =
            self.durability.leave(segment).filter(|through| *through > self.log_check.damaged)
        else {
            return;
        };
        self.log_check.damaged = through;
        out.push(ConsensusEffect::LogDamaged { segment, through });
    }
}
