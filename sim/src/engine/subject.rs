//! The things that events and violations are about. A report connects events by their subjects.

use quorate_checker::history::{Keys, OpId};
use quorate_core::types::{LeaseId, LogId, LogIndex, MemberId, RequestId, Revision, Term};
use quorate_core::v2::NodePath;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, derive_more::From)]
pub enum Subject {
    /// The simulator counts members from 0.
    Member(usize),
    /// The first and the last.
    Entries(LogIndex, LogIndex),
    Revisions(Revision, Revision),
    Term(Term),
    /// Every plain `u64` converts to an operation, so an index needs its type.
    Operation(OpId),
    Request(RequestId),
    Lease(LeaseId),
    /// The grant of a lease, as one of the events about this lease.
    #[from(skip)]
    Grant(LeaseId),
    /// A keepalive, as one of the events about its lease.
    #[from(skip)]
    Renewal(LeaseId),
    /// A key or a range of keys.
    Keys(Keys),
    /// A v2 node, with the nodes below it.
    Node(NodePath),
    /// A stream of watches, by the watch that has opened it.
    #[from(skip)]
    Stream(OpId),
    /// A response of a watch, counted from 0.
    #[from(skip)]
    Delivery(OpId, usize),
    /// A user or a role.
    Account(String),
}

impl Subject {
    pub const fn entries(first: u64, last: u64) -> Self {
        Self::Entries(LogIndex(first), LogIndex(last))
    }

    pub const fn member(&self) -> Option<usize> {
        if let Self::Member(member) = self { Some(*member) } else { None }
    }

    pub const fn operation(&self) -> Option<OpId> {
        if let Self::Operation(op) = self { Some(*op) } else { None }
    }

    /// Whether this is a place for values, in either API.
    pub const fn is_key(&self) -> bool {
        matches!(self, Self::Keys(_) | Self::Node(_))
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Entries(first, last), Self::Entries(from, to)) => first <= to && from <= last,
            (Self::Revisions(first, last), Self::Revisions(from, to)) => first <= to && from <= last,
            (Self::Keys(ours), Self::Keys(theirs)) => {
                ours.contains(&theirs.key) || theirs.contains(&ours.key)
            }
            (Self::Node(ours), Self::Node(theirs)) => {
                ours.below(theirs).or_else(|| theirs.below(ours)).is_some()
            }
            _ => self == other,
        }
    }
}

impl From<Vec<u8>> for Subject {
    fn from(key: Vec<u8>) -> Self {
        Self::Keys(Keys::one(key))
    }
}

impl From<MemberId> for Subject {
    fn from(id: MemberId) -> Self {
        Self::Member(id.0.saturating_sub(1) as usize)
    }
}

impl From<LogIndex> for Subject {
    fn from(index: LogIndex) -> Self {
        Self::Entries(index, index)
    }
}

impl From<LogId> for Subject {
    fn from(id: LogId) -> Self {
        id.index.into()
    }
}

impl From<Revision> for Subject {
    fn from(revision: Revision) -> Self {
        Self::Revisions(revision, revision)
    }
}
