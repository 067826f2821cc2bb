//! A leader's own delay is not charged to a client: a lease lasts for its time to live after a keepalive has reached the
//! leader, even if the response is late.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::command::{Command, decode_command};
use quorate_core::consensus::{Consensus, LeaseMessage, Message, Payload};
use quorate_core::kv::lease::{LeaseCall, LeaseChange};
use quorate_core::member::{Body, LogEffect, LogInput, Request, ToLogHalf};
use quorate_core::types::{LeaseId, LogIndex, Monotonic};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Renewals {
    /// The leases of which this process has applied a change.
    ttls: BTreeMap<LeaseId, Duration>,
    /// The arrival of the newest keepalive of each in this leadership.
    arrived: BTreeMap<LeaseId, Monotonic>,
}

impl Renewals {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        if let Some(LogInput::State(ToLogHalf::Leases(changes))) = step.input {
            changes.iter().for_each(|change| self.on_change(change));
        }
        if !step.after.leads {
            self.arrived.clear();
            return Ok(());
        }
        for call in calls_of(step) {
            if let LeaseCall::KeepAlive(lease) = call
                && self.ttls.contains_key(&lease)
            {
                self.arrived.insert(lease, step.now);
            }
        }
        // The lease clock appends only in a flush.
        let appended = step.before.last.index.0 + 1..=step.after.last.index.0;
        for index in appended.filter(|_| step.input.is_none() && !self.arrived.is_empty()) {
            let Some(Command::LeaseExpire(expire)) = command_at(step.log.consensus(), index) else {
                continue;
            };
            let Some(arrived) = self.arrived.get(&expire.lease) else { continue };
            let (passed, ttl) = (step.now.since(*arrived), self.ttls[&expire.lease]);
            ensure!(
                passed >= ttl,
                "expires lease {} of {} only {} after a keepalive has arrived",
                expire.lease,
                words::duration(ttl),
                words::duration(passed)
            );
        }
        Ok(())
    }

    fn on_change(&mut self, change: &LeaseChange) {
        match change {
            LeaseChange::Is(id, lease) => {
                self.ttls.insert(*id, Duration::from_secs(lease.ttl_s.max(0).cast_unsigned()));
            }
            LeaseChange::Ended(id) => {
                self.ttls.remove(id);
                self.arrived.remove(id);
            }
        }
    }
}

/// The calls that arrive in this step, without one that is refused at once.
fn calls_of(step: &LogStep) -> Vec<LeaseCall> {
    match (step.input, step.current()) {
        (Some(LogInput::Client(Request { local_id, body: Body::Lease(call), .. })), _) => {
            let refuses = |effect: &LogEffect| matches!(effect, LogEffect::Reply(id, ..) if id == local_id);
            Vec::from_iter((!step.effects.iter().any(refuses)).then_some(*call))
        }
        (_, Some((_, Message::Lease(LeaseMessage::Request(calls))))) => {
            calls.iter().map(|(_, call)| *call).collect()
        }
        _ => Vec::new(),
    }
}

fn command_at(consensus: &Consensus, index: u64) -> Option<Command> {
    let Payload::Command { command, .. } = &consensus.entry(LogIndex(index))?.payload else { return None };
    decode_command(command).ok()
}

/// Whether an entry through `last` that is not applied yet changes the lease.
pub(super) fn will_change(step: &LogStep, lease: LeaseId, last: LogIndex) -> bool {
    let commands = (step.after.applied.0 + 1..=last.0).filter_map(|at| command_at(step.log.consensus(), at));
    commands.into_iter().any(|command| match command {
        Command::LeaseGrant(grant) => grant.lease == lease,
        Command::LeaseRevoke(revoke) => revoke.lease == lease,
        Command::LeaseExpire(expire) => expire.lease == lease,
        Command::LeaseCheckpoint(checkpoint) => checkpoint.leases.iter().any(|of| of.lease == lease),
        _ => false,
    })
}
