//! The feature level of a cluster: the newest commands and formats that all its members understand.
//!
//! During an upgrade, members of two releases apply the same log. A command, a row or a message that only the
//! newer release understands would stop the other members. So a release that adds one increments
//! [`FeatureLevel::NEWEST`], and uses the addition only once the cluster has reached that level:
//!
//! 1. Each member announces the newest level that its release supports, with a command in the log.
//! 2. The level of the cluster is the lowest of them. It rises when an entry is applied, so all members use
//!    the addition from the same entry on.
//! 3. It never falls. Until it rises, members can return to the older release. Afterwards, the older release
//!    rejects the data.

use crate::types::MemberId;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use core::fmt;
use serde::{Deserialize, Serialize};

/// A set of commands and formats. Each level includes all lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of the first release. Members of this level announce nothing.
    pub const FIRST: Self = Self(1);
    /// The newest level that this release supports.
    pub const NEWEST: Self = Self(1);
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// A member announces the newest level that its release supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LevelAnnouncement {
    /// The author of the announcement.
    pub member: MemberId,
    /// Replaces the member's earlier announcement, which may be higher after a downgrade.
    pub newest: FeatureLevel,
}

/// The levels as every member stores them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FeatureLevels {
    /// Invariant: never falls.
    cluster: FeatureLevel,
    /// Only members that support more than the first level.
    announced: BTreeMap<MemberId, FeatureLevel>,
}

impl FeatureLevels {
    /// The newest level that members may use. It never falls.
    #[must_use]
    pub const fn cluster(&self) -> FeatureLevel {
        self.cluster
    }

    /// The level that a member has announced.
    #[must_use]
    pub fn of(&self, member: MemberId) -> FeatureLevel {
        self.announced.get(&member).copied().unwrap_or_default()
    }

    pub(crate) fn announce(&mut self, LevelAnnouncement { member, newest }: LevelAnnouncement) {
        if newest > FeatureLevel::FIRST {
            self.announced.insert(member, newest);
        } else {
            self.announced.remove(&member);
        }
    }

    /// Forgets members that have left, and raises the cluster's level to the lowest level of those that
    /// remain.
    pub(crate) fn update(&mut self, members: &BTreeSet<MemberId>) {
        self.announced.retain(|member, _| members.contains(member));
        let lowest = members.iter().map(|member| self.of(*member)).min().unwrap_or_default();
        self.cluster = self.cluster.max(lowest);
    }

    /// Returns an error for the operator if this release does not support the cluster's level.
    pub(crate) fn check(&self, supported: FeatureLevel) -> Result<(), String> {
        if self.cluster <= supported {
            return Ok(());
        }
        Err(format!(
            "all members were upgraded to a newer release: the cluster uses feature level {}, but this \
             release supports only levels up to {supported}; start the release that the other members run",
            self.cluster
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> BTreeSet<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    fn announce(levels: &mut FeatureLevels, member: u64, newest: u32) {
        levels.announce(LevelAnnouncement { member: MemberId(member), newest: FeatureLevel(newest) });
    }

    #[test]
    fn the_last_member_raises_the_level() {
        let mut levels = FeatureLevels::default();
        let all = members(&[1, 2, 3]);
        for (member, newest, expected) in [(1, 3, 1), (2, 2, 1), (2, 1, 1), (2, 2, 1), (3, 3, 2), (2, 3, 3)] {
            announce(&mut levels, member, newest);
            levels.update(&all);
            assert_eq!(levels.cluster(), FeatureLevel(expected), "after member {member} announced {newest}");
        }
        assert_eq!(levels.check(FeatureLevel(3)), Ok(()));
        assert!(levels.check(FeatureLevel(2)).is_err());
    }

    #[test]
    fn removing_the_last_old_member_raises_the_level_and_adding_one_keeps_it() {
        let mut levels = FeatureLevels::default();
        announce(&mut levels, 1, 2);
        levels.update(&members(&[1, 2]));
        assert_eq!(levels.cluster(), FeatureLevel(1));
        levels.update(&members(&[1]));
        assert_eq!(levels.cluster(), FeatureLevel(2));
        levels.update(&members(&[1, 3]));
        assert_eq!(levels.cluster(), FeatureLevel(2));
    }
}
