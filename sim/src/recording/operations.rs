//! Operations of clients and commands in the log, with their subjects.

use super::{Kind, Lane, Recording, words};
use crate::engine::subject::Subject;
use crate::engine::text::Text;
use quorate_checker::history::{Delivery, OpId, Outcome, Request};
use quorate_core::command::{Command, Op, Txn};
use quorate_core::kv::auth::{AuthChange, Caller};
use quorate_core::types::{LeaseId, Revision};

impl Recording {
    pub fn add_call(&mut self, member: usize, op: OpId, request: &Request) {
        let text = Text::from(request.to_string());
        let text = match request {
            Request::Range(range) => text.because_of([range.keys.key.clone()]),
            Request::Put(put) => text.because_of([put.key.clone()]),
            Request::LeaseGrant { lease, .. }
            | Request::LeaseRevoke { lease }
            | Request::LeaseKeepAlive { lease }
            | Request::LeaseTimeToLive { lease } => text.with(LeaseId(*lease)).because_of([LeaseId(*lease)]),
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
        self.add_any_return(op, matches!(outcome, Outcome::Ok { .. }), &outcome.to_string());
    }

    pub fn add_any_return(&mut self, op: OpId, is_ok: bool, outcome: &str) {
        let text = self.step_of(op, format!("operation {op} returns: {outcome}"));
        self.add(self.now, Lane::of(op), Kind::Return { op, is_ok }, text);
    }

    pub fn add_delivery(&mut self, op: OpId, delivery: &Delivery) {
        let through = Revision(match delivery {
            Delivery::Events { events, .. } => events.last().map_or(0, |event| event.kv.mod_revision),
            Delivery::Progress { revision } | Delivery::Compacted { compact_revision: revision } => *revision,
            Delivery::Closed => 0,
        });
        let text = self.step_of(op, format!("watch {op} delivers {delivery}")).because_of([through]);
        self.add(self.now, Lane::of(op), Kind::Delivery { op, through }, text);
    }

    /// A step of an operation has the subjects and causes of the call, and follows from the earlier steps.
    pub fn step_of(&self, op: OpId, words: String) -> Text {
        Text { words, ..self.calls.get(&op).cloned().unwrap_or_default() }.with(op).because_of([op])
    }
}

/// The things that a command may change.
pub fn changed_by(command: &Command) -> Vec<Subject> {
    match command {
        Command::Put(put) => vec![put.key.to_vec().into()],
        Command::DeleteRange(delete) => vec![delete.range.key.to_vec().into()],
        Command::Txn(txn) => changed_by_txn(txn),
        Command::Compact(compact) => vec![compact.revision.into()],
        Command::V2(request) => vec![Subject::Key(request.path.or_slash().into())],
        Command::LeaseGrant(grant) => vec![grant.lease.into()],
        Command::LeaseRevoke(revoke) => vec![revoke.lease.into()],
        Command::LeaseExpire(expire) => vec![expire.lease.into()],
        Command::LeaseCheckpoint(all) => all.leases.iter().map(|of| Subject::Lease(of.lease)).collect(),
        Command::Auth(
            AuthChange::AddUser { name, .. }
            | AuthChange::DeleteUser { name }
            | AuthChange::ChangePassword { name, .. }
            | AuthChange::GrantRole { user: name, .. }
            | AuthChange::RevokeRole { user: name, .. }
            | AuthChange::DeleteRole { name }
            | AuthChange::GrantPermission { role: name, .. }
            | AuthChange::RevokePermission { role: name, .. },
        ) => vec![Subject::Account(name.clone())],
        _ => Vec::new(),
    }
}

fn changed_by_txn(txn: &Txn) -> Vec<Subject> {
    let changed = |op: &Op| match op {
        Op::Put(put) => vec![Subject::Key(put.key.to_vec())],
        Op::DeleteRange(delete) => vec![Subject::Key(delete.range.key.to_vec())],
        Op::Txn(nested) => changed_by_txn(nested),
        Op::Range(_) => Vec::new(),
    };
    txn.success.iter().chain(&txn.failure).flat_map(changed).collect()
}
