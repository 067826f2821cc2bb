//! A check reads events and the world, and reports violations. It cannot change the run.

use crate::checks::invariants::Invariants;
use crate::clients::event::ClientEvent;
use crate::engine::text::Text;
use crate::member::event::Event;
use crate::member::world::World;
use crate::setting::phase::Phase;
use quorate_core::command::Command;
use quorate_core::types::{LogIndex, RequestId, Term, WallMs};

/// Each method does nothing unless the check needs it.
#[expect(unused_variables, reason = "the names explain the arguments")]
pub(crate) trait Check {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {}

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {}

    /// Called once for each committed command whose caller has the permission for it, in the order of the log.
    fn on_commit(&mut self, cluster: &ClusterView, entry: &Committed) {}

    /// A phase begins, or is repeated.
    fn on_phase(&mut self, cluster: &ClusterView, phase: Phase) {}

    /// Why the healed and idle cluster is not as it should be yet. It is a violation if this lasts.
    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        None
    }

    /// The members agree, and the run ends.
    fn on_end(&mut self, cluster: &ClusterView) {}
}

/// The world, and the logs of its members as seen from outside.
#[derive(derive_more::Deref)]
pub(crate) struct ClusterView<'a> {
    #[deref(forward)]
    pub world: &'a World,
    pub logs: &'a Invariants,
}

/// A command in the committed log.
pub(crate) struct Committed {
    pub index: LogIndex,
    pub term: Term,
    pub request: RequestId,
    /// The cluster time, if the command needs one.
    pub time: Option<WallMs>,
    pub command: Command,
    /// The entry is from before the recovery from a lost quorum, so the time of its commit is unknown.
    pub is_inherited: bool,
}
