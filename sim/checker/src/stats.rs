//! Statistics of a valid history.

use crate::history::{OpId, Request};
use crate::log_order::LogOrder;
use crate::operation::{History, OpOutcome};
use crate::watch::WatchCounters;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Operations without watches.
    pub operations: u64,
    /// Acknowledged operations that changed something.
    pub writes: u64,
    /// Acknowledged operations that changed nothing.
    pub reads: u64,
    /// Reads that may be stale.
    pub serializable: u64,
    pub refused: u64,
    /// Operations with unknown outcome.
    pub unknown: u64,
    /// Operations with unknown outcome that had an effect.
    pub unknown_done: u64,
    pub compactions: u64,
    /// The newest revision.
    pub revision: i64,
    pub watches: u64,
    pub events: u64,
    /// Open watches that still wait for an event, and its revision. After healing and without new writes,
    /// there must be none.
    pub behind: Vec<(OpId, i64)>,
    /// The cost of the check: operations evaluated on the model, records checked, and revisions searched for
    /// watches.
    pub steps: u64,
}

impl Stats {
    pub(crate) fn new(history: &History<'_>, log: &LogOrder<'_>, watches: WatchCounters, steps: u64) -> Self {
        let mut stats = Self {
            operations: history.operations.len() as u64,
            revision: log.model.revision(),
            watches: history.watches.len() as u64,
            events: watches.events,
            behind: watches.behind,
            steps: steps + log.steps + watches.steps,
            ..Self::default()
        };
        for operation in &history.operations {
            match operation.outcome {
                OpOutcome::Ok { .. } if operation.claims_change() => stats.writes += 1,
                OpOutcome::Ok { .. } => {
                    stats.reads += 1;
                    stats.serializable += u64::from(operation.request.is_serializable());
                    stats.compactions += u64::from(matches!(operation.request, Request::Compact { .. }));
                }
                OpOutcome::Refused(_) => stats.refused += 1,
                OpOutcome::Unknown => stats.unknown += 1,
            }
        }
        stats.unknown_done =
            log.writers.iter().filter(|&&writer| history.operations[writer].is_unknown()).count() as u64;
        stats
    }
}
