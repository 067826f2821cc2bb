//! The recording of a run: its events with their subjects and causes, and the state of each member over time.
//!
//! A run is recorded only on request. Recording reads the world and never changes it, so a recorded run has
//! the same trace hash. In all texts, members have the names that the actors use: `n1`, `n2` and so on.

pub mod contents;
pub mod members;
mod messages;
pub mod operations;
pub mod subjects;
pub mod trace;
pub mod v2_words;
pub mod words;

use crate::engine::clock::Nanos;
use crate::engine::subject::Subject;
use crate::engine::text::Text;
use contents::Contents;
pub(crate) use members::Sample;
use members::Tracker;
use quorate_checker::history::{OpId, Request};
use quorate_core::consensus::Envelope;
use quorate_core::kv::auth::UserId;
use quorate_core::types::Revision;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::{Discriminant, discriminant},
};

/// Of a run with more notes, the older half is dropped. A usual run has about 50,000.
const NOTES_MAX: usize = 1_000_000;

/// The recording of one world.
#[derive(Debug, Default)]
pub struct Recording {
    pub notes: Vec<Note>,
    /// The state of a member after each change.
    pub samples: Vec<Sample>,
    /// The newest time that the world has reached.
    pub now: Nanos,
    /// The inputs of the turn in progress. They explain an assertion that ends the run.
    pub turn: Option<Text>,
    /// For each recent applied index, the first member that published it, and the contents of its state.
    pub contents: BTreeMap<u64, (usize, Contents)>,
    /// Every user that ever existed.
    pub users: BTreeMap<UserId, Text>,
    /// The request of each operation.
    pub calls: BTreeMap<OpId, Text>,
    /// The open txns and deletes. Only their responses show which keys they have written.
    conditional: BTreeMap<OpId, Request>,
    /// The keys that each txn, delete or rejected operation has written, according to its response.
    pub written: BTreeMap<OpId, Vec<Subject>>,
    /// The number of responses that each watch has delivered.
    deliveries: BTreeMap<OpId, usize>,
    /// Each message, and the place of its note.
    sent: Vec<(Envelope, usize)>,
    /// The index and the term of every entry that any member has had.
    pub entries: BTreeSet<(u64, u64)>,
    pub trackers: Vec<Tracker>,
}

/// An event. Reports show its words, but read only its kind, subjects and causes.
#[derive(Clone, Debug, derive_more::Display)]
#[display("{:>10}  {}", words::seconds(self.at), self.words())]
pub struct Note {
    pub at: Nanos,
    pub lane: Lane,
    pub kind: Kind,
    pub text: Text,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
pub enum Lane {
    #[display("cluster")]
    Cluster,
    #[display("n{:x}", _0 + 1)]
    Member(usize),
    #[display("client {_0}")]
    Client(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A fault, and its planned end if it lasts.
    Fault { until: Option<Nanos> },
    /// A process starts or dies.
    Restart,
    /// Any other rare event, such as a snapshot or a phase of the run.
    Milestone,
    /// A member begins to lead, or stops.
    Leadership,
    /// Any other change of a role.
    Role,
    /// An observation that no correct member causes without a fault, such as a state that differs.
    Anomaly,
    /// A leader appends a new entry.
    Proposal,
    /// The first commit of entries.
    Commit,
    /// A member copies, syncs or drops entries, or learns of their commit.
    Replication,
    /// A member applies entries.
    Apply,
    /// Work of the state store.
    Store,
    /// `arrival` is `None` if the message is lost or still on its way.
    Message { to: usize, arrival: Option<Nanos>, topic: Topic },
    /// A member receives a message late, or for the second time.
    LateMessage(Topic),
    /// A client sends an operation to a member.
    Call { op: OpId, member: usize },
    /// A step of a member for a request.
    Service,
    /// An operation ends for its client.
    Return { op: OpId, is_ok: bool },
    /// A response of a watch reaches its client.
    Delivery { op: OpId, through: Revision },
}

/// The topic of a message between members.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Topic {
    Election,
    Append,
    Acknowledgement,
    Heartbeat,
    /// Forwarded reads, writes and lease calls.
    Request,
    Digest,
    Snapshot,
}

impl Recording {
    pub fn add(&mut self, at: Nanos, lane: Lane, kind: Kind, text: impl Into<Text>) {
        if self.notes.len() == NOTES_MAX {
            self.notes.drain(..NOTES_MAX / 2);
            self.sent.clear();
        }
        self.notes.push(Note { at, lane, kind, text: text.into() });
    }

    /// Adds a line to the lane of the first member among its subjects.
    pub fn add_line(&mut self, at: Nanos, text: Text) {
        let lane = text.subjects.iter().find_map(Subject::member).map_or(Lane::Cluster, Lane::Member);
        let is_service = text.subjects.iter().any(|subject| subject.operation().is_some());
        self.add(at, lane, if is_service { Kind::Service } else { Kind::Milestone }, text);
    }

    /// Continues with the world that began at a loss of the quorum, and drops the later events of this one.
    pub fn continue_with(&mut self, mut second: Self) {
        let loss = second.notes.first().map_or(second.now, |note| note.at);
        self.notes.retain(|note| note.at < loss);
        self.samples.retain(|sample| sample.at < loss);
        let stopped = self.samples_at(loss).into_iter().map(|sample| sample.stopped(loss));
        self.samples.extend(stopped.collect::<Vec<_>>());
        second.notes.splice(..0, self.notes.drain(..));
        second.samples.splice(..0, self.samples.drain(..));
        *self = second;
    }

    /// The state of each member at a time.
    pub fn samples_at(&self, at: Nanos) -> Vec<&Sample> {
        let earlier = self.samples.iter().take_while(|sample| sample.at <= at);
        earlier.map(|sample| (sample.member, sample)).collect::<BTreeMap<_, _>>().into_values().collect()
    }
}

impl Kind {
    /// Equal for events that differ only in their details.
    pub fn sort(self) -> (Discriminant<Self>, Option<Topic>) {
        match self {
            Self::Message { topic, .. } | Self::LateMessage(topic) => (discriminant(&self), Some(topic)),
            _ => (discriminant(&self), None),
        }
    }
}

impl Lane {
    /// The id of an operation begins with the number of its client.
    const fn of(op: OpId) -> Self {
        Self::Client(op / 1_000_000)
    }
}

impl Note {
    pub fn words(&self) -> String {
        let is_lost = matches!(self.kind, Kind::Message { arrival: None, .. });
        format!("{}{}", self.text, if is_lost { " (not received)" } else { "" })
    }
}
