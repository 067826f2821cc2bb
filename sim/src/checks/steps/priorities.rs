//! The leadership does not flap: a leader yields only to a member that has reported a higher priority for at
//! least an election timeout. A member claims to reach only the peers that it has heard recently.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::consensus::{Envelope, Message, RaftMessage};
use quorate_core::member::{LogEffect, MemberEvent};
use quorate_core::types::{MemberId, Monotonic};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Priorities {
    higher_since: BTreeMap<MemberId, Monotonic>,
    heard: BTreeMap<MemberId, Monotonic>,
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
        self.heard.extend(step.received().map(|envelope| (envelope.from, step.now)));
        for effect in step.effects {
            if let LogEffect::Send(Envelope {
                message: Message::Raft(RaftMessage::Fitness(fitness)), ..
            }) = effect
            {
                let is_recent = |at: &Monotonic| step.now.since(*at) <= step.raft.election_timeout;
                let silent = fitness.reaches.iter().find(|peer| !self.heard.get(peer).is_some_and(is_recent));
                ensure!(
                    silent.is_none(),
                    "claims to reach {}, which has been silent for an election timeout",
                    words::name(silent.copied())
                );
            }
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
