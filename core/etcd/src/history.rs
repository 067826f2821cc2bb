//! The changes after a snapshot, as `quorate backup` stores them.
//!
//! ```text
//!  snapshot at revision s       changes
//!  |<- compacted   ...   s ->|  s+1  s+2  ...  last        can be restored: every revision from `compacted`
//!                  first .. overlapping .. ->|             to `last`
//! ```
//!
//! A change is stored as a row in the same format that snapshots use, so one importer reads both snapshots
//! and changes. Leases and v2 keys change without a revision, so no watch reports them. The backup compares them
//! at an interval, and stores each difference as a [`Sample`].

use crate::buckets::change_key;
use alloc::{collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use quorate_core::kv::mvcc::{KeyValue, KeyValueRef};
use quorate_core::storage::codec::{self, FrameError};
use quorate_core::types::{LeaseId, Revision, RevisionId, WallMs};
use serde::{Deserialize, Serialize};

/// The version of a record's frame.
const FORMAT: u8 = 3;
/// The last byte of each record. A damaged record that ended with 0 would look like an interrupted write.
const END: u8 = 0xff;
/// Maximum length of a record. One revision can delete every key.
const RECORD_BYTES_MAX: usize = 1 << 30;
/// A time can be restored if the backup had all changes at most this long before it.
pub const UNCONFIRMED_MS_MAX: u64 = 5_000;

/// A record of a file with changes. Append-only: the order of the variants is on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum HistoryRecord {
    /// All changes of one revision.
    Changes {
        /// The revision that these changes have created.
        revision: Revision,
        /// The time at which the backup received them.
        time: WallMs,
        /// Keys and values of the bucket `key`.
        rows: Vec<(Bytes, Bytes)>,
    },
    /// All changes up to this moment come before this record.
    Current(Confirmation),
    /// Changes that have no revision.
    Sample(Sample),
}

/// How the leases and the v2 tree differ from those of the previous sample.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// Describes the content after this sample. Time and revision were read last.
    pub result: Base,
    /// The time of the previous sample; 0 if this one has the whole content.
    pub previous: WallMs,
    /// [`crate::users_and_alarms`], if they have changed. Empty if they are unknown.
    pub users: Option<Bytes>,
    /// TTLs in seconds; `None` for a lease that has ended.
    pub leases: Vec<(LeaseId, Option<i64>)>,
    /// `None` for a deleted row.
    pub v2_rows: Vec<(Bytes, Option<Bytes>)>,
}

/// A moment at which the cluster had this revision, and the users, roles and alarms of the newest snapshot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct Confirmation {
    /// The moment, on the clock of the backup.
    pub time: WallMs,
    /// The newest revision at that moment.
    pub revision: Revision,
}

impl HistoryRecord {
    /// Appends the record to `out`, in a frame with a checksum.
    pub fn encode(&self, out: &mut Vec<u8>) {
        codec::encode(FORMAT, &(self, END), out);
    }

    /// Decodes the record at the start of `bytes`, and returns its length.
    ///
    /// # Errors
    /// [`FrameError::Short`] if more bytes are needed.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), FrameError> {
        codec::decode(FORMAT, bytes, RECORD_BYTES_MAX)
            .map(|((record, _), length): ((Self, u8), _)| (record, length))
    }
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

/// A snapshot within an unbroken history, or the result of a [`Sample`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Base {
    /// The cluster's newest revision at that moment.
    pub revision: Revision,
    /// -1 if the cluster had never been compacted.
    pub compact_revision: Revision,
    /// That moment, on the clock of the backup.
    pub time: WallMs,
    /// The time of its last successful trial restore.
    pub verified: Option<WallMs>,
    /// A hash of what the cluster has told about its users, roles and alarms just before the snapshot.
    pub status: u64,
    /// A hash of the v2 tree.
    pub unversioned: u64,
    /// The last moment at which the cluster certainly had the content of the previous base.
    pub previous_until: Confirmation,
}

impl Base {
    /// The first revision whose state the snapshot contains.
    #[must_use]
    pub fn first(&self) -> Revision {
        self.compact_revision.max(Revision(1))
    }

    const fn content(&self) -> (u64, u64) {
        (self.status, self.unversioned)
    }
}

/// The bases from which a revision can be restored, one for each content that the cluster may have had at
/// this revision, or at this `time`. Users, roles, alarms and v2 keys come from the base, so one from
/// before the revision is preferred. `bases` are ordered by revision and time. The last of several
/// results may have compacted the revision.
#[must_use]
pub fn bases_for(bases: &[Base], revision: Revision, time: Option<WallMs>) -> Vec<usize> {
    let is_before = |base: &Base| base.revision <= revision && time.is_none_or(|time| base.time <= time);
    let Some(last) = bases.iter().rposition(is_before) else {
        return bases.iter().position(|base| base.first() <= revision).into_iter().collect();
    };
    let earlier = bases.iter().rposition(|base| base.revision < revision).unwrap_or(0);
    let mut found: Vec<usize> = (if time.is_some() { last } else { earlier }..=last).collect();
    if let Some(next) = bases.get(last + 1).filter(|next| next.content() != bases[last].content()) {
        let until = next.previous_until;
        // v2 keys may change all the time, so those of a recent sample must do.
        let slack_ms = if next.status == bases[last].status { UNCONFIRMED_MS_MAX } else { 0 };
        let is_uncertain = time.map_or(revision > until.revision, |time| time.0 > until.time.0 + slack_ms);
        found.extend(is_uncertain.then_some(last + 1));
    }
    // Of bases with equal content, the last one has the newest leases and needs the fewest changes.
    let mut contents = BTreeSet::new();
    found.reverse();
    found.retain(|at| contents.insert(bases[*at].content()));
    found.reverse();
    found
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
            ..Base::default()
        }
    }

    #[test]
    fn the_nearest_older_snapshot_is_restored_before_a_newer_one() {
        let bases = [base(10, 5, 0, false), base(20, 15, 0, false), base(30, 15, 0, false)];
        let chosen: Vec<_> = [4, 5, 9, 10, 19, 20, 99]
            .iter()
            .map(|target| bases_for(&bases, Revision(*target), None).pop())
            .collect();
        assert_eq!(chosen, [None, Some(0), Some(0), Some(0), Some(0), Some(1), Some(2)]);
        assert_eq!(bases_for(&bases[1..], Revision(17), None), [0]);
    }

    #[test]
    fn a_moment_with_unknown_users_has_several_snapshots() {
        let with_users = |users, until_time, until_revision, base| Base {
            status: users,
            unversioned: users,
            previous_until: Confirmation { time: WallMs(until_time), revision: Revision(until_revision) },
            ..base
        };
        let bases = [
            base(10, -1, 100, false),
            with_users(1, 190, 15, base(20, -1, 200, false)),
            with_users(2, 290, 20, base(20, -1, 300, false)),
        ];
        let at = |revision, time: Option<u64>| bases_for(&bases, Revision(revision), time.map(WallMs));
        assert_eq!(
            [15, 16, 20, 21].map(|revision| at(revision, None)),
            [&[0][..], &[0, 1], &[0, 1, 2], &[2]]
        );
        assert_eq!([290, 295, 300].map(|time| at(20, Some(time))), [&[1][..], &[1, 2], &[2]]);
    }

    #[test]
    fn v2_keys_are_uncertain_only_during_an_outage() {
        let previous_until = Confirmation { time: WallMs(1_000), revision: Revision(10) };
        let bases =
            [base(10, -1, 0, false), Base { unversioned: 1, previous_until, ..base(20, 20, 60_000, false) }];
        let at = |time| bases_for(&bases, Revision(10), Some(WallMs(time)));
        assert_eq!([2_000, 30_000].map(at), [&[0][..], &[0, 1]]);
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
            assert!(
                matches!(HistoryRecord::decode(&file[..at]), Err(FrameError::Short { .. })),
                "{at} bytes"
            );
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(HistoryRecord::decode(&changed).is_err(), "byte {at}");
        }
    }
}
