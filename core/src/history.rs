//! Compares two histories of the data. Disks go back in time, so a term and an index do not identify an entry: a majority
//! on old disks leads a term again, and a machine that resumes with old memory appends at an index again.
//!
//! ```text
//! .. 2/7 ── 2/8 ──┬── 2/9 ── 2/10        the newest disk
//!                 └── 3/9 Begin ── 3/10  a majority that went back to 2/8
//! ```
//!
//! So each entry has a [`Chain`], a hash over itself and all earlier entries. Equal [`Mark`]s mean equal logs.
//! [`compare`] is the only place that decides how two histories relate. An old disk is a valid beginning of the newest
//! one, so only a witness can reveal it: see [`Receipts`].

mod loss;
mod outline;
mod receipts;

pub use loss::{Fork, Holder, Loss};
pub(crate) use outline::Begins;
pub use outline::{Outline, Point};
pub use receipts::Receipts;

use crate::kv::mvcc::hash::RunningHash;
use crate::storage::codec::FRAME_HEADER;
use crate::types::entry::{Entry, Payload};
use crate::types::{LineageId, LogId, LogIndex, RequestId, Term};
use core::cmp::Ordering;
use derive_more::Display;
use serde::{Deserialize, Serialize};

/// A hash over a log. It is 0 before the first [`Payload::Begin`], so that all members compute the same chains from
/// restored or imported data, and from logs that were written without chains.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Chain(pub u64);

/// An entry, and the whole log before it.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize, Display,
)]
#[display("{term}/{index}")]
pub struct Mark {
    /// As in [`LogId`].
    pub term: Term,
    /// As in [`LogId`].
    pub index: LogIndex,
    /// Covers this entry, too.
    pub chain: Chain,
}

impl Mark {
    /// The mark of an entry with this chain.
    #[must_use]
    pub const fn new(LogId { term, index }: LogId, chain: Chain) -> Self {
        Self { term, index, chain }
    }

    /// The term and the index.
    #[must_use]
    pub const fn id(self) -> LogId {
        LogId { term: self.term, index: self.index }
    }

    /// The mark of the next entry. Marks are stored, so this function never changes.
    #[must_use]
    pub fn then(self, entry: &Entry) -> Self {
        if self.chain == Chain::default() && !matches!(entry.payload, Payload::Begin(_)) {
            return entry.id.into();
        }
        let mut hash = RunningHash::default();
        [self.chain.0, entry.id.term.0, entry.id.index.0].into_iter().for_each(|word| hash.word(word));
        match &entry.payload {
            Payload::Empty => {}
            Payload::Begin(number) => hash.word(*number),
            Payload::Command { request: RequestId { member, incarnation, sequence }, command } => {
                [member.0, incarnation.0, *sequence].into_iter().for_each(|word| hash.word(word));
                // The header of the frame has a checksum of the command, which may be large.
                hash.bytes(&command[..command.len().min(FRAME_HEADER)]);
            }
            Payload::Configuration { .. } => hash.encoded(&entry.payload),
        }
        Self::new(entry.id, Chain((hash.value() as u64).max(1)))
    }
}

/// For an entry before the first [`Payload::Begin`].
impl From<LogId> for Mark {
    fn from(id: LogId) -> Self {
        Self::new(id, Chain::default())
    }
}

/// The knowledge of one party about a history. It may be as little as a lineage, or one entry.
pub trait History {
    /// `None` if the party does not say. Then [`compare`] takes both for one lineage.
    fn lineage(&self) -> Option<LineageId> {
        None
    }

    /// Whether a restore or a recovery has made this history from that lineage.
    fn descends_from(&self, _lineage: LineageId) -> bool {
        false
    }

    /// The last entry.
    fn end(&self) -> LogId {
        LogId::default()
    }

    /// The mark at an index up to the end, if the party still knows it.
    fn mark(&self, _index: LogIndex) -> Option<Mark> {
        None
    }

    /// The last [beginning](Outline) at or before an index up to the end, if the party still knows it.
    fn begin(&self, _index: LogIndex) -> Option<Mark> {
        None
    }
}

impl History for LineageId {
    fn lineage(&self) -> Option<LineageId> {
        Some(*self)
    }
}

impl History for LogId {
    fn end(&self) -> LogId {
        *self
    }
}

impl History for Mark {
    fn end(&self) -> LogId {
        self.id()
    }

    fn mark(&self, index: LogIndex) -> Option<Mark> {
        (index == self.index).then_some(*self)
    }
}

/// How one history relates to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Relation {
    /// Both end with the same entry.
    Same,
    /// The first is a beginning of the second.
    Behind,
    /// The second is a beginning of the first.
    Ahead,
    /// They have parted, and each has entries that the other lacks.
    Forked,
    /// They never had the same data.
    Unrelated,
}

impl Relation {
    /// Whether the first history has all entries of the second.
    #[must_use]
    pub const fn covers(self) -> bool {
        matches!(self, Self::Same | Self::Ahead)
    }
}

/// How `ours` relates to `theirs`. A fork is reported only with a proof: histories that know too little about each
/// other's entries are ordered by their ends.
#[must_use]
pub fn compare(ours: &dyn History, theirs: &dyn History) -> Relation {
    if let (Some(own), Some(other)) = (ours.lineage(), theirs.lineage())
        && own != other
    {
        let is_related = ours.descends_from(other) || theirs.descends_from(own);
        return if is_related { Relation::Forked } else { Relation::Unrelated };
    }
    let (relation, shorter, longer) = match ours.end().index.cmp(&theirs.end().index) {
        Ordering::Less => (Relation::Behind, ours, theirs),
        Ordering::Equal => (Relation::Same, ours, theirs),
        Ordering::Greater => (Relation::Ahead, theirs, ours),
    };
    let end = shorter.end();
    let differ =
        |one: Option<Mark>, other: Option<Mark>| one.zip(other).is_some_and(|(one, other)| one != other);
    // Terms never fall along a log.
    let terms_fit = if relation == Relation::Same { end == longer.end() } else { end < longer.end() };
    let is_forked = !terms_fit
        || differ(shorter.mark(end.index), longer.mark(end.index))
        || differ(shorter.begin(end.index), longer.begin(end.index));
    if is_forked { Relation::Forked } else { relation }
}

#[cfg(test)]
mod tests;
