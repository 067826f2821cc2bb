//! Runs the tasks of a member's worker, and executes their effects.

use crate::checks::invariants::Checker;
use crate::clients::effect::{self, Effect, ReplySender};
use crate::clients::frontend::Frontend;
use crate::engine::event::Event;
use crate::faults::schedule::Fault;
use crate::member::host::Compacting;
use crate::recording::text::about;
use quorate_checker::history::{OpId, Outcome};
use quorate_core::command::{Command, RequestError, prepare};
use quorate_core::machine::check_and_prepare;
use quorate_core::member::{Body, LogInput, Request};
use quorate_web::backend::Context;

/// So many polls in one event mean an endless loop.
const POLLS_MAX: usize = 1 << 20;

impl Frontend<'_> {
    /// Runs until all tasks wait. Then cancels the requests that their handlers have dropped.
    pub fn run_handlers(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let Some(process) = host.process.as_mut() else { return };
        let planned = host.store.fail_read(0);
        host.store.fail_read(planned);
        process.worker.may_fail_reads |= planned > 0;
        process.worker.backend.publish(&process.view, process.log.status());
        effect::enter(self.world.now);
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
            Effect::Sleep(time, hold) => self.world.after(time, Event::Release { member, incarnation, hold }),
            Effect::Propose(command, context, to) => self.propose(member, op, &command, context, to),
            Effect::Request(body, context, to) => self.submit(member, op, body, context, to),
            Effect::AwaitCompaction(revision, _hold) => {
                self.world.members.process_mut(member).compacting.push(Compacting { revision, _hold });
            }
            Effect::OpenStream(requests) => self.connect_to_hub(member, op, requests),
            Effect::Hub(request) => self.on_hub_request(member, op, request),
            Effect::SliceFailed => self.on_slice_failed(member, op),
            Effect::Reply(outcome) => self.reply(member, op, outcome),
            Effect::V2Reply(outcome) => self.world.reply_v2(op, *outcome),
            Effect::LockReply(reply) => {
                let latency = self.world.client_latency();
                self.world.after(latency, Event::LockReply { op, reply });
            }
            Effect::Claim(claim) => self.locks.on_claim(&mut self.world.view(), claim),
            Effect::Queue(event) => self.on_queue_event(op, event),
            Effect::Watched(responses, hold) => self.on_watched(op, responses, hold),
            Effect::StreamEnded => {
                self.worker(member).drop_call(op);
                self.sessions.break_call(self.world, op);
            }
        }
    }

    fn propose(&mut self, member: usize, op: OpId, command: &Command, context: Context, to: ReplySender) {
        let (id, process) = (self.world.members[member].id, self.world.members.process(member));
        let (bytes, bytes_max) = (context.request_bytes, process.worker.server.options().max_request_bytes);
        let prepared = match check_and_prepare(&process.view, id, context.caller, command, bytes, bytes_max) {
            Ok(prepared) => prepared,
            // Half of the permissions are checked only when the command is applied.
            Err(RequestError::Auth(_)) if !op.is_multiple_of(2) => prepare(context.caller, command),
            Err(error) => return drop(to.send(Err(error))),
        };
        let op = self.record_lock_write(op, command).unwrap_or(op);
        self.submit(member, op, Body::Propose(prepared), context, to);
    }

    fn submit(&mut self, member: usize, op: OpId, body: Body, context: Context, to: ReplySender) {
        self.auth.check_caller(&mut self.world.view(), member, op, context.caller);
        let now = self.world.members[member].clock.now(self.world.now).monotonic;
        // A little early, so that the client sees the member's error and not only its own timeout.
        let deadline = context.deadline.map(|deadline| now + (deadline - effect::now()) * 7 / 8);
        let process = self.world.members.process_mut(member);
        let local_id = process.open_ticket(Some(op), self.world.checks.committed());
        process.worker.replies.insert(local_id, to);
        if let Body::Lease(call) = body {
            process.pending.get_mut(&local_id).expect("just opened").call = Some((call, self.world.now));
            self.leases.on_call(self.world.now, call);
        }
        let request = Request { local_id, deadline, require_leader: context.require_leader, body };
        self.world.send_to_log_half(member, LogInput::Client(request));
    }

    fn reply(&mut self, member: usize, op: OpId, outcome: Outcome) {
        let Some(operation) = self.sessions.ops.get(&op) else { return };
        // A response in slices may end after its permission has.
        if let Outcome::Ok { response } = &outcome
            && operation.read_at == Some(self.world.members.process(member).view.applied().index)
        {
            self.auth.check_response(&mut self.world.view(), member, op, response);
        }
        self.world.reply(op, outcome);
    }

    /// The read of a slice must not fail on an intact store.
    fn on_slice_failed(&mut self, member: usize, op: OpId) {
        let is_rot = |fault: &Fault| matches!(fault, Fault::RowRot { .. } | Fault::MemoryRot { .. });
        let has_rot = self.world.schedule.faults.iter().any(|item| is_rot(&item.fault));
        if !has_rot && !self.worker(member).may_fail_reads {
            let text =
                about!([member, op], "{member} cannot read the announced key-values of operation {op}");
            self.world.checks.report(Checker::Chunks, text);
        }
    }

    /// All clients leave. Then no task, reservation or counter of the handlers may remain.
    pub fn check_handlers_are_idle(&mut self) {
        for member in self.world.members.alive().collect::<Vec<_>>() {
            let worker = self.worker(member);
            worker.calls().into_iter().for_each(|op| worker.drop_call(op));
            self.run_handlers(member);
            let in_use = self.worker(member).in_use().join(", ");
            // An abandoned lock call must still remove its queue key.
            if !in_use.is_empty() && self.worker(member).replies.is_empty() {
                let text = about!([member], "all clients have left, but {member} still has: {in_use}");
                self.world.checks.report(Checker::Cleanup, text);
            }
        }
    }
}
