//! The events that a member emits.

use crate::member::host::{DiskWrite, Half};
use crate::member::world::World;
use quorate_checker::history::OpId;
use quorate_core::cluster::start::{Step, Task};
use quorate_core::command::{ApplyError, Reply};
use quorate_core::consensus::{Configuration, Envelope, Role, Settings};
use quorate_core::machine::View;
use quorate_core::member::{
    LocalRequestId, LogEffect, LogHalf, LogInput, MemberEvent, MemberReply, StateEffect, StoreDone,
    ToStateHalf,
};
use quorate_core::types::{LogId, LogIndex, MemberId, Monotonic, Term};
use quorate_testkit::MemoryStore;

/// Receives each event at once, while the member is in the state that the event describes.
pub(crate) trait Listener {
    /// The process may have been killed when this returns.
    fn on_event(&mut self, world: &mut World, member: usize, event: &Event);
}

#[expect(clippy::disallowed_types, reason = "only passes on the response of a member")]
pub(crate) type Answer = Result<MemberReply, quorate_core::command::RequestError>;

pub(crate) enum Event<'a> {
    /// A process is about to take a step of its start.
    Starting(StartStep<'a>),
    /// A process has started, with this term from its log.
    Started {
        settings: &'a Settings,
        term: Term,
    },
    /// A process without data waits until a fault lets it join by itself.
    Applies,
    Died {
        power_lost: bool,
    },
    /// The disk of the stopped member was replaced by an empty one.
    Wiped,
    /// The log half has handled an input, or has flushed (`None`).
    LogStep {
        now: Monotonic,
        input: Option<&'a LogInput>,
        before: Position,
        effects: &'a [LogEffect],
    },
    /// The same for the state half. `message` is an input from the log half, `stored` one from the store.
    StateStep {
        now: Monotonic,
        is_flush: bool,
        message: Option<&'a ToStateHalf>,
        stored: Option<&'a StoreDone<MemoryStore>>,
        effects: &'a [StateEffect<MemoryStore>],
    },
    /// A half has flushed. No effect of its turn is executed yet.
    Turn {
        half: Half,
        now: Monotonic,
    },
    /// The state machine has executed or rejected a command. Only runs with authentication have this event.
    Applied {
        index: LogIndex,
        refused: Option<&'a ApplyError>,
    },
    /// The host is about to execute this effect.
    LogEffect(&'a LogEffect),
    StateEffect(&'a StateEffect<MemoryStore>),
    /// The state half has executed all its effects.
    StateIdle,
    /// The process has replaced its view. `before` is the earlier one.
    Published {
        before: &'a View<MemoryStore>,
    },
    /// `op` is `None` if nobody waits for the answer.
    Answered {
        local_id: LocalRequestId,
        op: Option<OpId>,
        answer: &'a Answer,
    },
    /// The disk begins a sync for the batch at the front of the queue of the process.
    Syncing,
    Durable(&'a DiskWrite),
    /// The state store has written rows, and this many bytes of them also to its journal.
    Stored {
        bytes: u64,
    },
    /// The state store has deleted rows, or a whole state.
    StateDeleted,
    /// The member is the first to commit a configuration. The hosts list it now, instead of `before`.
    Reconfigured {
        entry: LogIndex,
        before: &'a Configuration,
    },
    /// A message is about to be written to its connection, see [`World::intercepted`].
    Leaving {
        to: usize,
        envelope: &'a Envelope,
    },
}

/// A step between the beginning of a process and its first client.
#[derive(Clone, Copy)]
pub(crate) enum StartStep<'a> {
    Decision(&'a Step),
    /// The process has changed a file, and continues as the text says.
    Files(&'static str),
    Readiness(&'a Task),
}

/// The Raft state of a member between two steps.
#[derive(Clone, Copy)]
pub struct Position {
    pub is_open: bool,
    pub term: Term,
    pub vote: Option<MemberId>,
    pub leader: Option<MemberId>,
    pub leads: bool,
    pub last: LogId,
    pub durable: LogIndex,
    pub commit: LogIndex,
    pub applied: LogIndex,
    pub proposals: u64,
    pub deferred: usize,
    pub reads: usize,
}

impl Position {
    pub fn of(log: &LogHalf) -> Self {
        let status = log.consensus().status();
        Self {
            is_open: log.is_open(),
            term: status.term,
            vote: log.consensus().vote(),
            leader: status.leader,
            leads: status.leader == Some(status.member),
            last: log.consensus().last(),
            durable: status.durable,
            commit: status.committed,
            applied: status.applied,
            proposals: status.proposals_pending,
            deferred: log.consensus().deferred_proposals(),
            reads: log.backlog().iter().find(|count| count.0 == "pending reads").map_or(0, |count| count.1),
        }
    }
}

impl Event<'_> {
    pub const fn acknowledges_put(&self) -> bool {
        matches!(self, Self::Answered { answer: Ok(MemberReply::Applied(Reply::Put(_))), .. })
    }

    /// Whether the member becomes the leader.
    pub const fn is_election(&self) -> bool {
        matches!(self, Self::LogEffect(LogEffect::Event(MemberEvent::RoleChanged { role: Role::Leader, .. })))
    }
}
