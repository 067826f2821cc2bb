//! Computes the hash that etcd's `HashKV` returns, from rows that arrive in the order of revisions.
//!
//! The hash is a CRC-32C of the rows that remain after the last compaction, so it covers different rows after
//! each compaction. This module can compute the hash for any compact revision without reading the rows again.
//! It keeps a running checksum for every row. The checksum of consecutive rows is computed from the running
//! checksums at their start and their end.

use crate::import::{change_id, key_value};
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use crc32c::{crc32c, crc32c_append, crc32c_combine};
use quorate_core::kv::mvcc::RunningHash;
use quorate_core::types::Revision;

/// Keeps about 80 bytes for each row.
#[derive(Clone, Debug, Default)]
pub struct KeyHash {
    rows: Vec<HashedRow>,
    /// The newest row of each key, by a hash of the key. A collision of two keys could only make the computed
    /// hash wrong.
    newest: BTreeMap<u128, usize>,
}

#[derive(Clone, Copy, Debug)]
struct HashedRow {
    revision: Revision,
    /// The revision that replaced or deleted this version.
    replaced: Option<Revision>,
    is_tombstone: bool,
    end: End,
}

/// Length and checksum of all rows up to one of them.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    bytes: usize,
    checksum: u32,
}

impl End {
    /// Adds the rows between two ends to a checksum.
    fn append(self, to: Self, checksum: u32) -> u32 {
        crc32c_combine(checksum ^ self.checksum, to.checksum, to.bytes - self.bytes)
    }
}

impl KeyHash {
    /// Adds a row of the bucket `key`.
    ///
    /// # Errors
    /// The row is malformed.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> Result<(), String> {
        let (id, is_tombstone) = change_id(key)?;
        let changed = key_value(id, value)?;
        let mut name = RunningHash::default();
        name.bytes(changed.key);
        if let Some(before) = self.newest.insert(name.value(), self.rows.len()) {
            self.rows[before].replaced = Some(id.main);
        }
        let End { bytes, checksum } = self.rows.last().map(|row| row.end).unwrap_or_default();
        let end = End {
            bytes: bytes + key.len() + value.len(),
            checksum: crc32c_append(crc32c_append(checksum, key), value),
        };
        self.rows.push(HashedRow { revision: id.main, replaced: None, is_tombstone, end });
        Ok(())
    }

    /// The hash at `revision` if the compact revision is `compacted`. All changes after `compacted` and all
    /// keys that existed then must have been added.
    #[must_use]
    pub fn at(&self, revision: Revision, compacted: Revision) -> u32 {
        let rows = &self.rows[..self.rows.partition_point(|row| row.revision <= revision)];
        let is_live =
            |row: &HashedRow| !row.is_tombstone && row.replaced.is_none_or(|replaced| replaced > revision);
        // etcd skips no row if no key exists.
        let is_empty = !rows.iter().any(is_live);
        let counts = |row: &HashedRow| {
            (row.revision > compacted || is_live(row) || is_empty)
                && !(row.is_tombstone && row.revision == compacted)
        };
        let mut hash = crc32c(b"key");
        let mut end = End::default();
        let mut run = None;
        for row in rows {
            if counts(row) {
                run.get_or_insert(end);
            } else if let Some(start) = run.take() {
                hash = start.append(end, hash);
            }
            end = row.end;
        }
        run.map_or(hash, |start: End| start.append(end, hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change_row;
    use bytes::Bytes;
    use quorate_core::kv::mvcc::KeyValue;
    use quorate_core::types::RevisionId;

    /// The hash as etcd computes it: from all rows, in one pass.
    fn expected(rows: &[(Bytes, Bytes, i64)], keep: &[i64], revision: i64, compacted: i64) -> u32 {
        rows.iter()
            .filter(|(_, _, main)| *main <= revision && (*main > compacted || keep.contains(main)))
            .fold(crc32c(b"key"), |hash, (key, value, _)| crc32c_append(crc32c_append(hash, key), value))
    }

    #[test]
    fn compacted_versions_are_left_out_of_the_hash() {
        let mut hash = KeyHash::default();
        let mut rows = Vec::new();
        for (main, key, is_delete) in [
            (2, "a", false),
            (3, "b", false),
            (4, "a", false),
            (5, "b", true),
            (6, "c", false),
            (7, "a", false),
        ] {
            let kv = KeyValue { key: key.into(), value: "value".into(), version: 1, ..KeyValue::default() };
            let (key, value) = change_row(RevisionId { main: Revision(main), sub: 0 }, &kv, is_delete);
            hash.take(&key, &value).unwrap();
            rows.push((key, value, main));
        }
        let at = |revision, compacted| hash.at(Revision(revision), Revision(compacted));
        assert_eq!(at(7, -1), expected(&rows, &[], 7, -1));
        assert_eq!(at(4, -1), expected(&rows, &[], 4, -1));
        assert_eq!(at(6, 4), expected(&rows, &[4], 6, 4));
        assert_eq!(at(7, 4), expected(&rows, &[], 7, 4));
        // A tombstone at the compact revision does not count.
        assert_eq!(at(7, 5), expected(&rows, &[], 7, 5));
        assert_eq!(at(7, 7), expected(&rows, &[6, 7], 7, 7));
    }
}
