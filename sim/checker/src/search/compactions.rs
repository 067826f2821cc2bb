//! Checks the compact revision in real time: it only grows, and only by a compaction.

use crate::history::{Outcome, Refused, Request, Store};
use crate::log_order::oldest_read;
use crate::model::NEVER_COMPACTED;
use crate::operation::{History, NEVER, Operation};
use crate::violation::{Checked, Property, Violation};

pub(super) fn check(history: &History<'_>, store: Store) -> Checked {
    let operations = history.operations.iter().enumerate();
    let mut moments: Vec<_> =
        operations.flat_map(|(index, op)| [(op.called, index), (op.returned, index)]).collect();
    moments.sort_unstable();
    // The compact revision is at least `proven`, by the response of an operation, and at most `requested`.
    let mut proven = (NEVER_COMPACTED, None);
    let mut requested = if store == Store::Shared { i64::MAX } else { NEVER_COMPACTED };
    for (moment, index) in moments.into_iter().take_while(|(moment, _)| *moment != NEVER) {
        let operation = &history.operations[index];
        let is_linearizable = !operation.request.is_serializable();
        if moment == operation.called {
            if let (Request::Compact { revision }, Outcome::Ok { .. } | Outcome::Unknown) =
                (operation.request, operation.outcome)
            {
                requested = requested.max(*revision);
            }
            if is_linearizable && highest_before(operation).is_some_and(|highest| highest < proven.0) {
                let (ids, by) = history.name(operation, proven.1);
                let text =
                    format!("{operation} succeeded, although {by} had shown that its revision was compacted");
                return Err(Violation::new(Property::Compaction, ids, Some(proven.0), text));
            }
        } else if let Some(lowest) = lowest_after(operation) {
            if lowest > requested {
                let text = format!("{operation} failed, although no client had compacted its revision");
                return Err(Violation::new(Property::Error, [operation.id], None, text));
            }
            if is_linearizable && lowest > proven.0 {
                proven = (lowest, Some(index));
            }
        }
    }
    Ok(())
}

/// The highest compact revision with which an operation can have succeeded.
fn highest_before(operation: &Operation<'_>) -> Option<i64> {
    match (operation.request, operation.response()?) {
        (Request::Compact { revision }, _) => Some(revision.saturating_sub(1)),
        (request, response) => oldest_read(request, response),
    }
}

/// The lowest compact revision that is possible after an operation.
fn lowest_after(operation: &Operation<'_>) -> Option<i64> {
    let rejected_from = |part: &Request| match part {
        Request::Range(range) if range.revision > 0 => range.revision.saturating_add(1),
        Request::Range(range) if range.revision < 0 => NEVER_COMPACTED,
        _ => i64::MAX,
    };
    match (operation.request, operation.outcome) {
        (Request::Compact { revision }, Outcome::Ok { .. } | Outcome::Refused(Refused::Compacted)) => {
            Some(*revision)
        }
        // The lock service watches at revisions that the client does not know.
        (Request::Lock { .. }, _) => None,
        (request, Outcome::Refused(Refused::Compacted)) => {
            request.parts().into_iter().map(rejected_from).min()
        }
        _ => None,
    }
}
