//! Leader election (Raft §5.2, §5.4.1) with pre-vote and check-quorum (Raft thesis §9.6, §6.2).
//!
//! ```text
//! follower ──timeout──> pre-candidate ──quorum would vote──> candidate ──quorum voted──> leader
//!     ^ a leader of this term, or a higher term from anyone ──┴───────────────┴─────────────┘
//! ```
//!
//! An election needs two syncs in a row, which may take longer than an election timeout. So no timeout cancels one
//! that is still under way:
//!
//! - A member neither campaigns nor grants a pre-vote while it writes its term or vote, and its timer starts anew when
//!   its vote leaves. So the next term can begin only once a quorum has nothing left to add to this one.
//! - A member that grants a pre-vote waits for the syncs of that campaign before it begins its own. Otherwise, several
//!   members would become candidates before the first request for votes has left, and would outvote the slowest voters.
//! - A candidate that times out asks for pre-votes, but still counts the votes of its term.
//! - Without pre-votes, nobody can ask that. Then the timeout grows with each term that has no leader, and of two
//!   candidates that have split the vote, one lets the other begin the next term.

use super::{
    Consensus, ConsensusEffect, Envelope, RaftMessage, State, leader::Leader, quorum, quorum::VoteResult,
    shared::Shared,
};
use crate::types::{LogId, LogIndex, MemberId, Monotonic, Term};
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::{cmp::Reverse, time::Duration};

/// After the leader's connection closed, a follower starts a pre-vote within the election timeout divided by
/// this. If two followers begin within a round trip, one of them withdraws.
const EARLY_PRE_VOTE_DIVISOR: u32 = 4;
/// With `advance_first_election`, the first timeout is this many heartbeats plus up to a
/// [`FIRST_TIMEOUT_DIVISOR`]th of the election timeout. The short timeout is safe: a live leader sends a
/// heartbeat within one or two intervals after the connection opens, and a pre-vote cannot depose it. After
/// an outage of all members, this timeout determines how long clients wait.
const FIRST_TIMEOUT_HEARTBEATS: u32 = 2;
const FIRST_TIMEOUT_DIVISOR: u32 = 4;
/// How often terms without a leader double the election timeout, if there are no pre-votes.
const DOUBLINGS_MAX: u32 = 3;

/// This member's part in the election of its term. It ends when a leader is known.
#[derive(Debug, Default)]
pub(super) struct Campaign {
    /// The votes for this member, while it may still win.
    votes: Option<BTreeMap<MemberId, bool>>,
    /// Until then, the candidate that has this member's vote may be about to lead.
    awaits_leader_until: Monotonic,
    /// This member has given way to a rival. It does so only once, because the rival may be deaf.
    has_withdrawn: bool,
    /// This member has postponed its campaign for a granted pre-vote. Only once, for the same reason.
    has_postponed: bool,
    /// The terms that this member has entered since it knew a leader. Counted only without pre-votes.
    leaderless_terms: u32,
}

impl Shared {
    /// The addition to the election timer that gives the voters time for their syncs, if there are no pre-votes. The
    /// random part grows as much: two members split the vote if both begin before one has synced its own.
    pub(super) fn backoff(&self) -> Duration {
        let Some(failed) = self.campaign.leaderless_terms.checked_sub(1) else { return Duration::ZERO };
        let grown = self.settings.election_timeout * ((1 << failed.min(DOUBLINGS_MAX)) - 1);
        grown + 2 * self.sync_time()
    }

    /// The time of a sync on any member, judged by this member's last one.
    fn sync_time(&self) -> Duration {
        self.durability.latency().min(self.slow_write_max())
    }

    /// The addition after which the request of a rival with the same timeouts has arrived, if there are no pre-votes.
    pub(super) fn rival_lead(&self) -> Duration {
        if self.settings.pre_vote || !self.campaign.has_withdrawn {
            return Duration::ZERO;
        }
        self.settings.election_timeout / 2 + self.backoff() + self.sync_time()
    }

    /// Of two rivals, the one with the longer log goes first, or else the one with the lower id.
    fn is_better_rival(&self, rival: MemberId, end: LogId) -> bool {
        (end, Reverse(rival)) > (self.log.last(), Reverse(self.member()))
    }

    /// A vote for another member leaves now. The time that its sync took is not that candidate's fault.
    pub(super) fn on_vote_sent(&mut self) {
        if self.leader.is_none() {
            self.campaign.awaits_leader_until = self.now + self.lag_max();
            self.rearm();
        }
    }

    /// Sets the first timeout after a start. Without pre-votes it is a normal one, because an early campaign
    /// would depose a live leader.
    pub(super) fn arm_first(&mut self) {
        self.rearm();
        if self.settings.advance_first_election && self.settings.pre_vote && self.election_at > self.now {
            let early = self.settings.heartbeat_interval * FIRST_TIMEOUT_HEARTBEATS;
            let drawn = self.draw_below(self.settings.election_timeout / FIRST_TIMEOUT_DIVISOR);
            self.election_at = self.election_at.min(self.now + early + drawn + self.campaign_delay());
        }
    }

    fn other_voters(&self) -> Vec<MemberId> {
        let member = self.member();
        let configuration = self.configuration();
        configuration
            .members()
            .into_iter()
            .filter(|id| *id != member && configuration.is_voter(*id))
            .collect()
    }

    /// Whether a log with this end is at least as new as this member's (Raft §5.4.1).
    fn is_up_to_date(&self, end: LogId) -> bool {
        // Terms are compared first. A deposed leader may have the longest log and still lack entries that a
        // later leader has committed.
        end >= self.log.last() && self.has_known_commits(end)
    }

    /// Grants the vote to the first candidate of the term whose log is at least as new as this member's.
    pub(super) fn on_request_vote(&mut self, from: MemberId, end: LogId, out: &mut Vec<ConsensusEffect>) {
        // With a second vote in one term, two candidates could each reach a quorum and both lead (Raft §5.2).
        let free = self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());
        // For each committed entry, every quorum has a voter that stores it. Without this voter's check, a
        // candidate that lacks the entry could win, and overwrite it (Raft §5.4.1).
        let granted = self.is_up_to_date(end) && free;
        if granted {
            if self.vote.is_none() {
                self.vote = Some(from);
                self.record_hard_state();
            }
            self.rearm();
        } else if !self.settings.pre_vote
            && self.campaign.votes.is_some()
            && self.is_better_rival(from, end)
            && !core::mem::replace(&mut self.campaign.has_withdrawn, true)
        {
            self.rearm();
        }
        // If the vote left before its sync, a crash could erase it, and this member could vote for another
        // candidate in the same term (Raft thesis §3.8).
        self.send_after_hard_state(from, RaftMessage::Vote { granted }, out);
    }

    /// Changes no state, not even the term (Raft thesis §9.6). A rejection carries this member's term, for a
    /// candidate that is behind. Returns whether the pre-vote is granted.
    fn answer_pre_vote(
        &mut self,
        from: MemberId,
        asked: Term,
        end: LogId,
        out: &mut Vec<ConsensusEffect>,
    ) -> bool {
        let is_voting = self.durability.awaits_hard_state() || self.now < self.campaign.awaits_leader_until;
        // While the leader is live, a granted pre-vote would help a member with a bad connection to start a
        // new term, which deposes that leader.
        let granted = asked > self.term && self.is_up_to_date(end) && !self.leader_is_live() && !is_voting;
        let term = if granted { asked } else { self.term };
        let message = RaftMessage::PreVoteReply { granted }.into();
        let envelope = Envelope { from: self.member(), to: from, term, message };
        if granted {
            if !core::mem::replace(&mut self.campaign.has_postponed, true) {
                self.election_at = self.election_at.max(self.now + 2 * self.sync_time());
            }
            out.push(ConsensusEffect::Send(envelope));
        } else if let Some(envelope) = self.durability.after_hard_state(envelope) {
            out.push(ConsensusEffect::Send(envelope));
        }
        granted
    }

    pub(super) fn may_lead(&self) -> bool {
        // A member with a failed disk could not store its own vote. A member without a state may not know the
        // current voters, so it could take a minority for a quorum.
        self.membership.may_lead(self.member(), self.commit)
            && !self.durability.has_failed()
            && !self.has_no_state
    }

    /// Whether to ignore a request for votes because this member has a live leader. This keeps a member that
    /// has lost contact with the leader from deposing it. With `transfer`, the leader itself asked for the
    /// campaign.
    pub(super) fn ignores_campaign(&self, term: Term, transfer: bool) -> bool {
        term > self.term && !transfer && self.leader_is_live()
    }
}

impl Consensus {
    pub(super) fn on_wake(&mut self, out: &mut Vec<ConsensusEffect>) {
        let now = self.shared.now;
        if let Some((leader, shared)) = self.leading() {
            if now >= leader.heartbeat_at && !leader.tick(shared, out) {
                self.become_follower(None, out);
            }
        } else if now >= self.shared.election_at {
            self.campaign(out);
        } else if now >= self.ask_again_at() {
            self.ask_again(out);
        }
    }

    /// When a campaign repeats its requests; `NEVER` outside a campaign.
    pub(super) fn ask_again_at(&self) -> Monotonic {
        let campaigns = matches!(self.state, State::PreCandidate(_) | State::Candidate);
        if campaigns { self.shared.ask_again_at } else { Monotonic::NEVER }
    }

    /// Repeats the request, once per heartbeat interval, to voters that have not granted their vote. These
    /// voters may have connected or started since the last request. Without this, the cluster could stay
    /// without a leader for another election timeout.
    fn ask_again(&mut self, out: &mut Vec<ConsensusEffect>) {
        let shared = &mut self.shared;
        shared.ask_again_at = shared.now + shared.settings.heartbeat_interval;
        let member = shared.member();
        let end = shared.log.last();
        let (votes, term, message) = match (&self.state, &shared.campaign.votes) {
            (State::PreCandidate(votes), _) => (votes, shared.campaign_term, RaftMessage::PreVote { end }),
            // The candidate's own vote counts once it is durable. Requests to others leave only then.
            (State::Candidate, Some(votes)) if votes.contains_key(&member) => {
                (votes, shared.term, RaftMessage::RequestVote { end, transfer: false })
            }
            _ => return,
        };
        for to in shared.other_voters().into_iter().filter(|to| votes.get(to) != Some(&true)) {
            shared.send_receipt(to, out);
            out.push(ConsensusEffect::Send(Envelope {
                from: member,
                to,
                term,
                message: message.clone().into(),
            }));
        }
    }

    pub(super) fn on_peer_closed(&mut self, peer: MemberId, out: &mut Vec<ConsensusEffect>) {
        let shared = &mut self.shared;
        if let State::Leader(leader) = &mut self.state
            && let Some(progress) = leader.peers.get_mut(&peer)
        {
            progress.is_closed = true;
        }
        if shared.leader != Some(peer) || peer == shared.member() {
            return;
        }
        shared.forget_leader(out);
        let early = shared.now + shared.draw_below(shared.settings.election_timeout / EARLY_PRE_VOTE_DIVISOR);
        shared.election_at = shared.election_at.min(early + shared.campaign_delay());
    }

    fn campaign(&mut self, out: &mut Vec<ConsensusEffect>) {
        let shared = &mut self.shared;
        shared.rearm();
        let member = shared.member();
        // A joining member learned from others that it is a voter. It must not campaign before its own log
        // says so.
        let is_joining = shared.log.last().index == LogIndex(0);
        // A new term would need another write behind the one that is late.
        if !shared.may_lead() || is_joining || shared.durability.awaits_hard_state() {
            // Prevents another campaign before the next timeout. For a sole voter, `rearm` would allow one at
            // once.
            shared.election_at = shared.now + shared.settings.election_timeout;
            return shared.forget_leader(out);
        }
        shared.campaign_term = shared.term.next();
        if !shared.settings.pre_vote {
            return self.become_candidate(false, out);
        }
        shared.send_receipts(out);
        shared.forget_leader(out);
        self.state = State::PreCandidate(BTreeMap::from([(member, true)]));
        self.ask_again(out);
        self.count_pre_votes(out);
    }

    /// Two members that ask at the same time would grant each other's pre-vote, and then split the vote. So one of them
    /// withdraws.
    pub(super) fn on_pre_vote(
        &mut self,
        from: MemberId,
        asked: Term,
        end: LogId,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let shared = &mut self.shared;
        let yields = shared.answer_pre_vote(from, asked, end, out) && shared.is_better_rival(from, end);
        if yields && matches!(self.state, State::PreCandidate(_)) && !shared.campaign.has_withdrawn {
            shared.campaign.has_withdrawn = true;
            self.become_follower(None, out);
        }
    }

    /// Starts the term of the campaign, with this member's own vote.
    fn become_candidate(&mut self, transfer: bool, out: &mut Vec<ConsensusEffect>) {
        self.begin_term(self.shared.campaign_term, Some(self.shared.member()), out);
        self.state = State::Candidate;
        let shared = &mut self.shared;
        shared.campaign.votes = Some(BTreeMap::new());
        shared.rearm();
        if shared.election_at == shared.now {
            // Keeps a sole voter's timer from firing repeatedly until its vote is durable.
            shared.election_at = shared.now + shared.settings.election_timeout;
        }
        shared.ask_again_at = shared.now + shared.settings.heartbeat_interval;
        let end = shared.log.last();
        shared.send_receipts(out);
        // A vote request contains this member's own vote, so it waits for the disk.
        for to in shared.other_voters() {
            let envelope = shared.envelope(to, RaftMessage::RequestVote { end, transfer });
            let held = shared.durability.after_hard_state(envelope);
            assert!(held.is_none(), "a new vote cannot be durable yet");
        }
    }

    fn count_pre_votes(&mut self, out: &mut Vec<ConsensusEffect>) {
        let State::PreCandidate(votes) = &self.state else { return };
        match quorum::vote_result(self.shared.configuration(), votes) {
            VoteResult::Open => {}
            VoteResult::Won if self.shared.has_known_commits(self.last()) => {
                self.become_candidate(false, out)
            }
            VoteResult::Won | VoteResult::Lost => self.become_follower(None, out),
        }
    }

    fn become_leader(&mut self) {
        // A late copy of a vote must not make this member lead the same term again.
        self.shared.campaign = Campaign::default();
        self.shared.leader = Some(self.shared.member());
        self.state = State::Leader(Box::new(Leader::new(&mut self.shared)));
    }

    /// Counts this member's own vote, which is now durable.
    pub(super) fn on_own_vote_durable(&mut self, out: &mut Vec<ConsensusEffect>) {
        // If the vote counted earlier, a sole voter could lead a term, forget it in a crash, and lead it
        // again with different entries.
        self.on_vote(self.shared.member(), true, out);
        if matches!(self.state, State::Candidate) {
            // The requests leave only now.
            self.shared.rearm();
        }
    }

    pub(super) fn on_vote(&mut self, from: MemberId, granted: bool, out: &mut Vec<ConsensusEffect>) {
        let Some(votes) = &mut self.shared.campaign.votes else { return };
        votes.insert(from, granted);
        match quorum::vote_result(self.shared.membership.current(), votes) {
            VoteResult::Won if self.shared.has_known_commits(self.last()) => self.become_leader(),
            VoteResult::Lost if matches!(self.state, State::Candidate) => self.become_follower(None, out),
            VoteResult::Won | VoteResult::Open | VoteResult::Lost => {}
        }
    }

    pub(super) fn on_pre_vote_reply(
        &mut self,
        from: MemberId,
        term: Term,
        granted: bool,
        out: &mut Vec<ConsensusEffect>,
    ) {
        if !granted && term > self.shared.term {
            return self.begin_term(term, None, out);
        }
        let asked = self.shared.campaign_term;
        // A late pre-vote for another term does not show that its sender would vote in this campaign.
        if let State::PreCandidate(votes) = &mut self.state
            && (!granted || term == asked)
        {
            votes.insert(from, granted);
            self.count_pre_votes(out);
        }
    }

    /// Accepts the leader of this term. Returns false, and reports the sender, if there is already another
    /// one.
    pub(super) fn follow(&mut self, leader: MemberId, out: &mut Vec<ConsensusEffect>) -> bool {
        if self.shared.leader.is_some_and(|known| known != leader) {
            self.shared.report_invalid(
                leader,
                "claims to be leader in a term that already has a leader",
                out,
            );
            return false;
        }
        if self.shared.leader.is_none() || !matches!(self.state, State::Follower) {
            self.become_follower(Some(leader), out);
        }
        self.shared.leader_heard = self.shared.now;
        self.shared.campaign = Campaign::default();
        self.shared.rearm();
        true
    }

    pub(super) fn on_timeout_now(&mut self, from: MemberId, out: &mut Vec<ConsensusEffect>) {
        if self.follow(from, out) && self.shared.may_lead() {
            self.shared.campaign_term = self.shared.term.next();
            self.become_candidate(true, out);
        }
    }

    /// Enters a later term. Proposals that were sent to the previous leader stay pending until this member
    /// knows which of them are in the next leader's log.
    pub(super) fn begin_term(&mut self, term: Term, vote: Option<MemberId>, out: &mut Vec<ConsensusEffect>) {
        assert!(term > self.shared.term, "term {term} after {}", self.shared.term);
        self.become_follower(None, out);
        self.shared.term = term;
        self.shared.vote = vote;
        let counts = u32::from(!self.shared.settings.pre_vote);
        let leaderless_terms = self.shared.campaign.leaderless_terms.saturating_add(counts);
        self.shared.campaign = Campaign { leaderless_terms, ..Campaign::default() };
        // A member that forgot its term in a restart would accept entries from a leader that it has helped to
        // depose (Raft thesis §3.8).
        self.shared.record_hard_state();
    }

    pub(super) fn become_follower(&mut self, leader: Option<MemberId>, out: &mut Vec<ConsensusEffect>) {
        let left = core::mem::replace(&mut self.state, State::Follower);
        let shared = &mut self.shared;
        if shared.leader.is_some() {
            shared.forget_leader(out);
        }
        shared.leader = leader;
        if let State::Leader(mut left) = left {
            left.reject_changes(shared, out);
            // No quorum has confirmed these reads, and the next leader may already have committed newer
            // writes.
            left.rounds.reject(shared, out);
            shared.rearm();
        }
    }
}
