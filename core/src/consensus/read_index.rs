//! Linearizable reads without a log entry (ReadIndex, Raft thesis §6.4).
//!
//! The leader notes its commit index and asks a quorum whether it still leads. After that, any state applied
//! through the index may answer. All reads present at the start of such a *round* share it. A read never
//! joins a round that began before the read arrived.

use super::{Consensus, ConsensusEffect, LeaseMessage, ReadMessage, leader::Leader, quorum, shared::Shared};
use crate::command::RequestError;
use crate::command::limit::Limit;
use crate::types::{LogIndex, MemberId, Monotonic, ReadId};
use alloc::{
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

/// Reads per `ReadIndex` message.
pub(crate) const READS_PER_MESSAGE: usize = 4_096;
/// Election timeouts for which a follower waits for the answer to a read. It may take three round trips: one to
/// the leader, one for the open round, and one for its own.
const ANSWER_TIMEOUTS: u32 = 3;

/// Reads that this member received.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Reads that have not been passed to a leader yet.
    unsent: VecDeque<(Monotonic, ReadId)>,
    /// Reads that this follower has sent to the leader and that wait for its answer.
    sent: BTreeMap<ReadId, Monotonic>,
}

/// Reads at the leader: its own and its followers'.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The number of the newest round in this term.
    pub(super) newest: u64,
    open: Option<Round>,
    /// Reads that arrived after the open round began.
    waiting: Vec<ReadId>,
}

#[derive(Debug)]
struct Round {
    index: LogIndex,
    reads: Vec<ReadId>,
}

impl Reads {
    fn len(&self) -> usize {
        self.unsent.len() + self.sent.len()
    }

    /// The arrival of the oldest unsent read.
    pub(super) fn oldest_unsent(&self) -> Option<Monotonic> {
        self.unsent.front().map(|(since, _)| *since)
    }
}

impl Rounds {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + self.open.as_ref().map_or(0, |round| round.reads.len())
    }

    /// Takes the reads that the leader itself received.
    pub(super) fn take(&mut self, reads: &mut Reads) {
        // The open round has noted its index already, so it may lack a write that finished before these reads
        // arrived.
        self.waiting.extend(reads.unsent.drain(..).map(|(_, read)| read));
    }

    /// Rejects all reads, because this member no longer leads.
    pub(super) fn reject(self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let mut theirs: BTreeMap<MemberId, Vec<ReadId>> = BTreeMap::new();
        for read in self.open.into_iter().flat_map(|round| round.reads).chain(self.waiting) {
            if read.member == shared.member() {
                out.push(ConsensusEffect::RejectRead(read, RequestError::LeaderChanged));
            } else {
                theirs.entry(read.member).or_default().push(read);
            }
        }
        for (to, reads) in theirs {
            shared.send(to, ReadMessage::Rejected { reads }, out);
        }
    }
}

impl Leader {
    /// Begins a round if reads wait and none is open. Before its first commit in its own term a leader does
    /// not know what is committed (Raft §8), so the reads keep waiting. Returns whether heartbeats must leave
    /// for the new round.
    pub(super) fn begin_round(&mut self, shared: &Shared, out: &mut Vec<ConsensusEffect>) -> bool {
        // Until then, the commit index may be behind writes that the previous leader has acknowledged, and a
        // read at that index would miss them.
        let commits_own_term = shared.commit >= self.term_start;
        if self.rounds.waiting.is_empty() || self.rounds.open.is_some() || !commits_own_term {
            return false;
        }
        self.rounds.newest += 1;
        self.rounds.open =
            Some(Round { index: shared.commit, reads: core::mem::take(&mut self.rounds.waiting) });
        // With a single voter, the round is complete at once.
        self.finish_round(shared, out);
        self.rounds.open.is_some()
    }

    /// Answers the reads of the open round once a quorum has confirmed it.
    pub(super) fn finish_round(&mut self, shared: &Shared, out: &mut Vec<ConsensusEffect>) {
        let newest = self.rounds.newest;
        let member = shared.member();
        let heard = |id| if id == member { newest } else { self.peers.get(&id).map_or(0, |peer| peer.round) };
        // A leader that is cut off does not know that it is deposed. Without the answer of a quorum, it would
        // serve reads that miss the writes of its successor (Raft §8).
        if self.rounds.open.is_none() || quorum::reached(shared.configuration(), heard) < newest {
            return;
        }
        let Some(Round { index, reads }) = self.rounds.open.take() else { return };
        assert!(index <= shared.commit, "a round at {index} of a log committed through {}", shared.commit);
        let mut theirs: BTreeMap<MemberId, Vec<ReadId>> = BTreeMap::new();
        for read in reads {
            if read.member == member {
                out.push(ConsensusEffect::ReadReady(read, index));
            } else {
                theirs.entry(read.member).or_default().push(read);
            }
        }
        for (to, reads) in theirs {
            shared.send(to, ReadMessage::Reply { reads, index }, out);
        }
    }
}

impl Shared {
    /// Sends this member's reads to the leader. Without a leader they wait.
    pub(super) fn ask_for_reads(&mut self, out: &mut Vec<ConsensusEffect>) {
        let Some(leader) = self.leader.filter(|_| !self.reads.unsent.is_empty()) else { return };
        let unsent: Vec<_> = self.reads.unsent.drain(..).collect();
        for chunk in unsent.chunks(knob!(READS_PER_MESSAGE, 1)) {
            self.reads.sent.extend(chunk.iter().map(|&(since, read)| (read, since)));
            let reads = chunk.iter().map(|&(_, read)| read).collect();
            self.send(leader, ReadMessage::Request(reads), out);
        }
    }

    /// Checks that the sender makes lease calls only in its own name, and passes the message on to the log
    /// half.
    pub(super) fn on_lease_message(
        &self,
        from: MemberId,
        message: LeaseMessage,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if let LeaseMessage::Request(calls) = &message
            && calls.iter().any(|(id, _)| id.member != from)
        {
            return self.report_invalid(from, "requested leases in the name of another member", out);
        }
        out.push(ConsensusEffect::Lease { from, message });
    }

    fn on_read_reply(
        &mut self,
        from: MemberId,
        reads: Vec<ReadId>,
        index: LogIndex,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if self.leader != Some(from) {
            return;
        }
        for read in reads {
            if self.reads.sent.remove(&read).is_some() {
                out.push(ConsensusEffect::ReadReady(read, index));
            }
        }
    }

    fn on_read_rejected(&mut self, reads: Vec<ReadId>, out: &mut Vec<ConsensusEffect>) {
        for read in reads {
            if self.reads.sent.remove(&read).is_some() {
                out.push(ConsensusEffect::RejectRead(read, RequestError::LeaderChanged));
            }
        }
    }

    /// Rejects the reads that were sent to the previous leader.
    pub(super) fn reject_sent_reads(&mut self, out: &mut Vec<ConsensusEffect>) {
        let sent = core::mem::take(&mut self.reads.sent);
        out.extend(
            sent.into_keys().map(|read| ConsensusEffect::RejectRead(read, RequestError::LeaderChanged)),
        );
    }

    #[cfg(any(debug_assertions, feature = "test-hooks"))]
    pub(super) fn check_invariants_of_reads(&self) {
        let sent = self.reads.sent.values().next().copied();
        for (oldest, timeouts) in [(self.reads.oldest_unsent(), 1), (sent, ANSWER_TIMEOUTS)] {
            let limit = self.settings.election_timeout * timeouts;
            assert!(oldest.is_none_or(|at| self.now < at + limit), "a read outlives its time: {oldest:?}");
        }
        assert!(self.leader.is_some() || self.reads.sent.is_empty(), "a read waits for a lost leader");
    }

    /// Rejects reads that had no leader for an election timeout, or no answer for [`ANSWER_TIMEOUTS`].
    pub(super) fn expire_reads(&mut self, out: &mut Vec<ConsensusEffect>) {
        let now = self.now;
        let limit = self.settings.election_timeout;
        while let Some((_, read)) = self.reads.unsent.pop_front_if(|(since, _)| now.since(*since) >= limit) {
            out.push(ConsensusEffect::RejectRead(read, RequestError::NoLeader));
        }
        while let Some(oldest) = self.reads.sent.first_entry() {
            if now.since(*oldest.get()) < limit * ANSWER_TIMEOUTS {
                break;
            }
            out.push(ConsensusEffect::RejectRead(oldest.remove_entry().0, RequestError::TimedOut));
        }
    }
}

impl Consensus {
    /// The reads that count against the limit `pending_reads`.
    #[cfg(feature = "test-hooks")]
    pub(crate) fn pending_reads(&self) -> usize {
        self.shared.reads.len() + self.leader().map_or(0, |leader| leader.rounds.len())
    }

    pub(super) fn on_read(&mut self, read: ReadId, out: &mut Vec<ConsensusEffect>) {
        let with_us = self.leader().map_or(0, |leader| leader.rounds.len());
        let shared = &mut self.shared;
        if shared.reads.len() + with_us >= shared.settings.limits.pending_reads {
            return out
                .push(ConsensusEffect::RejectRead(read, RequestError::TooManyRequests(Limit::PendingReads)));
        }
        shared.reads.unsent.push_back((shared.now, read));
    }

    pub(super) fn on_read_message(
        &mut self,
        from: MemberId,
        message: ReadMessage,
        out: &mut Vec<ConsensusEffect>,
    ) {
        match message {
            ReadMessage::Request(reads) => self.on_read_request(from, reads, out),
            ReadMessage::Reply { reads, index } => self.shared.on_read_reply(from, reads, index, out),
            ReadMessage::Rejected { reads } => self.shared.on_read_rejected(reads, out),
        }
    }

    fn on_read_request(&mut self, from: MemberId, reads: Vec<ReadId>, out: &mut Vec<ConsensusEffect>) {
        if reads.iter().any(|read| read.member != from) {
            return self.shared.report_invalid(from, "requested reads in the name of another member", out);
        }
        let limit = self.shared.settings.limits.pending_reads;
        match self.leading() {
            Some((leader, _)) if leader.rounds.len() + reads.len() <= limit => {
                leader.rounds.waiting.extend(reads)
            }
            _ => self.shared.send(from, ReadMessage::Rejected { reads }, out),
        }
    }
}
