//! The keys, leases and accounts that requests and commands concern.

use crate::engine::subject::Subject;
use quorate_checker::history::{self, Request, Response};
use quorate_core::command::{Command, Op, Txn};
use quorate_core::kv::auth::AuthChange;
use quorate_core::types::{KeyRange, LeaseId, Revision};
use quorate_core::v2::{Guarded, GuardedChange};

/// The things on which the response to a request depends.
pub fn named_by(request: &Request) -> Vec<Subject> {
    let past = |revision: i64| (revision > 0).then(|| Subject::from(Revision(revision)));
    let mut named: Vec<Subject> = match request {
        Request::Range(range) => {
            past(range.revision).into_iter().chain([range.keys.clone().into()]).collect()
        }
        Request::Put(put) => vec![put.key.clone().into()],
        Request::DeleteRange(delete) => vec![delete.keys.clone().into()],
        Request::Watch(watch) => vec![watch.keys.clone().into()],
        Request::Txn(txn) => {
            let compared = txn.compare.iter().map(|compare| Subject::Keys(compare.keys.clone()));
            txn.success.iter().chain(&txn.failure).flat_map(named_by).chain(compared).collect()
        }
        _ => Vec::new(),
    };
    named.extend(request.lease().map(|lease| Subject::Lease(LeaseId(lease))));
    named
}

/// The keys that a txn or a delete has written, according to its response.
pub fn written_by(request: &Request, response: &Response) -> Vec<Subject> {
    let writes = request.executed(response).into_iter().filter(|(_, response)| response.has_written());
    writes.flat_map(|(part, _)| named_by(part)).filter(Subject::is_key).collect()
}

/// The things that a command may change. `attached` returns the keys of a lease.
pub fn changed_by(command: &Command, attached: impl Fn(LeaseId) -> Vec<Subject>) -> Vec<Subject> {
    let ended = |lease: LeaseId| [vec![Subject::Lease(lease)], attached(lease)].concat();
    match command {
        Command::Put(put) => vec![put.key.to_vec().into()],
        Command::DeleteRange(delete) => vec![checker_keys(&delete.range).into()],
        Command::Txn(txn) => changed_by_txn(txn),
        Command::Compact(compact) => vec![compact.revision.into()],
        Command::V2(request)
        | Command::V2Guarded(Guarded { change: GuardedChange::Key { request, .. }, .. }) => {
            vec![request.path.clone().into()]
        }
        Command::LeaseGrant(grant) => vec![grant.lease.into(), Subject::Grant(grant.lease)],
        Command::LeaseRevoke(revoke) => ended(revoke.lease),
        Command::LeaseExpire(expire) => ended(expire.lease),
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
        Op::Put(put) => vec![Subject::from(put.key.to_vec())],
        Op::DeleteRange(delete) => vec![Subject::Keys(checker_keys(&delete.range))],
        Op::Txn(nested) => changed_by_txn(nested),
        Op::Range(_) => Vec::new(),
    };
    txn.success.iter().chain(&txn.failure).flat_map(changed).collect()
}

pub fn checker_keys(range: &KeyRange) -> history::Keys {
    let end = match &range.end[..] {
        b"" => None,
        b"\0" => Some(Vec::new()),
        end => Some(end.to_vec()),
    };
    history::Keys { key: range.key.to_vec(), end }
}
