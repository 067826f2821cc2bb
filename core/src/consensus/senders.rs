//! Which messages are accepted: checks of sender, receiver and numbers.

use super::{
    Consensus, ConsensusEffect, Envelope, ForwardError, ForwardMessage, LeaseMessage, Message, RaftMessage,
    ReadMessage,
};
use super::{Reconfiguration, SnapshotMessage, shared::Shared};
use crate::types::{MemberId, Term};
use alloc::vec::Vec;

/// How far a message's term or log index may be ahead of this member's own. Members adopt higher terms and
/// make them durable, so a single flipped bit could exhaust the terms of the whole cluster and prevent all
/// further elections. Correct members never differ by this much: it takes a thousand elections per second for
/// a hundred thousand years, or a million entries per second for a hundred. A single message can use up at
/// most one 4,096th of all numbers.
pub(crate) const AHEAD_MAX: u64 = 1 << 52;

impl Consensus {
    /// Whether to handle a message. Reports one that no correct member sends.
    pub(super) fn accepts(&mut self, envelope: &Envelope, out: &mut Vec<ConsensusEffect>) -> bool {
        let Envelope { from, to, term, ref message } = *envelope;
        let is_plausible =
            to == self.shared.member() && from != to && self.check_numbers(term, message).is_ok();
        if is_plausible && !self.check_history(envelope, out) {
            return false;
        }
        // A member that has lost its state may know no other member, or only the founders.
        let lacks_members = self.shared.has_no_state || self.configuration().voters.is_empty();
        // A deposed leader may have led a member whose addition it has since truncated, and get its requests.
        let may_be_unknown = message.may_come_from_unknown() || lacks_members || term < self.shared.term;
        if self.has_left(from, message) || (may_be_unknown && !self.knows(from) && !self.is_behind(message)) {
            return false;
        }
        let checked = self.check_sender(from, to, message).and_then(|()| self.check_numbers(term, message));
        if let Err(reason) = checked {
            self.shared.report_invalid(from, reason, out);
        }
        checked.is_ok()
    }

    /// Whether to ignore the message because its sender was removed. A removed member that still leads is
    /// heard: it transfers its leadership.
    fn has_left(&self, from: MemberId, message: &Message) -> bool {
        let leads = matches!(
            message,
            Message::Raft(
                RaftMessage::Append { .. } | RaftMessage::Heartbeat { .. } | RaftMessage::TimeoutNow
            )
        );
        // A removed member gets no heartbeats, so it campaigns. Its rising terms could depose one leader
        // after another (Raft thesis §4.2.3).
        !leads && self.shared.history.removed.contains(&from)
    }

    /// Whether the sender is or was a member, or is the current leader. The leader's log may be newer than
    /// this member's. A truncation can remove a member while its answers are still on their way.
    fn knows(&self, member: MemberId) -> bool {
        let Shared { membership, history, leader, .. } = &self.shared;
        membership.knows(member) || history.removed.contains(&member) || *leader == Some(member)
    }

    /// Checks that the message is for this member and that its sender may send it.
    fn check_sender(&self, from: MemberId, to: MemberId, message: &Message) -> Result<(), &'static str> {
        let member = self.shared.member();
        if to != member {
            return Err("the message is addressed to another member");
        }
        if from == member {
            return Err("the message has this member as its sender");
        }
        if self.is_behind(message) || self.knows(from) {
            Ok(())
        } else {
            Err("the sender is not a member of the cluster")
        }
    }

    /// Whether this member's log may be too old to contain the sender's configuration.
    fn is_behind(&self, message: &Message) -> bool {
        match message {
            // This member learns of a new member only through the log. If it rejected an unknown leader, it
            // could never catch up (Raft thesis §4.1).
            Message::Raft(RaftMessage::Append { .. } | RaftMessage::Heartbeat { .. }) => true,
            Message::Snapshot(
                SnapshotMessage::Offer(_) | SnapshotMessage::Chunk { .. } | SnapshotMessage::Gone { .. },
            ) => true,
            // A member that has lost its state does not know the members.
            _ if self.shared.has_no_state && message.proves_a_state() => true,
            Message::Raft(RaftMessage::PreVote { end } | RaftMessage::RequestVote { end, .. }) => {
                *end > self.last()
            }
            _ => false,
        }
    }

    /// Checks that a real cluster can have reached the message's term and log index.
    fn check_numbers(&self, term: Term, message: &Message) -> Result<(), &'static str> {
        if term.0.saturating_sub(self.shared.term.0) > AHEAD_MAX {
            return Err("the term is impossibly high");
        }
        if message.highest_index().0.saturating_sub(self.last().index.0) > AHEAD_MAX {
            return Err("the log index is impossibly high");
        }
        Ok(())
    }

    /// Answers a message of an earlier term. A leader or candidate learns the new term; a member that made a
    /// request must repeat it.
    pub(super) fn on_stale(&mut self, from: MemberId, message: Message, out: &mut Vec<ConsensusEffect>) {
        let reply: Message = match message {
            // Only the term of this reply matters. A member whose term is ahead ignores the leader, so
            // without a reply it might never receive entries again.
            Message::Raft(RaftMessage::Append { .. } | RaftMessage::Heartbeat { .. }) => {
                RaftMessage::HeartbeatReply { round: 0 }.into()
            }
            Message::Raft(RaftMessage::RequestVote { .. }) => RaftMessage::Vote { granted: false }.into(),
            Message::Forward(ForwardMessage::Request(proposals)) => {
                let requests = proposals.into_iter().map(|proposal| proposal.request).collect();
                ForwardMessage::Rejected { requests, error: ForwardError::NotLeader }.into()
            }
            Message::Forward(ForwardMessage::Change(Reconfiguration { request, .. })) => {
                ForwardMessage::Rejected { requests: alloc::vec![request], error: ForwardError::NotLeader }
                    .into()
            }
            Message::Read(ReadMessage::Request(reads)) => ReadMessage::Rejected { reads }.into(),
            Message::Lease(LeaseMessage::Request(calls)) => {
                LeaseMessage::Rejected(calls.into_iter().map(|(id, _)| id).collect()).into()
            }
            _ => return,
        };
        self.shared.send_after_hard_state(from, reply, out);
    }
}
