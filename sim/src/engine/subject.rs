//! The things that events and violations are about. A report connects events by their subjects.

use quorate_checker::history::OpId;
use quorate_core::types::{LeaseId, LogId, LogIndex, MemberId, RequestId, Revision, Term};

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
    /// A key or a v2 path.
    Key(Vec<u8>),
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

    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Entries(first, last), Self::Entries(from, to)) => first <= to && from <= last,
            (Self::Revisions(first, last), Self::Revisions(from, to)) => first <= to && from <= last,
            _ => self == other,
        }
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
