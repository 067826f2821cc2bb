//! Clients of the v2 API that write, read and wait, and how members serve them.
//!
//! [`crate::checks::v2`] checks their responses. They are not part of the v3 history.

use crate::checks::invariants::Checker;
use crate::clients::convert::Route;
use crate::clients::workload::{Action, ActionResult, Port};
use crate::engine::clock::{MILLISECOND, Nanos, SECOND};
use crate::engine::event::Event;
use crate::engine::randomness::Rng;
use crate::engine::world::World;
use crate::member::host::PendingRequest;
use crate::recording::words;
use quorate_checker::history::OpId;
use quorate_core::command::{Command, Reply, RequestError, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, LocalRequestId, LogInput, MemberReply, Request as MemberRequest};
use quorate_core::types::{Term, WallMs};
use quorate_core::v2::{
    self, Change, Compare, Condition, Delete, Listing, NodePath, Request, WatchPoint, Write,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const V2_CLIENTS: u32 = 2;
const MILLION: Nanos = 1_000_000;
/// Client numbers of v2 clients start here.
const V2_CLIENT_FIRST: u32 = 2_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum V2Call {
    Change(Request),
    Get { path: NodePath, recursive: bool, quorum: bool },
    Wait { point: WatchPoint, from: u64 },
}

#[derive(Clone, Debug)]
pub enum Outcome {
    Changed(Result<v2::Event, v2::Error>),
    Got {
        index: u64,
        listing: Result<Listing, v2::Error>,
    },
    Told(Result<v2::Event, v2::Error>),
    /// The request certainly had no effect.
    Refused(RequestError),
    Unknown,
}

/// An operation from its call on.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) client: usize,
    pub(crate) member: usize,
    pub(crate) incarnation: u64,
    pub(crate) call: V2Call,
    invoked: Nanos,
    local_id: Option<LocalRequestId>,
    /// When the operation was called and when it returned, on a counter that all operations share.
    pub(crate) called: u64,
    pub(crate) ended: Option<(u64, Outcome)>,
}

/// All operations of v2 clients.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    pub(crate) ops: BTreeMap<OpId, Operation>,
    moments: u64,
    /// The newest term, and the first cluster time in it.
    time: (Term, WallMs),
}

impl Sessions {
    fn next_moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }
}

/// A client that waits at a member for a change.
#[derive(Debug)]
pub struct Waiting {
    pub op: OpId,
    point: WatchPoint,
    from: u64,
}

/// Whether a v2 client sent this operation.
pub(crate) const fn is_op(op: OpId) -> bool {
    let name = op / 1_000_000;
    name >= V2_CLIENT_FIRST as u64 && name < (V2_CLIENT_FIRST + V2_CLIENTS) as u64
}

fn some_path(rng: &mut Rng) -> NodePath {
    let paths = ["/a", "/a/b", "/a/b/c", "/a-b", "/q", "/q/_h", "/_h/x", "/"];
    NodePath::parse(rng.pick::<&str>(&paths)).expect("a clean path")
}

fn some_change(op: OpId, known: u64, rng: &mut Rng) -> Change {
    let compare =
        |rng: &mut Rng| Compare { value: None, modified: Some(known.saturating_sub(rng.below(3)).max(1)) };
    if rng.permille(150) {
        let compare = rng.permille(300).then(|| compare(rng));
        return Change::Delete(Delete {
            directory: rng.permille(300),
            recursive: rng.permille(300),
            compare,
        });
    }
    let refresh = rng.permille(100);
    let condition = match rng.below(10) {
        0..=3 => Condition::Set,
        4 | 5 => Condition::Create,
        6 => Condition::CreateInOrder,
        7 => Condition::Update,
        _ => Condition::CompareAndSwap(compare(rng)),
    };
    let value = if refresh { String::new() } else { op.to_string() };
    let ttl_s = (refresh || rng.permille(250)).then(|| rng.below(4));
    Change::Write(Write { value: value.into(), is_directory: rng.permille(150), ttl_s, refresh, condition })
}

/// A v2 client that writes, reads and waits until the run stops it.
pub async fn operate_v2(port: Port, mut rng: Rng) {
    let mut member = rng.below(port.members() as u64) as usize;
    let mut known = 1;
    port.sleep(rng.below(SECOND)).await;
    for number in 1.. {
        if port.is_stopping() {
            return;
        }
        let op = u64::from(V2_CLIENT_FIRST + port.v2_number()) * 1_000_000 + number;
        let call = match rng.below(10) {
            0..=5 => {
                // Sometimes uses a name that the server is about to generate for an in-order node.
                let next = rng
                    .permille(100)
                    .then(|| NodePath::parse(&format!("/q/{:020}", known + 1 + rng.below(3))));
                let path = next.map_or_else(|| some_path(&mut rng), |next| next.expect("a clean path"));
                V2Call::Change(Request { path, change: some_change(op, known, &mut rng) })
            }
            6..=8 => V2Call::Get {
                path: some_path(&mut rng),
                recursive: rng.permille(500),
                quorum: rng.permille(500),
            },
            _ => {
                let from = if rng.permille(500) { 0 } else { known.saturating_sub(rng.below(4)).max(1) };
                V2Call::Wait {
                    point: WatchPoint { path: some_path(&mut rng), recursive: rng.permille(500) },
                    from,
                }
            }
        };
        let ActionResult::V2(outcome) = port.perform(Action::V2 { member, op, call }).await else {
            unreachable!("a v2 request was asked")
        };
        let failed = matches!(outcome, Outcome::Refused(_) | Outcome::Unknown);
        match outcome {
            Outcome::Changed(Ok(event)) | Outcome::Told(Ok(event)) => known = known.max(event.index),
            Outcome::Got { index, .. } => known = known.max(index),
            Outcome::Changed(Err(_)) | Outcome::Told(Err(_)) | Outcome::Refused(_) | Outcome::Unknown => {}
        }
        if failed || rng.permille(50) {
            member = rng.below(port.members() as u64) as usize;
        }
        port.sleep(if failed { 150 * MILLISECOND } else { rng.long_tail(5 * MILLISECOND, SECOND) }).await;
    }
}

/// How far a clock that counts whole milliseconds can advance within `elapsed`.
fn advance_ms_max(elapsed: Nanos, drift_ppm: u64) -> u64 {
    elapsed.div_ceil(MILLISECOND) * (MILLION + drift_ppm) / MILLION + 1
}

impl World {
    /// Checks the cluster time of a committed entry. Within a term it advances no faster than a drifting
    /// clock, even if wall clocks jump.
    pub(crate) fn check_cluster_time(&mut self, term: Term, time: WallMs) {
        let (newest, since) = self.leases.promoted;
        if term != newest {
            return;
        }
        if self.v2.time.0 != term {
            self.v2.time = (term, time);
        }
        let (_, first) = self.v2.time;
        let passed = advance_ms_max(self.now - since, self.schedule.drift_ppm());
        if time.0 > first.0 + passed {
            let text = || {
                format!(
                    "the cluster time went from {} to {} within {passed} ms of term {term}",
                    first.0, time.0
                )
            };
            self.checks.report(Checker::V2, text);
        }
    }

    pub(crate) fn invoke_v2(&mut self, client: usize, member: usize, op: OpId, call: V2Call) {
        self.trace.record(|recording| recording.add_call(self.now, member, op, &words::debug(&call)));
        let leaves =
            matches!(call, V2Call::Wait { .. }) || self.rng.permille(self.parameters.cancel_permille);
        let max_wait =
            if leaves { self.rng.long_tail(MILLISECOND, 4 * SECOND) } else { self.parameters.max_wait };
        let incarnation = self.members[member].incarnation;
        let (called, invoked) = (self.v2.next_moment(), self.now);
        let operation =
            Operation { client, member, incarnation, call, invoked, local_id: None, called, ended: None };
        self.v2.ops.insert(op, operation);
        let latency = self.client_latency();
        self.after(latency, Event::V2Request { op });
        self.after(max_wait, Event::V2GiveUp { op, leaves });
    }

    pub(crate) fn on_v2_request(&mut self, op: OpId) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let (member, call) = (operation.member, operation.call.clone());
        let host = &mut self.members[member];
        let is_same = operation.incarnation == host.incarnation;
        let founders = self.schedule.members as u64;
        let Some(process) =
            host.process.as_mut().filter(|process| is_same && process.view.applied().index.0 >= founders)
        else {
            return self.reply_v2(op, Outcome::Refused(RequestError::Stopped));
        };
        let (body, route) = match call {
            V2Call::Change(request) => {
                let prepared = prepare(Caller::Anonymous, &Command::V2(request));
                (Body::Propose(prepared), None)
            }
            V2Call::Get { path, recursive, quorum: true } => {
                (Body::Read, Some(Route::V2Get { path, recursive }))
            }
            V2Call::Get { .. } if process.view.check_not_diverged().is_err() => {
                return self.reply_v2(op, Outcome::Refused(RequestError::Diverged));
            }
            V2Call::Get { path, recursive, quorum: false } => {
                let outcome = Outcome::Got {
                    index: process.view.v2_index(),
                    listing: process.view.v2_get(&path, recursive, u64::MAX),
                };
                return self.reply_v2(op, outcome);
            }
            V2Call::Wait { point, from } => {
                let from = if from == 0 { process.view.v2_index() + 1 } else { from };
                // The check needs the index from which the client really waits.
                self.v2.ops.get_mut(&op).expect("just seen").call =
                    V2Call::Wait { point: point.clone(), from };
                process.v2_waiting.push(Waiting { op, point, from });
                return self.wake_v2(member);
            }
        };
        let local_id = process.open_ticket(Some(op), route, self.checks.committed());
        self.v2.ops.get_mut(&op).expect("just seen").local_id = Some(local_id);
        let request = MemberRequest { local_id, deadline: None, require_leader: false, body };
        self.send_to_log_half(member, LogInput::Client(request));
    }

    /// A member has published a new state: notifies the clients that waited for a change in it.
    pub(crate) fn wake_v2(&mut self, member: usize) {
        let Some(process) = self.members[member].process.as_mut() else { return };
        let mut events = Vec::new();
        process.v2_waiting.retain_mut(|waiting| {
            match process.view.v2_next_event(&waiting.point, &mut waiting.from) {
                Ok(None) => true,
                Ok(Some(event)) => {
                    events.push((waiting.op, Ok((*event).clone())));
                    false
                }
                Err(error) => {
                    events.push((waiting.op, Err(error)));
                    false
                }
            }
        });
        for (op, events) in events {
            self.reply_v2(op, Outcome::Told(events));
        }
    }

    pub(crate) fn on_v2_answer(
        &mut self,
        member: usize,
        op: OpId,
        call: PendingRequest,
        answer: Result<MemberReply, RequestError>,
    ) {
        let outcome = match answer {
            Ok(MemberReply::Applied(Reply::V2(done))) => {
                Outcome::Changed(done.map(|event| (*event.expect("a client's change has an event")).clone()))
            }
            Ok(MemberReply::Ready) => {
                let view = &self.members.process(member).view;
                self.checks.on_read_answered(member, op, call.committed, view.applied().index);
                let Some(Route::V2Get { path, recursive }) = call.route else {
                    unreachable!("only reads become ready")
                };
                match view.check_not_diverged() {
                    Ok(()) => Outcome::Got {
                        index: view.v2_index(),
                        listing: view.v2_get(&path, recursive, u64::MAX),
                    },
                    Err(error) => Outcome::Refused(error),
                }
            }
            Ok(answer) => {
                return self
                    .checks
                    .report(Checker::Health, || format!("v2 operation {op} got the response {answer:?}"));
            }
            Err(RequestError::OutcomeUnknown { .. }) => Outcome::Unknown,
            Err(error) => Outcome::Refused(error),
        };
        self.reply_v2(op, outcome);
    }

    pub(crate) fn reply_v2(&mut self, op: OpId, outcome: Outcome) {
        let latency = self.client_latency();
        self.after(latency, Event::V2Reply { op, outcome: Box::new(outcome) });
    }

    pub(crate) fn on_v2_reply(&mut self, op: OpId, outcome: Outcome) {
        let moment = self.v2.next_moment();
        let operation = self.v2.ops.get_mut(&op).expect("it was asked");
        if operation.ended.is_some() {
            return;
        }
        operation.ended = Some((moment, outcome.clone()));
        let client = operation.client;
        self.trace.record(|recording| recording.add_return(self.now, op, &words::debug(&outcome)));
        self.resume_client(client, ActionResult::V2(outcome));
    }

    pub(crate) fn on_v2_give_up(&mut self, op: OpId, leaves: bool) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let (member, incarnation, local_id, invoked) =
            (operation.member, operation.incarnation, operation.local_id, operation.invoked);
        if let Some(process) = self.members[member].process.as_mut() {
            process.v2_waiting.retain(|waiting| waiting.op != op);
        }
        self.cancel(member, incarnation, local_id);
        if !leaves {
            self.check_silence(op, member, invoked);
        }
        self.on_v2_reply(op, Outcome::Unknown);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_may_advance_as_fast_as_the_fastest_clock() {
        let drift_ppm = 300_000;
        for elapsed in (0..20 * MILLISECOND).step_by(10_000) {
            // At worst, the first reading was rounded down by almost a millisecond.
            let advance_ms = (elapsed * (MILLION + drift_ppm) / MILLION).div_ceil(MILLISECOND);
            assert!(advance_ms <= advance_ms_max(elapsed, drift_ppm), "after {elapsed} ns");
        }
    }
}
