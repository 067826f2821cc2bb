//! The log half answers each request by its deadline, and each of its errors has a true reason.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::command::RequestError;
use quorate_core::consensus::{Envelope, Message, RaftMessage, Room};
use quorate_core::member::{Body, LocalRequestId, LogEffect, LogInput, MemberReply, ToLogHalf, ToStateHalf};
use quorate_core::types::{MemberId, Monotonic, Term};
use std::collections::BTreeMap;
use std::time::Duration;

/// A half may check the deadlines of many requests together, and so notice one a little late.
pub(super) const DEADLINE_SLACK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Requests {
    waiting: BTreeMap<LocalRequestId, Waiting>,
    stored_bytes: u64,
    /// The free space of a disk may be a reason for a rejection.
    knows_disk: bool,
    /// A peer has reported a low disk. Beside a silent voter, that leaves no quorum with room.
    knows_low_peer: bool,
}

#[derive(Debug)]
struct Waiting {
    arrived: Monotonic,
    deadline: Monotonic,
    term: Term,
    require_leader: bool,
    growth_bytes: u64,
    /// The request is a membership change, or a snapshot may contain it.
    may_fail_with_leader: bool,
    /// The target of a leadership transfer.
    target: Option<MemberId>,
}

impl Requests {
    pub fn new(stored_bytes: u64) -> Self {
        Self { waiting: BTreeMap::new(), stored_bytes, knows_disk: false, knows_low_peer: false }
    }

    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        self.record(step);
        let has_room = step.after.reads <= step.before.reads.max(step.raft.limits.pending_reads);
        ensure!(has_room || step.received().is_some(), "exceeds its limit with {} reads", step.after.reads);
        for effect in step.effects {
            match effect {
                LogEffect::Reply(local_id, reply, _) => {
                    let Some(request) = self.waiting.remove(local_id) else { continue };
                    ensure!(
                        self.is_true(step, &request, reply),
                        "answers request {local_id} with {} without a reason: it arrived {} ago in term {}, its \
                         deadline is in {}, and the leader is {}",
                        words::result(reply),
                        words::duration(step.now.since(request.arrived)),
                        request.term,
                        words::duration(request.deadline.since(step.now)),
                        words::name(step.after.leader)
                    );
                }
                LogEffect::State(ToStateHalf::Serve { local_id, .. }) => drop(self.waiting.remove(local_id)),
                LogEffect::State(ToStateHalf::Install { .. }) => {
                    self.waiting.values_mut().for_each(|request| request.may_fail_with_leader = true);
                }
                LogEffect::State(ToStateHalf::Apply { replies, .. }) => {
                    for reply in replies {
                        self.waiting.remove(&reply.local_id);
                    }
                }
                _ => {}
            }
        }
        match step.input {
            Some(LogInput::Client(request)) if request.require_leader && step.after.is_open => {
                let waits = self.waiting.contains_key(&request.local_id);
                ensure!(!waits || step.after.leader.is_some(), "accepts a request that requires a leader");
            }
            None if !self.waiting.is_empty() => {
                let wakes = step.log.deadline();
                for (local_id, request) in &self.waiting {
                    let is_done = request.target.is_some() && request.target == step.after.leader;
                    ensure!(!is_done, "does not answer {local_id}, although the leadership has moved");
                    ensure!(
                        wakes <= request.deadline + DEADLINE_SLACK,
                        "sleeps until {} after the deadline of request {local_id}",
                        words::duration(wakes.since(request.deadline))
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn record(&mut self, step: &LogStep) {
        match step.input {
            Some(LogInput::Client(request)) => {
                let latest = step.now + step.settings.request_timeout;
                let waiting = Waiting {
                    arrived: step.now,
                    deadline: request.deadline.map_or(latest, |deadline| deadline.min(latest)),
                    term: step.before.term,
                    require_leader: request.require_leader,
                    growth_bytes: if let Body::Propose(of) = &request.body { of.growth_bytes } else { 0 },
                    may_fail_with_leader: matches!(request.body, Body::Reconfigure(_)),
                    target: if let Body::Transfer(target) = request.body { Some(target) } else { None },
                };
                self.waiting.insert(request.local_id, waiting);
            }
            Some(LogInput::Cancel(local_id)) => drop(self.waiting.remove(local_id)),
            Some(LogInput::State(ToLogHalf::Applied { size, alarms, .. })) => {
                self.stored_bytes = size.stored_bytes;
                self.knows_disk |= alarms.disk.is_some();
            }
            Some(LogInput::Peer(Envelope { message: Message::Raft(RaftMessage::Fitness(of)), .. })) => {
                self.knows_low_peer |= of.room <= Room::Low
            }
            Some(LogInput::Disk(space)) => {
                self.knows_disk |= space.state.free_bytes < space.state.least_reserve()
            }
            _ => {}
        }
    }

    fn is_true(&self, step: &LogStep, request: &Waiting, reply: &Result<MemberReply, RequestError>) -> bool {
        // A member that gives up sooner fails requests during every election.
        let has_waited = step.now.since(request.arrived) >= step.raft.election_timeout;
        let (is_over, leader) = (request.deadline <= step.now, step.after.leader);
        match reply {
            Ok(MemberReply::Transferred) => request.target.is_none() || request.target == leader,
            Err(RequestError::TimedOut { .. }) => is_over,
            Err(RequestError::OutcomeUnknown { leader_failed: true, .. })
                if step.after.term == request.term && leader.is_some() =>
            {
                false
            }
            Err(RequestError::OutcomeUnknown { .. }) => {
                is_over || has_waited || (request.may_fail_with_leader && step.after.term > request.term)
            }
            Err(RequestError::NoLeader) => {
                (request.require_leader && leader.is_none()) || has_waited || self.knows_disk
            }
            Err(RequestError::LeaderChanged) => request.may_fail_with_leader,
            Err(RequestError::NotLeader) => !step.after.leads,
            Err(RequestError::NoSpace) => {
                let needed = self.stored_bytes + request.growth_bytes;
                let exceeds = step.settings.quota_bytes.is_some_and(|quota| needed > quota);
                request.growth_bytes > 0 && (exceeds || self.knows_disk || self.knows_low_peer)
            }
            _ => true,
        }
    }
}
