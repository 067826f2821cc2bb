//! The hash that `HashKV` returns. It covers the key-values readable at the compact revision and every later
//! change up to a given revision.
//!
//! The hash is a sum, so it needs no order and can be computed in slices. It covers only data that every
//! member must still have, so it does not depend on the progress of background compaction.

use super::hash::RunningHash;
use super::index::Key;
use super::stop::Stop;
use super::store::{Found, Store, first_of};
use super::{EncodedKeyValue, KvHash};
use crate::mutant::{Mutant, planted};
use crate::storage::{ReadFailed, StateReader};
use crate::types::{Revision, RevisionId};
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// Versions whose values are read together.
const CHUNK_VERSIONS: usize = 1_024;
/// A version of n times this size counts as n + 1 versions.
const VERSION_BYTES: usize = 4 << 10;

/// A hash over one state of the store, computed in slices.
#[derive(Debug)]
pub(crate) struct HashWalk<R: StateReader> {
    store: Store<R>,
    revision: Revision,
    /// The next change to add, if changes after the compact revision are read in order of their revisions.
    next_change: Option<RevisionId>,
    /// The newest revision of the versions that are read in key order.
    keys_through: Revision,
    /// The first key that is not yet in the sum. `None` at the beginning.
    next: Option<Key>,
    sum: u128,
}

impl<R: StateReader> HashWalk<R> {
    /// Finds every version in the index, so that errors in the index change the hash. `revision` as in
    /// [`crate::command::Range`].
    pub fn new(store: Store<R>, revision: Revision) -> Result<Self, Stop> {
        let revision = store.readable(revision)?;
        Ok(Self { store, revision, next_change: None, keys_through: revision, next: None, sum: 0 })
    }

    /// Returns the same hash as [`Self::new`] if the index has no errors. Reads the changes since the last
    /// compaction in the order in which they are stored, which costs much less than single reads.
    pub fn before_compaction(store: Store<R>, revision: Revision) -> Result<Self, Stop> {
        let compacted = store.compact_revision;
        let walk = Self::new(store, revision)?;
        Ok(Self { next_change: Some(first_of(compacted.next())), keys_through: compacted, ..walk })
    }

    /// Keys that are still in memory.
    #[cfg(test)]
    pub fn keys_left(&self) -> u64 {
        self.store.index.sum().entries
    }

    pub const fn sum(&self) -> u128 {
        self.sum
    }

    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Adds keys until about `versions` versions are visited; a large version counts several times. Returns
    /// the hash once the last key has been added.
    pub fn advance(&mut self, versions: usize) -> Result<Option<KvHash>, ReadFailed> {
        if let Some(from) = self.next_change {
            self.add_changes(from, versions)?;
            return Ok(None);
        }
        let compacted = self.store.compact_revision;
        let mut chunk: Vec<Found<'_>> = Vec::with_capacity(CHUNK_VERSIONS);
        let (mut visited, mut summed, mut stopped_before) = (0, 0, None);
        for record in self.store.index.range::<[u8]>(self.next.as_deref(), None) {
            if visited >= versions {
                stopped_before = Some(record.key());
                break;
            }
            let at_compaction = record.live_at(compacted).map(|version| version.id);
            for version in record.versions() {
                visited += 1 + version.length as usize / VERSION_BYTES;
                let counts = match version.id.main <= compacted {
                    true => at_compaction == Some(version.id),
                    false => version.id.main <= self.keys_through,
                };
                if counts {
                    chunk.push((record, version));
                }
            }
            if visited - summed >= CHUNK_VERSIONS {
                summed = visited;
                self.sum = self.sum.wrapping_add(sum_of(&self.store, &chunk)?);
                chunk.clear();
            }
        }
        self.sum = self.sum.wrapping_add(sum_of(&self.store, &chunk)?);
        // Frees the visited part of this copy of the index now. Compaction has meanwhile replaced most of
        // these records in the current index, so only this copy holds them, and freeing them all at the end
        // would take long.
        if let Some(next) = &stopped_before {
            self.store.index.trim_below::<[u8]>(next);
        }
        self.next = stopped_before;
        Ok(self.next.is_none().then(|| KvHash {
            hash: folded(self.sum),
            hash_revision: self.revision,
            compact_revision: compacted,
        }))
    }

    fn add_changes(&mut self, from: RevisionId, versions: usize) -> Result<(), ReadFailed> {
        let Self { store, revision, next_change, sum, .. } = self;
        let mut visited = 0;
        *next_change = None;
        store.changes(from, |id, row| {
            if id.main > *revision {
                return ControlFlow::Break(());
            }
            if visited >= versions {
                *next_change = Some(id);
                return ControlFlow::Break(());
            }
            visited += 1 + row.kv_len() / VERSION_BYTES;
            *sum = sum.wrapping_add(part_of(&row.into_kv()));
            ControlFlow::Continue(())
        })
    }
}

/// Computes the whole hash at once. Reads every value, so it must not run on a thread that serves requests.
pub(crate) fn hash_kv<R: StateReader>(store: &Store<R>, revision: Revision) -> Result<KvHash, Stop> {
    let mut walk = HashWalk::new(store.clone(), revision)?;
    loop {
        if let Some(hash) = walk.advance(usize::MAX)? {
            return Ok(hash);
        }
    }
}

/// Folds the sum into the 32 bits that `HashKV` returns.
pub(crate) fn folded(sum: u128) -> u32 {
    let mut hash = RunningHash::default();
    hash.bytes(&sum.to_le_bytes());
    let [a, b, c, d, ..] = hash.value().to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}

fn sum_of<R: StateReader>(store: &Store<R>, found: &[Found<'_>]) -> Result<u128, ReadFailed> {
    let mut sum = 0_u128;
    for kv in store.rows(found, true)? {
        sum = sum.wrapping_add(part_of(&kv));
    }
    Ok(sum)
}

/// The summand of one version or tombstone.
pub(crate) fn part_of(kv: &EncodedKeyValue) -> u128 {
    let fields = kv.fields();
    let mut hash = RunningHash::default();
    hash.bytes(fields.key);
    for number in [fields.create.0, fields.modified.0, fields.version, fields.lease.0] {
        hash.word(number.cast_unsigned());
    }
    if !planted(Mutant::DigestWithoutValues) {
        hash.bytes(fields.value);
    }
    hash.value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::MemoryStore;
    use crate::types::LeaseId;
    use alloc::format;

    #[test]
    fn a_walk_releases_the_keys_that_it_has_visited() {
        let mut store = Store::new(MemoryStore::default());
        for main in 2..102 {
            let id = RevisionId { main: Revision(main), sub: 0 };
            store.put(id, format!("{main:03}").as_bytes(), b"value", LeaseId(0));
        }
        let whole = hash_kv(&store, Revision(0)).unwrap();
        let mut walk = HashWalk::new(store, Revision(0)).unwrap();
        for keys_left in [75, 50, 25] {
            assert_eq!(walk.advance(25), Ok(None));
            assert_eq!(walk.keys_left(), keys_left);
        }
        assert_eq!(walk.advance(25), Ok(Some(whole)));
    }

    #[test]
    fn hashes_before_a_compaction_equal_those_by_key() {
        let mut store = Store::new(MemoryStore::default());
        for main in 2..102 {
            let id = RevisionId { main: Revision(main), sub: 0 };
            let key = format!("{:02}", main % 30);
            match main % 7 {
                0 if main > 30 => drop(store.delete(id, key.as_bytes())),
                _ => drop(store.put(id, key.as_bytes(), &[main as u8; 3], LeaseId(0))),
            }
        }
        for (compacted, revision) in [(-1, 101), (-1, 50), (40, 90), (101, 101)] {
            store.compact_revision = Revision(compacted);
            let mut walk = HashWalk::before_compaction(store.clone(), Revision(revision)).unwrap();
            let hash = core::iter::from_fn(|| Some(walk.advance(7).unwrap())).flatten().next();
            assert_eq!(hash, hash_kv(&store, Revision(revision)).ok(), "revision {revision}");
        }
    }
}
