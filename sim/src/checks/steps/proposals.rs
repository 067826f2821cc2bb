//! A leader appends each new proposal unless a limit is really reached, and its rejection reaches the client.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::command::{RequestError, limit::Limit};
use quorate_core::consensus::{Entry, ForwardError, ForwardMessage, Message, Payload, Proposal};
use quorate_core::member::LogEffect;
use quorate_core::types::{LogIndex, MemberId, RequestId};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// The newest request from each peer. A newer one cannot be a duplicate.
    newest: BTreeMap<MemberId, RequestId>,
    /// The requests that this member has forwarded in its term.
    forwarded: BTreeSet<RequestId>,
}

impl Proposals {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        if step.after.term != step.before.term {
            self.forwarded.clear();
        }
        match step.current() {
            Some((from, Message::Forward(ForwardMessage::Request(proposals)))) if step.after.leads => {
                let is_new = |proposal: &&Proposal| Some(&proposal.request) > self.newest.get(&from);
                check_forwarded(step, proposals.iter().filter(is_new).count())?;
            }
            Some((_, Message::Forward(ForwardMessage::Rejected { requests, error })))
                if *error != ForwardError::NotLeader =>
            {
                for (request, _) in step.log.consensus().waited_for_after(0) {
                    let is_rejected = requests.contains(&request) && self.forwarded.contains(&request);
                    ensure!(!is_rejected, "does not pass the rejection of {request} on to its client");
                }
            }
            _ => {}
        }
        for request in step.received().into_iter().flat_map(|got| requests_in(&got.message)) {
            let newest = self.newest.entry(request.member).or_insert(request);
            *newest = request.max(*newest);
        }
        for sent in step.sent() {
            self.forwarded.extend(requests_in(&sent.message));
            if let Message::Forward(ForwardMessage::Request(proposals)) = &sent.message {
                let (count, limits) = (proposals.len(), &step.raft.limits);
                let bytes: usize = proposals.iter().map(|proposal| proposal.command.len()).sum();
                let fits = (1..=limits.append_entries).contains(&count) && bytes <= limits.append_bytes;
                ensure!(count == 1 || fits, "forwards {count} proposals of {bytes} bytes in one message");
            }
        }
        check_limits(step)
    }
}

fn requests_in(message: &Message) -> Vec<RequestId> {
    match message {
        Message::Forward(ForwardMessage::Request(proposals)) => {
            proposals.iter().map(|of| of.request).collect()
        }
        Message::Forward(ForwardMessage::Change(change)) => vec![change.request],
        _ => Vec::new(),
    }
}

fn check_forwarded(step: &LogStep, new: usize) -> Result<(), String> {
    let mut decided = (step.after.last.index.0 - step.before.last.index.0) as usize;
    decided += step.after.deferred - step.before.deferred;
    for sent in step.sent() {
        if let Message::Forward(ForwardMessage::Rejected { requests, error }) = &sent.message {
            decided += requests.len();
            let lacks_room = may_reject(step) || step.after.deferred > 0;
            ensure!(*error == ForwardError::TooMany && lacks_room, "has room, but sends {sent}");
        }
    }
    ensure!(decided >= new, "appends, defers or rejects only {decided} of {new} new proposals");
    Ok(())
}

fn check_limits(step: &LogStep) -> Result<(), String> {
    let (pending, last) = (step.after.proposals, step.after.last);
    ensure!(pending <= step.raft.limits.pending_proposals as u64, "has too many proposals: {pending}");
    let is_command = |entry: &Entry| matches!(entry.payload, Payload::Command { .. });
    if step.after.leads
        && last != step.before.last
        && step.log.consensus().entry(last.index).is_some_and(is_command)
    {
        let applied = step.after.applied;
        ensure!(!is_full(step, last.index.previous()), "appends {last}, but has applied only {applied}");
    }
    for effect in step.effects {
        let LogEffect::Reply(local_id, Err(RequestError::TooManyRequests(limit)), _) = effect else {
            continue;
        };
        let is_reached = match limit {
            // Outside a flush, the rejection is that of another leader.
            Limit::UnappliedEntries | Limit::UnappliedBytes => step.input.is_some() || may_reject(step),
            Limit::PendingProposals if step.before.is_open => {
                step.before.proposals >= step.raft.limits.pending_proposals as u64
            }
            _ => true,
        };
        ensure!(
            is_reached,
            "rejects request {local_id}, although its limit of {} is not reached",
            words::variant(limit)
        );
    }
    Ok(())
}

/// A leader also rejects proposals if its own disk is far behind.
fn may_reject(step: &LogStep) -> bool {
    let last = step.after.last.index;
    is_full(step, last) || last.0 - step.after.durable.0 >= step.raft.limits.unapplied_entries
}

/// Whether the unapplied entries through `last` leave no room for another one.
fn is_full(step: &LogStep, last: LogIndex) -> bool {
    let (applied, limits) = (step.after.applied.0, &step.raft.limits);
    let entries = (applied + 1..=last.0).filter_map(|index| step.log.consensus().entry(LogIndex(index)));
    last.0 - applied >= limits.unapplied_entries
        || entries.map(Entry::bytes).sum::<usize>() > limits.unapplied_bytes
}
