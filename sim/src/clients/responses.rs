//! Passes each response to the handler or client that waits for it.

use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::clients::sessions::Operation;
use crate::clients::timer::ClientTimer;
use crate::clients::workload::ActionResult;
use crate::engine::counters::FaultClass;
use crate::member::event::Answer;
use quorate_checker::history::{OpId, Outcome, Refused};
use quorate_core::command::RequestError;
use quorate_core::member::{LocalRequestId, MemberReply};

impl Frontend<'_> {
    pub(super) fn on_answer(&mut self, member: usize, local_id: LocalRequestId, op: OpId, answer: &Answer) {
        let is_limited = matches!(answer, Err(RequestError::TooManyRequests(_)));
        self.world.fault_counters.mattered_if(FaultClass::Tiny, is_limited && self.world.parameters.tiny);
        let applied = self.world.members.process(member).view.applied().index;
        let is_read = matches!(answer, Ok(MemberReply::Ready));

        if let Some(operation) = self.sessions.ops.get_mut(&op) {
            operation.read_at = is_read.then_some(applied);
        }
        if let Some(handler) = self.worker(member).replies.remove(&local_id) {
            let _ = handler.send(answer.clone().map_err(make_distinct));
            self.run_handlers(member);
        }
    }

    pub fn on_reply(&mut self, op: OpId, outcome: Outcome) {
        let Some(operation) = self.sessions.ops.remove(&op) else { return };
        self.sessions.record_return(self.world, op, &outcome);
        match &outcome {
            Outcome::Ok { response, .. } => {
                self.sessions.completed += 1;
                self.world.trace.hash.mix(response.revision().cast_unsigned());
            }
            Outcome::Refused(Refused::Compacted) if self.world.now < self.sessions.compaction_until => {
                self.world.fault_counters.mattered(FaultClass::Compaction)
            }
            Outcome::Refused(_) | Outcome::Unknown => {}
        }
        let Operation { client, member, invoked, request, .. } = operation;
        self.events.push_back(ClientEvent::Returned {
            member,
            op,
            invoked,
            request,
            outcome: outcome.clone(),
        });
        if let Some(client) = client {
            self.resume_client(client, ActionResult::Outcome(outcome));
        }
    }

    pub fn on_give_up(&mut self, op: OpId, leaves: bool) {
        let operation = self.sessions.ops.get(&op);
        let Some(&Operation { member, invoked, .. }) = operation else { return };
        self.world.after(0, ClientTimer::Leave { member, op });
        if !leaves {
            self.events.push_back(ClientEvent::Unanswered { member, op, invoked });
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
