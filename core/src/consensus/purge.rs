//! Removes the whole log of one moment from the disk, because it may have values that clients have deleted since.

use super::{ConsensusEffect, ToStateHalf, shared::Shared};
use crate::types::{LogIndex, Monotonic, SegmentId};
use alloc::vec::Vec;
use core::time::Duration;

/// The newest request to purge the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Purge {
    /// The last segment that must go, and its last entry.
    pub(super) segment: SegmentId,
    through: LogIndex,
    /// Until then, entries stay for members that lack them. Later, such a member needs a snapshot.
    waits_until: Monotonic,
}

impl Shared {
    pub(super) fn purge_log(&mut self, out: &mut Vec<ConsensusEffect>) {
        let through = self.log.last().index;
        // A member that takes part gets an entry well within this time, and `defrag` waits for five times as long.
        let waits_until = self.now + self.settings.election_timeout;
        self.purge = Some(Purge { segment: self.durability.purge(), through, waits_until });
        out.push(ConsensusEffect::State(ToStateHalf::SyncNow(through)));
    }

    /// The last entry that a purge wants to release now.
    pub(super) fn purged(&self) -> LogIndex {
        self.purge.map_or(LogIndex(0), |Purge { through, waits_until, .. }| {
            if self.now < waits_until { through.min(self.replicated) } else { through }
        })
    }

    /// Heartbeats usually cause these steps, but a purge must also end without a leader.
    pub(super) fn continue_purge(&mut self) {
        if self.purge.is_some_and(|purge| self.durability.planner().holds(purge.segment)) {
            self.release_log();
            self.durability.idle(self.now, Duration::ZERO);
        }
    }
}
