//! Decides which garbage is removed from the disk.
//!
//! The host stores the revision table in *parts*: files with the rows of consecutive revisions. To clean some
//! neighbouring parts, it copies their remaining rows into a new part and deletes them. That costs as much as
//! remains, so garbage is tolerated up to a limit, and then the parts with the most garbage go first. Values
//! that are overwritten soon are never copied, and neither are values among which little has changed. This is
//! the cleaning of a log-structured file system (Rosenblum and Ousterhout 1992, §3.4).

use super::index::{Index, Size, Version};
use super::store::Store;
use crate::storage::StateReader;
use crate::types::{Revision, RevisionId};
use alloc::{vec, vec::Vec};
use core::ops::Range;

/// A part below this fraction of [`CleaningLimits::part_bytes`] is joined with its neighbours.
const SMALL_PART_SHARE: u64 = 4;
/// A part of which at most this fraction remains is cheap to clean. Every cleaning takes it.
const CHEAP_PART_SHARE: u64 = 4;
/// One rewrite deletes at most about this many times [`CleaningLimits::part_bytes`], because the log waits for
/// the disk meanwhile.
const DELETED_PARTS_MAX: u64 = 4;
/// When the disk is nearly full, only this fraction of the usual garbage is tolerated.
const URGENT_SHARE: u64 = 16;

/// How much garbage is tolerated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CleaningLimits {
    /// Nothing is cleaned until the garbage has this size ...
    pub garbage_bytes: u64,
    /// ... and this percentage of the revision table. Cleaning then lowers it to at most three quarters of that.
    pub garbage_percent: u64,
    /// The size up to which the remaining rows of neighbouring parts are joined.
    pub part_bytes: u64,
}

impl Default for CleaningLimits {
    fn default() -> Self {
        Self { garbage_bytes: 2 << 20, garbage_percent: 40, part_bytes: 8 << 20 }
    }
}

impl CleaningLimits {
    /// Tolerates no garbage.
    pub(crate) const fn thorough(self) -> Self {
        Self { garbage_bytes: 0, garbage_percent: 0, ..self }
    }

    pub(crate) const fn urgent(self) -> Self {
        Self {
            garbage_bytes: self.garbage_bytes / URGENT_SHARE,
            garbage_percent: self.garbage_percent / URGENT_SHARE,
            ..self
        }
    }
}

/// A file of the revision table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Part {
    /// The id of its first row.
    pub first: RevisionId,
    /// The id of its last row.
    pub last: RevisionId,
    /// Their number, including garbage.
    pub rows: u64,
    /// Its size on disk.
    pub bytes: u64,
}

/// Neighbouring parts that one new part replaces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rewrite {
    /// Positions in the list of parts.
    pub parts: Range<usize>,
    /// The rows to copy, in order. If there are none, the parts are only deleted.
    pub kept: Vec<RevisionId>,
    /// The estimated size of the new part.
    pub kept_bytes: u64,
}

/// The rows that a member still needs. All others may be deleted: no state to which the member can fall back
/// after a crash needs them.
#[derive(Clone, Debug)]
pub struct Cleaning {
    /// The number of the first needed row of [`crate::storage::Table::IndexLog`].
    pub index_log_from: u64,
    /// The index at `revision`. Later rows are needed, too.
    index: Index,
    size: Size,
    revision: Revision,
    limits: CleaningLimits,
}

impl Cleaning {
    pub(crate) fn new<R: StateReader>(store: &Store<R>, index_log_from: u64, limits: CleaningLimits) -> Self {
        Self {
            index_log_from,
            index: store.index.clone(),
            size: store.size,
            revision: store.revision,
            limits,
        }
    }

    /// Chooses the parts to clean, the cheapest first. `parts` are in order and do not overlap. A row takes
    /// about `overhead_bytes` more on disk than its key and value.
    ///
    /// Takes constant time while the garbage is tolerated. Otherwise it visits the whole index, so it must run
    /// on a thread that may block. The result has 16 bytes for each row to copy.
    #[must_use]
    pub fn plan(self, parts: &[Part], overhead_bytes: u64) -> Vec<Rewrite> {
        let is_known = |part: &Part| part.last.main <= self.revision;
        let parts = &parts[..parts.partition_point(is_known)];
        let on_disk = |size: &Size| size.stored_bytes + size.versions * overhead_bytes;
        let mut all: u64 = parts.iter().map(|part| part.bytes).sum();
        let CleaningLimits { garbage_bytes, garbage_percent, .. } = self.limits;
        if all.saturating_sub(on_disk(&self.size)) < garbage_bytes.max(all * garbage_percent / 100) {
            return Vec::new();
        }
        let mut needed = vec![Size::default(); parts.len()];
        self.visit(parts, |at, version| needed[at] += Size::of(version));
        let kept_bytes = |(part, needed): (&Part, &Size)| {
            if needed.versions < part.rows {
                on_disk(needed).min(part.bytes.saturating_sub(1))
            } else {
                part.bytes
            }
        };
        let kept: Vec<u64> = parts.iter().zip(&needed).map(kept_bytes).collect();

        let mut order: Vec<usize> = (0..parts.len()).filter(|at| kept[*at] < parts[*at].bytes).collect();
        order.sort_by_key(|at| (kept[*at] << 16) / parts[*at].bytes);
        let all_kept = kept.iter().sum::<u64>();
        let mut is_chosen = vec![false; parts.len()];
        for at in order {
            let is_cheap = kept[at] <= parts[at].bytes / CHEAP_PART_SHARE;
            if !is_cheap && (all - all_kept) * 400 <= all * garbage_percent * 3 {
                break;
            }
            is_chosen[at] = true;
            all -= parts[at].bytes - kept[at];
        }

        let mut rewrites = self.join(parts, &kept, &is_chosen);
        self.list_kept(parts, &mut rewrites);
        rewrites.sort_by_key(|rewrite| rewrite.kept_bytes);
        rewrites
    }

    /// Groups the chosen parts with their chosen or small neighbours, so that the number of files stays low.
    fn join(&self, parts: &[Part], kept: &[u64], is_chosen: &[bool]) -> Vec<Rewrite> {
        let part_bytes = self.limits.part_bytes;
        let mut rewrites = Vec::<Rewrite>::new();
        let mut deleted_bytes = 0;
        for at in
            (0..parts.len()).filter(|at| is_chosen[*at] || parts[*at].bytes < part_bytes / SMALL_PART_SHARE)
        {
            let has_room = |last: &&mut Rewrite| {
                last.parts.end == at
                    && last.kept_bytes + kept[at] <= part_bytes
                    && deleted_bytes < part_bytes * DELETED_PARTS_MAX
            };
            if let Some(last) = rewrites.last_mut().filter(has_room) {
                last.parts.end += 1;
                last.kept_bytes += kept[at];
                deleted_bytes += parts[at].bytes;
            } else {
                rewrites.push(Rewrite { parts: at..at + 1, kept: Vec::new(), kept_bytes: kept[at] });
                deleted_bytes = parts[at].bytes;
            }
        }
        rewrites.retain(|rewrite| rewrite.parts.len() > 1 || is_chosen[rewrite.parts.start]);
        rewrites
    }

    fn list_kept(&self, parts: &[Part], rewrites: &mut [Rewrite]) {
        if rewrites.iter().all(|rewrite| rewrite.kept_bytes == 0) {
            return;
        }
        let mut rewrite_of = vec![None; parts.len()];
        for (number, rewrite) in rewrites.iter().enumerate() {
            rewrite_of[rewrite.parts.clone()].fill(Some(number));
        }
        self.visit(parts, |at, version| {
            if let Some(number) = rewrite_of[at] {
                rewrites[number].kept.push(version.id);
            }
        });
        rewrites.iter_mut().for_each(|rewrite| rewrite.kept.sort_unstable());
    }

    /// Visits each version whose row is in one of the parts, with the position of that part.
    fn visit(&self, parts: &[Part], mut visit: impl FnMut(usize, &Version)) {
        for version in self.index.records().flat_map(|record| record.versions()).filter(Version::has_row) {
            let at = parts.partition_point(|part| part.last < version.id);
            if parts.get(at).is_some_and(|part| part.first <= version.id) {
                visit(at, &version);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::mvcc::revision_id::first_of;
    use crate::storage::compression::Value;
    use crate::testkit::MemoryStore;
    use crate::types::LeaseId;

    const ROWS: i64 = 10;
    const PART_BYTES: u64 = 10_300;

    /// Plans for parts of ten rows of about 1 kB. `kept` has the number of needed rows in each part.
    fn plan(kept: &[i64], limits: CleaningLimits) -> Vec<(Range<usize>, usize)> {
        let mut store = Store::new(MemoryStore::default());
        let first = |part: usize| 2 + ROWS * part as i64;
        for (part, kept) in kept.iter().enumerate() {
            for main in first(part)..first(part) + kept {
                store.revision = Revision(main - 1);
                store.put(
                    first_of(Revision(main)),
                    &main.to_be_bytes()[6..],
                    Value::Plain(&[0; 1_000]),
                    LeaseId(0),
                );
            }
        }
        store.revision = Revision(first(kept.len()) - 1);
        // The index does not know the rows of the last part yet.
        let part = |at| {
            let (first, last) = (first_of(Revision(first(at))), first_of(Revision(first(at + 1) - 1)));
            Part { first, last, rows: ROWS as u64, bytes: PART_BYTES }
        };
        let parts: Vec<Part> = (0..=kept.len()).map(part).collect();
        let rewrites = Cleaning::new(&store, 0, limits).plan(&parts, 0);
        rewrites.into_iter().map(|rewrite| (rewrite.parts, rewrite.kept.len())).collect()
    }

    const LIMITS: CleaningLimits =
        CleaningLimits { garbage_bytes: 0, garbage_percent: 40, part_bytes: PART_BYTES };

    #[test]
    fn tolerated_garbage_is_not_cleaned() {
        assert_eq!(plan(&[10, 0, 10, 9], LIMITS), []);
        assert_eq!(plan(&[0, 0], CleaningLimits { garbage_bytes: 3 * PART_BYTES, ..LIMITS }), []);
    }

    #[test]
    fn only_the_emptiest_parts_are_copied() {
        assert_eq!(plan(&[10, 1, 2, 7, 0, 8, 5], LIMITS), [(4..5, 0), (1..3, 3)]);
    }

    #[test]
    fn cheap_parts_are_cleaned_although_their_garbage_would_be_tolerated() {
        assert_eq!(plan(&[0, 0, 0, 10, 2, 10, 10], LIMITS), [(0..3, 0), (4..5, 2)]);
    }

    #[test]
    fn urgent_cleaning_tolerates_little() {
        assert_eq!(plan(&[10, 7, 10, 8], LIMITS.urgent()), [(1..2, 7), (3..4, 8)]);
    }

    #[test]
    fn small_parts_are_joined_even_without_garbage() {
        let limits = CleaningLimits { part_bytes: 5 * PART_BYTES, ..LIMITS };
        assert_eq!(plan(&[10, 10, 0, 0, 0], limits), [(0..5, 20)]);
    }

    #[test]
    fn many_empty_parts_are_deleted_in_steps() {
        assert_eq!(plan(&[0; 9], LIMITS), [(0..4, 0), (4..8, 0), (8..9, 0)]);
    }
}
