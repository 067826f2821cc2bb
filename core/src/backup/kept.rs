//! The versions that compactions have kept: those that were written before the compact revision and were
//! still current at that revision.
//!
//! A snapshot file has them in order of revisions, but the state store has them in order of keys. So they are
//! read in *windows*. A window holds the next versions in order of revisions, as many as fit into a memory
//! limit. Its rows are fetched from the state store in order of keys, and then returned in order of
//! revisions.

use crate::command::RequestError;
use crate::mvcc::index::{KeyRecord, Version};
use crate::mvcc::store::{Found, after};
use crate::mvcc::{EncodedKeyValue, View};
use crate::storage::StateReader;
use crate::types::{Revision, RevisionId};
use alloc::vec::Vec;

/// Memory for a row of a window, besides the row.
const ROW_OVERHEAD_BYTES: usize = 32;
/// The size of a window whose rows come from the table of revisions. That table already has the order of the
/// file, so small windows are enough.
const ORDERED_WINDOW_BYTES: usize = 256 << 10;
/// Between two wanted rows of a window, a scan skips about this many bytes of other rows. For a larger gap,
/// starting a new scan is faster.
const GAP_BYTES: u64 = 32 << 10;
/// Number of rows that are read at once. Each may keep a block of the state store in memory until it is
/// copied.
const ROWS_AT_ONCE: usize = 512;

/// A version in the index. It takes 32 bytes.
#[derive(Debug)]
struct Kept {
    /// The revision in the file.
    id: RevisionId,
    /// Number of kept versions with smaller keys.
    rank: u32,
    /// Bytes of the encoded key-value.
    length: u32,
    /// Number of smaller keys in the index.
    position: u64,
}

/// All kept versions in order of revisions. Their key-values are read once and in this order.
#[derive(Debug, Default)]
pub(super) struct KeptVersions {
    versions: Vec<Kept>,
    /// Number of versions that were returned.
    returned: usize,
    window_bytes: usize,
    /// Consecutive key-values, and the start of the next one.
    window: Vec<u8>,
    at: usize,
}

impl KeptVersions {
    /// Visits the whole index. `window_bytes` limits the memory for key-values, but a single key-value above
    /// the limit is still read.
    pub fn find<R: StateReader>(view: &View<R>, window_bytes: usize) -> Self {
        let compacted = view.compact_revision();
        let mut versions = Vec::new();
        for (position, record) in (0..).zip(view.store.index.records()) {
            let Some(version) = kept_version(record, compacted) else { continue };
            let rank = u32::try_from(versions.len()).expect("the index has less than 4 billion keys");
            versions.push(Kept { id: version.id, rank, length: version.length, position });
        }
        versions.sort_unstable_by_key(|version| (version.id, version.rank));
        // Versions loaded from an older state store lack their position within the revision. They get a
        // unique one.
        let mut last = RevisionId::default();
        for Kept { id, .. } in &mut versions {
            *id = if *id <= last { after(last) } else { *id };
            last = *id;
        }
        Self { versions, window_bytes, ..Self::default() }
    }

    /// Revisions and lengths of all versions.
    pub fn lengths(&self) -> impl Iterator<Item = (RevisionId, usize)> {
        self.versions.iter().map(|version| (version.id, version.length as usize))
    }

    /// Returns the next version as an encoded key-value.
    pub fn next<R: StateReader>(
        &mut self,
        view: &View<R>,
    ) -> Result<Option<(RevisionId, &[u8])>, RequestError> {
        if self.at == self.window.len() {
            // Frees the old window before reading the next, so that only one is in memory.
            (self.window, self.at) = (Vec::new(), 0);
            self.window = self.read_window(view)?;
        }
        let Some(version) = self.versions.get(self.returned) else { return Ok(None) };
        self.returned += 1;
        let start = self.at;
        self.at += version.length as usize;
        Ok(Some((version.id, &self.window[start..self.at])))
    }

    fn read_window<R: StateReader>(&self, view: &View<R>) -> Result<Vec<u8>, RequestError> {
        let rest = &self.versions[self.returned..];
        // Versions after `compacted_to` are still in the table of revisions, because a compaction is in
        // progress.
        let is_sorted_by_key = |version: &Kept| version.id <= view.store.compacted_to;
        let Some(by_key) = rest.first().map(is_sorted_by_key) else { return Ok(Vec::new()) };
        let limit = if by_key { self.window_bytes } else { ORDERED_WINDOW_BYTES };
        let (mut used, mut bytes) = (0, 0);
        let mut wanted: Vec<(&Kept, usize)> = Vec::new();
        for version in rest.iter().take_while(|version| is_sorted_by_key(version) == by_key) {
            used += version.length as usize + ROW_OVERHEAD_BYTES;
            if used > limit && !wanted.is_empty() {
                break;
            }
            wanted.push((version, bytes));
            bytes += version.length as usize;
        }
        let mut window = alloc::vec![0; bytes];
        if !by_key {
            read_rows(view, &wanted, false, &mut window)?;
            return Ok(window);
        }
        wanted.sort_unstable_by_key(|(version, _)| version.rank);
        let gap = self.versions_in(GAP_BYTES);
        for near in wanted.chunk_by(|(one, _), (next, _)| u64::from(next.rank - one.rank) <= gap) {
            for rows in near.chunks(ROWS_AT_ONCE) {
                read_rows(view, rows, true, &mut window)?;
            }
        }
        Ok(window)
    }

    /// The number of versions that have about `bytes` bytes, but at least one.
    fn versions_in(&self, bytes: u64) -> u64 {
        let all: u64 = self.versions.iter().map(|version| u64::from(version.length)).sum();
        (bytes * self.versions.len() as u64 / all.max(1)).max(1)
    }
}

/// Copies the key-values of versions to their offsets in `window`.
fn read_rows<R: StateReader>(
    view: &View<R>,
    wanted: &[(&Kept, usize)],
    by_key: bool,
    window: &mut [u8],
) -> Result<(), RequestError> {
    let find = |(kept, _): &(&Kept, usize)| {
        let record = view.store.index.nth(kept.position)?;
        Some((record, kept_version(record, view.compact_revision())?))
    };
    let found: Option<Vec<Found<'_>>> = wanted.iter().map(find).collect();
    let found = found.ok_or(RequestError::StorageFailed)?;
    let rows = view.store.rows(&found, by_key).map_err(|_| RequestError::StorageFailed)?;
    for ((kept, offset), EncodedKeyValue(row)) in wanted.iter().zip(rows) {
        let place = &mut window[*offset..offset + kept.length as usize];
        if row.len() != place.len() {
            return Err(RequestError::StorageFailed);
        }
        place.copy_from_slice(&row);
    }
    Ok(())
}

/// The version of a key that is older than the compact revision and exists at it.
fn kept_version(record: KeyRecord<'_>, compacted: Revision) -> Option<Version> {
    record.live_at(compacted).filter(|version| version.id.main < compacted)
}
