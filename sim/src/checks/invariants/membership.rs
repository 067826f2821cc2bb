//! The members in any state are those of the last configuration that was applied to it. A member counts
//! votes and copies by the last configuration in its log, committed or not (Raft §6).

use super::{CheckResult, Facts};
use crate::engine::text::about;
use crate::recording::words;
use quorate_core::consensus::Configuration;
use quorate_core::types::{LogId, LogIndex, MemberId, RequestId, Term};

impl Facts {
    /// The committed configurations before `index`, newest first.
    pub(super) fn configurations_below(
        &self,
        index: u64,
    ) -> impl Iterator<Item = (LogIndex, &(Option<RequestId>, Configuration))> {
        let is_committed = |index: u64, term| {
            self.committed.get(index as usize - 1).is_some_and(|(committed, _)| *committed == term)
        };
        let below = self.configurations.range(..(index, Term(0))).rev();
        below
            .filter(move |((index, term), _)| is_committed(*index, *term))
            .map(|((index, _), of)| (LogIndex(*index), of))
    }
}

/// Whether the members for which `has` is true are a quorum: a majority of the voters, and in a joint
/// configuration also of the outgoing voters.
pub fn is_quorum(configuration: &Configuration, has: impl Fn(MemberId) -> bool) -> bool {
    let majority = |voters: &std::collections::BTreeSet<MemberId>| {
        voters.iter().filter(|voter| has(**voter)).count() * 2 > voters.len()
    };
    majority(&configuration.voters)
        && (configuration.outgoing.is_empty() || majority(&configuration.outgoing))
}

pub(super) fn in_force(facts: &Facts, member: usize, used: &Configuration) -> CheckResult {
    let log = &facts.members[member];
    let mut newest_first = facts.configurations.iter().rev();
    match newest_first.find(|((index, term), _)| log.at(*index).is_some_and(|(own, _)| own == *term)) {
        Some(((index, _), (_, logged))) if logged != used => Err(about!(
            [member],
            "{member} uses {}, but the last change in its log, entry {index}, has {}",
            describe(used),
            describe(logged)
        )
        .with(LogIndex(*index))),
        _ => Ok(()),
    }
}

/// A learner campaigns only after its promotion, so some log must have had this promotion.
pub(super) fn campaigns(facts: &Facts, member: usize, id: MemberId) -> CheckResult {
    let all = || facts.configurations.values().map(|(_, configuration)| configuration);
    if all().any(|logged| logged.is_voter(id)) || !all().any(|logged| logged.learners.contains(&id)) {
        return Ok(());
    }
    Err(about!([member], "{member} asks for votes, although it is a learner"))
}

pub(super) fn published(facts: &Facts, member: usize, applied: LogId, shown: &Configuration) -> CheckResult {
    match facts.configurations_below(applied.index.0 + 1).next() {
        Some((index, (_, logged))) if logged != shown => Err(about!(
            [member, index],
            "{member} has applied {applied} and shows {}, but entry {index} has {}",
            describe(shown),
            describe(logged)
        )),
        _ => Ok(()),
    }
}

fn describe(configuration: &Configuration) -> String {
    let urls = configuration.peer_urls.iter().map(|(id, urls)| format!("n{id} at {}", urls.join(" ")));
    format!("{} {}", words::configuration(configuration), words::list(urls))
}
