//! Operations of clients, with their subjects.

use super::{Kind, Lane, Recording, subjects, words};
use crate::engine::subject::Subject;
use crate::engine::text::Text;
use quorate_checker::history::{Delivery, OpId, Outcome, Request};
use quorate_core::kv::auth::Caller;
use quorate_core::types::{LeaseId, Revision};

impl Recording {
    pub fn add_call(&mut self, member: usize, op: OpId, request: &Request) {
        let text = Text::from(request.to_string()).because_of(subjects::named_by(request));
        let text = match *request {
            Request::LeaseKeepAlive { lease } => {
                text.with(LeaseId(lease)).with(Subject::Renewal(LeaseId(lease)))
            }
            Request::LeaseGrant { lease, .. }
            | Request::LeaseRevoke { lease }
            | Request::LeaseTimeToLive { lease } => text.with(LeaseId(lease)),
            Request::Txn(_) | Request::DeleteRange(_) => {
                self.conditional.insert(op, request.clone());
                text
            }
            _ => text,
        };
        self.add_any_call(member, op, text);
    }

    pub fn add_any_call(&mut self, member: usize, op: OpId, request: Text) {
        let (client, name) = (Lane::of(op), Lane::Member(member));
        self.calls.insert(op, request.clone());
        let text = request.after(&format!("{client} sends operation {op} to {name}: "));
        self.add(self.now, client, Kind::Call { op, member }, text.with(op));
    }

    pub fn add_caller(&mut self, member: usize, op: OpId, caller: Caller) {
        let caller = self.caller(caller);
        self.calls.entry(op).or_default().causes.extend_from_slice(&caller.causes);
        let text = caller.after(&format!("operation {op} is sent as "));
        self.add(self.now, Lane::Member(member), Kind::Service, text.with(op));
    }

    pub fn caller(&self, caller: Caller) -> Text {
        let user = if let Caller::User(id) = caller { self.users.get(&id) } else { None };
        user.cloned().unwrap_or_else(|| words::variant(caller).into())
    }

    pub fn add_return(&mut self, op: OpId, outcome: &Outcome) {
        let written = match (self.conditional.remove(&op), outcome) {
            (_, Outcome::Refused(_)) => Some(Vec::new()),
            (Some(request), Outcome::Ok { response }) => Some(subjects::written_by(&request, response)),
            _ => None,
        };
        self.written.extend(written.map(|written| (op, written)));
        self.add_any_return(op, matches!(outcome, Outcome::Ok { .. }), &outcome.to_string());
    }

    pub fn add_any_return(&mut self, op: OpId, is_ok: bool, outcome: &str) {
        let text = self.step_of(op, format!("operation {op} returns: {outcome}"));
        self.add(self.now, Lane::of(op), Kind::Return { op, is_ok }, text);
    }

    /// A watch is created on the stream that the watch `first` has opened.
    pub fn add_to_stream(&mut self, member: usize, op: OpId, first: OpId) {
        self.calls.entry(op).or_default().subjects.push(Subject::Stream(first));
        if op != first {
            let text = self.step_of(op, format!("watch {op} joins the stream of watch {first}"));
            self.add(self.now, Lane::Member(member), Kind::Service, text);
        }
    }

    pub fn add_delivery(&mut self, op: OpId, delivery: &Delivery) {
        let through = Revision(match delivery {
            Delivery::Events { events, .. } => events.last().map_or(0, |event| event.kv.mod_revision),
            Delivery::Progress { revision } | Delivery::Compacted { compact_revision: revision } => *revision,
            Delivery::Closed => 0,
        });
        let text = self.step_of(op, format!("watch {op} delivers {delivery}")).because_of([through]);
        let count = self.deliveries.entry(op).or_default();
        let text = text.with(Subject::Delivery(op, *count));
        *count += 1;
        self.add(self.now, Lane::of(op), Kind::Delivery { op, through }, text);
    }

    /// A step of an operation has the subjects and causes of the call, and follows from the earlier steps.
    pub fn step_of(&self, op: OpId, words: String) -> Text {
        Text { words, ..self.calls.get(&op).cloned().unwrap_or_default() }.with(op).because_of([op])
    }
}
