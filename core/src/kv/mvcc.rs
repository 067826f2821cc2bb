//! Multi-version key-values: every write creates a revision, and every revision that is not compacted can be
//! read.
//!
//! The store is a grid with a row for each key and a column for each revision. A write fills cells of one
//! column; `†` is a tombstone.
//!
//! ```text
//!   revision   2   3   4   5   6   7   8
//!   key a      ●           ●
//!   key b          ●               ●
//!   key c              ●       †       ●
//! ```
//!
//! There are three kinds of reads. *The value of key b at revision 6* is the cell of b in that column or, if
//! that is empty, the nearest filled cell to its left. *All keys from a to c at the newest revision* reads
//! down a column. *All changes since revision 5* reads column by column. The first two need cells ordered by
//! key. The last one needs cells ordered by revision, and so do writes, which only append.
//!
//! So the **index**, in memory, has all cells ordered by key, but without values. The values are in the
//! **revision table** of the state store, which is ordered by revision: writes append to it and watches read
//! from it. A row of this table never changes.
//!
//! After a compaction at revision F, clients cannot read columns before F any more; F itself can still be
//! read, and watches can start at it. Of the cells before F, a read at F can see only the last one in each
//! row, and only if this cell is not a tombstone. With F = 6 in the grid above:
//!
//! ```text
//!   revision   2   3   4   5 | 6   7   8
//!   key a      x           ● |
//!   key b          ●         |     ●
//!   key c              x     | †       ●
//! ```
//!
//! A compaction only removes the cells `x` from the index. Their rows are then *garbage*, which stays on disk
//! until it is worth [`cleaning`]. So only the index knows which rows count, and it is stored, too
//! ([`index_log`]).
//!
//! `Store` is the grid at one revision. It is cheap to clone, and each reader has a clone inside its
//! [`crate::machine::View`]. A read finds cells in the index and then fetches the key-value of each cell:
//! from memory if it is cached, else from the revision table.

pub(crate) mod allowance;
mod cleaning;
pub(crate) mod cost;
pub(crate) mod deletion;
pub(crate) mod hash;
pub(crate) mod hash_kv;
pub(crate) mod index;
pub(crate) mod index_log;
mod meter;
pub(crate) mod read;
pub(crate) mod recorder;
pub(crate) mod revision_id;
#[cfg(feature = "test-hooks")]
mod rot;
pub(crate) mod row;
pub(crate) mod scan;
pub(crate) mod scrub;
pub(crate) mod sort;
pub(crate) mod stop;
pub(crate) mod store;
pub(crate) mod tree;
pub(crate) mod txn;
pub(crate) mod unread;

pub use cleaning::{Cleaning, CleaningLimits, Part, Rewrite};
pub use hash::RunningHash;
pub use index::Tombstones;
pub use meter::{Meter, at_once};
pub use row::{EncodedKeyValue, KeyValue, KeyValueRef, StoredKeyValue};
pub use unread::{Claim, Unread};

use crate::types::{Revision, RevisionId};

/// One change to a key, as watchers receive it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Events are ordered by it.
    pub id: RevisionId,
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// A delete has only the key and the mod revision, as in etcd.
    pub kv: StoredKeyValue,
    /// The key in `kv`, so that watches can match it without decoding.
    pub key: bytes::Bytes,
}

/// etcd's `Event.EventType`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    /// The key was created or got a new version.
    Put,
    /// A client deleted the key, or its lease ended.
    Delete,
}

/// Operations since this process started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OpCounts {
    /// Only ranges in txns that went through the log, and that this member replied to.
    pub ranges: u64,
    /// Including those in txns.
    pub puts: u64,
    /// Bytes of the keys and values that were put.
    pub put_bytes: u64,
    /// A delete of a range counts once.
    pub deletes: u64,
    /// Txns with more than one operation.
    pub txns: u64,
}

/// The reply to `HashKV`. It is equal among members, but differs from etcd's hash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KvHash {
    /// Comparable only if both revisions are equal.
    pub hash: u32,
    /// The last revision that the hash covers.
    pub hash_revision: Revision,
    /// -1 before the first compaction.
    pub compact_revision: Revision,
}
