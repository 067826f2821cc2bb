//! If an entry is committed in a given term, it is present in the logs of the leaders of all higher terms
//! (Raft §5.4, Figure 3: Leader Completeness).

use super::{CheckResult, Facts};
use crate::checks::ensure::ensure;
use quorate_core::types::{LogIndex, Term};

pub(super) fn check(facts: &Facts, leader: usize, term: Term) -> CheckResult {
    let in_lower_terms = facts.committed_in.partition_point(|committed| *committed < term);
    let entry = LogIndex(in_lower_terms as u64);
    ensure!(
        facts.members[leader].at(entry.0) == facts.committed[..in_lower_terms].last().copied(),
        [leader, term, entry],
        "{leader} was elected in term {term} without entry {entry}, which was committed in term {}",
        facts.committed_in[in_lower_terms - 1]
    );
    Ok(())
}
