//! The log half reports its durable index before it delivers entries, and its own removal exactly once.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::cluster::admission::Dismissal;
use quorate_core::member::{LogEffect, LogInput, MemberEvent, ToStateHalf};
use quorate_core::types::LogIndex;

#[derive(Debug, Default)]
pub(super) struct Notices {
    durable: LogIndex,
    is_removed: bool,
    has_stopped: bool,
}

impl Notices {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        let (own, members) = (step.raft.member, step.configuration());
        for effect in step.effects {
            match *effect {
                LogEffect::State(ToStateHalf::Durable { log, .. }) => self.durable = log,
                LogEffect::State(ToStateHalf::Apply { .. } | ToStateHalf::Install { .. }) => {
                    ensure!(self.durable == step.after.durable, "delivers with a stale durable index");
                }
                _ => {}
            }
        }
        match step.input {
            Some(LogInput::Removed) => self.is_removed = true,
            Some(LogInput::Dismissed(Dismissal::LeftBehind(kept))) => {
                self.is_removed |= step.after.last <= *kept
            }
            None => {
                let is_removed = self.is_removed || (step.removed.contains(&own) && !members.contains(own));
                let is_due = is_removed && !step.after.leads && !self.has_stopped;
                let stops = step.effects.contains(&LogEffect::Event(MemberEvent::Removed));
                self.has_stopped |= stops;
                ensure!(
                    stops == is_due,
                    "{} its removal",
                    if stops { "wrongly reports" } else { "does not report" }
                );
            }
            _ => {}
        }
        Ok(())
    }
}
