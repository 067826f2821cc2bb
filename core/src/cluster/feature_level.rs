//! The feature level of a cluster: the newest commands and formats that all its members understand.
//!
//! During an upgrade, members of two releases apply the same log. A command, a row or a message that only the
//! newer release understands would stop the other members. So a release that adds one increments
//! [`FeatureLevel::NEWEST`], and uses the addition only once the cluster has reached that level:
//!
//! 1. Each member announces the newest level that its release supports, with a command in the log.
//! 2. Once all members have announced a level, an operator may *finalize* the upgrade. The level of the cluster
//!    rises when this entry is applied, so all members use the addition from the same entry on.
//! 3. It never falls. Until it rises, members can return to the older release. Afterwards, the older release
//!    rejects the data.
//!
//! A new cluster has no older release to return to, so its level rises without an operator.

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
    /// Adds [quotas](crate::kv::quota) for prefixes.
    pub const QUOTAS: Self = Self(2);
    /// The newest level that this release supports.
    pub const NEWEST: Self = Self::QUOTAS;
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
    /// The member has never run before, and so not with an older release.
    pub is_first_start: bool,
}

/// The levels as every member stores them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FeatureLevels {
    /// Invariant: never falls.
    cluster: FeatureLevel,
    /// Only members that support more than the first level.
    announced: BTreeMap<MemberId, FeatureLevel>,
    /// Whether a member has announced a level after a restart, when it may have changed its release, or has left.
    is_upgrade: bool,
}

impl FeatureLevels {
    /// The levels of a restored cluster whose data needs this level.
    pub(crate) fn reached(cluster: FeatureLevel) -> Self {
        Self { cluster, ..Self::default() }
    }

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

    /// The highest level that any member has announced, if the cluster has not reached it.
    #[must_use]
    pub fn pending(&self) -> Option<FeatureLevel> {
        self.announced.values().copied().max().filter(|newest| *newest > self.cluster)
    }

    pub(crate) fn announce(
        &mut self,
        LevelAnnouncement { member, newest, is_first_start }: LevelAnnouncement,
    ) {
        self.is_upgrade |= !is_first_start;
        if newest > FeatureLevel::FIRST {
            self.announced.insert(member, newest);
        } else {
            self.announced.remove(&member);
        }
    }

    /// A cluster that a member has left is not new: new members may have replaced all of an older release.
    pub(crate) const fn note_departure(&mut self) {
        self.is_upgrade = true;
    }

    /// Forgets members that have left. Raises the level of a new cluster to the lowest level of its members.
    pub(crate) fn update(&mut self, members: &BTreeSet<MemberId>) {
        self.announced.retain(|member, _| members.contains(member));
        if !self.is_upgrade {
            self.cluster = self.cluster.max(self.lowest(members));
        }
    }

    /// Raises the cluster's level. Has no effect unless all members have announced at least `level`: one may
    /// have returned to the older release since the operator's request.
    pub(crate) fn finalize(&mut self, level: FeatureLevel, members: &BTreeSet<MemberId>) {
        if level <= self.lowest(members) {
            self.cluster = self.cluster.max(level);
        }
    }

    fn lowest(&self, members: &BTreeSet<MemberId>) -> FeatureLevel {
        members.iter().map(|member| self.of(*member)).min().unwrap_or_default()
    }

    /// Returns an error for the operator if this release does not support the cluster's level.
    pub(crate) fn check(&self, supported: FeatureLevel) -> Result<(), String> {
        if self.cluster <= supported {
            return Ok(());
        }
        Err(format!(
            "the cluster belongs to a newer release, and cannot return: it uses feature level {}, but this \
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

    fn announce(levels: &mut FeatureLevels, member: u64, newest: u32, is_first_start: bool) {
        let (member, newest) = (MemberId(member), FeatureLevel(newest));
        levels.announce(LevelAnnouncement { member, newest, is_first_start });
    }

    #[test]
    fn only_an_operator_finalizes_and_only_a_level_of_all_members() {
        let mut levels = FeatureLevels::default();
        let all = members(&[1, 2, 3]);
        for (member, newest, expected) in [(1, 3, 1), (2, 2, 1), (2, 1, 1), (3, 3, 1), (2, 2, 2), (2, 3, 3)] {
            let before = levels.cluster();
            announce(&mut levels, member, newest, false);
            levels.update(&all);
            assert_eq!((levels.cluster(), levels.pending()), (before, Some(FeatureLevel(3))));
            [2, 3, 2].into_iter().for_each(|level| levels.finalize(FeatureLevel(level), &all));
            assert_eq!(levels.cluster(), FeatureLevel(expected), "after member {member} announced {newest}");
        }
        assert_eq!((levels.check(FeatureLevel(3)), levels.pending()), (Ok(()), None));
        assert!(levels.check(FeatureLevel(2)).is_err());
    }

    #[test]
    fn a_new_cluster_reaches_the_level_of_its_founders() {
        let mut levels = FeatureLevels::default();
        for (member, expected) in [(1, 1), (2, 2)] {
            announce(&mut levels, member, 2, true);
            levels.update(&members(&[1, 2]));
            assert_eq!(levels.cluster(), FeatureLevel(expected));
        }
        levels.update(&members(&[1, 2, 3]));
        assert_eq!(levels.cluster(), FeatureLevel(2));
    }

    #[test]
    fn replacing_the_last_old_member_does_not_finalize() {
        let mut levels = FeatureLevels::default();
        announce(&mut levels, 2, 2, true);
        levels.update(&members(&[1, 2]));
        levels.note_departure();
        levels.update(&members(&[2]));
        assert_eq!(levels.cluster(), FeatureLevel(1));
        levels.finalize(FeatureLevel(2), &members(&[2]));
        assert_eq!(levels.cluster(), FeatureLevel(2));
    }
}
