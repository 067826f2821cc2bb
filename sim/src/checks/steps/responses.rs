//! A member responds to the messages of its peers within a heartbeat interval, unless it waits for its disk.
//! Retries would hide a missing response from all other checks.

use super::event::LogStep;
use crate::checks::ensure::ensure;
use crate::recording::words;
use quorate_core::consensus::{Envelope, ForwardMessage, LeaseMessage, Message, RaftMessage, ReadMessage};
use quorate_core::member::{LogEffect, LogInput, WalDone, WalWork};
use quorate_core::types::{MemberId, Monotonic, WriteNumber};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Response {
    PreVote,
    Vote,
    Appended,
    AppendRejected,
    Heartbeat,
    ReadRejected,
    LeaseRejected,
    ForwardRejected,
}

#[derive(Debug, Default)]
pub(super) struct Responses {
    /// Since when each peer waits for each kind of response.
    due: BTreeMap<(MemberId, Response), Monotonic>,
    written: WriteNumber,
    durable: WriteNumber,
    /// The last write without the current term.
    before_term: Option<WriteNumber>,
    /// The last write without the current term and vote.
    before_vote: WriteNumber,
}

impl Responses {
    pub fn on_step(&mut self, step: &LogStep) -> Result<(), String> {
        if step.changes_term_or_leader() {
            // These two are decided only at the next flush.
            self.due.retain(|(_, kind), _| !matches!(kind, Response::Appended | Response::LeaseRejected));
        }
        let due = step.accepted().and_then(|got| Some((got.from, Response::due_for(got, step)?)));
        if let Some(due) = due {
            self.due.entry(due).or_insert(step.now);
        }
        if (step.before.term, step.before.vote) != (step.after.term, step.after.vote) {
            self.before_vote = self.written;
        }
        for effect in step.effects {
            match effect {
                LogEffect::Wal(WalWork::Write { number, .. }) => self.written = *number,
                LogEffect::Send(sent) => {
                    let response = Response::of(&sent.message);
                    self.due.retain(|(to, kind), _| *to != sent.to || response != Some(*kind))
                }
                _ => {}
            }
        }
        match step.input {
            Some(LogInput::Wal(WalDone::Durable(number))) => self.durable = *number,
            None if (self.durable == self.written || self.durable > self.before_vote) && !step.has_failed => {
                let writes = self.durable < self.written && step.after.durable < step.after.last.index;
                for ((peer, kind), since) in &self.due {
                    let waited = step.now.since(*since);
                    let may_wait =
                        waited <= step.raft.heartbeat_interval || (writes && *kind == Response::Appended);
                    ensure!(
                        may_wait,
                        "lets n{peer} wait {} for the response \"{}\"",
                        words::duration(waited),
                        words::variant(kind)
                    );
                }
            }
            _ => {}
        }
        self.before_term =
            if step.after.term > step.before.term { Some(self.written) } else { self.before_term };
        let rejection = Message::Raft(RaftMessage::PreVoteReply { granted: false });
        let tells = step.sent().any(|sent| sent.term == step.after.term && sent.message == rejection);
        ensure!(!tells || Some(self.durable) > self.before_term, "tells its term before it is durable");
        Ok(())
    }
}

impl Response {
    fn due_for(envelope: &Envelope, step: &LogStep) -> Option<Self> {
        let is_stale = envelope.term < step.after.term;
        let rejects = is_stale || !step.after.leads;
        Some(match &envelope.message {
            Message::Raft(RaftMessage::PreVote { .. }) => Self::PreVote,
            Message::Raft(RaftMessage::RequestVote { .. }) if envelope.term <= step.after.term => Self::Vote,
            Message::Raft(RaftMessage::Heartbeat { .. }) => Self::Heartbeat,
            Message::Raft(RaftMessage::Append { .. }) if is_stale => Self::Heartbeat,
            Message::Raft(RaftMessage::Append { previous, .. })
                if previous.index > step.before.commit && !step.has(previous.id()) =>
            {
                Self::AppendRejected
            }
            Message::Raft(RaftMessage::Append { entries, .. }) if step.has(entries.last()?.id) => {
                Self::Appended
            }
            Message::Read(ReadMessage::Request(_)) if rejects => Self::ReadRejected,
            Message::Lease(LeaseMessage::Request(_)) if rejects => Self::LeaseRejected,
            Message::Forward(ForwardMessage::Request(_) | ForwardMessage::Change(_)) if is_stale => {
                Self::ForwardRejected
            }
            _ => return None,
        })
    }

    const fn of(message: &Message) -> Option<Self> {
        Some(match message {
            Message::Raft(RaftMessage::PreVoteReply { .. }) => Self::PreVote,
            Message::Raft(RaftMessage::Vote { .. }) => Self::Vote,
            Message::Raft(RaftMessage::Appended { .. }) => Self::Appended,
            Message::Raft(RaftMessage::AppendRejected { .. }) => Self::AppendRejected,
            Message::Raft(RaftMessage::HeartbeatReply { .. }) => Self::Heartbeat,
            Message::Read(ReadMessage::Rejected { .. }) => Self::ReadRejected,
            Message::Lease(LeaseMessage::Rejected(_)) => Self::LeaseRejected,
            Message::Forward(ForwardMessage::Rejected { .. }) => Self::ForwardRejected,
            _ => return None,
        })
    }
}
