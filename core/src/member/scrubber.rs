//! Reads all stored keys back, so that disk corruption is found before the data is needed. The result is the
//! digest of all keys at a revision that the members agree on. Rows come from memory if they are there, else
//! from disk. The keys are read in slices. No entry is applied while a slice is read, so slices are short and
//! have pauses between them.

use super::agreement::AgreementLimits;
use crate::consensus::DigestOf;
use crate::kv::mvcc::scrub::Scrub;
use crate::storage::{ReadFailed, StateReader};
use crate::types::{Monotonic, Revision};

#[derive(Debug)]
pub(super) struct Scrubber<R: StateReader> {
    limits: AgreementLimits,
    /// The digest in progress. It keeps its state alive until it is complete.
    walk: Option<Scrub<R>>,
    slice_at: Monotonic,
    /// The revision at which reading the keys failed last time.
    failed: Option<Revision>,
    /// The revision that another member asked for, until it is applied here.
    pub asked: Option<Revision>,
    /// When this member asks all members for a digest of their keys, unless another member asks first.
    pub ask_at: Monotonic,
    /// The revision of this member when it last set `ask_at`. The next scrub must include it.
    due_revision: Revision,
}

impl<R: StateReader> Scrubber<R> {
    pub fn new(limits: AgreementLimits, now: Monotonic) -> Self {
        Self {
            limits,
            walk: None,
            slice_at: Monotonic::NEVER,
            failed: None,
            asked: None,
            ask_at: now + limits.scrub,
            due_revision: Revision(0),
        }
    }

    pub fn deadline(&self) -> Monotonic {
        if self.walk.is_some() { self.slice_at } else { self.ask_at }
    }

    pub const fn is_idle(&self) -> bool {
        self.walk.is_none()
    }

    /// Whether the scrub in progress makes this member's next request needless. A scrub of an old or compacted
    /// revision does not: otherwise a member that is stuck far behind would keep all newer keys from being read.
    pub fn covers_due_keys(&self) -> bool {
        self.walk.as_ref().is_some_and(|walk| walk.revision() >= self.due_revision)
    }

    /// `rank`: how many members ask before this one. The rank delays the next request, so that two members do
    /// not ask at the same time.
    pub fn plan_next(&mut self, now: Monotonic, rank: u32, newest: Revision) {
        self.ask_at = now + self.limits.scrub + self.limits.scrub / 8 * rank;
        self.due_revision = newest;
    }

    /// `walk` is `None` if the revision is compacted.
    pub fn begin(&mut self, now: Monotonic, walk: Option<Scrub<R>>) {
        self.asked = None;
        self.slice_at = now;
        self.walk = walk;
    }

    /// Reads the next slice. Returns the digest once the last key has been read. An error has the revision
    /// that was being read.
    pub fn slice(&mut self, now: Monotonic) -> Result<Option<(DigestOf, u128)>, (Revision, ReadFailed)> {
        let Some(walk) = self.walk.as_mut().filter(|_| self.slice_at <= now) else { return Ok(None) };
        self.slice_at = now + self.limits.scrub_pause;
        let hash = match walk.advance(self.limits.scrub_versions) {
            Ok(Some(hash)) => hash,
            Ok(None) => return Ok(None),
            Err(failed) => {
                let revision = walk.revision();
                self.walk = None;
                return Err((revision, failed));
            }
        };
        let digest = walk.digest();
        self.walk = None;
        self.failed = None;
        Ok(Some((DigestOf::Keys { revision: hash.hash_revision, compacted: hash.compact_revision }, digest)))
    }

    /// Whether reading the keys at this revision has failed before. A device may succeed at the second
    /// attempt.
    pub fn fails_again(&mut self, revision: Revision) -> bool {
        self.failed.replace(revision) == Some(revision)
    }

    /// Stops reading the previous state.
    pub fn restart(&mut self) {
        self.walk = None;
        self.failed = None;
        self.asked = None;
    }
}
