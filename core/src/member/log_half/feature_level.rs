//! Announces the feature level of this member's release. See [`crate::cluster::feature_level`].

use super::LogHalf;
use crate::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use crate::command::Command;
use crate::member::io::{LogEffect, MemberEvent};
use crate::types::{Now, RequestId};
use alloc::vec::Vec;

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The cluster's feature level.
    level: FeatureLevel,
    due: Option<LevelAnnouncement>,
    /// The proposed announcement, until it is committed or has failed.
    pub(super) announcing: Option<RequestId>,
}

impl LogHalf {
    pub(super) fn on_feature_level(
        &mut self,
        now: Now,
        cluster: FeatureLevel,
        due: Option<LevelAnnouncement>,
        out: &mut Vec<LogEffect>,
    ) {
        if cluster > self.upgrade.level {
            self.upgrade.level = cluster;
            out.push(LogEffect::Event(MemberEvent::FeatureLevelReached(cluster)));
        }
        self.upgrade.due = due;
        self.announce_level(now, out);
    }

    /// Called after each report of the state half, so that a failed announcement is repeated: a new leader
    /// begins with an entry, which causes such a report.
    pub(super) fn announce_level(&mut self, now: Now, out: &mut Vec<LogEffect>) {
        if let Some(due) = self.upgrade.due
            && self.is_open
            && self.upgrade.announcing.is_none()
        {
            let request = self.next_request();
            // Set before proposing, because an immediate rejection must be able to clear it.
            self.upgrade.announcing = Some(request);
            self.propose_own(now, request, &Command::AnnounceLevel(due), out);
        }
    }
}
