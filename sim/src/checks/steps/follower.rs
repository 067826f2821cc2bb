//! A follower commits exactly the entries that its leader has committed and that it has compared with the
//! leader's log. It truncates only conflicting entries (Raft Figure 2, AppendEntries).

use super::event::LogStep;
use crate::checks::ensure::ensure;
use quorate_core::consensus::{Message, RaftMessage};
use quorate_core::types::LogIndex;

pub(super) fn check(step: &LogStep) -> Result<(), String> {
    let Some(envelope) = step.accepted() else { return Ok(()) };
    let Message::Raft(message) = &envelope.message else { return Ok(()) };
    let (before, last, is_current) = (step.before, step.after.last, envelope.term == step.after.term);
    let commit = step.after.commit;
    let (allowed, end) = match message {
        RaftMessage::Append { previous, entries, commit, .. } if is_current => {
            let end = entries.last().map_or(previous.id(), |entry| entry.id);
            (if step.has(end) { end.index.min(*commit) } else { LogIndex(0) }, end)
        }
        RaftMessage::Heartbeat { commit: own, receipts, .. } if is_current => {
            let known = step.log.consensus().receipts();
            let held = known.iter().filter(|(_, receipt)| step.has(receipt.id()));
            let proved = held.map(|(_, receipt)| receipt.index).fold(own.index, LogIndex::max);
            // A late heartbeat, or one for reads, brings no news. The member need not look at its receipts again.
            (if receipts == known { proved } else { commit.clamp(own.index, proved) }, before.last)
        }
        _ => (LogIndex(0), before.last),
    };
    let expected = before.commit.max(allowed);
    ensure!(commit == expected, "commits through entry {commit} instead of {expected}");
    let is_new = end.term != before.last.term || end.index > before.last.index;
    ensure!(last == before.last || (last == end && is_new), "wrongly ends its log at {last}");
    Ok(())
}
