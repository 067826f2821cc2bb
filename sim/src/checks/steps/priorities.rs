//! The leadership does not flap. A leader yields only to a member that has reported a higher priority without
//! a gap, and each attempt doubles the required time.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::{LogEffect, MemberEvent};
use quorate_core::types::{MemberId, Monotonic};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Priorities {
    /// The first and the last report of a higher priority, by member.
    reports: BTreeMap<MemberId, (Monotonic, Monotonic)>,
    attempts: u32,
}

impl Priorities {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        let (own, timeout) = (step.raft.priority, step.raft.election_timeout);
        self.reports.retain(|_, (_, last)| step.after.leads && step.now.since(*last) < timeout);
        if let Some(Envelope { from, message: Message::Raft(RaftMessage::Priority(priority)), .. }) =
            step.received().filter(|got| got.term == step.after.term)
        {
            if *priority > own {
                self.reports.entry(*from).or_insert((step.now, step.now)).1 = step.now;
            } else {
                self.reports.remove(from);
            }
        }
        for effect in step.effects {
            let LogEffect::Event(MemberEvent::Yielding { to }) = effect else { continue };
            let needed = timeout * (5_u32 << self.attempts.min(6));
            let lasted = self.reports.get(to).map(|(first, _)| step.now.since(*first));
            self.attempts += 1;
            ensure!(
                lasted >= Some(needed),
                "yields to n{to}, which has reported a priority above {own} for {lasted:?} of {needed:?}"
            );
        }
        Ok(())
    }
}
