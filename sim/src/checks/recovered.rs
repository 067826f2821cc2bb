//! The checks of a cluster that continues after a lost quorum.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::member::event::Event;
use quorate_core::types::{LogIndex, Revision};

pub(crate) struct RecoveredChecks {
    /// The newest revision that a client may have seen before the loss.
    pub newest: Revision,
    /// The end of the survivor's log after the operator has changed it.
    pub end: LogIndex,
}

impl Check for RecoveredChecks {
    /// Every revision must be newer than all that clients have seen. Otherwise, one revision would have two contents.
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let Event::Published { .. } = event else { return };
        let view = &cluster.members.process(member).view;
        if view.applied().index >= self.end
            && view.revision() <= self.newest
            && !cluster.members[member].left_behind
        {
            let text = format!(
                "is at revision {} after the recovery, but clients have seen revision {} of the lost cluster",
                view.revision(),
                self.newest
            );
            cluster.verdict.blame(Checker::RevisionMonotone, member, text);
        }
    }

    /// A member that was left behind must stop if it can reach a member of the new cluster.
    fn on_end(&mut self, cluster: &ClusterView) {
        let members = &cluster.members;
        for (member, host) in members.iter().enumerate() {
            if host.left_behind && members.alive().any(|other| members.knows_address(member, other)) {
                cluster.verdict.blame(
                    Checker::Membership,
                    member,
                    "was left behind, but still runs beside the new cluster",
                );
            }
        }
    }
}
