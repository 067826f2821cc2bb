//! If two logs contain an entry with the same index and term, then the logs are identical in all entries up
//! through that index (Raft §5.3, Figure 3: Log Matching). The chain hash of an entry covers all earlier
//! ones, so one comparison is enough.

use super::{CheckResult, Facts};
use crate::checks::ensure::ensure;
use crate::engine::hash::Hash128;
use crate::engine::text::about;
use quorate_core::consensus::{Consensus, Entry, Payload};
use quorate_core::types::LogIndex;

/// Updates the mirror of a member's log and compares its new entries.
pub(super) fn follow(facts: &mut Facts, member: usize, consensus: &Consensus) -> CheckResult {
    let mirror = &mut facts.members[member];
    let last = consensus.last();
    let mut common = mirror.end().min(last.index.0);
    // Terms in a log ascend, so the mirror and the log agree up to the newest index at which both have the
    // same term.
    while common > 0
        && consensus
            .term_at(LogIndex(common))
            .is_some_and(|term| mirror.at(common).is_some_and(|known| known.0 != term))
    {
        common -= 1;
    }
    mirror.truncate(common);
    for index in common + 1..=last.index.0 {
        let Some(entry) = consensus.entry(LogIndex(index)) else {
            let text =
                about!([member], "{member}: entry {index} is new, but is not in memory and was never seen");
            return Err(text.with(LogIndex(index)));
        };
        let before = mirror.at(index - 1).map_or_else(Hash128::default, |known| known.1);
        let chain = chain(before, entry);
        mirror.log.push((entry.id.term, chain));
        let at = usize::try_from(index - 1).expect("in memory");
        if facts.known.len() <= at {
            facts.known.resize(at + 1, Vec::new());
        }
        let (id, term) = (entry.id, entry.id.term);
        if let Some((_, other)) = facts.known[at].iter().find(|known| known.0 == term) {
            ensure!(
                *other == chain,
                [member, id],
                "entry {id} of {member} differs from that of another member, or follows a different log"
            );
            continue;
        }
        facts.known[at].push((term, chain));
        match &entry.payload {
            Payload::Command { request, command } => {
                facts.commands.insert((index, term), (*request, command.clone()));
            }
            Payload::Configuration { request, configuration } => {
                facts.configurations.insert((index, term), (*request, configuration.clone()));
            }
            Payload::Empty | Payload::Begin(_) => {}
        }
    }
    Ok(())
}

fn chain(mut hash: Hash128, entry: &Entry) -> Hash128 {
    hash.mix(entry.id.term.0);
    hash.mix(entry.id.index.0);
    match &entry.payload {
        Payload::Empty => hash.mix(0),
        Payload::Begin(number) => hash.mix(*number),
        Payload::Command { request, command } => {
            hash.mix(request.member.0 ^ request.incarnation.0 << 32);
            hash.mix(request.sequence);
            hash.mix_bytes(command);
        }
        Payload::Configuration { configuration, .. } => {
            configuration.voters.iter().for_each(|voter| hash.mix(voter.0));
            hash.mix(configuration.outgoing.len() as u64);
            configuration.learners.iter().for_each(|learner| hash.mix(learner.0));
            configuration.peer_urls.values().flatten().for_each(|url| hash.mix_bytes(url.as_bytes()));
        }
    }
    hash
}
