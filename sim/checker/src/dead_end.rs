//! The conflict keys of a dead end in the search, and the choices that could have changed these keys.

use crate::history::{Keys, Request};
use crate::violation::Violation;

/// An attempt that cannot continue.
#[derive(Debug)]
pub(crate) struct DeadEnd {
    pub(crate) violation: Violation,
    /// Only other values of these keys could have avoided the dead end.
    pub(crate) conflict_keys: Vec<Keys>,
}

impl DeadEnd {
    /// A dead end that depends on the keys of all `requests`.
    pub(crate) fn of<'r>(violation: Violation, requests: impl IntoIterator<Item = &'r Request>) -> Self {
        let mut conflict_keys = Vec::new();
        requests.into_iter().for_each(|request| add_keys(request, &mut conflict_keys));
        Self { violation, conflict_keys }
    }

    /// A dead end that may depend on any key.
    pub(crate) fn anywhere(violation: Violation) -> Self {
        Self { violation, conflict_keys: vec![Keys { key: Vec::new(), end: Some(Vec::new()) }] }
    }
}

/// Adds the keys in `more` that `conflict_keys` does not have yet.
pub(crate) fn add(conflict_keys: &mut Vec<Keys>, more: &[Keys]) {
    for keys in more {
        if !conflict_keys.contains(keys) {
            conflict_keys.push(keys.clone());
        }
    }
}

/// Whether `request` could change one of these keys in any branch.
pub(crate) fn could_change(request: &Request, conflict_keys: &[Keys]) -> bool {
    match request {
        Request::Put(put) => conflict_keys.iter().any(|keys| keys.contains(&put.key)),
        Request::DeleteRange(delete) => conflict_keys.iter().any(|keys| keys.overlaps(&delete.keys)),
        Request::Txn(txn) => {
            txn.success.iter().chain(&txn.failure).any(|request| could_change(request, conflict_keys))
        }
        // The request does not list the keys of the lease.
        Request::LeaseRevoke { .. } => true,
        Request::Range(_) | Request::Compact { .. } | Request::Watch(_) => false,
        Request::LeaseGrant { .. } | Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => {
            false
        }
    }
}

/// Adds every key on which the response or the effect of `request` depends.
fn add_keys(request: &Request, conflict_keys: &mut Vec<Keys>) {
    match request {
        Request::Range(range) => add(conflict_keys, std::slice::from_ref(&range.keys)),
        Request::Put(put) => add(conflict_keys, &[Keys { key: put.key.clone(), end: None }]),
        Request::DeleteRange(delete) => add(conflict_keys, std::slice::from_ref(&delete.keys)),
        Request::Txn(txn) => {
            txn.compare.iter().for_each(|compare| add(conflict_keys, std::slice::from_ref(&compare.keys)));
            txn.success.iter().chain(&txn.failure).for_each(|request| add_keys(request, conflict_keys));
        }
        Request::Compact { .. } | Request::Watch(_) => {}
        Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. }
        | Request::LeaseKeepAlive { .. }
        | Request::LeaseTimeToLive { .. } => {}
    }
}
