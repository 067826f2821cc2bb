//! Checks leases from the outside: none ends early, none returns, and none leaves a key behind. A lease is not
//! checked if its ID is granted more than once.

use super::{evidence::Sighting, last_look};
use crate::history::{Keys, OpId, Outcome, Record, Refused, Request, Response};
use crate::model::Model;
use crate::operation::{History, Operation, Place};
use crate::violation::{Checked, Property, Violation};
use std::collections::{BTreeMap, BTreeSet};

/// A lease must last this share of its time to live. The rest allows for members with fast clocks.
const LIFETIME_MIN: f64 = 0.9;

/// The operations that name one lease.
#[derive(Default)]
struct Lease<'a> {
    /// Grants and revocations that may have had an effect.
    grants: usize,
    revocations: Vec<Place>,
    /// Operations that found the lease.
    found: Vec<&'a Operation<'a>>,
    /// Operations that did not find it.
    missed: Vec<&'a Operation<'a>>,
    /// The proofs that it has ended.
    ends: Vec<(Place, OpId)>,
}

/// `ends` has the first sighting of each revision that only the end of a lease explains.
pub(super) fn check(
    records: &[Record],
    history: &History<'_>,
    model: &Model,
    ends: impl Iterator<Item = (i64, Sighting)>,
) -> Checked {
    let mut leases = BTreeMap::<i64, Lease<'_>>::new();
    for operation in history.operations.iter().chain(&history.aside) {
        concerned(operation).into_iter().for_each(|id| leases.entry(id).or_default().add(operation));
    }
    ends.for_each(|(id, seen)| leases.entry(id).or_default().ends.push((seen.place, seen.by)));
    let last_look = last_look(history);
    for (&id, lease) in leases.iter().filter(|(_, lease)| lease.grants == 1) {
        let Some((ended, by)) = lease.end() else { continue };
        let wrong = |ids: &[OpId], why: String| {
            let text = format!("the response to operation {by} shows that lease {id:x} had ended, {why}");
            Err(Violation::new(Property::Lease, ids, None, text))
        };
        if let Some(late) = lease.found.iter().find(|operation| operation.called > ended) {
            return wrong(&[late.id, by], format!("but {late} found it later"));
        }
        if !lease.revocations.iter().any(|called| *called < ended) {
            for renewal in &lease.found {
                let lasted_s = (records[ended].at() - records[renewal.called].at()) as f64 / 1e9;
                if lasted_s < promised_s(renewal) as f64 * LIFETIME_MIN {
                    return wrong(&[by, renewal.id], format!("only {lasted_s:.3} s after {renewal}"));
                }
            }
        }
        if let Some(key) = model.keys_of(id).next().filter(|_| ended < last_look) {
            return wrong(&[by], format!("but its key {} was never deleted", Keys::one(key)));
        }
    }
    Ok(())
}

impl<'a> Lease<'a> {
    fn add(&mut self, operation: &'a Operation<'a>) {
        match operation.outcome {
            Outcome::Refused(Refused::LeaseNotFound)
            | Outcome::Ok { response: Response::LeaseTime { seconds: None } } => {
                return self.missed.push(operation);
            }
            Outcome::Refused(_) => return,
            Outcome::Ok { .. } => self.found.push(operation),
            Outcome::Unknown => {}
        }
        match operation.request {
            Request::LeaseGrant { .. } => self.grants += 1,
            Request::LeaseRevoke { .. } => {
                self.revocations.push(operation.called);
                self.ends.extend(operation.response().map(|_| (operation.returned, operation.id)));
            }
            _ => {}
        }
    }

    /// The first proof that the lease has ended.
    fn end(&self) -> Option<(Place, OpId)> {
        let begun = self.found.iter().map(|operation| operation.returned).min()?;
        let missed = self.missed.iter().filter(|operation| operation.called > begun);
        missed.map(|operation| (operation.returned, operation.id)).chain(self.ends.iter().copied()).min()
    }
}

/// The leases to which the outcome of an operation refers.
fn concerned(operation: &Operation<'_>) -> BTreeSet<i64> {
    if let Some(response) = operation.response() {
        return operation
            .request
            .executed(response)
            .into_iter()
            .filter_map(|(part, _)| part.lease())
            .collect();
    }
    // The error of a txn with several leases does not say which one is missing.
    let named: BTreeSet<i64> = operation.request.parts().into_iter().filter_map(Request::lease).collect();
    if named.len() == 1 { named } else { BTreeSet::new() }
}

/// The time for which a successful operation lets its lease live, from its call.
fn promised_s(operation: &Operation<'_>) -> i64 {
    match (operation.request, operation.response()) {
        (_, Some(Response::LeaseGrant { ttl_s, .. }))
        | (Request::LeaseKeepAlive { .. }, Some(Response::LeaseTime { seconds: Some((ttl_s, _)) })) => *ttl_s,
        _ => 0,
    }
}
