//! The log half passes on each change of its durable log, each digest and its own removal exactly once.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::Message;
use quorate_core::member::{LogEffect, LogInput, MemberEvent, ToLogHalf, ToStateHalf};
use quorate_core::types::{LogIndex, WriteNumber};

#[derive(Debug, Default)]
pub(super) struct Notices {
    durable: (LogIndex, WriteNumber),
    is_removed: bool,
    has_stopped: bool,
}

impl Notices {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        let (own, members) = (step.raft.member, step.configuration());
        for effect in step.effects {
            if let LogEffect::State(ToStateHalf::Durable { log, write }) = *effect {
                ensure!(self.durable != (log, write), "reports the durable write {write} twice");
                self.durable = (log, write);
            } else if let LogEffect::State(ToStateHalf::Apply { .. } | ToStateHalf::Install { .. }) = effect {
                ensure!(self.durable.0 == step.after.durable, "delivers before it reports its durable log");
            }
        }
        match step.input {
            Some(LogInput::Removed) => self.is_removed = true,
            Some(LogInput::State(ToLogHalf::Digest(digest))) if step.before.is_open => {
                let told = step.sent().filter(|sent| sent.message == Message::Digest(*digest));
                let others = members.members().into_iter().filter(|id| *id != own);
                ensure!(told.map(|sent| sent.to).eq(others), "does not send a digest to each other member");
            }
            None => {
                let is_removed = self.is_removed || (step.removed.contains(&own) && !members.contains(own));
                let is_due = is_removed && !step.after.leads && !self.has_stopped;
                let stops = step.effects.contains(&LogEffect::Event(MemberEvent::Removed));
                self.has_stopped |= stops;
                ensure!(stops == is_due, "reports its removal: {stops}, but that is due: {is_due}");
            }
            _ => {}
        }
        Ok(())
    }
}
