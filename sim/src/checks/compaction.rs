//! A compaction may be slow, but it must advance. Otherwise the memory of a member grows without limit.

use crate::checks::check::{Check, ClusterView};
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::host::Half;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct CompactionCheck {
    /// The number of versions that each member has deleted, and since when.
    deleted: BTreeMap<usize, (u64, Nanos)>,
}

impl Check for CompactionCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        if let Event::Turn { half: Half::State, .. } = event {
            let versions = cluster.members.process(member).state.compaction_counts().deleted_versions;
            if self.deleted.get(&member).is_none_or(|(before, _)| *before != versions) {
                self.deleted.insert(member, (versions, cluster.now));
            }
        }
    }

    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        cluster.members.alive().find_map(|member| {
            let process = cluster.members.process(member);
            let revision = process.view.compact_revision();
            let is_busy =
                process.state.has_background_work() && process.state.compaction_finished() < revision;
            let is_stuck = is_busy && self.deleted.get(&member)?.1 + SECOND < cluster.now;
            is_stuck.then(|| {
                about!(
                    [member, revision],
                    "{member} works on the compaction at {revision}, but deletes nothing"
                )
            })
        })
    }
}
