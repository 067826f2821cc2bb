//! Entries that a disk reported as durable survive a crash (Raft Figure 2: `log[]` is persistent state,
//! updated before responding).

use super::{CheckResult, Checker, Facts, log_matching};
use crate::recording::text::about;
use quorate_core::consensus::Consensus;
use quorate_core::types::LogIndex;

pub(super) fn check(facts: &mut Facts, member: usize, consensus: &Consensus) -> CheckResult {
    let mirror = &facts.members[member];
    let durable = mirror.durable_end().0;
    let synced = mirror.at(durable);
    log_matching::follow(facts, member, consensus)?;
    if durable > 0 && facts.members[member].at(durable) != synced {
        let text = about!(
            [member],
            "the log of {member} was durable through {durable}, but ends at {} after the restart",
            consensus.last()
        )
        .with(LogIndex(durable));
        return Err((Checker::DurableLogSurvives, text));
    }
    Ok(())
}
