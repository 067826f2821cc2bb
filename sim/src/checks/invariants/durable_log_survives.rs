//! Entries that a disk reported as durable survive a crash (Raft Figure 2: `log[]` is persistent state,
//! updated before responding).

use super::{Checker, Facts, Judged, log_matching};
use crate::engine::text::about;
use quorate_core::consensus::Consensus;

pub(super) fn check(facts: &mut Facts, member: usize, consensus: &Consensus) -> Judged {
    let (durable, end) = (facts.members[member].durable_end(), consensus.last());
    let synced = facts.members[member].at(durable.0);
    log_matching::follow(facts, member, consensus).map_err(|text| (Checker::LogMatching, text))?;
    if facts.members[member].at(durable.0) != synced {
        let text = about!(
            [member, durable],
            "the log of {member} was durable through {durable}, but ends at {end} after the restart"
        );
        return Err((Checker::DurableLogSurvives, text));
    }
    Ok(())
}
