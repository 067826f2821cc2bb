//! Proposals on their way into the log. The member that receives a request forwards it to the leader, which
//! appends it at most once.
//!
//! A proposal that an earlier leader may have in its log is never proposed again. If the next leader has the
//! entry too, the client gets its reply once the entry is applied. Otherwise the client is told that the
//! outcome is *unknown*, as soon as this member commits an entry of a later term. Further waiting is useless,
//! because no entry of the earlier term can follow that entry.

use super::{
    Consensus, ConsensusEffect, ForwardError, ForwardMessage, Payload, PendingReply, Proposal,
    Reconfiguration, Waiter, leader::Leader, shared::Shared,
};
use crate::command::limit::Limit;
use crate::command::{self, RequestError};
use crate::types::{Incarnation, LocalRequestId, MemberId, Monotonic, RequestId, Term};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};

/// Election timeouts after which the outcome of a sent proposal counts as unknown, because the message may be
/// lost.
const SENT_TIMEOUTS_MAX: u32 = 5;
/// The leader rejects proposals while too many of its entries are not durable on its own disk. The limit is
/// `unapplied_entries` times this factor.
const UNDURABLE_FACTOR: u64 = 8;

/// This member's proposals that are not committed yet.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// Proposals in no log yet, oldest first: there is no leader, or a leadership transfer is in progress.
    held: VecDeque<Held>,
    /// Proposals that were appended or forwarded.
    sent: BTreeMap<RequestId, Sent>,
    /// How many of all these have a waiter.
    waiters: usize,
    /// The newest term of any committed entry.
    committed_term: Term,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    /// Only the leader of this term may append the proposal.
    term: Term,
    since: Monotonic,
    waiter: Option<Waiter>,
}

#[derive(Debug)]
struct Held {
    /// The time of the first flush after the request arrived. Requests of one flush share this time, so they
    /// expire together.
    since: Option<Monotonic>,
    waiter: Option<Waiter>,
    content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Command(Proposal),
    Change(Reconfiguration),
}

impl Held {
    const fn request(&self) -> RequestId {
        match &self.content {
            Content::Command(proposal) => proposal.request,
            Content::Change(reconfiguration) => reconfiguration.request,
        }
    }
}

impl Proposals {
    pub(super) fn len(&self) -> usize {
        self.held.len() + self.sent.len()
    }

    pub(super) const fn waiters(&self) -> usize {
        self.waiters
    }

    /// The time since which the oldest held proposal waits.
    pub(super) fn oldest_held(&self) -> Option<Monotonic> {
        self.held.front()?.since
    }

    /// Starts the wait of the requests that arrived since the last flush.
    pub(super) fn start_waiting(&mut self, now: Monotonic) {
        self.held.iter_mut().rev().take_while(|held| held.since.is_none()).for_each(|held| {
            held.since = Some(now);
        });
    }

    /// Returns the client that the state half must answer after applying the committed request.
    pub(super) fn committed(&mut self, request: RequestId, now: Monotonic) -> Option<PendingReply> {
        let waiter = match self.sent.remove(&request) {
            Some(sent) => sent.waiter,
            // A copy was committed while the request was held here.
            None => self.held.iter_mut().find(|held| held.request() == request)?.waiter.take(),
        };
        let Waiter { local_id, deadline, timeline } = waiter?;
        self.waiters -= 1;
        let timeline = timeline.decided(now);
        Some(PendingReply { sequence: request.sequence, local_id: local_id?, deadline, timeline })
    }

    /// Requests with a higher number than `sequence` that a client waits for.
    pub(super) fn waited_for_after(
        &self,
        sequence: u64,
    ) -> impl Iterator<Item = (RequestId, LocalRequestId)> {
        let held = self.held.iter().map(|held| (held.request(), held.waiter));
        let all = held.chain(self.sent.iter().map(|(request, sent)| (*request, sent.waiter)));
        all.filter(move |(request, _)| request.sequence > sequence)
            .filter_map(|(request, waiter)| Some((request, waiter?.local_id?)))
    }

    /// Handles a rejection from a member in `term`. The rejection counts only if the proposal was sent in
    /// that term. Otherwise an earlier leader may have appended a copy.
    pub(super) fn rejected(
        &mut self,
        request: RequestId,
        term: Term,
        error: RequestError,
    ) -> Option<ConsensusEffect> {
        self.sent.get(&request).filter(|sent| sent.term == term)?;
        let sent = self.sent.remove(&request)?;
        Some(self.reject(request, sent.waiter, error))
    }

    /// Ends the wait for a request that was just removed.
    fn reject(&mut self, request: RequestId, waiter: Option<Waiter>, error: RequestError) -> ConsensusEffect {
        self.waiters -= usize::from(waiter.is_some());
        ConsensusEffect::Reject(request, waiter.filter(|waiter| waiter.local_id.is_some()), error)
    }
}

/// The forwarded requests of one member in this term. Requests older than the window are treated as
/// duplicates.
#[derive(Debug, Default)]
pub(super) struct DedupWindow {
    incarnation: Incarnation,
    /// Invariant: at or below every sequence in `seen`.
    oldest: u64,
    seen: BTreeSet<u64>,
}

impl DedupWindow {
    /// Adds a request. Returns false if it was known.
    fn insert(&mut self, request: RequestId, size_max: usize) -> bool {
        if request.incarnation < self.incarnation {
            return false;
        }
        if request.incarnation > self.incarnation {
            *self = Self { incarnation: request.incarnation, ..Self::default() };
        }
        if request.sequence < self.oldest || !self.seen.insert(request.sequence) {
            return false;
        }
        if self.seen.len() > size_max {
            let forgotten = self.seen.pop_first().expect("the window is not empty");
            self.oldest = forgotten.saturating_add(1);
        }
        true
    }
}

impl Leader {
    /// Appends held proposals, unless a leadership transfer is in progress.
    pub(super) fn append_held(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        if self.transfer.is_some() {
            return;
        }
        while let Some(held) = shared.proposals.held.pop_front() {
            if matches!(held.content, Content::Command(_))
                && let Some(limit) = shared.exceeded()
            {
                let error = RequestError::TooManyRequests(limit);
                out.push(shared.proposals.reject(held.request(), held.waiter, error));
                continue;
            }
            match shared.mark_sent(held) {
                Content::Command(proposal) => shared.append_proposal(proposal),
                Content::Change(reconfiguration) => self.queue_change(reconfiguration, shared, out),
            }
        }
    }

    /// Appends new proposals and rejects the others. Rejected requests are added to the `DedupWindow` too: a
    /// duplicated message must not append a request whose rejection was reported.
    fn append_forwarded(
        &mut self,
        from: MemberId,
        proposals: Vec<Proposal>,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let window_max = shared.settings.limits.forward_window;
        let mut rejected = Vec::new();
        let mut error = ForwardError::NotLeader;
        for proposal in proposals {
            if !self.dedup.entry(proposal.request.member).or_default().insert(proposal.request, window_max) {
                continue;
            }
            if self.transfer.is_some() {
                rejected.push(proposal.request);
            } else if shared.is_full() {
                error = ForwardError::TooMany;
                rejected.push(proposal.request);
            } else {
                shared.append_proposal(proposal);
            }
        }
        if !rejected.is_empty() {
            shared.send(from, ForwardMessage::Rejected { requests: rejected, error }, out);
        }
    }
}

impl Shared {
    /// Accepts a request of this member. The next flush appends it or forwards it to the leader.
    pub(super) fn hold(&mut self, content: Content, waiter: Option<Waiter>, out: &mut Vec<ConsensusEffect>) {
        let held = Held { since: None, waiter, content };
        self.proposals.waiters += usize::from(waiter.is_some());
        if self.proposals.len() >= self.settings.limits.pending_proposals {
            let error = RequestError::TooManyRequests(Limit::PendingProposals);
            out.push(self.proposals.reject(held.request(), waiter, error));
        } else {
            self.proposals.held.push_back(held);
        }
    }

    /// Records that a request is in a leader's log or on its way there, and returns its content.
    fn mark_sent(&mut self, held: Held) -> Content {
        let sent = Sent { term: self.term, since: held.since.unwrap_or(self.now), waiter: held.waiter };
        self.proposals.sent.insert(held.request(), sent);
        held.content
    }

    /// Forwards held proposals to the leader. Without a leader they wait, see `expire_proposals`.
    pub(super) fn forward_held(&mut self, out: &mut Vec<ConsensusEffect>) {
        let Some(leader) = self.leader else { return };
        let limits = self.settings.limits;
        let mut batch: Vec<Proposal> = Vec::new();
        let mut bytes = 0;
        while let Some(held) = self.proposals.held.pop_front() {
            let proposal = match self.mark_sent(held) {
                Content::Command(proposal) => proposal,
                Content::Change(reconfiguration) => {
                    self.send(leader, ForwardMessage::Change(reconfiguration), out);
                    continue;
                }
            };
            if batch.len() >= limits.append_entries
                || (bytes + proposal.command.len() > limits.append_bytes && !batch.is_empty())
            {
                self.send(leader, ForwardMessage::Request(core::mem::take(&mut batch)), out);
                bytes = 0;
            }
            bytes += proposal.command.len();
            batch.push(proposal);
        }
        if !batch.is_empty() {
            self.send(leader, ForwardMessage::Request(batch), out);
        }
    }

    pub(super) fn append_proposal(&mut self, proposal: Proposal) {
        let Proposal { request, command } = proposal;
        let command = command::stamp(command, self.cluster_time());
        self.append_own(Payload::Command { request, command });
    }

    /// Whether this member must reject more entries, because too much of its log is unapplied or not yet
    /// durable.
    pub(super) fn is_full(&self) -> bool {
        self.exceeded().is_some()
    }

    /// The limit that more entries would exceed.
    fn exceeded(&self) -> Option<Limit> {
        let last = self.log.last().index.0;
        let limits = &self.settings.limits;
        let has_too_many = last.saturating_sub(self.applied.0) >= limits.unapplied_entries
            || last.saturating_sub(self.durability.durable().0)
                >= limits.unapplied_entries.saturating_mul(UNDURABLE_FACTOR);
        let is_too_large = self.log.unapplied_bytes() > limits.unapplied_bytes;
        has_too_many
            .then_some(Limit::UnappliedEntries)
            .or_else(|| is_too_large.then_some(Limit::UnappliedBytes))
    }

    /// Gives up proposals sent in earlier terms, because an entry of `term` is committed. They will never be
    /// committed, unless they are part of an installed snapshot.
    pub(super) fn give_up_proposals_before(&mut self, term: Term, out: &mut Vec<ConsensusEffect>) {
        if term <= self.proposals.committed_term {
            return;
        }
        self.proposals.committed_term = term;
        let is_lost = |(_, sent): &(&RequestId, &Sent)| sent.term < term;
        let lost: Vec<RequestId> =
            self.proposals.sent.iter().filter(is_lost).map(|(request, _)| *request).collect();
        for request in lost {
            let waiter = self.proposals.sent.remove(&request).and_then(|sent| sent.waiter);
            out.push(self.proposals.reject(request, waiter, RequestError::OutcomeUnknown));
        }
    }

    /// Rejects proposals that were held for an election timeout: they are in no log. Gives up those sent
    /// several timeouts ago: their outcome is unknown.
    pub(super) fn expire_proposals(&mut self, out: &mut Vec<ConsensusEffect>) {
        let (now, limit) = (self.now, self.settings.election_timeout);
        let is_over = |held: &mut Held| held.since.is_some_and(|since| now.since(since) >= limit);
        while let Some(held) = self.proposals.held.pop_front_if(is_over) {
            out.push(self.proposals.reject(held.request(), held.waiter, RequestError::NoLeader));
        }
        while let Some(oldest) = self.proposals.sent.first_entry() {
            if now.since(oldest.get().since) < limit * SENT_TIMEOUTS_MAX {
                break;
            }
            let (request, sent) = oldest.remove_entry();
            out.push(self.proposals.reject(request, sent.waiter, RequestError::OutcomeUnknown));
        }
    }
}

impl Consensus {
    /// Removes the waiters whose deadline has passed. The last field of a result is true if the request is in
    /// no log: it is withdrawn and will never be applied. Otherwise its outcome is unknown.
    pub fn expire_waiters(
        &mut self,
        mut is_over: impl FnMut(Monotonic) -> bool,
    ) -> Vec<(RequestId, Waiter, bool)> {
        let Proposals { held, sent, waiters, .. } = &mut self.shared.proposals;
        let mut expired = Vec::new();
        held.retain(|held| {
            let over = held.waiter.filter(|waiter| is_over(waiter.deadline));
            expired.extend(over.map(|waiter| (held.request(), waiter, true)));
            over.is_none()
        });
        for (request, sent) in sent {
            let over = sent.waiter.take_if(|waiter| is_over(waiter.deadline));
            expired.extend(over.map(|waiter| (*request, waiter, false)));
        }
        *waiters -= expired.len();
        expired
    }

    pub(super) fn on_forward_message(
        &mut self,
        from: MemberId,
        message: ForwardMessage,
        out: &mut Vec<ConsensusEffect>,
    ) {
        match message {
            ForwardMessage::Request(proposals) => self.on_forward(from, proposals, out),
            ForwardMessage::Rejected { requests, error } => {
                self.on_forward_rejected(from, requests, error, out)
            }
            ForwardMessage::Change(reconfiguration) => self.on_forward_change(from, reconfiguration, out),
        }
    }

    fn on_forward_change(
        &mut self,
        from: MemberId,
        reconfiguration: Reconfiguration,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let request = reconfiguration.request;
        if request.member != from {
            return self.shared.report_invalid(from, "forwarded a change in the name of another member", out);
        }
        if let Some((leader, shared)) = self.leading()
            && leader.dedup.entry(from).or_default().insert(request, shared.settings.limits.forward_window)
        {
            leader.queue_change(reconfiguration, shared, out);
        }
    }

    /// Only the current leader answers. A member that no longer leads sends no rejection: it may have
    /// appended a copy of the proposal earlier in this term, so the outcome must stay unknown.
    fn on_forward(&mut self, from: MemberId, proposals: Vec<Proposal>, out: &mut Vec<ConsensusEffect>) {
        if proposals.iter().any(|proposal| proposal.request.member != from) {
            return self.shared.report_invalid(
                from,
                "forwarded proposals in the name of another member",
                out,
            );
        }
        if let Some((leader, shared)) = self.leading() {
            leader.append_forwarded(from, proposals, shared, out);
        }
    }

    fn on_forward_rejected(
        &mut self,
        from: MemberId,
        requests: Vec<RequestId>,
        error: ForwardError,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if self.shared.leader.is_some_and(|leader| leader != from) {
            return;
        }
        for request in requests {
            out.extend(self.shared.proposals.rejected(request, self.shared.term, error.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(incarnation: u64, sequence: u64) -> RequestId {
        RequestId { member: MemberId(1), incarnation: Incarnation(incarnation), sequence }
    }

    #[test]
    fn window_accepts_each_request_once() {
        let mut window = DedupWindow::default();
        for sequence in [5, 3, 9, 7] {
            assert!(window.insert(request(1, sequence), 3), "{sequence}");
            assert!(!window.insert(request(1, sequence), 3), "{sequence} again");
        }
        // 3 was dropped when the fourth arrived. Everything below the window counts as known.
        assert!(!window.insert(request(1, 3), 3));
        assert!(!window.insert(request(1, 2), 3));
        assert!(window.insert(request(1, 4), 3));
    }

    #[test]
    fn window_belongs_to_the_newest_incarnation() {
        let mut window = DedupWindow::default();
        assert!(window.insert(request(1, 5), 3));
        assert!(window.insert(request(2, 1), 3));
        assert!(!window.insert(request(1, 6), 3));
    }
}
