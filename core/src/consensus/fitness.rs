//! The facts that decide whether a member should lead, and whether the cluster accepts puts.

use crate::types::MemberId;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A follower's report to its leader. A healthy follower with the default priority sends none.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fitness {
    /// See [`super::Settings::priority`].
    pub priority: u8,
    /// Whether the follower has a state, and stores and applies entries in time.
    pub is_able: bool,
    /// The room on its disks.
    pub room: Room,
    /// The other followers that have recently answered its pings.
    pub reaches: Vec<MemberId>,
}

impl Fitness {
    /// Whether the follower could do the work of a leader.
    #[must_use]
    pub fn should_lead(&self) -> bool {
        self.is_able && self.room > Room::Low
    }
}

/// The room on the disks and in the memory of a member, least first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Room {
    /// The member accepts no more entries.
    Full,
    /// The free space is below the reserve.
    Low,
    /// The default quota is reached: a snapshot of more data would not fit next to the current state.
    AtQuota,
    /// The member can store more data.
    #[default]
    Enough,
}

/// The reason why a leader gives up the lead, although a quorum answers its heartbeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Trouble {
    /// Its room is [`Room::Low`] or less.
    #[display("it is short of disk space or memory")]
    LowDisk,
    /// A committed entry has waited too long for the state half.
    #[display("it does not apply committed entries")]
    ApplyStalls,
    /// No quorum stores its new entries, as with a wrong MTU.
    #[display("its heartbeats reach the other members, but its entries do not")]
    CommitStalls,
}

/// A lack of disk space, or of memory for the index, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskShortage {
    /// Whether memory is short. The numbers then describe the part of it that the budget leaves to the index.
    #[serde(default)]
    pub is_memory: bool,
    /// The most severe consequence.
    pub kind: ShortageKind,
    /// The free space of the fuller file system.
    pub free_bytes: u64,
    /// The free space that ends this kind of shortage.
    pub needed_bytes: u64,
}

/// The consequence of a [`DiskShortage`], mildest first.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, derive_more::Display,
)]
pub enum ShortageKind {
    /// Only a warning: the member works as usual.
    #[display("will soon reach its reserve")]
    NearReserve,
    /// A snapshot might not fit next to the current state.
    #[display("may lack room for a snapshot, which it needs after a long downtime")]
    NoRoomForRepair,
    /// The member gives up the lead to one with room.
    #[display("has reached its reserve, and will stay behind if more data arrives")]
    BelowReserve,
    /// The member accepts no more entries.
    #[display("stays behind and serves no clients")]
    StaysBehind,
    /// The member has declined the snapshot that it needs to catch up.
    #[display("needs a snapshot that does not fit, and serves no clients")]
    SnapshotTooLarge,
}

impl DiskShortage {
    /// Whether the member cannot follow its leader. For its clients, it then has no leader.
    #[must_use]
    pub fn stops_member(self) -> bool {
        self.kind >= ShortageKind::StaysBehind
    }
}
