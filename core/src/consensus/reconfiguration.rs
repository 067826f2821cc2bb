//! Membership changes, one at a time (Raft §6; thesis §4).
//!
//! ```text
//! change ─> leader checks it ─> Configuration ─────────────────────────────────────────> committed: answered
//!     if several voters change: joint Configuration ─> committed ─> Configuration without the old half
//! ```
//!
//! A configuration takes effect as soon as it is in the log, committed or not. Two uncommitted configurations
//! could have quorums that do not overlap. So a change waits until the previous one is applied and the leader
//! has committed an entry of its own term: an earlier leader may have appended a change that this leader has
//! not seen. The current leader ends a joint configuration once a majority of the new voters has the entry
//! with that configuration.
//!
//! **New members start only after their addition is committed.** So a quorum of the previous voters may
//! commit a configuration that adds voters, and all entries before it. No committed entry can be lost this
//! way. A candidate whose log lacks the new configuration needs a quorum of the previous voters. Every such
//! quorum includes a voter that has the new configuration, and this voter rejects the candidate. Later
//! entries need a quorum of the new voters.
//!
//! A leader that is no longer a voter does not count itself, and transfers leadership once that change is
//! committed. Removed members get entries until they know of their removal. A member that misses its removal
//! learns of it when it next connects, see [`crate::member::LogInput::Removed`].

use super::{
    ConsensusEffect, ForwardError, ForwardMessage, PROMOTION_ERRORS, Payload, Reconfiguration, ToStateHalf,
};
use super::{leader::Leader, quorum, replication::Progress, shared::Shared};
use crate::command::RequestError;
use crate::command::limit::Limit;
use crate::types::MemberId;
use crate::types::entry::{ChangeError, Configuration, MembershipChange};
use alloc::vec::Vec;

/// Maximum number of changes that wait for the previous one.
pub(crate) const CHANGES_WAITING_MAX: usize = 64;

/// Maximum number of learners beyond `learners_max`, for members that join by themselves.
pub(crate) const JOINING_MAX: usize = 4;

/// Tenths of the leader's log that a learner needs for its promotion, as in etcd.
const READY_TENTHS: u64 = 9;

impl Leader {
    /// Queues a change, or rejects it if too many wait.
    pub(super) fn queue_change(
        &mut self,
        reconfiguration: Reconfiguration,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if self.changes.len() < CHANGES_WAITING_MAX {
            self.changes.push_back(reconfiguration);
        } else {
            shared.reject_change(reconfiguration, ForwardError::TooMany, out);
        }
    }

    /// Rejects the queued changes, because this member no longer leads. None of them was appended.
    pub(super) fn reject_changes(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        for reconfiguration in self.changes.drain(..) {
            shared.reject_change(reconfiguration, ForwardError::NotLeader, out);
        }
    }

    /// Once the previous change is complete, appends the next one or the end of a joint configuration.
    pub(super) fn reconfigure(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        // Quorums are sure to overlap only between a configuration and the next one. With two changes in
        // progress, two leaders could be elected in one term (Raft thesis §4.1).
        let is_settled = |shared: &Shared| shared.applied >= shared.membership.changed_at();
        // Another member may hold a different change of an earlier leader. Until an entry of this term is
        // committed, that member can win with a quorum that does not overlap the new one, and overwrite
        // committed entries (Ongaro, "bug in single-server membership changes", raft-dev, 2015).
        let has_committed = shared.commit >= self.term_start;
        if !is_settled(shared) || !has_committed {
            return;
        }
        shared.led.promoted += u64::from(core::mem::take(&mut self.promotes));
        if shared.configuration().is_joint() {
            let next = shared.configuration().without_outgoing();
            // The old voters alone may have committed the joint configuration, see `before_addition`. If they
            // left now, committed entries could be on only a minority of the remaining voters.
            if self.matched_by(&next, shared) >= shared.membership.changed_at() {
                self.configure(None, next, shared);
            }
            return;
        }
        while self.transfer.is_none()
            && is_settled(shared)
            && !shared.is_full()
            && let Some(reconfiguration) = self.changes.pop_front()
        {
            match self.check_change(&reconfiguration.change, shared) {
                Ok(next) => {
                    self.promotes = matches!(
                        reconfiguration.change,
                        MembershipChange::Promote(_) | MembershipChange::Graduate(_)
                    );
                    let step = shared.configuration().step_to(next);
                    self.configure(Some(reconfiguration), step, shared);
                }
                Err(error) => {
                    #[cfg(any(debug_assertions, feature = "test-hooks"))]
                    self.check_invariants_of_rejection(&reconfiguration.change, error, shared);
                    if matches!(reconfiguration.change, MembershipChange::Promote(_))
                        && let Some(reason) = PROMOTION_ERRORS.iter().position(|known| *known == error)
                    {
                        shared.led.rejected_promotions[reason] += 1;
                    }
                    shared.reject_change(reconfiguration, ForwardError::Change(error), out);
                }
            }
        }
    }

    fn configure(
        &mut self,
        asked: Option<Reconfiguration>,
        configuration: Configuration,
        shared: &mut Shared,
    ) {
        let next = shared.log.last().index.next();
        for member in configuration.members().into_iter().filter(|member| *member != shared.member()) {
            self.peers.entry(member).or_insert_with(|| Progress::new(next, shared.now));
        }
        shared
            .append_own(Payload::Configuration { request: asked.map(|asked| asked.request), configuration });
    }

    /// Checks a change and returns the resulting configuration.
    fn check_change(&self, change: &MembershipChange, shared: &Shared) -> Result<Configuration, ChangeError> {
        let present = shared.configuration();
        if shared.settings.strict_reconfig {
            self.check_quorum_after(change, shared)?;
        }
        let next = present.changed(change, &shared.history.removed)?;
        self.check_unattended(change, &next, shared)?;
        let joining = match change {
            // A replacement adds no member, so learners that have died must not block it.
            MembershipChange::Join { replaced: Some(_), .. } => usize::MAX,
            MembershipChange::Join { .. } => JOINING_MAX,
            _ => 0,
        };
        if next.learners.len()
            > shared.settings.learners_max.saturating_add(joining).max(present.learners.len())
        {
            return Err(ChangeError::TooManyLearners);
        }
        if let MembershipChange::Promote(learner) | MembershipChange::Graduate(learner) = change {
            // A voter that is far behind enlarges the quorum but acknowledges no new entry, so commits could
            // stall until it has caught up (Raft thesis §4.2.1).
            let matched = self.peers.get(learner).map_or(0, |peer| peer.matched.0);
            if u128::from(matched) * 10 < u128::from(shared.log.last().index.0) * u128::from(READY_TENTHS) {
                return Err(ChangeError::LearnerNotReady);
            }
        }
        Ok(next)
    }

    /// No operator has judged the changes of [`crate::cluster::auto_join`]. So they never remove a member that
    /// answers, and the present voters must be able to form the next quorum alone.
    fn check_unattended(
        &self,
        change: &MembershipChange,
        next: &Configuration,
        shared: &Shared,
    ) -> Result<(), ChangeError> {
        let voters = &shared.configuration().voters;
        let answers = |member: &&MemberId| **member == shared.member() || self.answers(**member, shared);
        let keeps_quorum = voters.iter().filter(answers).count() >= quorum::majority(next.voters.len());
        // A new leader counts the silence from its election.
        let is_silent = |peer: &Progress| shared.now.since(peer.heard) >= shared.settings.election_timeout;
        match change {
            MembershipChange::Join { replaced: Some(old), .. }
                if !self.peers.get(old).is_some_and(is_silent) =>
            {
                Err(ChangeError::PeerUrlExists)
            }
            MembershipChange::Graduate(learner) if !answers(&learner) => Err(ChangeError::LearnerNotReady),
            // A cluster of one could never grow otherwise.
            MembershipChange::Join { .. } | MembershipChange::Graduate(_)
                if !keeps_quorum && voters.len() > 1 =>
            {
                Err(ChangeError::Unhealthy)
            }
            _ => Ok(()),
        }
    }

    /// Rejects changes that would leave too few running members for a quorum (etcd's
    /// `--strict-reconfig-check`).
    fn check_quorum_after(&self, change: &MembershipChange, shared: &Shared) -> Result<(), ChangeError> {
        let present = shared.configuration();
        let voters = present.voters.len();
        let has_started = |member: &&MemberId| shared.history.started.contains(member);
        let answers = |member: &&MemberId| **member == shared.member() || self.answers(**member, shared);
        let started = present.voters.iter().filter(has_started).count();
        let answering = present.voters.iter().filter(answers).count();
        match change {
            // The second member of a cluster can run only after it is added.
            MembershipChange::Add { learner: false, .. }
                if started < quorum::majority(voters + 1) && (started, voters) != (1, 1) =>
            {
                Err(ChangeError::NotEnoughStarted)
            }
            MembershipChange::Add { .. } if answering < quorum::majority(voters + 1) && voters > 1 => {
                Err(ChangeError::Unhealthy)
            }
            MembershipChange::Promote(learner)
                if present.learners.contains(learner) && started + 1 < quorum::majority(voters + 1) =>
            {
                Err(ChangeError::NotEnoughStarted)
            }
            MembershipChange::Remove(member) if present.voters.contains(member) => {
                let left = started - usize::from(has_started(&member));
                if voters == 1 || left < quorum::majority(voters - 1) {
                    Err(ChangeError::NotEnoughStarted)
                } else if answers(&member) && answering - 1 < quorum::majority(voters - 1) {
                    Err(ChangeError::Unhealthy)
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }

    /// A change is rejected for its quorum only if the remaining voters are really too few.
    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    fn check_invariants_of_rejection(&self, change: &MembershipChange, error: ChangeError, shared: &Shared) {
        let mut staying = shared.configuration().voters.clone();
        let shrinks = matches!(change, MembershipChange::Remove(id) if staying.remove(id));
        let size = staying.len() + usize::from(!shrinks);
        match (error, change) {
            (_, MembershipChange::Replace { .. } | MembershipChange::Join { replaced: Some(_), .. }) => {
                return;
            }
            (ChangeError::NotEnoughStarted, _) => staying.retain(|id| shared.history.started.contains(id)),
            (ChangeError::Unhealthy, _) => {
                staying.retain(|id| *id == shared.member() || self.answers(*id, shared))
            }
            _ => return,
        }
        // A sole voter may always add a second one.
        let suffice = staying.len() * 2 > size || (!shrinks && size == 2 && !staying.is_empty());
        assert!(!suffice, "{change} is rejected with {error:?}, although {staying:?} suffice");
    }

    /// Whether a member was heard recently in this term, and is still connected.
    fn answers(&self, member: MemberId, shared: &Shared) -> bool {
        let heard = |peer: &Progress| {
            let is_recent = shared.now.since(peer.heard) < shared.settings.election_timeout;
            peer.matched.0 > 0 && is_recent && !peer.is_closed
        };
        self.peers.get(&member).is_some_and(heard)
    }

    /// Whether this leader's removal as a voter is committed.
    pub(super) fn has_left(shared: &Shared) -> bool {
        // Before the commit, this leader may be the only member that has the change (Raft thesis §4.2.2).
        !shared.configuration().is_voter(shared.member()) && shared.commit >= shared.membership.changed_at()
    }

    /// Stops sending to removed members that know of their removal or do not answer.
    pub(super) fn drop_removed_peers(&mut self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let changed_at = shared.membership.changed_at();
        if shared.commit < changed_at {
            return;
        }
        let configuration = shared.configuration();
        self.peers.retain(|member, peer| {
            // A removed member that never learns of its removal times out and keeps campaigning (Raft thesis
            // §4.2.3).
            let knows = peer.matched >= changed_at && peer.commit_sent >= changed_at;
            let is_silent = shared.now.since(peer.heard) >= shared.settings.election_timeout;
            let stays = configuration.contains(*member) || !(knows || is_silent);
            if !stays && peer.waits_for_snapshot() {
                out.push(ConsensusEffect::State(ToStateHalf::StopSnapshot(*member)));
            }
            stays
        });
    }
}

impl Shared {
    /// A sole voter commits all entries through the one that adds the second voter. After a crash, the voter
    /// may not know that these entries are committed. It cannot learn this from another member, because the
    /// new member starts only once it is in the list of members.
    pub(super) fn commit_alone(&mut self) {
        let member = self.member();
        if let Some((before, at)) = self.membership.before_addition()
            && before.voters.len() == 1
            && before.voters.contains(&member)
            && !before.is_joint()
        {
            self.commit_through(at.min(self.durability.durable()));
        }
    }

    /// Tells the member that received a change that it was rejected.
    fn reject_change(
        &mut self,
        reconfiguration: Reconfiguration,
        error: ForwardError,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let request = reconfiguration.request;
        if request.member != self.member() {
            return self.send(
                request.member,
                ForwardMessage::Rejected { requests: alloc::vec![request], error },
                out,
            );
        }
        let error = match error {
            ForwardError::TooMany => RequestError::TooManyRequests(Limit::ChangesWaiting),
            error => error.into(),
        };
        out.extend(self.proposals.rejected(request, self.term, error));
    }
}

impl From<ForwardError> for RequestError {
    fn from(error: ForwardError) -> Self {
        match error {
            ForwardError::NotLeader => Self::LeaderChanged,
            // The leader's rejection does not say which limit was reached. This limit is the most common
            // cause.
            ForwardError::TooMany => Self::TooManyRequests(Limit::UnappliedEntries),
            ForwardError::Change(error) => error.into(),
        }
    }
}
