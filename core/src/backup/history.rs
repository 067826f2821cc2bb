//! The changes after a snapshot, as `quorate backup` stores them.
//!
//! ```text
//!  snapshot at revision s       changes
//!  |<- compacted   ...   s ->|  s+1  s+2  ...  last        can be restored: every revision from `compacted`
//!                  first .. overlapping .. ->|             to `last`
//! ```
//!
//! A change is stored as a row in the same format that snapshots use, so one importer reads both snapshots
//! and changes.

use super::buckets::change_key;
use crate::codec::{self, FRAME_HEADER, FrameError};
use crate::mvcc::KeyValue;
use crate::mvcc::row::KeyValueRef;
use crate::types::{LeaseId, Revision, RevisionId, WallMs};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The version of a record's frame.
const FORMAT: u8 = 1;
/// Maximum length of a record. One revision can delete every key.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// A record of a file with changes. Append-only: the order of the variants is on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HistoryRecord {
    /// All changes of one revision.
    Changes {
        revision: Revision,
        /// The time at which the backup received them.
        time: WallMs,
        /// Keys and values of the bucket `key`.
        rows: Vec<(Bytes, Bytes)>,
    },
    /// A lease that an earlier change names. Its TTL is 0 if it had ended before the backup asked for it.
    Lease { lease: LeaseId, ttl_s: i64 },
    /// The revision of the previous changes was still the newest at this time.
    Unchanged { time: WallMs },
}

impl HistoryRecord {
    pub fn encode(&self, out: &mut Vec<u8>) {
        codec::encode(FORMAT, self, out);
    }

    /// Decodes the record at the start of `bytes`, and returns its length.
    ///
    /// # Errors
    /// [`FrameError::Short`] if more bytes are needed.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), FrameError> {
        codec::decode(FORMAT, bytes, RECORD_BYTES_MAX)
    }

    /// Whether `bytes` are the beginning of a record, as an interrupted write leaves it. A record with a
    /// damaged length also seems too short, but its body is complete.
    #[must_use]
    pub fn is_cut(bytes: &[u8]) -> bool {
        let body = bytes.get(FRAME_HEADER..).unwrap_or_default();
        matches!(Self::decode(bytes), Err(FrameError::Short { .. }))
            && postcard::from_bytes::<Self>(body) == Err(postcard::Error::DeserializeUnexpectedEnd)
    }

    /// Length of the smallest part of a file that must be read to learn a record's length.
    pub const HEADER_BYTES: usize = FRAME_HEADER;
}

/// The row of a change in the bucket `key` of a snapshot.
#[must_use]
pub fn change_row(id: RevisionId, change: &KeyValue, is_delete: bool) -> (Bytes, Bytes) {
    let kv = if is_delete {
        KeyValueRef { key: &change.key, ..KeyValueRef::default() }.encode()
    } else {
        change.encode()
    };
    (change_key(id, is_delete).into(), kv.0)
}

/// A snapshot within an unbroken history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Base {
    pub revision: Revision,
    /// -1 if the cluster had never been compacted.
    pub compact_revision: Revision,
    pub time: WallMs,
    /// The time of its last successful trial restore.
    pub verified: Option<WallMs>,
}

impl Base {
    /// The first revision whose state the snapshot contains.
    #[must_use]
    pub fn first(&self) -> Revision {
        self.compact_revision.max(Revision(1))
    }
}

/// Selects the snapshot from which a revision can be restored with the fewest changes. Users and roles come
/// from the snapshot, so a snapshot from before the revision is preferred to one from after it.
#[must_use]
pub fn base_for(bases: &[Base], target: Revision) -> Option<usize> {
    let older = (0..bases.len()).filter(|at| bases[*at].revision <= target);
    let newer = (0..bases.len()).filter(|at| bases[*at].revision > target && bases[*at].first() <= target);
    older.max_by_key(|at| bases[*at].revision).or_else(|| newer.min_by_key(|at| bases[*at].revision))
}

/// The first of the snapshots that must be kept so that every time since `cutoff` can be restored. The newest
/// verified one is always kept. `bases` are ordered by time.
#[must_use]
pub fn first_kept(bases: &[Base], cutoff: WallMs) -> usize {
    let covering = bases.iter().rposition(|base| base.time <= cutoff).unwrap_or(0);
    let verified = bases.iter().rposition(|base| base.verified.is_some()).unwrap_or(0);
    covering.min(verified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn base(revision: i64, compacted: i64, time: u64, is_verified: bool) -> Base {
        Base {
            revision: Revision(revision),
            compact_revision: Revision(compacted),
            time: WallMs(time),
            verified: is_verified.then_some(WallMs(time)),
        }
    }

    #[test]
    fn the_nearest_older_snapshot_is_restored_before_a_newer_one() {
        let bases = [base(10, 5, 0, false), base(20, 15, 0, false), base(30, 15, 0, false)];
        let chosen: Vec<_> =
            [4, 5, 9, 10, 19, 20, 99].iter().map(|target| base_for(&bases, Revision(*target))).collect();
        assert_eq!(chosen, [None, Some(0), Some(0), Some(0), Some(0), Some(1), Some(2)]);
        assert_eq!(base_for(&bases[1..], Revision(17)), Some(0));
    }

    #[test]
    fn pruning_keeps_the_retention_time_and_the_newest_verified_snapshot() {
        let mut bases = vec![base(1, 0, 10, true), base(2, 0, 20, true), base(3, 0, 30, false)];
        assert_eq!(first_kept(&bases, WallMs(5)), 0);
        assert_eq!(first_kept(&bases, WallMs(25)), 1);
        assert_eq!(first_kept(&bases, WallMs(99)), 1);
        bases[2].verified = Some(WallMs(40));
        assert_eq!(first_kept(&bases, WallMs(99)), 2);
        assert_eq!(first_kept(&[], WallMs(99)), 0);
    }

    #[test]
    fn a_cut_or_changed_record_is_detected() {
        let kv = KeyValue { key: "k".into(), value: "v".into(), version: 1, ..KeyValue::default() };
        let id = RevisionId { main: Revision(2), sub: 0 };
        let rows = vec![change_row(id, &kv, false), change_row(id, &kv, true)];
        let record = HistoryRecord::Changes { revision: id.main, time: WallMs(7), rows };
        let mut file = Vec::new();
        record.encode(&mut file);
        assert_eq!(HistoryRecord::decode(&file), Ok((record, file.len())));
        for at in 0..file.len() {
            assert!(HistoryRecord::is_cut(&file[..at]), "{at} bytes");
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(
                HistoryRecord::decode(&changed).is_err() && !HistoryRecord::is_cut(&changed),
                "byte {at}"
            );
        }
    }
}
