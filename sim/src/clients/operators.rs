//! The requests of operators.

use crate::clients::event::ClientEvent;
use crate::clients::frontend::Frontend;
use crate::engine::text::about;
use crate::member::event::Answer;
use quorate_checker::history::OpId;
use quorate_core::command::{Member, Reply, RequestError};
use quorate_core::member::{Body, MemberReply};

/// The members after a change; none for other requests.
pub(crate) type OrderOutcome = Result<Vec<Member>, RequestError>;

impl Frontend<'_> {
    /// Sends the request of an operator. It ends with [`ClientEvent::OrderEnded`].
    pub fn order(&mut self, member: usize, op: OpId, body: Body) {
        self.sessions.orders.insert(op, member);
        if self.world.members[member].process.is_none() {
            return self.end_order(op, &Err(RequestError::Stopped));
        }
        self.world.submit(member, Some(op), None, body);
    }

    /// Does nothing if the operation is no request of an operator.
    pub(super) fn end_order(&mut self, op: OpId, answer: &Answer) {
        if self.sessions.orders.remove(&op).is_some() {
            let outcome = answer.clone().map(|reply| match reply {
                MemberReply::Applied(Reply::Members(members)) => members,
                _ => Vec::new(),
            });
            self.world.log(|| about!([op], "operation {op} ends: {outcome:?}"));
            self.events.push_back(ClientEvent::OrderEnded { op, outcome });
        }
    }
}
