//! Follows a bit that has flipped in memory from member to member.

use crate::engine::clock::Nanos;
use crate::member::members::{Members, index_of};
use quorate_core::member::SnapshotEvent;
use quorate_core::types::LogId;
use std::collections::BTreeSet;

/// The bit flips of a run and their consequences.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// A bit has flipped.
    pub(crate) any: bool,
    /// The last entries of the snapshots that were sent from a damaged state.
    damaged_snapshots: BTreeSet<LogId>,
    /// Members that may have such a snapshot now.
    pub(crate) receivers: BTreeSet<usize>,
    /// Members that have ever sent or received one. A quorum of them can outvote a correct member.
    pub(crate) involved: BTreeSet<usize>,
    /// When a member last reported that its state has diverged.
    pub(crate) last_divergence: Option<Nanos>,
}

impl Damage {
    pub fn has_spread(&self) -> bool {
        !self.damaged_snapshots.is_empty()
    }
}

impl Members {
    /// Whether this member's state must equal that of others.
    pub fn is_comparable(&self, member: usize) -> bool {
        !self.damage.receivers.contains(&member) && !self[member].diverged
    }

    /// Whether a flipped bit in memory or in a row may give this member wrong results or failed reads now.
    pub fn may_be_rotten(&self, member: usize) -> bool {
        !self.is_comparable(member) || self[member].store.has_rot()
    }

    /// Whether a read has failed because a bit has flipped in the index, which then differs from the row.
    pub fn is_rotten_index(&self, member: usize, reason: &str) -> bool {
        !self.is_comparable(member) && reason.contains("differs from the index")
    }

    /// Follows a damaged state to other members. Its sender cannot know of the damage before a comparison.
    pub fn on_snapshot(&mut self, member: usize, event: &SnapshotEvent) {
        match event {
            SnapshotEvent::Sending { last, .. } if !self.is_comparable(member) => {
                self.damage.damaged_snapshots.insert(*last);
                self.damage.involved.insert(member);
            }
            // A restart can complete the installation without another event.
            // A sender replaces an outdated snapshot without an event, too.
            SnapshotEvent::Receiving { last, from, .. }
                if self.damage.damaged_snapshots.contains(last)
                    || self.damage.any && !self.is_comparable(index_of(*from)) =>
            {
                self.damage.damaged_snapshots.insert(*last);
                self.damage.receivers.insert(member);
                self.damage.involved.insert(member);
            }
            SnapshotEvent::Installed { last, .. } if !self.damage.damaged_snapshots.contains(last) => {
                self.damage.receivers.remove(&member);
            }
            _ => {}
        }
    }
}
