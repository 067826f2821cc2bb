//! A member accepts no write for which its state store has no room.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::member::event::Event;
use quorate_core::member::{Body, LocalRequestId, LogInput, Request};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(crate) struct QuotaCheck {
    /// The requests that exceeded the quota when their member received them.
    excessive: BTreeSet<(usize, LocalRequestId)>,
}

impl Check for QuotaCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let Some(quota_bytes) = cluster.parameters.member.quota_bytes else { return };
        match *event {
            Event::Died { .. } => self.excessive.retain(|(at, _)| *at != member),
            Event::LogStep {
                input: Some(LogInput::Client(Request { local_id, body: Body::Propose(write), .. })),
                before,
                ..
            } => {
                let needed_bytes = cluster.members.process(member).stored_bytes + write.growth_bytes;
                if before.is_open && write.growth_bytes > 0 && needed_bytes > quota_bytes {
                    self.excessive.insert((member, *local_id));
                }
            }
            Event::Answered { local_id, answer, .. }
                if self.excessive.remove(&(member, local_id)) && answer.is_ok() =>
            {
                let text = format!("accepted {local_id}, which exceeds the quota of its state store");
                cluster.verdict.blame(Checker::Quota, member, text);
            }
            _ => {}
        }
    }
}
