//! Membership changes and the configurations that they result in.

use super::Configuration;
use crate::types::{LineageId, MemberId};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::fmt::{self, Display, Formatter};
use serde::{Deserialize, Serialize};

/// A membership change. Append-only: the variant numbers are on the wire.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MembershipChange {
    /// Add a voter or a learner.
    Add {
        /// An id that no member has, or ever had.
        member: MemberId,
        /// No other member may have any of them.
        peer_urls: Vec<String>,
        /// Whether the member has no vote until it is promoted.
        learner: bool,
    },
    /// Make a learner a voter.
    Promote(MemberId),
    /// Change a member's peer URLs.
    Update {
        /// A voter or a learner.
        member: MemberId,
        /// No other member may have any of them.
        peer_urls: Vec<String>,
    },
    /// Remove a voter or a learner for good.
    Remove(MemberId),
    /// Replace several members by several others at once.
    Replace {
        /// The members that leave for good.
        removed: BTreeSet<MemberId>,
        /// The new members, with their peer URLs.
        added: BTreeMap<MemberId, Vec<String>>,
    },
    /// Add a learner that joins by itself.
    Join {
        /// An id that no member has, or ever had.
        member: MemberId,
        /// The addresses at which other members reach it.
        peer_urls: Vec<String>,
        /// The silent member that had its address, and is removed in the same step.
        replaced: Option<MemberId>,
    },
    /// Make such a learner a voter, if the new quorum does not depend on it.
    Graduate(MemberId),
}

/// Why a membership change was rejected. Append-only, as above.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangeError {
    /// The id of a new member is in use.
    MemberExists,
    /// Another member has one of the peer URLs.
    PeerUrlExists,
    /// The member does not exist or was removed. Removed ids are never used again.
    MemberNotFound,
    /// The member to promote is already a voter.
    NotLearner,
    /// The learner to promote is too far behind the leader, or does not answer.
    LearnerNotReady,
    /// The change would exceed `--max-learners`.
    TooManyLearners,
    /// Too few of the resulting voters have ever started.
    NotEnoughStarted,
    /// Too few of the resulting voters answer.
    Unhealthy,
}

/// The members that have started and those that were removed, according to the applied log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberHistory {
    /// Members that have run and published their name.
    pub started: BTreeSet<MemberId>,
    /// Removed members. Their ids are never used again, because votes and acknowledgements were given under
    /// them.
    pub removed: BTreeSet<MemberId>,
    /// `None` until the members have drawn it.
    pub lineage: Option<LineageId>,
}

impl Configuration {
    /// Whether decisions need two quorums (Raft §6).
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The configuration that results from a change. `removed`: ids of former members.
    ///
    /// # Errors
    /// Why the change is not possible.
    pub fn changed(
        &self,
        change: &MembershipChange,
        removed: &BTreeSet<MemberId>,
    ) -> Result<Self, ChangeError> {
        let mut next = self.clone();
        match change {
            MembershipChange::Add { member, peer_urls, learner } => {
                next.add(*member, peer_urls, *learner, removed)?
            }
            MembershipChange::Promote(member) if !self.contains(*member) => {
                return Err(ChangeError::MemberNotFound);
            }
            MembershipChange::Promote(member) if !next.learners.remove(member) => {
                return Err(ChangeError::NotLearner);
            }
            MembershipChange::Promote(member) => drop(next.voters.insert(*member)),
            MembershipChange::Update { member, .. } if !self.contains(*member) => {
                return Err(ChangeError::MemberNotFound);
            }
            MembershipChange::Update { member, peer_urls } => next.set_peer_urls(*member, peer_urls)?,
            MembershipChange::Remove(member) => next.remove(*member)?,
            MembershipChange::Join { member, peer_urls, replaced } => {
                replaced.iter().try_for_each(|old| next.remove(*old))?;
                next.add(*member, peer_urls, true, removed)?;
            }
            MembershipChange::Graduate(member) => {
                return self.changed(&MembershipChange::Promote(*member), removed);
            }
            MembershipChange::Replace { removed: leaving, added } => {
                leaving.iter().try_for_each(|member| next.remove(*member))?;
                added
                    .iter()
                    .try_for_each(|(member, peer_urls)| next.add(*member, peer_urls, false, removed))?;
            }
        }
        if next.voters.is_empty() { Err(ChangeError::NotEnoughStarted) } else { Ok(next) }
    }

    fn add(
        &mut self,
        member: MemberId,
        peer_urls: &[String],
        learner: bool,
        removed: &BTreeSet<MemberId>,
    ) -> Result<(), ChangeError> {
        if removed.contains(&member) {
            return Err(ChangeError::MemberNotFound);
        }
        if self.contains(member) {
            return Err(ChangeError::MemberExists);
        }
        self.set_peer_urls(member, peer_urls)?;
        if learner {
            self.learners.insert(member)
        } else {
            self.voters.insert(member)
        };
        Ok(())
    }

    fn remove(&mut self, member: MemberId) -> Result<(), ChangeError> {
        if !self.voters.remove(&member) && !self.learners.remove(&member) {
            return Err(ChangeError::MemberNotFound);
        }
        self.peer_urls.remove(&member);
        Ok(())
    }

    fn set_peer_urls(&mut self, member: MemberId, peer_urls: &[String]) -> Result<(), ChangeError> {
        let mut others =
            self.peer_urls.iter().filter(|(other, _)| **other != member).flat_map(|(_, urls)| urls);
        if others.any(|url| peer_urls.contains(url)) {
            return Err(ChangeError::PeerUrlExists);
        }
        self.peer_urls.insert(member, peer_urls.to_vec());
        Ok(())
    }

    /// The first step towards `next`. If at most one voter is added or removed, this step is `next` itself,
    /// because then any quorums of the two configurations overlap. Otherwise it is a joint configuration
    /// (Raft §6; thesis §4.1, §4.3).
    pub(crate) fn step_to(&self, next: Self) -> Self {
        if self.voters.symmetric_difference(&next.voters).count() <= 1 {
            return next;
        }
        let mut joint = Self { outgoing: self.voters.clone(), ..next };
        for leaving in self.voters.difference(&joint.voters) {
            joint.peer_urls.extend(self.peer_urls.get(leaving).map(|urls| (*leaving, urls.clone())));
        }
        joint
    }

    /// The configuration after a joint one. Members that vote only in the old half are removed.
    #[must_use]
    pub fn without_outgoing(&self) -> Self {
        let mut next = Self { outgoing: BTreeSet::new(), ..self.clone() };
        next.peer_urls.retain(|member, _| self.voters.contains(member) || self.learners.contains(member));
        next
    }
}

impl Display for MemberHistory {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} members started, {} removed", self.started.len(), self.removed.len())
    }
}

impl Display for MembershipChange {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Add { member, learner: true, .. } => write!(f, "add learner n{member}"),
            Self::Add { member, .. } => write!(f, "add n{member}"),
            Self::Join { member, replaced: Some(old), .. } => write!(f, "join n{member} in place of n{old}"),
            Self::Join { member, .. } => write!(f, "join n{member}"),
            Self::Graduate(member) => write!(f, "graduate n{member}"),
            Self::Promote(member) => write!(f, "promote n{member}"),
            Self::Update { member, .. } => write!(f, "update n{member}"),
            Self::Remove(member) => write!(f, "remove n{member}"),
            Self::Replace { removed, added } => {
                write!(f, "replace")?;
                removed.iter().try_for_each(|member| write!(f, " n{member}"))?;
                write!(f, " by")?;
                added.keys().try_for_each(|member| write!(f, " n{member}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{format, vec};

    fn ids(ids: &[u64]) -> BTreeSet<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    fn urls(member: u64) -> Vec<String> {
        vec![format!("http://n{member}")]
    }

    fn of(voters: &[u64], learners: &[u64]) -> Configuration {
        let peer_urls = voters.iter().chain(learners).map(|id| (MemberId(*id), urls(*id))).collect();
        Configuration { voters: ids(voters), learners: ids(learners), peer_urls, ..Configuration::default() }
    }

    fn add(member: u64, learner: bool) -> MembershipChange {
        MembershipChange::Add { member: MemberId(member), peer_urls: urls(member), learner }
    }

    #[test]
    fn changes_are_applied_or_rejected() {
        let members = of(&[1, 2, 3], &[4]);
        let changed = |change: &MembershipChange| members.changed(change, &ids(&[9]));
        let update = |member, peer_urls| MembershipChange::Update { member: MemberId(member), peer_urls };
        assert_eq!(changed(&add(5, false)), Ok(of(&[1, 2, 3, 5], &[4])));
        assert_eq!(changed(&add(5, true)), Ok(of(&[1, 2, 3], &[4, 5])));
        assert_eq!(changed(&add(4, false)), Err(ChangeError::MemberExists));
        assert_eq!(changed(&add(9, true)), Err(ChangeError::MemberNotFound), "ids do not come back");
        assert_eq!(changed(&MembershipChange::Promote(MemberId(4))), Ok(of(&[1, 2, 3, 4], &[])));
        assert_eq!(changed(&MembershipChange::Promote(MemberId(1))), Err(ChangeError::NotLearner));
        assert_eq!(changed(&MembershipChange::Promote(MemberId(5))), Err(ChangeError::MemberNotFound));
        assert_eq!(changed(&MembershipChange::Remove(MemberId(4))), Ok(of(&[1, 2, 3], &[])));
        assert_eq!(changed(&MembershipChange::Remove(MemberId(9))), Err(ChangeError::MemberNotFound));
        assert_eq!(changed(&update(4, urls(3))), Err(ChangeError::PeerUrlExists));
        assert_eq!(changed(&update(5, urls(5))), Err(ChangeError::MemberNotFound));
        let moved = changed(&update(4, urls(7))).unwrap();
        assert_eq!(
            (&moved.learners, &moved.peer_urls[&MemberId(4)]),
            (&members.learners, &urls(7)),
            "a learner stays one"
        );
        assert_eq!(
            of(&[1], &[2]).changed(&MembershipChange::Remove(MemberId(1)), &ids(&[])),
            Err(ChangeError::NotEnoughStarted)
        );
    }

    #[test]
    fn several_votes_change_through_a_joint_configuration() {
        let members = of(&[1, 2, 3], &[4]);
        let one = of(&[1, 2, 3, 4], &[]);
        assert_eq!(members.step_to(one.clone()), one);
        let added = BTreeMap::from([(MemberId(5), urls(5)), (MemberId(6), urls(6))]);
        let next =
            members.changed(&MembershipChange::Replace { removed: ids(&[2, 3]), added }, &ids(&[])).unwrap();
        assert_eq!(next, of(&[1, 5, 6], &[4]));
        let joint = members.step_to(next.clone());
        assert_eq!((&joint.voters, &joint.outgoing), (&next.voters, &members.voters));
        assert_eq!(
            joint.peer_urls.keys().copied().collect::<Vec<_>>(),
            joint.members(),
            "all are reached meanwhile"
        );
        assert_eq!(joint.without_outgoing(), next);
    }
}
