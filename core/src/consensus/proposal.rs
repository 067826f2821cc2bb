//! Proposals on their way into the log. The member that receives a request forwards it to the leader, which
//! appends it at most once.
//!
//! If the leader is lost, this member *repeats* the commands that clients still wait for. No command is
//! committed twice:
//!
//! 1. An attempt belongs to one term. Only the leader of that term appends it, at most once, as an entry of
//!    that term. Copies that arrive in a later term are rejected.
//! 2. Terms never decrease in the log. So once an entry of a later term is committed, the attempt is either
//!    before this entry or lost for ever.
//! 3. This member looks for its requests in every committed entry. It begins the next attempt only after it
//!    has reached an entry of a later term without finding the request.
//!
//! A snapshot hides entries from step 3, so an attempt that it may contain is never repeated: its outcome is
//! *unknown*. A restart ends all requests, and their ids are never used again.
//!
//! A message that is lost while the leader stays is sent again in the same term, see [`resend`].

mod resend;

use super::{
    Consensus, ConsensusEffect, ForwardError, ForwardMessage, Payload, PendingReply, Proposal,
    Reconfiguration, Waiter, leader::Leader, shared::Shared,
};
use crate::command::limit::Limit;
use crate::command::{self, RequestError};
use crate::types::entry::ENTRY_OVERHEAD_BYTES;
use crate::types::{Incarnation, LocalRequestId, MemberId, Monotonic, RequestId, Term};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use bytes::Bytes;

/// Election timeouts after which a proposal is given up if nobody waits for it. A waiter has its own deadline,
/// because an election on slow disks can take longer than this.
pub(crate) const PENDING_TIMEOUTS_MAX: u32 = 5;
/// The leader rejects proposals while too many of its entries are not durable on its own disk. The limit is
/// `unapplied_entries` times this factor.
const UNDURABLE_FACTOR: u64 = 8;

/// This member's proposals that are not committed yet.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// Proposals in no log yet, oldest first. They wait for a leader, for the end of a leadership transfer,
    /// or for the outcome of older proposals.
    held: VecDeque<Held>,
    /// Proposals that were appended or forwarded.
    sent: BTreeMap<RequestId, Sent>,
    /// How many of all these have a waiter.
    waiters: usize,
    /// The newest term of any committed entry.
    committed_term: Term,
    /// Requests that were cancelled since the last flush. Bounded by the inputs of one flush.
    cancelled: BTreeSet<LocalRequestId>,
    missing: resend::Missing,
}

#[derive(Debug)]
struct Sent {
    /// Only the leader of this term may append the proposal.
    term: Term,
    since: Monotonic,
    waiter: Option<Waiter>,
    is_command: bool,
    /// The command, while it may be repeated. It shares its bytes with the entry or the message.
    repeatable: Option<Bytes>,
}

impl Sent {
    /// `led_term`: the current term, if its leader is known.
    fn late_error(&self, led_term: Option<Term>) -> RequestError {
        RequestError::OutcomeUnknown { leader_failed: led_term != Some(self.term) }
    }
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

    /// The time since which the oldest held proposal waits, unless the deadline of a waiter will end it.
    pub(super) fn oldest_held(&self) -> Option<Monotonic> {
        self.held.front().filter(|held| held.waiter.is_none())?.since
    }

    /// Starts the wait of the requests that arrived since the last flush.
    pub(super) fn start_waiting(&mut self, now: Monotonic) {
        self.held.iter_mut().rev().take_while(|held| held.since.is_none()).for_each(|held| {
            held.since = Some(now);
        });
    }

    /// Whether a command of an earlier term may still be repeated. Newer proposals wait meanwhile, so that
    /// the commands of this member keep their order.
    pub(super) fn has_undecided(&self, term: Term) -> bool {
        self.committed_term < term
            && self.sent.values().any(|sent| sent.term < term && sent.repeatable.is_some())
    }

    /// Prevents the repetition of commands that an installed snapshot may contain. `term` is that of its last
    /// entry.
    pub(super) fn on_snapshot(&mut self, term: Term) {
        // This member never sees the entries in the snapshot, so a repeated command could be applied twice.
        self.sent.values_mut().filter(|sent| sent.term <= term).for_each(|sent| sent.repeatable = None);
    }

    /// Withdraws the cancelled proposals that are in no log, and prevents the repetition of the others.
    pub(super) fn drop_cancelled(&mut self) {
        if self.cancelled.is_empty() {
            return;
        }
        let cancelled = core::mem::take(&mut self.cancelled);
        let before = self.held.len();
        let is_cancelled = |waiter: Option<Waiter>| {
            waiter.and_then(|waiter| waiter.local_id).is_some_and(|id| cancelled.contains(&id))
        };
        self.held.retain(|held| !is_cancelled(held.waiter));
        self.waiters -= before - self.held.len();
        self.sent
            .values_mut()
            .filter(|sent| is_cancelled(sent.waiter))
            .for_each(|sent| sent.repeatable = None);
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
        let sent = self.sent.get(&request).filter(|sent| sent.term == term)?;
        // This error answers a late message of an earlier attempt. The current attempt may be in the log.
        if sent.is_command && error == RequestError::LeaderChanged {
            return None;
        }
        let sent = self.sent.remove(&request)?;
        Some(self.reject(request, sent.waiter, error))
    }

    /// Checks only the oldest attempt, so that the time does not grow with the load.
    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    pub(super) fn check_invariants(&self) {
        assert!(self.cancelled.is_empty(), "a cancellation outlives its flush");
        assert!(self.held.back().is_none_or(|of| of.since.is_some()), "a held proposal would never expire");
        let Some((request, oldest)) = self.sent.first_key_value() else { return };
        let client = oldest.waiter.and_then(|of| of.local_id);
        assert!(client.is_some() || oldest.repeatable.is_none(), "{request} has no client, but may repeat");
        assert!(oldest.term >= self.committed_term, "{request} still waits for a past leader");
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
        // The requests of earlier incarnations are forgotten, so this one may be in the log already.
        if request.incarnation < self.incarnation {
            return false;
        }
        if request.incarnation > self.incarnation {
            *self = Self { incarnation: request.incarnation, ..Self::default() };
        }
        // The same holds below the window. Dropping a new request costs its client a timeout, but appending a
        // copy would apply a write twice.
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

/// Forwarded proposals that wait for the end of a leadership transfer. If the transfer fails, the leader
/// appends them. Otherwise it drops them, and their members repeat them.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    proposals: BTreeMap<MemberId, Vec<Proposal>>,
    /// Counts against the limit `unapplied_bytes`.
    bytes: usize,
}

impl Leader {
    /// Appends deferred and held proposals, unless a leadership transfer is in progress.
    pub(super) fn append_held(&mut self, shared: &mut Shared, out: &mut Vec<ConsensusEffect>) {
        // With new entries, the target of the transfer might never catch up (Raft thesis §3.10).
        if self.transfer.is_some() {
            return;
        }
        for (from, proposals) in core::mem::take(&mut self.deferred).proposals {
            self.append_or_defer(from, proposals, shared, out);
        }
        if shared.proposals.has_undecided(shared.term) {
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

    /// Accepts new proposals of another member, and rejects those for which the log has no room.
    fn append_or_defer(
        &mut self,
        from: MemberId,
        proposals: Vec<Proposal>,
        shared: &mut Shared,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let mut rejected = Vec::new();
        for proposal in proposals {
            let bytes = shared.log.unapplied_bytes() + self.deferred.bytes;
            if shared.is_full() || bytes > shared.settings.limits.unapplied_bytes {
                rejected.push(proposal.request);
            } else if self.transfer.is_some() || self.deferred.bytes > 0 {
                self.deferred.bytes += ENTRY_OVERHEAD_BYTES + proposal.command.len();
                self.deferred.proposals.entry(from).or_default().push(proposal);
            } else {
                shared.append_proposal(proposal);
            }
        }
        if !rejected.is_empty() {
            shared.send(
                from,
                ForwardMessage::Rejected { requests: rejected, error: ForwardError::TooMany },
                out,
            );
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
        let command =
            if let Content::Command(proposal) = &held.content { Some(&proposal.command) } else { None };
        let has_client = held.waiter.is_some_and(|waiter| waiter.local_id.is_some());
        let sent = Sent {
            term: self.term,
            since: held.since.unwrap_or(self.now),
            waiter: held.waiter,
            is_command: command.is_some(),
            repeatable: command.filter(|_| has_client).cloned(),
        };
        self.proposals.sent.insert(held.request(), sent);
        held.content
    }

    /// Forwards held proposals to the leader. Without a leader they wait, see `expire_proposals`.
    pub(super) fn forward_held(&mut self, out: &mut Vec<ConsensusEffect>) {
        let Some(leader) = self.leader.filter(|_| !self.proposals.has_undecided(self.term)) else { return };
        let mut proposals = Vec::new();
        while let Some(held) = self.proposals.held.pop_front() {
            match self.mark_sent(held) {
                Content::Command(proposal) => proposals.push(proposal),
                Content::Change(change) => self.send(leader, ForwardMessage::Change(change), out),
            }
        }
        self.forward(leader, proposals, out);
    }

    /// Sends proposals in as few messages as the limits of an append allow.
    fn forward(&self, leader: MemberId, proposals: Vec<Proposal>, out: &mut Vec<ConsensusEffect>) {
        let limits = self.settings.limits;
        let mut batch: Vec<Proposal> = Vec::new();
        let mut bytes = 0;
        for proposal in proposals {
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

    /// Repeats or gives up proposals sent in earlier terms, because an entry of `term` is committed. They will
    /// never be committed, unless they are part of an installed snapshot.
    pub(super) fn settle_proposals_before(&mut self, term: Term, out: &mut Vec<ConsensusEffect>) {
        if term <= self.proposals.committed_term {
            return;
        }
        self.proposals.committed_term = term;
        // A new term alone would prove nothing: the new leader may have the attempt in its log and commit it,
        // and a repeated command would then be applied twice.
        let is_lost = |(_, sent): &(&RequestId, &Sent)| sent.term < term;
        let lost: Vec<RequestId> =
            self.proposals.sent.iter().filter(is_lost).map(|(request, _)| *request).collect();
        let mut newer = core::mem::take(&mut self.proposals.held);
        for request in lost {
            let Sent { since, waiter, repeatable, .. } =
                self.proposals.sent.remove(&request).expect("listed above");
            if let Some(command) = repeatable {
                let content = Content::Command(Proposal { request, command });
                self.proposals.held.push_back(Held { since: Some(since), waiter, content });
            } else {
                out.push(self.proposals.reject(
                    request,
                    waiter,
                    RequestError::OutcomeUnknown { leader_failed: true },
                ));
            }
        }
        self.proposals.held.append(&mut newer);
    }

    /// Ends proposals without a waiter after [`PENDING_TIMEOUTS_MAX`]. A held one will never be committed. The outcome of a sent
    /// one is unknown, because its message may be lost or late.
    pub(super) fn expire_proposals(&mut self, out: &mut Vec<ConsensusEffect>) {
        let now = self.now;
        let limit = self.settings.election_timeout * PENDING_TIMEOUTS_MAX;
        while self.proposals.oldest_held().is_some_and(|since| now.since(since) >= limit) {
            let held = self.proposals.held.pop_front().expect("it is the oldest");
            out.push(self.proposals.reject(held.request(), held.waiter, RequestError::NoLeader));
        }
        while let Some(oldest) = self.proposals.sent.first_entry() {
            if oldest.get().waiter.is_some() || now.since(oldest.get().since) < limit {
                break;
            }
            let (request, sent) = oldest.remove_entry();
            // The entry may still be committed. An error that means "not done" would let the client repeat a
            // write that takes effect.
            let error = sent.late_error(self.leader.map(|_| self.term));
            out.push(self.proposals.reject(request, sent.waiter, error));
        }
    }
}

impl Consensus {
    /// The client of this request has left. If the request is a proposal, no further attempt begins.
    pub fn cancel(&mut self, local_id: LocalRequestId) {
        self.shared.proposals.cancelled.insert(local_id);
    }

    /// Forwarded proposals that wait for the end of a leadership transfer. For observers.
    #[must_use]
    pub fn deferred_proposals(&self) -> usize {
        self.leader().map_or(0, |leader| leader.deferred.proposals.values().map(Vec::len).sum())
    }

    /// Removes the waiters whose deadline has passed, and returns them with their errors. A request that is in no
    /// log is withdrawn and will never be applied. The outcome of any other is unknown.
    pub fn expire_waiters(
        &mut self,
        mut is_over: impl FnMut(Monotonic) -> bool,
    ) -> Vec<(RequestId, Waiter, RequestError)> {
        let led_term = self.shared.leader.map(|_| self.shared.term);
        let (now, limit) = (self.shared.now, self.shared.settings.election_timeout * PENDING_TIMEOUTS_MAX);
        let Proposals { held, sent, waiters, .. } = &mut self.shared.proposals;
        let mut expired = Vec::new();
        held.retain(|held| {
            let over = held.waiter.filter(|waiter| is_over(waiter.deadline));
            let has_waited = held.since.is_some_and(|since| now.since(since) >= limit);
            let error = if has_waited { RequestError::NoLeader } else { RequestError::TimedOut };
            expired.extend(over.map(|waiter| (held.request(), waiter, error)));
            over.is_none()
        });
        for (request, sent) in sent {
            if let Some(waiter) = sent.waiter.take_if(|waiter| is_over(waiter.deadline)) {
                sent.repeatable = None;
                expired.push((*request, waiter, sent.late_error(led_term)));
            }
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
    fn on_forward(&mut self, from: MemberId, mut proposals: Vec<Proposal>, out: &mut Vec<ConsensusEffect>) {
        if proposals.iter().any(|proposal| proposal.request.member != from) {
            return self.shared.report_invalid(
                from,
                "forwarded proposals in the name of another member",
                out,
            );
        }
        if let Some((leader, shared)) = self.leading() {
            // Rejected requests enter the window, too: a duplicated message must not append a request after
            // its rejection was reported.
            let window = leader.dedup.entry(from).or_default();
            proposals
                .retain(|proposal| window.insert(proposal.request, shared.settings.limits.forward_window));
            leader.append_or_defer(from, proposals, shared, out);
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
