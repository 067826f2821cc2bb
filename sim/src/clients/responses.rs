//! Passes each response to the client, operator or check that waits for it.

use crate::checks::invariants::Checker;
use crate::clients::sessions::Operation;
use crate::clients::workload::ActionResult;
use crate::engine::event::Event;
use crate::engine::simulation::Simulation;
use crate::faults::control::control;
use crate::faults::schedule::FaultClass;
use quorate_checker::history::{OpId, Outcome, Refused, Response};
use quorate_core::command::RequestError;
use quorate_core::member::{LocalRequestId, MemberReply};

impl Simulation {
    /// Every request gets exactly one response.
    pub fn on_answer(
        &mut self,
        member: usize,
        local_id: LocalRequestId,
        answer: Result<MemberReply, RequestError>,
    ) {
        let process = self.world.members.process_mut(member);
        let Some(pending) = process.pending.remove(&local_id) else {
            let text = format!("answers {local_id}, which is unknown or already answered");
            return self.world.checks.blame(Checker::Health, member, text);
        };
        if let Err(RequestError::TooManyRequests(_)) = answer
            && self.world.parameters.tiny
        {
            self.world.fault_counters.mattered(FaultClass::Tiny);
        }
        if pending.exceeds_quota && answer.is_ok() {
            let text = format!("accepted {local_id}, which exceeds the quota of its state store");
            return self.world.checks.blame(Checker::Quota, member, text);
        }
        if let Some((call, called)) = pending.call {
            self.leases.on_answer(&mut self.world.view(), call, called, &answer);
        }
        let Some(op) = pending.op.filter(|_| !pending.cancelled) else { return };
        if crate::faults::operator::is_op(op) {
            return self.operator.on_answer(&mut self.world, op, answer);
        }
        if crate::checks::maintenance::is_op(op) {
            return self.maintenance.on_answer(&mut self.world, answer);
        }
        if crate::member::joining::is_op(op) {
            return self.on_roster_read(op, answer);
        }
        let applied = self.world.members.process(member).view.applied().index;
        let is_read = matches!(answer, Ok(MemberReply::Ready));
        if is_read {
            self.world.checks.on_read_answered(member, op, pending.committed, applied);
        }
        if let Some(operation) = self.sessions.ops.get_mut(&op) {
            operation.read_at = is_read.then_some(applied);
        }
        if let Some(handler) = self.world.members.process_mut(member).worker.replies.remove(&local_id) {
            let _ = handler.send(answer.map_err(make_distinct));
            self.frontend().run_handlers(member);
        }
    }

    pub fn on_reply(&mut self, op: OpId, outcome: Outcome) {
        let Some(operation) = self.sessions.ops.remove(&op) else { return };
        self.sessions.record_return(&mut self.world, op, &outcome);
        match &outcome {
            Outcome::Ok { response, .. } => {
                self.sessions.completed += 1;
                self.world.trace.hash.mix(response.revision().cast_unsigned());
                if matches!(response, Response::Put { .. }) {
                    self.liveness.on_write(operation.invoked, self.world.now);
                }
            }
            Outcome::Refused(Refused::Compacted) if self.world.now < self.sessions.compaction_until => {
                self.world.fault_counters.mattered(FaultClass::Compaction)
            }
            Outcome::Refused(_) | Outcome::Unknown => {}
        }
        match operation.client {
            Some(client) => self.frontend().resume_client(client, ActionResult::Outcome(outcome)),
            None => {
                self.measurement.on_write(control!(self), op, &outcome);
                self.liveness.on_probed(&mut self.world, &self.memory_rot, &mut self.sessions, op, &outcome);
            }
        }
    }

    pub fn on_give_up(&mut self, op: OpId, leaves: bool) {
        let operation = self.sessions.ops.get(&op);
        let Some(&Operation { member, invoked, .. }) = operation else { return };
        self.world.after(0, Event::Leave { member, op });
        if !leaves {
            self.liveness.check_silence(&mut self.world.view(), op, member, invoked);
        }
        self.on_reply(op, Outcome::Unknown);
    }
}

/// As in etcd, a late write has the same text whether or not it can still be applied. The checker is stricter if
/// it can tell them apart.
fn make_distinct(error: RequestError) -> RequestError {
    if matches!(error, RequestError::OutcomeUnknown { .. }) {
        RequestError::outcome_unknown(true)
    } else {
        error
    }
}
