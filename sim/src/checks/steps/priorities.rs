//! The leadership does not flap: a leader yields only to a member that has reported a higher priority for at
//! least an election timeout.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::consensus::{Message, RaftMessage};
use quorate_core::member::{LogEffect, MemberEvent};
use quorate_core::types::{MemberId, Monotonic};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Priorities {
    higher_since: BTreeMap<MemberId, Monotonic>,
}

impl Priorities {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        if let Some((from, Message::Raft(RaftMessage::Fitness(fitness)))) = step.current() {
            if fitness.should_lead() && fitness.priority > step.raft.priority {
                self.higher_since.entry(from).or_insert(step.now);
            } else {
                self.higher_since.remove(&from);
            }
        }
        for effect in step.effects {
            let LogEffect::Event(MemberEvent::Yielding { to }) = effect else { continue };
            let Some(since) = self.higher_since.get(to) else {
                return Err(format!("yields to n{to}, which reports no higher priority"));
            };
            let waited = step.now.since(*since);
            ensure!(
                waited >= step.raft.election_timeout,
                "yields to n{to} only {} after it has reported a higher priority",
                words::duration(waited)
            );
        }
        Ok(())
    }
}
