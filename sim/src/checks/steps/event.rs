//! One step of a half, as the checks receive it.

use crate::member::event::Position;
use crate::recording::words;
use quorate_core::consensus::{Configuration, Envelope, Message, RaftMessage, Settings};
use quorate_core::member::{
    LogEffect, LogHalf, LogInput, MemberEvent, MemberSettings, StateEffect, StateHalf, StoreDone, ToStateHalf,
};
use quorate_core::types::{LogId, MemberId, Monotonic};
use quorate_testkit::MemoryStore;
use std::collections::BTreeSet;
use std::fmt;

pub(super) struct LogStep<'a> {
    pub now: Monotonic,
    /// `None` for a flush.
    pub input: Option<&'a LogInput>,
    pub effects: &'a [LogEffect],
    pub before: Position,
    pub after: Position,
    /// The half after the step.
    pub log: &'a LogHalf,
    pub raft: &'a Settings,
    pub settings: &'a MemberSettings,
    /// The removed members, as far as the log half knows them.
    pub removed: &'a BTreeSet<MemberId>,
    /// The disk has failed.
    pub has_failed: bool,
    /// A peer has dismissed the process as a clone.
    pub was_called_clone: bool,
}

pub(super) struct StateStep<'a> {
    pub now: Monotonic,
    pub is_flush: bool,
    /// The input, if it is from the log half.
    pub message: Option<&'a ToStateHalf>,
    pub stored: Option<&'a StoreDone<MemoryStore>>,
    pub effects: &'a [StateEffect<MemoryStore>],
    /// The half after the step.
    pub state: &'a StateHalf<MemoryStore>,
    pub raft: &'a Settings,
    pub settings: &'a MemberSettings,
}

impl LogStep<'_> {
    /// The message of this step, which the member may have ignored.
    pub fn received(&self) -> Option<&Envelope> {
        let LogInput::Peer(envelope) = self.input? else { return None };
        self.before.is_open.then_some(envelope)
    }

    /// The message of this step, if the member has no right to ignore its sender.
    pub fn accepted(&self) -> Option<&Envelope> {
        let ignores_peers = self.was_called_clone && self.log.may_be_clone(self.now);
        let envelope = self.received().filter(|_| !ignores_peers)?;
        let is_accepted = match &envelope.message {
            Message::Raft(RaftMessage::Append { entries, .. }) => {
                entries.is_empty() || !self.log.stays_behind()
            }
            Message::Raft(RaftMessage::Heartbeat { .. }) => true,
            _ if self.removed.contains(&envelope.from) => false,
            Message::Raft(RaftMessage::PreVote { end } | RaftMessage::RequestVote { end, .. })
                if *end > self.before.last =>
            {
                true
            }
            _ => self.configuration().contains(envelope.from),
        };
        // The check of the health judges this event.
        let is_invalid =
            |effect: &LogEffect| matches!(effect, LogEffect::Event(MemberEvent::InvalidMessage { .. }));
        (is_accepted && !self.effects.iter().any(is_invalid)).then_some(envelope)
    }

    /// The sender and content of an accepted message of the member's term.
    pub fn current(&self) -> Option<(MemberId, &Message)> {
        let envelope = self.accepted()?;
        (envelope.term == self.after.term).then_some((envelope.from, &envelope.message))
    }

    pub fn sent(&self) -> impl Iterator<Item = &Envelope> {
        self.effects
            .iter()
            .filter_map(|effect| if let LogEffect::Send(sent) = effect { Some(sent) } else { None })
    }

    pub fn wakes(&self) -> bool {
        self.before.is_open && matches!(self.input, Some(LogInput::Wake))
    }

    pub fn installs(&self) -> bool {
        self.effects.iter().any(|effect| matches!(effect, LogEffect::State(ToStateHalf::Install { .. })))
    }

    pub fn configuration(&self) -> &Configuration {
        self.log.consensus().configuration()
    }

    /// Whether the log has this entry after the step.
    pub fn has(&self, entry: LogId) -> bool {
        self.log.consensus().term_at(entry.index) == Some(entry.term)
    }

    pub fn changes_term_or_leader(&self) -> bool {
        (self.before.term, self.before.leader) != (self.after.term, self.after.leader)
    }
}

impl fmt::Display for LogStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { term, last, durable, commit, .. } = self.before;
        let last = words::position(last);
        write!(f, "Before this step: term {term}, log up to {last}, synced {durable}, committed {commit}.")?;
        self.input.map_or(Ok(()), |input| write!(f, "\nThe input of this step: {input}"))
    }
}
