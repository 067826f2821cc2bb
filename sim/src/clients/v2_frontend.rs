//! Serves the clients of the v2 API.

use crate::checks::invariants::Checker;
use crate::clients::convert::Route;
use crate::clients::frontend::Frontend;
use crate::clients::v2::{Operation, Outcome, V2Call, Waiting};
use crate::clients::workload::ActionResult;
use crate::engine::clock::{MILLISECOND, SECOND};
use crate::engine::event::Event;
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::member::host::PendingRequest;
use crate::recording::words;
use quorate_checker::history::OpId;
use quorate_core::command::{Command, Reply, RequestError, prepare};
use quorate_core::kv::auth::Caller;
use quorate_core::member::{Body, LogInput, MemberReply, Request as MemberRequest};

impl Frontend<'_> {
    pub fn invoke_v2(&mut self, client: usize, member: usize, op: OpId, call: V2Call) {
        let world = &mut *self.world;
        world.trace.record(|recording| recording.add_call(world.now, member, op, &words::debug(&call)));
        let leaves =
            matches!(call, V2Call::Wait { .. }) || world.rng.permille(world.parameters.cancel_permille);
        let max_wait =
            if leaves { world.rng.long_tail(MILLISECOND, 4 * SECOND) } else { world.parameters.max_wait };
        let incarnation = world.members[member].incarnation;
        let (called, invoked) = (self.v2.next_moment(), world.now);
        let operation =
            Operation { client, member, incarnation, call, invoked, local_id: None, called, ended: None };
        self.v2.ops.insert(op, operation);
        let latency = world.client_latency();
        world.after(latency, Event::V2Request { op });
        world.after(max_wait, Event::V2GiveUp { op, leaves });
    }

    pub fn on_v2_request(&mut self, op: OpId) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let (member, call) = (operation.member, operation.call.clone());
        let host = &mut self.world.members[member];
        let is_same = operation.incarnation == host.incarnation;
        let founders = self.world.schedule.members as u64;
        let Some(process) =
            host.process.as_mut().filter(|process| is_same && process.view.applied().index.0 >= founders)
        else {
            return self.world.reply_v2(op, Outcome::Refused(RequestError::Stopped));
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
                return self.world.reply_v2(op, Outcome::Refused(RequestError::Diverged));
            }
            V2Call::Get { path, recursive, quorum: false } => {
                let (index, listing) =
                    (process.view.v2_index(), process.view.v2_get(&path, recursive, u64::MAX));
                return self.world.reply_v2(op, Outcome::Got { index, listing });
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
        let local_id = process.open_ticket(Some(op), route, self.world.checks.committed());
        self.v2.ops.get_mut(&op).expect("just seen").local_id = Some(local_id);
        let request = MemberRequest { local_id, deadline: None, require_leader: false, body };
        self.world.send_to_log_half(member, LogInput::Client(request));
    }

    /// A member has published a new state: notifies the clients that waited for a change in it.
    pub fn wake_v2(&mut self, member: usize) {
        let Some(process) = self.world.members[member].process.as_mut() else { return };
        let mut events = Vec::new();
        process.v2_waiting.retain_mut(|waiting| {
            let next = process.view.v2_next_event(&waiting.point, &mut waiting.from);
            let Some(told) = next.transpose() else { return true };
            events.push((waiting.op, told.map(|event| (*event).clone())));
            false
        });
        for (op, events) in events {
            self.world.reply_v2(op, Outcome::Told(events));
        }
    }

    pub fn on_v2_answer(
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
                let view = &self.world.members.process(member).view;
                self.world.checks.on_read_answered(member, op, call.committed, view.applied().index);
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
                let text = format!("v2 operation {op} got the response {answer:?}");
                return self.world.checks.report(Checker::Health, text);
            }
            Err(RequestError::OutcomeUnknown { .. }) => Outcome::Unknown,
            Err(error) => Outcome::Refused(error),
        };
        self.world.reply_v2(op, outcome);
    }

    pub fn on_v2_reply(&mut self, op: OpId, outcome: Outcome) {
        let world = &mut *self.world;
        let moment = self.v2.next_moment();
        let operation = self.v2.ops.get_mut(&op).expect("it was asked");
        if operation.ended.is_some() {
            return;
        }
        operation.ended = Some((moment, outcome.clone()));
        let client = operation.client;
        world.trace.record(|recording| recording.add_return(world.now, op, &words::debug(&outcome)));
        self.resume_client(client, ActionResult::V2(outcome));
    }
}

impl World {
    pub fn reply_v2(&mut self, op: OpId, outcome: Outcome) {
        let latency = self.client_latency();
        self.after(latency, Event::V2Reply { op, outcome: Box::new(outcome) });
    }
}

impl Simulation {
    pub fn on_v2_give_up(&mut self, op: OpId, leaves: bool) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let Operation { member, incarnation, local_id, invoked, .. } = *operation;
        if let Some(process) = self.world.members[member].process.as_mut() {
            process.v2_waiting.retain(|waiting| waiting.op != op);
        }
        self.frontend().cancel(member, incarnation, local_id);
        if !leaves {
            self.liveness.check_silence(&mut self.world.view(), op, member, invoked);
        }
        self.frontend().on_v2_reply(op, Outcome::Unknown);
    }
}
