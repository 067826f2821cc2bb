//! A world that continues after a lost quorum ([`crate::faults::lost_quorum`]). Survivors that were left
//! behind return with their old data and flags. Another process starts on a copy of the chosen survivor's old
//! data. None of them may get a connection to a member of the new cluster, and a member that was left behind
//! must stop.

use crate::checks::invariants::Checker;
use crate::checks::view::{ClusterView, Published};
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::event::Event;
use crate::engine::world::World;
use crate::faults::schedule::FaultClass;
use crate::member::connections::Connections;
use crate::member::members::Members;
use crate::recording::text::{Text, about};
use quorate_core::types::{LogIndex, Revision};

/// Pause before the copy tries again to connect.
const COPY_PAUSE: Nanos = 2 * SECOND;

/// Empty unless an operator has recovered the cluster from a lost quorum.
#[derive(Debug, Default)]
pub(crate) struct Continued {
    /// The newest revision that a client may have seen before the loss.
    pub(super) newest: Option<Revision>,
    /// The survivor, until its first start.
    pub(super) survivor: Option<usize>,
    /// The end of the survivor's log before and after the operator has changed it.
    pub(super) ends: (LogIndex, LogIndex),
    /// A process on a copy of the survivor's data from before the change.
    pub(super) copy: Option<Connections>,
}

impl Continued {
    /// After the recovery, every revision must be newer than all that clients have seen. Otherwise, one
    /// revision would have two contents.
    pub fn on_published(&self, cluster: &mut ClusterView, published: Published) {
        let Published { member, revision, applied, .. } = published;
        let Some(newest) = self.newest else { return };
        if applied >= self.ends.1 && revision <= newest && !cluster.members[member].left_behind {
            let text = format!(
                "is at revision {revision} after the recovery, but clients have seen \
                 revision {newest} of the lost cluster"
            );
            cluster.checks.blame(Checker::RevisionMonotone, member, text);
        }
    }

    /// A process has started on the old copy. Every member of the new cluster must reject it.
    pub fn on_intrusion(&self, world: &mut World) {
        let Some(copy) = &self.copy else { return };
        for member in world.members.alive().collect::<Vec<_>>() {
            match world.check_hello(member, copy) {
                Ok(()) => {
                    let text = "accepts a process with the data from before the recovery";
                    world.checks.blame(Checker::Membership, member, text);
                }
                Err(error) => {
                    world.log(|| about!([member], "{member} rejects the old copy: {error}"));
                    world.fault_counters.mattered(FaultClass::LostQuorum);
                }
            }
        }
        world.after(COPY_PAUSE, Event::Intrude);
    }

    /// A member that was left behind and still runs, although it can reach a member of the new cluster.
    pub fn running_left_behind(members: &Members) -> Option<Text> {
        let reaches = |member: usize| members.alive().any(|other| members.knows_address(member, other));
        let is_left = |member: &usize| members[*member].left_behind;
        let runs = |member: &usize| members[*member].process.is_some();
        let member = (0..members.len()).filter(is_left).filter(runs).find(|member| reaches(*member))?;
        Some(about!([member], "{member} was left behind, but still runs beside the new cluster"))
    }
}
