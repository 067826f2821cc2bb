//! Sends forwarded commands again that do not appear in the log, because a reset connection may have lost them. The
//! leader of their term recognises a copy, see [`super::DedupWindow`].

use crate::consensus::{ConsensusEffect, Proposal, shared::Shared};
use crate::types::{LogIndex, MemberId, Monotonic, RequestId};
use alloc::{collections::BTreeSet, vec::Vec};

/// The most that copies add to the traffic. A command may only be late, as on a slow link, where large copies
/// would delay the next commands.
const COPIED_BYTES_PER_MS: u128 = 512;

#[derive(Debug, Default)]
pub(super) struct Missing {
    /// The oldest command that the log lacks, and when it became the oldest or was last sent again. The leader
    /// appends in order, so nothing is sent again while older commands keep arriving.
    oldest: Option<(RequestId, Monotonic)>,
    /// The time of the last search. Every read round has a heartbeat, too.
    searched: Monotonic,
}

impl Shared {
    /// Runs after each heartbeat.
    pub(in crate::consensus) fn resend_missing(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) {
        let now = self.now;
        let is_due = now.since(self.proposals.missing.searched) >= self.settings.heartbeat_interval / 2;
        if self.proposals.sent.is_empty() || !is_due {
            return;
        }
        let undelivered = self.delivered.0 + 1..=self.log.last().index.0;
        let requests = undelivered.filter_map(|index| self.log.get(LogIndex(index))?.payload.request());
        let logged: BTreeSet<RequestId> =
            requests.filter(|request| request.member == self.member()).collect();
        let mut missing = (self.proposals.sent.iter())
            .filter(|(request, sent)| sent.term == self.term && !logged.contains(request))
            .filter_map(|(request, sent)| {
                Some(Proposal { request: *request, command: sent.repeatable.clone()? })
            })
            .peekable();
        let oldest = missing.peek().map(|proposal| proposal.request);
        let known = self.proposals.missing.oldest.filter(|(request, _)| Some(*request) == oldest);
        let since = known.map_or(now, |(_, since)| since);
        let waited = now.since(since);
        let mut bytes = 0;
        let copies: Vec<Proposal> = missing
            .take_while(|proposal| {
                bytes += proposal.command.len() as u128;
                waited >= self.lag_max() && bytes <= waited.as_millis() * COPIED_BYTES_PER_MS
            })
            .collect();
        let since = if copies.is_empty() { since } else { now };
        self.proposals.missing = Missing { oldest: oldest.map(|request| (request, since)), searched: now };
        self.forward(leader, copies, out);
    }
}
