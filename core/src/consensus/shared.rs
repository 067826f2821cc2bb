//! The data that a member has in every role: its term, its log, its disk, and the requests that wait for
//! them.

use super::{
    ConsensusEffect, Envelope, LeaderCounts, Message, Role, Room, Settings, cluster_clock::ClusterClock,
    durability::Durability, election::Campaign, log_check::LogCheck, log_tail::Log, membership::Membership,
    proposal::Proposals, read_index::Reads, witness::Witness,
};
use crate::types::entry::{Configuration, MemberHistory};
use crate::types::{LogId, LogIndex, MemberId, Monotonic, Term, WallMs};
use crate::wal::Record;
use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;
use rand_chacha::ChaCha8Rng;
use rand_core::RngCore;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) settings: Settings,
    pub(super) rng: ChaCha8Rng,
    pub(super) now: Monotonic,
    pub(super) wall: WallMs,
    pub(super) cluster_clock: ClusterClock,
    pub(super) term: Term,
    pub(super) vote: Option<MemberId>,
    /// The leader of this term, if known. May be this member.
    pub(super) leader: Option<MemberId>,
    /// The time of the leader's last message. This member ignores campaigns until an election timeout has
    /// passed since then.
    pub(super) leader_heard: Monotonic,
    /// When this member starts a campaign, unless it leads.
    pub(super) election_at: Monotonic,
    /// When a campaign repeats its requests to voters that have not granted their vote.
    pub(super) ask_again_at: Monotonic,
    /// The term that the last campaign has asked for.
    pub(super) campaign_term: Term,
    pub(super) campaign: Campaign,
    pub(super) witness: Witness,
    pub(super) log: Log,
    pub(super) membership: Membership,
    /// The members that have started and those that were removed, according to the applied log.
    pub(super) history: MemberHistory,
    pub(super) durability: Durability,
    /// Invariant: `applied <= delivered <= commit <= log.last()`.
    pub(super) commit: LogIndex,
    /// The last entry delivered to the machine.
    pub(super) delivered: LogIndex,
    pub(super) applied: LogIndex,
    pub(super) state_synced: LogIndex,
    /// Approximate size of the state store in bytes.
    pub(super) state_bytes: u64,
    /// See [`super::Consensus::shorten_log`].
    pub(super) short_log_bytes: Option<u64>,
    /// All members that the leader hears from have the log through this index.
    pub(super) replicated: LogIndex,
    pub(super) released: LogIndex,
    /// The newest commit index recorded in the WAL.
    pub(super) commit_recorded: LogIndex,
    /// The acknowledgement due at the next flush.
    pub(super) acknowledgement: Option<Acknowledgement>,
    pub(super) proposals: Proposals,
    pub(super) reads: Reads,
    pub(super) preference: Preference,
    pub(super) health: Health,
    pub(super) announced: Announced,
    pub(super) leader_changes: u64,
    pub(super) led: LeaderCounts,
    /// The state, and with it the list of members, is lost. Votes cannot be counted until this member has
    /// received another state.
    pub(super) has_no_state: bool,
    pub(super) log_check: LogCheck,
    pub(super) purge: Option<super::purge::Purge>,
}

/// The content of the last `RoleChanged`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Announced {
    pub(super) term: Term,
    pub(super) role: Role,
    pub(super) leader: Option<MemberId>,
}

/// An entry and the time at which it was noted, to measure how long progress takes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Milestone {
    pub(super) index: LogIndex,
    pub(super) at: Monotonic,
}

/// The newest acknowledgement due, gathered over one flush.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acknowledgement {
    pub(super) to: MemberId,
    pub(super) matched: LogIndex,
    pub(super) round: u64,
}

/// The data about priorities that outlives a term.
#[derive(Debug, Default)]
pub(super) struct Preference {
    pub(super) report_at: Monotonic,
    pub(super) declines_until: Monotonic,
    /// The last attempt to yield.
    pub(super) yielded_at: Monotonic,
    pub(super) doublings: u32,
    /// The last answer of each follower to a ping. Each report drops the old ones.
    pub(super) pongs: BTreeMap<MemberId, Monotonic>,
}

/// The signs of this member's own trouble, see [`super::trouble`].
#[derive(Debug, Default)]
pub(super) struct Health {
    pub(super) room: Room,
    /// A delivered entry and its time. It advances once this entry is applied.
    pub(super) apply_goal: Milestone,
    pub(super) cannot_commit_until: Monotonic,
}

impl Shared {
    pub(super) fn member(&self) -> MemberId {
        self.settings.member
    }

    pub(super) fn configuration(&self) -> &Configuration {
        self.membership.current()
    }

    /// Starts the clock of a new leader.
    pub(super) fn begin_cluster_time(&mut self) {
        self.cluster_clock.begin(self.now, self.wall);
    }

    /// For leaders only.
    pub(super) fn cluster_time(&self) -> WallMs {
        self.cluster_clock.at(self.now)
    }

    // Messages.

    pub(super) fn envelope(&self, to: MemberId, message: impl Into<Message>) -> Envelope {
        Envelope { from: self.settings.member, to, term: self.term, message: message.into() }
    }

    pub(super) fn send(&self, to: MemberId, message: impl Into<Message>, out: &mut Vec<ConsensusEffect>) {
        out.push(ConsensusEffect::Send(self.envelope(to, message)));
    }

    /// Sends a message once its term is durable.
    pub(super) fn send_after_hard_state(
        &mut self,
        to: MemberId,
        message: impl Into<Message>,
        out: &mut Vec<ConsensusEffect>,
    ) {
        let envelope = self.envelope(to, message);
        if let Some(envelope) = self.durability.after_hard_state(envelope) {
            out.push(ConsensusEffect::Send(envelope));
        }
    }

    pub(super) fn report_invalid(
        &self,
        peer: MemberId,
        reason: &'static str,
        out: &mut Vec<ConsensusEffect>,
    ) {
        out.push(ConsensusEffect::InvalidMessage { peer, reason });
    }

    // Elections.

    /// Whether a known leader of this term was heard recently, so that a campaign would only disturb. Always
    /// true on the leader itself.
    pub(super) fn leader_is_live(&self) -> bool {
        match self.leader {
            Some(leader) if leader == self.member() => true,
            Some(_) => self.now.since(self.leader_heard) < self.settings.election_timeout,
            None => false,
        }
    }

    pub(super) fn record_hard_state(&mut self) {
        self.durability.record(&Record::HardState { term: self.term, vote: self.vote });
    }

    /// Sets a new random election timeout in [T, 1.5 T) (Raft §5.2), or a later one with a backoff. A sole voter
    /// campaigns at once.
    pub(super) fn rearm(&mut self) {
        let timeout = self.settings.election_timeout;
        let configuration = self.membership.current();
        let alone = configuration.outgoing.is_empty()
            && configuration.voters.len() == 1
            && configuration.is_voter(self.settings.member);
        let backoff = self.backoff();
        let earliest = self.now + timeout + self.campaign_delay() + backoff + self.rival_lead();
        // With equal timeouts, the followers would campaign together and split the vote again and again.
        self.election_at = if alone { self.now } else { earliest + self.draw_below(timeout / 2 + backoff) };
    }

    pub(super) fn draw_below(&mut self, limit: Duration) -> Duration {
        let nanos = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX).max(1);
        Duration::from_nanos(self.rng.next_u64() % nanos)
    }

    /// Rejects the reads that were sent to the previous leader. Proposals that were sent to it stay pending,
    /// because they may still be committed.
    pub(super) fn forget_leader(&mut self, out: &mut Vec<ConsensusEffect>) {
        self.leader = None;
        // The acknowledgement gets its term only when it is sent. In a later term, it would claim a match
        // with a log that this member has not compared.
        self.acknowledgement = None;
        self.reject_sent_reads(out);
    }

    pub(super) fn announce(&mut self, role: Role, out: &mut Vec<ConsensusEffect>) {
        let present = Announced { term: self.term, role, leader: self.leader };
        if present == self.announced {
            return;
        }
        if self.leader.is_some() && self.leader != self.announced.leader {
            self.leader_changes += 1;
        }
        self.announced = present;
        out.push(ConsensusEffect::RoleChanged { term: self.term, role, leader: self.leader });
    }

    pub(super) fn check_invariants(&self) {
        let LogId { term: last_term, index: last } = self.log.last();
        assert!(
            self.applied <= self.delivered,
            "applied {} beyond delivered {}",
            self.applied,
            self.delivered
        );
        assert!(self.delivered <= self.commit, "delivered {} beyond commit {}", self.delivered, self.commit);
        assert!(self.commit <= last, "commit {} beyond the log's end {last}", self.commit);
        assert!(
            self.durability.durable() <= last,
            "durable {} beyond the log's end {last}",
            self.durability.durable()
        );
        assert!(last_term <= self.term, "an entry of term {last_term} in term {}", self.term);
        let needed = self.state_synced < self.released;
        assert!(!needed, "released {} but the state is synced to {}", self.released, self.state_synced);
        let unapplied = self.log.unapplied_bytes();
        let delivered = self.log.delivered_bytes();
        assert!(
            delivered <= unapplied,
            "{delivered} bytes at the machine, of {unapplied} that are not applied"
        );
        assert_eq!(
            delivered == 0,
            self.applied == self.delivered,
            "{delivered} bytes from {} to {}",
            self.applied,
            self.delivered
        );
        assert_eq!(unapplied == 0, self.applied == last, "{unapplied} bytes from {} to {last}", self.applied);
        assert_eq!(
            self.durability.planner().end(),
            self.log.last(),
            "the log in memory and the WAL have different ends"
        );
    }
}
