//! Passes the calls of v2 clients to the handlers of a member.

use crate::clients::backend::SimBackend;
use crate::clients::calls::refusal;
use crate::clients::effect::Effect;
use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::clients::sessions;
use crate::clients::timer::ClientTimer;
use crate::clients::v2::{Operation, Outcome, V2Call};
use crate::clients::workload::ActionResult;
use crate::engine::clock::{MILLISECOND, SECOND};
use quorate_checker::history::OpId;
use quorate_core::v2::{Error, ErrorCode};
use quorate_web::V2Keys;
use std::sync::Arc;

impl Frontend<'_> {
    pub fn invoke_v2(&mut self, client: usize, member: usize, op: OpId, call: V2Call) {
        let world = &mut *self.world;
        world.trace.record(|recording| recording.add_any_call(member, op, call.text()));
        let leaves =
            matches!(call, V2Call::Wait { .. }) || world.rng.permille(world.parameters.cancel_permille);
        let max_wait =
            if leaves { world.rng.long_tail(MILLISECOND, 4 * SECOND) } else { world.parameters.max_wait };
        let incarnation = world.members[member].incarnation;
        let (called, invoked) = (self.v2.next_moment(), world.now);
        let operation = Operation {
            client,
            member,
            incarnation,
            call,
            invoked,
            called,
            ended: None,
            waited_through: None,
        };
        self.v2.ops.insert(op, operation);
        let latency = world.client_latency();
        world.after(latency, ClientTimer::V2Request { member, op });
        world.after(max_wait, ClientTimer::V2GiveUp { op, leaves });
    }

    pub fn on_v2_request(&mut self, op: OpId) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let (member, call) = (operation.member, operation.call.clone());
        if !self.serves(member, operation.incarnation) {
            return sessions::reply_v2(self.world, op, Outcome::Refused("connection refused".into()));
        }
        // The check needs the index from which the client really waits.
        if let V2Call::Wait { from, .. } = &mut self.v2.ops.get_mut(&op).expect("just seen").call
            && *from == 0
        {
            *from = self.world.members.process(member).view.v2_index() + 1;
        }
        let worker = self.worker(member);
        let keys =
            V2Keys::new(worker.backend.clone(), &worker.server, worker.connect(op, None, None).connection);
        self.begin_call(member, op, async move { Effect::V2Reply(Box::new(send(&keys, call).await)) });
    }

    pub fn on_v2_give_up(&mut self, op: OpId, leaves: bool) {
        let operation = &self.v2.ops[&op];
        if operation.ended.is_some() {
            return;
        }
        let Operation { member, invoked, .. } = *operation;
        let is_waiting = self.workers.get(&member).is_some_and(|worker| worker.has_tasks(op));
        let process = self.world.members[member].process.as_ref().filter(|_| is_waiting);
        let view = process.map(|process| &process.view).filter(|view| view.check_not_diverged().is_ok());
        self.v2.ops.get_mut(&op).expect("just seen").waited_through = view.map(|view| view.v2_index());
        self.world.after(0, ClientTimer::Leave { member, op });
        if !leaves {
            self.events.push_back(ClientEvent::Unanswered { member, op, invoked });
        }
        self.on_v2_reply(op, Outcome::Unknown);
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
        let is_ok = !matches!(outcome, Outcome::Refused(_) | Outcome::Unknown);
        world.trace.record(|recording| recording.add_any_return(op, is_ok, &outcome.to_string()));
        self.resume_client(client, ActionResult::V2(outcome));
    }
}

async fn send(keys: &V2Keys<SimBackend>, call: V2Call) -> Outcome {
    let outcome = match call {
        V2Call::Change(request) => Outcome::Changed(keys.change(request).await.map(Arc::unwrap_or_clone)),
        V2Call::Get { path, recursive, quorum } => match keys.get(&path, recursive, quorum).await {
            Ok((index, listing)) => Outcome::Got { index, listing: Ok(listing) },
            Err(error) => Outcome::Got { index: error.index, listing: Err(error) },
        },
        V2Call::Wait { point, from } => match keys.wait(point, from).await.transpose() {
            Some(told) => Outcome::Told(told.map(Arc::unwrap_or_clone)),
            None => Outcome::Unknown,
        },
    };
    let (Outcome::Changed(Err(error)) | Outcome::Got { listing: Err(error), .. } | Outcome::Told(Err(error))) =
        &outcome
    else {
        return outcome;
    };
    match error {
        Error { code: ErrorCode::RaftInternal, cause, .. } => {
            refusal(cause).map_or(Outcome::Unknown, |refused| Outcome::Refused(refused.to_string()))
        }
        // A forbidden change may be in the log, where the model rejects it, too.
        Error { code: ErrorCode::Unauthorized, .. } => Outcome::Unknown,
        _ => outcome,
    }
}
