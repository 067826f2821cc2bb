//! A leader confirms a read or a lease call only after a quorum of voters has responded to a round that began
//! after its arrival, and only once an entry of its own term is committed (Raft thesis §6.4). A keepalive needs only
//! the entries about its own lease applied.

use super::event::LogStep;
use super::leader::Leader;
use super::renewals::will_change;
use crate::checks::ensure::ensure;
use quorate_core::consensus::{LeaseMessage, Message, Message::Raft, RaftMessage::Heartbeat, ReadMessage};
use quorate_core::kv::lease::LeaseCall;
use quorate_core::member::{Body, LocalRequestId, LogEffect, LogInput, Request, ToStateHalf};
use quorate_core::types::{LogIndex, ReadId};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::Display)]
enum Read {
    #[display("read {_0}")]
    Own(LocalRequestId),
    #[display("the forwarded read {_0}")]
    Forwarded(ReadId),
}

/// The reads of one term.
#[derive(Debug, Default)]
pub(super) struct ReadRounds {
    /// The round and the index that each read needs. A copy of its message changes neither.
    needs: BTreeMap<Read, (u64, LogIndex, Option<LeaseCall>)>,
    newest: u64,
    confirmed: u64,
}

impl ReadRounds {
    pub fn on_step(&mut self, step: &LogStep, leader: &Leader) -> Result<(), String> {
        if self.confirmed < self.newest && leader.is_confirmed(self.newest) {
            self.confirmed = self.newest;
        }
        // A sole voter completes its rounds without a message, so they cannot be followed.
        if step.configuration().voters.len() == 1 && leader.is_confirmed(u64::MAX) {
            self.confirmed = u64::MAX;
        }
        self.record(step, leader);
        step.effects.iter().try_for_each(|effect| self.on_effect(step, effect))
    }

    fn record(&mut self, step: &LogStep, leader: &Leader) {
        let (round, index) = (self.newest + 1, step.before.commit.max(leader.term_start));
        let arrived: Vec<(Read, Option<LeaseCall>)> = match (step.input, step.current()) {
            (Some(LogInput::Client(Request { local_id, body: Body::Read, .. })), _) => {
                vec![(Read::Own(*local_id), None)]
            }
            (Some(LogInput::Client(Request { local_id, body: Body::Lease(call), .. })), _) => {
                vec![(Read::Own(*local_id), Some(*call))]
            }
            (_, Some((_, Message::Read(ReadMessage::Request(reads))))) if step.sent().next().is_none() => {
                reads.iter().map(|id| (Read::Forwarded(*id), None)).collect()
            }
            (_, Some((_, Message::Lease(LeaseMessage::Request(calls))))) => {
                calls.iter().map(|(id, call)| (Read::Forwarded(*id), Some(*call))).collect()
            }
            _ => return,
        };
        for (read, call) in arrived {
            self.needs.entry(read).or_insert((round, index, call));
        }
    }

    fn on_effect(&mut self, step: &LogStep, effect: &LogEffect) -> Result<(), String> {
        let applied = step.log.status().applied;
        match effect {
            LogEffect::Reply(local_id, Ok(_), _) => self.check(step, Read::Own(*local_id), applied),
            LogEffect::State(ToStateHalf::Serve { local_id, index, .. }) => {
                self.check(step, Read::Own(*local_id), *index)
            }
            LogEffect::Send(envelope) => match &envelope.message {
                Message::Read(ReadMessage::Reply { reads, index }) => {
                    reads.iter().try_for_each(|id| self.check(step, Read::Forwarded(*id), *index))
                }
                Message::Lease(LeaseMessage::Reply(answers)) => {
                    answers.iter().try_for_each(|(id, _)| self.check(step, Read::Forwarded(*id), applied))
                }
                Raft(Heartbeat { round, .. }) => {
                    self.newest = self.newest.max(*round);
                    Ok(())
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn check(&self, step: &LogStep, read: Read, index: LogIndex) -> Result<(), String> {
        let Some(&(round, needed, call)) = self.needs.get(&read) else { return Ok(()) };
        ensure!(
            self.confirmed >= round,
            "confirms {read} before a quorum has responded to round {round}; the newest such round is {}",
            self.confirmed
        );
        let is_enough = || matches!(call, Some(LeaseCall::KeepAlive(id)) if !will_change(step, id, needed));
        ensure!(
            index >= needed || is_enough(),
            "confirms {read} at entry {index}, but entry {needed} was committed before the read, or begins its term"
        );
        Ok(())
    }
}
