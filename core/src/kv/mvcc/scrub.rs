//! Reads every row back and compares it with the index, in slices. The result is the hash of
//! [`super::hash_kv`], computed from the rows.
//!
//! The sum over the rows is compared with that over the index. Only if they differ, the rows are read again, and each
//! is searched in the index. That names the damaged row, or shows that the rows on the disk are right.

use super::hash_kv::{HashWalk, folded, part_of};
use super::index::Version;
use super::meter::ROW_WORK_BYTES;
use super::scan::{Compare, Scanned};
use super::stop::Stop;
use super::store::Store;
use super::{KvHash, Meter};
use crate::storage::compression::Value;
use crate::storage::{ReadFailed, StateReader};
use crate::types::{Revision, RevisionId};
use alloc::format;
use core::ops::ControlFlow;

/// A row of n times this size counts as n + 1 rows.
const ROW_BYTES: usize = 4 << 10;

/// A check of one state of the store.
#[derive(Debug)]
pub(crate) struct Scrub<R: StateReader> {
    /// Until the check is complete.
    store: Option<Store<R>>,
    /// The next row, until all rows are read.
    next: Option<RevisionId>,
    compare: Compare,
    /// Then this walk counts the rows that must exist.
    index: HashWalk,
    versions: u64,
    sum: u128,
    /// Bytes of the rows that were read.
    pub bytes: usize,
}

impl<R: StateReader> Scrub<R> {
    /// `revision` as in [`crate::command::Range`].
    pub fn new(store: Store<R>, revision: Revision) -> Result<Self, Stop> {
        let index = HashWalk::new(&store, store.readable(revision)?);
        let next = Some(RevisionId::default());
        Ok(Self { store: Some(store), next, compare: Compare::Sum, index, versions: 0, sum: 0, bytes: 0 })
    }

    pub const fn revision(&self) -> Revision {
        self.index.revision()
    }

    /// The sum over the rows, once the check is complete. It also changes if only the index is wrong, because
    /// rows in memory are not compared with the index one by one.
    pub const fn digest(&self) -> u128 {
        self.sum ^ (self.sum ^ self.index.sum()).rotate_left(1)
    }

    /// Visits about `limit` rows or keys; a large row counts several times. Returns the hash after the last.
    ///
    /// # Errors
    /// A row is missing, damaged or unreadable.
    pub fn advance(&mut self, limit: usize) -> Result<Option<KvHash>, ReadFailed> {
        let store = self.store.take();
        if let (Some(store), Some(from)) = (&store, self.next) {
            let before = self.versions;
            self.next = self.read(store, from, limit)?;
            test_assert!(self.versions - before <= limit as u64, "a slice reads more than {limit} rows");
        }
        let Some((hash, _)) = self.next.is_none().then(|| self.index.advance(limit)).flatten() else {
            self.store = store;
            return Ok(None);
        };
        if self.compare == Compare::Sum
            && (self.versions, self.sum) != (self.index.versions, self.index.sum())
        {
            (self.store, self.next, self.compare) = (store, Some(RevisionId::default()), Compare::EachRow);
            (self.versions, self.sum) = (0, 0);
            return Ok(None);
        }
        let found = self.versions;
        let expected = self.index.versions;
        if found != expected {
            return Err(ReadFailed::Damaged(format!("rows are missing: found {found} of {expected}")));
        }
        Ok(Some(KvHash { hash: folded(self.sum), ..hash }))
    }

    /// Returns the next row, unless all are read.
    fn read(
        &mut self,
        store: &Store<R>,
        from: RevisionId,
        limit: usize,
    ) -> Result<Option<RevisionId>, ReadFailed> {
        let compacted = store.compact_revision;
        let mut visited = 0;
        let mut next = None;
        store.scan_comparing(from, self.compare, |Scanned { id, bytes, change, version }| {
            if id.main > self.revision() || visited >= limit {
                next = Some(id).filter(|id| id.main <= self.revision());
                return ControlFlow::Break(());
            }
            visited += 1 + bytes / ROW_BYTES;
            self.bytes += bytes;
            if let Some(fields) = change.as_ref().map(|(_, kv)| kv.fields())
                && (id.main != compacted || store.is_read_at_compaction(id, store.index.get(fields.key)))
            {
                let version =
                    version.unwrap_or_else(|| Version::of(&fields, Value::Plain(fields.value), id.sub));
                self.sum = self.sum.wrapping_add(part_of(fields.key, &version));
                self.versions += 1;
            }
            ControlFlow::Continue(())
        })?;
        Ok(next)
    }
}

/// Computes the whole hash, which reads every value.
pub(crate) async fn hash_kv<R: StateReader>(
    store: &Store<R>,
    revision: Revision,
    meter: &mut Meter,
) -> Result<KvHash, Stop> {
    const STEP_ROWS: usize = 256;
    let mut scrub = Scrub::new(store.clone(), revision)?;
    loop {
        // Rows in their order cost a quarter of a single read. Their size is known only after a step.
        let bytes = core::mem::take(&mut scrub.bytes) as u64;
        meter.spend(knob!(STEP_ROWS, 3) as u64 * ROW_WORK_BYTES / 4 + bytes).await;
        if let Some(hash) = scrub.advance(knob!(STEP_ROWS, 3))? {
            return Ok(hash);
        }
    }
}
