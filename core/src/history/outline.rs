//! The short form of a history that a state keeps after its log is released.

use super::{History, Mark};
use crate::types::{LogId, LogIndex, Revision};
use alloc::sync::Arc;
use serde::{Deserialize, Serialize};

/// Maximum number of beginnings that a state remembers. There is one for each election, and for each voter that falls
/// silent.
pub(crate) const BEGINS_MAX: usize = 1_024;

/// An applied entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Point {
    /// Identifies the entry.
    pub mark: Mark,
    /// The revision of the keys after it.
    pub revision: Revision,
}

/// The newest *beginnings*, the oldest first: each [`crate::consensus::Payload::Begin`], and the first entry of a
/// recovery. Until the list is full, it starts with the
/// default point, which stands for the time before the first one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Begins(Arc<[Point]>);

impl Default for Begins {
    fn default() -> Self {
        Self([Point::default()].into())
    }
}

impl Begins {
    pub fn push(&mut self, begin: Point) {
        let forgotten = (self.0.len() + 1).saturating_sub(BEGINS_MAX);
        self.0 = self.0[forgotten..].iter().copied().chain([begin]).collect();
    }
}

/// A history without its commands. After a start, each leader appends a random entry, so a disk that went back has
/// another beginning from then on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Outline {
    pub(crate) begins: Begins,
    /// The last applied entry.
    pub end: Point,
    /// The last entry that has changed keys, users or quotas.
    pub changed: Point,
}

impl Outline {
    /// The part of a history from its last beginning on.
    #[must_use]
    pub fn between(begin: Point, end: Point) -> Self {
        Self { begins: Begins([begin].into()), end, changed: Point::default() }
    }

    /// The last beginning at or before an index, unless it is forgotten.
    #[must_use]
    pub fn begin_before(&self, index: LogIndex) -> Option<Point> {
        self.begins.0.iter().copied().rfind(|begin| begin.mark.index <= index)
    }

    /// Whether this history has that beginning.
    #[must_use]
    pub fn has_begin(&self, begin: Mark) -> bool {
        self.begin(begin.index) == Some(begin)
    }

    /// The last revision that both histories have, if they remember a common beginning. After a machine has resumed
    /// with old memory, they may have parted earlier.
    #[must_use]
    pub fn shared_revision(&self, other: &Self) -> Option<Revision> {
        let common = self.begins.0.iter().rfind(|begin| other.has_begin(begin.mark))?.mark.index;
        let reached = |outline: &Self| {
            outline.begins.0.iter().find(|begin| begin.mark.index > common).unwrap_or(&outline.end).revision
        };
        Some(reached(self).min(reached(other)))
    }
}

impl History for Outline {
    fn end(&self) -> LogId {
        self.end.mark.id()
    }

    fn mark(&self, index: LogIndex) -> Option<Mark> {
        self.begin(index).into_iter().chain([self.end.mark]).find(|mark| mark.index == index)
    }

    fn begin(&self, index: LogIndex) -> Option<Mark> {
        self.begin_before(index).map(|begin| begin.mark)
    }
}
