//! The older versions of a key that is written often. They are too many to copy with a leaf, so they have a
//! tree of their own.

use super::version::{Run, Version};
use crate::kv::mvcc::revision_id::after;
use crate::kv::mvcc::tree::{Measure, Tree};
use crate::types::RevisionId;
use alloc::sync::Arc;
use core::ops::Range;

/// The memory of a run besides its versions: its reference counts, and its part of the tree.
const RUN_OVERHEAD_BYTES: usize = 80;

/// Runs by the id of their oldest version, and their memory. No run is empty.
#[derive(Clone, Default)]
pub(super) struct History(Tree<RevisionId, SharedRun>, usize);

#[derive(Clone)]
struct SharedRun(Arc<[u8]>);

impl Measure<RevisionId> for SharedRun {}

impl History {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub const fn memory_bytes(&self) -> usize {
        self.1
    }

    /// The runs that have a version from `id` on, and at most one before them. Oldest first.
    pub fn runs_from(&self, id: RevisionId) -> impl Iterator<Item = Run<'_>> {
        let first = self.run_before(after(id)).map(|(oldest, _)| oldest);
        self.0.range::<RevisionId>(first, None).map(|(_, run)| Run(&run.0))
    }

    /// The newest version up to `id`.
    pub fn through(&self, id: RevisionId) -> Option<Version> {
        let (_, run) = self.run_before(after(id))?;
        Run(&run.0).through(id)
    }

    /// Adds a run unless it is empty.
    pub fn insert(&mut self, run: &[u8]) {
        if let Some(oldest) = Run(run).next() {
            self.0.insert(oldest.id, SharedRun(run.into()));
            self.1 += run.len() + RUN_OVERHEAD_BYTES;
        }
    }

    /// Removes the newest run.
    pub fn pop(&mut self) -> Option<Arc<[u8]>> {
        let oldest = *self.0.last()?.0;
        self.take(oldest)
    }

    fn take(&mut self, oldest: RevisionId) -> Option<Arc<[u8]>> {
        let SharedRun(run) = self.0.remove(&oldest)?;
        self.1 -= run.len() + RUN_OVERHEAD_BYTES;
        Some(run)
    }

    pub fn remove(&mut self, ids: &Range<RevisionId>) {
        let mut end = ids.end;
        while end > ids.start
            && let Some((&oldest, _)) = self.run_before(end)
            && let Some(run) = self.take(oldest)
        {
            let span = Run(&run).span(ids);
            self.insert(&[&run[..span.start], &run[span.end..]].concat());
            end = oldest;
        }
    }

    /// The newest run that begins before `end`.
    fn run_before(&self, end: RevisionId) -> Option<(&RevisionId, &SharedRun)> {
        self.0.range_back(None, Some(&end)).next()
    }
}
