//! Statistics of a valid history.

use crate::history::{OpId, Outcome};
use crate::log_order::LogOrder;
use crate::operation::History;
use crate::watch::WatchCounters;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Operations without watches.
    pub operations: u64,
    /// Acknowledged operations in the log.
    pub writes: u64,
    /// All other acknowledged operations.
    pub reads: u64,
    pub refused: u64,
    /// Operations with unknown outcome.
    pub unknown: u64,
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
                Outcome::Ok { .. } if operation.request.is_logged() => stats.writes += 1,
                Outcome::Ok { .. } => stats.reads += 1,
                Outcome::Refused(_) => stats.refused += 1,
                Outcome::Unknown => stats.unknown += 1,
            }
        }
        stats
    }
}
