//! A member's state store is never ahead of its durable log. Otherwise a restart would find a state that its
//! log does not explain.

use super::{CheckResult, Facts};
use crate::checks::ensure::ensure;
use quorate_core::types::{LogId, LogIndex, WriteNumber};

pub(super) fn check(facts: &Facts, member: usize, applied: LogId) -> CheckResult {
    let log = &facts.members[member];
    // Before the first write to the log is durable, no state may be stored, not even the initial one.
    let has =
        applied.index == LogIndex(0) || log.at(applied.index.0).is_some_and(|(term, _)| term == applied.term);
    ensure!(
        log.has_begun && log.durable_end() >= applied.index && has,
        [member, applied],
        "{member} stores its state at {applied}, but its log is durable only through {}",
        log.durable_end()
    );
    Ok(())
}

/// `after`: the write to the log that the batch must follow. `reported`: the newest that the log half knows as durable.
pub(super) fn follows_write(
    member: usize,
    applied: LogId,
    after: WriteNumber,
    reported: WriteNumber,
) -> CheckResult {
    ensure!(
        after <= reported,
        [member, applied],
        "{member} stores its state at {applied} ahead of write {after} of its log, but has synced only write {reported}"
    );
    Ok(())
}
