//! Runs the tasks of a member's worker, and executes their effects.

use crate::clients::effect::{self, Effect, ReplySender};
use crate::clients::event::{CallEvent, ClientEvent};
use crate::clients::frontend::Frontend;
use crate::clients::sessions;
use crate::clients::timer::ClientTimer;
use crate::engine::checker::Checker;
use crate::engine::text::about;
use bytes::Bytes;
use quorate_checker::history::{OpId, Outcome, Response};
use quorate_core::command::decode_command;
use quorate_core::member::{Body, LogInput, Request};
use quorate_web::backend::Context;

/// So many polls in one event mean an endless loop.
const POLLS_MAX: usize = 1 << 20;

impl Frontend<'_> {
    /// Runs until all tasks wait. Then cancels the requests that their handlers have dropped.
    pub fn run_handlers(&mut self, member: usize) {
        let host = &self.world.members[member];
        let (Some(process), Some(worker)) = (&host.process, self.workers.get_mut(&member)) else { return };

        worker.backend.publish(&process.view, process.log.status());
        let now = self.world.now;
        worker.backend.set_clocks(self.world.members.iter().map(|host| host.clock.now(now).wall));
        effect::enter(now, host.clock.now(now).wall);
        for polls in 0_usize.. {
            let Some(op) = self.worker(member).poll_next() else { break };
            assert!(polls < POLLS_MAX, "the handler of operation {op} is in an endless loop");
            effect::take().into_iter().for_each(|effect| self.execute(member, op, effect));
            self.check_queue_key(member, op);
        }
        let dropped: Vec<_> = self.worker(member).replies.extract_if(.., |_, to| to.is_closed()).collect();
        for (local_id, _) in dropped {
            let pending = &mut self.world.members.process_mut(member).pending;
            pending.entry(local_id).and_modify(|pending| pending.cancelled = true);
            self.world.send_to_log_half(member, LogInput::Cancel(local_id));
        }
    }

    fn execute(&mut self, member: usize, op: OpId, effect: Effect) {
        let incarnation = self.world.members[member].incarnation;
        match effect {
            Effect::Spawn(task) => self.worker(member).spawn(op, task),
            Effect::Sleep(time, hold) => {
                self.world.after(time, ClientTimer::Release { member, incarnation, hold })
            }
            Effect::Request(body, context, to) => self.submit(member, op, body, context, to),
            Effect::AwaitCompaction(revision, hold) => self.worker(member).compacting.push((revision, hold)),
            Effect::OpenStream(requests) => self.connect_to_hub(member, op, requests),
            Effect::Hub(request) => self.on_hub_request(member, op, request),
            Effect::Call(event) => {
                if let CallEvent::Failed { text, .. } = &event {
                    self.on_lock_error(op, text);
                }
                self.events.push_back(ClientEvent::Call { member, op, event });
            }
            Effect::OrderEnded(outcome) => self.end_order(op, outcome),
            Effect::Reply(outcome) => self.reply(member, op, outcome),
            Effect::V2Reply(outcome) => sessions::reply_v2(self.world, op, *outcome),
            Effect::LockReply(reply) => {
                let latency = self.world.client_latency();
                self.world.after(latency, ClientTimer::LockReply { op, reply });
            }
            Effect::Claim(claim) => self.events.push_back(ClientEvent::Lock(claim)),
            Effect::Queue(event) => self.on_queue_event(op, event),
            Effect::Watched(responses, hold) => self.on_watched(op, responses, hold),
            Effect::StreamEnded => {
                self.worker(member).drop_call(op);
                self.sessions.break_call(self.world, op);
            }
        }
    }

    fn submit(&mut self, member: usize, op: OpId, body: Body, context: Context, to: ReplySender) {
        let op = match &body {
            Body::Propose(prepared) if self.sessions.locks.contains_key(&op) => {
                let command = decode_command(&prepared.command).expect("the backend has encoded it");
                self.record_lock_write(op, &command).unwrap_or(op)
            }
            _ => op,
        };
        self.events.push_back(ClientEvent::Served { member, op, caller: context.caller });
        let now = self.world.members[member].clock.now(self.world.now).monotonic;
        // A little early, so that the client sees the member's error and not only its own timeout.
        let deadline = context.deadline.map(|deadline| now + (deadline - effect::now()) * 7 / 8);
        let local_id = self.world.members.process_mut(member).open_ticket(Some(op));
        self.worker(member).replies.insert(local_id, to);
        let request = Request { local_id, deadline, require_leader: context.require_leader, body };
        self.world.send_to_log_half(member, LogInput::Client(request));
    }

    fn reply(&mut self, member: usize, op: OpId, outcome: Outcome) {
        let Some(operation) = self.sessions.ops.get(&op) else { return };
        // A response in slices may end after its permission has.
        if let Outcome::Ok { response } = &outcome
            && operation.read_at == Some(self.world.members.process(member).view.applied().index)
        {
            let mut keys = Vec::new();
            shown(response, &mut keys);
            self.events.push_back(ClientEvent::Shown { member, op, keys });
        }
        sessions::reply(self.world, op, outcome);
    }

    /// All clients leave. Then no task, reservation or counter of the handlers may remain.
    pub fn check_handlers_are_idle(&mut self) {
        for member in self.world.members.alive().collect::<Vec<_>>() {
            let worker = self.worker(member);
            worker.calls().into_iter().for_each(|op| worker.drop_call(op));
            self.run_handlers(member);
            let in_use = self.worker(member).in_use().join(", ");
            // An abandoned lock call must still remove its queue key.
            let worker = self.worker(member);
            if !in_use.is_empty() && worker.replies.is_empty() && !worker.backend.gathers_reads() {
                let text = about!([member], "all clients have left, but {member} still has: {in_use}");
                self.world.verdict.report(Checker::Cleanup, text);
            }
        }
    }
}

/// Collects the keys of all key-values in the response to a read.
fn shown(response: &Response, keys: &mut Vec<Bytes>) {
    match response {
        Response::Range { kvs, .. } => keys.extend(kvs.iter().map(|kv| kv.key.clone().into())),
        Response::Txn { responses, .. } => responses.iter().for_each(|response| shown(response, keys)),
        _ => {}
    }
}
