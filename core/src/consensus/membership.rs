//! The members according to the log: the last configuration entry counts, committed or not (Raft §6).

use crate::types::entry::Configuration;
use crate::types::{LogIndex, MemberId};
use alloc::collections::VecDeque;

/// The current configuration, and earlier ones that a truncation could restore.
#[derive(Debug)]
pub(super) struct Membership {
    /// Invariant: never empty, and the indices ascend. The first is at or below the applied index, so no
    /// truncation reaches it.
    history: VecDeque<(LogIndex, Configuration)>,
    /// Whether the configuration has changed since the last [`Self::take_reachable`].
    moved: bool,
}

impl Membership {
    /// `configuration` is the valid one at `index`.
    pub(super) fn new(index: LogIndex, configuration: Configuration) -> Self {
        Self { history: VecDeque::from([(index, configuration)]), moved: true }
    }

    pub(super) fn current(&self) -> &Configuration {
        &self.history.back().expect("a configuration is always in force").1
    }

    /// The index of the current configuration's entry, which may be long applied.
    pub(super) fn changed_at(&self) -> LogIndex {
        self.history.back().expect("a configuration is always in force").0
    }

    /// The previous configuration and the index of the current one, if the last change removed no voter: see
    /// [`super::reconfiguration`].
    pub(super) fn before_addition(&self) -> Option<(&Configuration, LogIndex)> {
        let (_, before) = self.history.iter().rev().nth(1)?;
        let mut voters = before.members().into_iter().filter(|member| before.is_voter(*member));
        voters.all(|member| self.current().is_voter(member)).then_some((before, self.changed_at()))
    }

    /// Whether the member is in the current configuration, or in an earlier one that a truncation could
    /// restore.
    pub(super) fn knows(&self, member: MemberId) -> bool {
        self.history.iter().any(|(_, configuration)| configuration.contains(member))
    }

    /// Whether the member may lead: it votes, or the change that removes its vote is not committed. In the
    /// second case, it may be the only member whose log has this change, so that no other member can be
    /// elected (Raft thesis §4.2.2).
    pub(super) fn may_lead(&self, member: MemberId, commit: LogIndex) -> bool {
        let in_force = self.history.partition_point(|(index, _)| *index <= commit).saturating_sub(1);
        self.history.iter().skip(in_force).any(|(_, configuration)| configuration.is_voter(member))
    }

    /// [`Self::reachable`], if it may have changed since the last call.
    pub(super) fn take_reachable(&mut self) -> Option<Configuration> {
        core::mem::take(&mut self.moved).then(|| self.reachable())
    }

    /// The members to connect to: the current configuration and, as learners, members that were removed by a
    /// change that may still be truncated. Addresses that such a change has replaced follow the new ones,
    /// because its commit may need a member that has not moved yet.
    pub(super) fn reachable(&self) -> Configuration {
        let mut all = self.current().clone();
        for (_, before) in self.history.iter().rev().skip(1) {
            for member in before.members() {
                if !all.contains(member) {
                    all.learners.insert(member);
                }
            }
            for (member, urls) in &before.peer_urls {
                let known = all.peer_urls.entry(*member).or_default();
                for url in urls {
                    if !known.contains(url) {
                        known.push(url.clone());
                    }
                }
            }
        }
        all
    }

    pub(super) fn append(&mut self, index: LogIndex, configuration: Configuration) {
        assert!(
            self.history.back().is_none_or(|(last, _)| *last < index),
            "a configuration at {index} before the last"
        );
        self.history.push_back((index, configuration));
        self.moved = true;
    }

    /// Removes the configurations from `from` on.
    pub(super) fn truncate(&mut self, from: LogIndex) {
        while self.history.len() > 1 && self.history.back().is_some_and(|(index, _)| *index >= from) {
            self.history.pop_back();
            self.moved = true;
        }
    }

    /// Forgets configurations that a truncation cannot restore, because entries through `applied` are never
    /// truncated.
    pub(super) fn compact(&mut self, applied: LogIndex) {
        while self.history.get(1).is_some_and(|(index, _)| *index <= applied) {
            self.history.pop_front();
            self.moved = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::MemberId;

    fn voters(ids: &[u64]) -> Configuration {
        Configuration { voters: ids.iter().copied().map(MemberId).collect(), ..Configuration::default() }
    }

    #[test]
    fn truncation_restores_earlier_configurations() {
        let mut membership = Membership::new(LogIndex(3), voters(&[1]));
        for (index, ids) in [(5, &[1, 2][..]), (7, &[1, 2, 3]), (9, &[2, 3])] {
            membership.append(LogIndex(index), voters(ids));
        }
        assert_eq!(membership.current(), &voters(&[2, 3]));
        membership.truncate(LogIndex(6));
        assert_eq!(membership.current(), &voters(&[1, 2]));
        membership.truncate(LogIndex(4));
        assert_eq!(membership.current(), &voters(&[1]));
    }

    #[test]
    fn removed_member_is_known_until_its_removal_is_final() {
        let mut membership = Membership::new(LogIndex(0), voters(&[1, 2]));
        membership.append(LogIndex(5), voters(&[1]));
        assert!(membership.knows(MemberId(2)) && membership.reachable().members() == [1, 2].map(MemberId));
        membership.compact(LogIndex(5));
        assert!(!membership.knows(MemberId(2)) && membership.reachable() == voters(&[1]));
    }

    #[test]
    fn old_address_is_known_until_its_update_is_final() {
        let at = |urls: &[&str]| Configuration {
            peer_urls: [(MemberId(1), urls.iter().map(|url| (*url).into()).collect())].into(),
            ..voters(&[1])
        };
        let mut membership = Membership::new(LogIndex(0), at(&["old", "kept"]));
        membership.append(LogIndex(5), at(&["kept", "new"]));
        assert_eq!(membership.take_reachable(), Some(at(&["kept", "new", "old"])));
        membership.compact(LogIndex(5));
        assert_eq!(membership.take_reachable(), Some(at(&["kept", "new"])));
    }

    #[test]
    fn compaction_keeps_the_applied_configuration() {
        let mut membership = Membership::new(LogIndex(0), voters(&[1]));
        membership.append(LogIndex(5), voters(&[1, 2]));
        membership.append(LogIndex(7), voters(&[1, 2, 3]));
        membership.compact(LogIndex(6));
        membership.truncate(LogIndex(7));
        assert_eq!(membership.current(), &voters(&[1, 2]));
    }
}
