//! If a server has applied a log entry at a given index, no other server will ever apply a different one for
//! that index (Raft §5.4.3, Figure 3: State Machine Safety). This check is stricter: it compares entries as
//! soon as they are committed.

use super::{CheckResult, Facts};
use crate::engine::text::{Text, about};
use quorate_core::consensus::{Consensus, Payload, RaftStatus};
use quorate_core::types::{LogId, LogIndex};

pub(super) fn advance(facts: &mut Facts, member: usize, status: &RaftStatus, log: &Consensus) -> CheckResult {
    let commit = status.committed.0;
    let mirror = &facts.members[member];
    let wrong = |index, text: Text| Err(text.with(LogIndex(index)));
    if commit == 0 {
        return Ok(());
    }
    let Some(own) = mirror.at(commit) else {
        let end = mirror.end();
        let text = about!([member], "{member} has commit index {commit}, beyond its log's end {end}");
        return wrong(commit, text);
    };
    let known = facts.committed.len() as u64;
    if commit <= known && facts.committed[usize::try_from(commit - 1).expect("in memory")] != own {
        let text =
            about!([member], "{member} has committed a different entry at {commit} than other members");
        return wrong(commit, text);
    }
    if (1..commit).contains(&known) && mirror.at(known) != facts.committed.last().copied() {
        let text = about!(
            [member],
            "{member} commits through {commit}, but its log differs from the committed log at {known}"
        );
        return wrong(known, text);
    }
    for index in known + 1..=commit {
        facts.committed.push(mirror.at(index).expect("at or below its end"));
        let term = status.term.max(facts.committed_in.last().copied().unwrap_or_default());
        facts.committed_in.push(term);
        if let Some(Payload::Command { request, .. }) = log.entry(LogIndex(index)).map(|entry| &entry.payload)
            && let Some(first) = facts.requests.insert(*request, index)
        {
            return Err(about!(
                [request],
                "request {request} was committed twice, as entry {first} and entry {index}"
            ));
        }
    }
    Ok(())
}

/// A snapshot must contain exactly the committed log through `last`.
pub(super) fn install(facts: &mut Facts, member: usize, last: LogId) -> CheckResult {
    let through = usize::try_from(last.index.0).expect("in memory");
    match facts.committed.get(..through) {
        Some(committed) if committed.last().is_some_and(|(term, _)| *term == last.term) => {
            facts.members[member].install(committed);
            Ok(())
        }
        _ => Err(about!([member, last], "{member} installs a state at {last}, which was never committed")),
    }
}
