//! The recording of a run: its events in words, and the state of each member over time.
//!
//! A run is recorded only on request. Recording reads the world and never changes it, so a recorded run has
//! the same trace hash. In all texts, members have the names that the actors use: `n1`, `n2` and so on.

mod contents;
mod faults;
mod members;
mod messages;
pub mod subject;
pub mod text;
pub mod words;

use crate::engine::clock::Nanos;
use contents::Contents;
use members::Tracker;
pub(crate) use members::{Observer, Sample};
use quorate_checker::history::OpId;
use quorate_core::kv::auth::UserId;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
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
    pub turn: Option<String>,
    /// The time at which the quorum was lost, if the recording continues after it.
    pub loss: Option<Nanos>,
    /// For each applied index, the first member that published it, and the contents of its state.
    pub contents: BTreeMap<u64, (usize, Contents)>,
    /// Every user that ever existed.
    users: BTreeMap<UserId, String>,
    /// The index and the term of every entry that any member has had.
    entries: BTreeSet<(u64, u64)>,
    trackers: Vec<Tracker>,
}

/// An event in words.
#[derive(Clone, Debug)]
pub struct Note {
    pub at: Nanos,
    pub lane: Lane,
    pub kind: Kind,
    pub text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Lane {
    Cluster,
    Member(usize),
    Client(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A fault, and its planned end if it lasts.
    Fault {
        until: Option<Nanos>,
    },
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
    Apply,
    /// Work of the state store.
    Store,
    /// `arrival` is `None` if the message is lost.
    Message {
        to: usize,
        arrival: Option<Nanos>,
        topic: Topic,
    },
    Call(OpId),
    /// A step of a member for a request.
    Service,
    Return(OpId),
    Delivery(OpId),
}

/// The topic of a message between members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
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
    pub fn add(&mut self, at: Nanos, lane: Lane, kind: Kind, text: String) {
        if self.notes.len() == NOTES_MAX {
            self.notes.drain(..NOTES_MAX / 2);
        }
        self.notes.push(Note { at, lane, kind, text });
    }

    /// Adds a line in which members are counted from 0. It belongs to the first member that it names.
    pub fn add_line(&mut self, at: Nanos, line: &str) {
        let text = words::plain(line);
        let lane = words::members(&text).next().map_or(Lane::Cluster, Lane::Member);
        let is_routine =
            ["operation ", " asks ", " bytes", " old copy"].iter().any(|word| text.contains(word));
        self.add(at, lane, if is_routine { Kind::Service } else { Kind::Milestone }, text);
    }

    pub fn add_call(&mut self, at: Nanos, member: usize, op: OpId, request: &dyn fmt::Display) {
        let (client, name) = (Lane::of(op), Lane::Member(member));
        self.add(at, client, Kind::Call(op), format!("{client} sends operation {op} to {name}: {request}"));
    }

    pub fn add_return(&mut self, at: Nanos, op: OpId, outcome: &dyn fmt::Display) {
        self.add(at, Lane::of(op), Kind::Return(op), format!("operation {op} returns: {outcome}"));
    }

    pub fn add_delivery(&mut self, at: Nanos, op: OpId, delivery: &dyn fmt::Display) {
        self.add(at, Lane::of(op), Kind::Delivery(op), format!("watch {op} delivers {delivery}"));
    }

    /// Continues with the world that began at a loss of the quorum, and drops the later events of this one.
    pub fn continue_with(&mut self, mut second: Self) {
        let loss = second.notes.first().map_or(second.now, |note| note.at);
        self.notes.retain(|note| note.at < loss);
        self.samples.retain(|sample| sample.at < loss);
        let stopped = self.samples_at(loss).into_iter().map(|sample| sample.stopped(loss));
        self.samples.extend(stopped.collect::<Vec<_>>());
        second.loss = Some(loss);
        second.notes.splice(..0, self.notes.drain(..));
        second.samples.splice(..0, self.samples.drain(..));
        *self = second;
    }

    /// Sorts the notes by time, because late messages are noted in advance.
    pub fn finish(&mut self) {
        self.notes.retain(|note| note.at <= self.now);
        self.notes.sort_by_key(|note| note.at);
    }

    /// The state of each member at a time.
    #[must_use]
    pub fn samples_at(&self, at: Nanos) -> Vec<&Sample> {
        let earlier = self.samples.iter().take_while(|sample| sample.at <= at);
        earlier.map(|sample| (sample.member, sample)).collect::<BTreeMap<_, _>>().into_values().collect()
    }
}

impl Lane {
    /// The id of an operation begins with the number of its client.
    const fn of(op: OpId) -> Self {
        Self::Client(op / 1_000_000)
    }
}

impl fmt::Display for Lane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => write!(f, "cluster"),
            Self::Member(member) => write!(f, "n{:x}", member + 1),
            Self::Client(client) => write!(f, "client {client}"),
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>10}  {}", words::seconds(self.at), self.text)
    }
}
