//! Checks a history without the log of the cluster.
//!
//! - [`evidence`] sorts the responses and events by revision.
//! - [`order`] finds the change of each revision, and verifies all responses, their times and all watches.
//! - [`compactions`] and [`leases`] make no revisions, so they are compared with real time alone.
//! - [`register`] searches for an order of operations that have no revisions at all.

mod compactions;
mod evidence;
mod leases;
mod order;
mod register;

use crate::history::{Outcome, Record, Refused, Request, Store};
use crate::operation::{History, Operation, Place};
use crate::stats::Stats;
use crate::violation::{Failure, Property, Violation};

/// The usual budget of [`search`]. A release build spends it within seconds.
pub const BUDGET: u64 = 2_000_000;
/// The budget grows by this number of steps for each record, so that length alone never exhausts it.
const STEPS_PER_RECORD: u64 = 10;

/// Checks a history with nothing but the observations of its clients.
///
/// If a watch has delivered all changes, the time is almost linear in the length of the history. Otherwise
/// operations with an unknown outcome need a search, and so do registers. `budget` limits its steps.
///
/// # Errors
/// A violation means that no order explains the history. It takes precedence over an exhausted budget.
pub fn search(records: &[Record], store: Store, budget: u64) -> Result<Stats, Failure> {
    let mut history = History::gather(records).map_err(Violation::from)?;
    hide_unplaceable(&mut history);
    let budget = Budget(budget.saturating_add(STEPS_PER_RECORD * records.len() as u64));
    let ordered = order::find(records, &history, store, budget);
    let found = [
        ordered.clone().err(),
        compactions::check(&history, store).err().map(Failure::from),
        register::check(&history, budget).err(),
    ];
    worst(found.into_iter().flatten().chain(records.iter().filter_map(recorded_failure)))?;
    ordered
}

/// Returns the first violation, or else the first failure.
fn worst(failures: impl Iterator<Item = Failure>) -> Result<(), Failure> {
    failures.min_by_key(|failure| matches!(failure, Failure::Undecided(_))).map_or(Ok(()), Err)
}

fn recorded_failure(record: &Record) -> Option<Failure> {
    match record {
        Record::Unavailable { operations, what, .. } => {
            Some(Violation::new(Property::Availability, operations.clone(), None, what).into())
        }
        Record::Incomplete { what, .. } => Some(Failure::Undecided(what.clone())),
        _ => None,
    }
}

/// Hides the errors from [`crate::placement`] that the known revisions cannot explain.
fn hide_unplaceable(history: &mut History<'_>) {
    let is_unknown_write =
        |operation: &&Operation<'_>| *operation.outcome == Outcome::Unknown && operation.request.is_logged();
    let is_grant = |operation: &&Operation<'_>| matches!(operation.request, Request::LeaseGrant { .. });
    let hidden =
        history.operations.iter().find(|operation| is_unknown_write(operation) || is_grant(operation));
    // From here on, the store may have revisions that no client has seen.
    let unseen = hidden.map_or(Place::MAX, |hidden| hidden.called.max(last_look(history)));
    for operation in &history.operations {
        let is_hidden = match operation.outcome {
            Outcome::Refused(Refused::KeyNotFound | Refused::FutureRevision) => operation.returned > unseen,
            Outcome::Refused(_) => true,
            Outcome::Ok { .. } | Outcome::Unknown => false,
        };
        if is_hidden {
            history.moments[operation.returned] = None;
        }
    }
}

/// The call of the last successful linearizable operation. All revisions from before it are known.
fn last_look(history: &History<'_>) -> Place {
    let has_looked =
        |operation: &&Operation<'_>| operation.response().is_some() && !operation.request.is_serializable();
    history.operations.iter().rfind(has_looked).map_or(0, |operation| operation.called)
}

/// The remaining steps of a search.
#[derive(Clone, Copy, Debug)]
struct Budget(u64);

impl Budget {
    fn spend(&mut self, steps: usize) {
        self.0 = self.0.saturating_sub(steps as u64);
    }

    fn require(self, searched: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.0 > 0 {
            return Ok(());
        }
        Err(Failure::Undecided(format!("the search for {} has used up its budget", searched())))
    }
}
