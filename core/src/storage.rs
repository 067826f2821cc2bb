//! The interfaces to storage: operations on WAL segments, and a state store of ordered tables.

pub mod codec;
pub(crate) mod compression;
pub mod protobuf;
pub(crate) mod rows;

use crate::types::{RevisionId, SegmentId};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use serde::{Deserialize, Serialize};

/// An operation on the WAL's directory. Core plans these operations; the host or the simulated disk carries
/// them out in order. After an error the host reports it and carries out nothing more.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum WalOp {
    /// Create a segment file of `length` zero bytes. It gets its name once the zeros are on stable storage. A
    /// file left by an interrupted start is replaced.
    Create {
        /// Names the file, see [`crate::wal::segment_file_name`].
        segment: SegmentId,
        /// In bytes. The file never grows afterwards.
        length: u64,
    },
    /// Rename an old segment, with its content, to a new id. The segment id and the checksum seed distinguish
    /// its old records from new ones.
    Recycle {
        /// A segment whose entries are all released.
        from: SegmentId,
        /// The id after the newest file in the directory.
        to: SegmentId,
    },
    /// Write within the file's length.
    WriteAt {
        /// Names the file, see [`crate::wal::segment_file_name`].
        segment: SegmentId,
        /// In bytes from the start of the file.
        offset: u64,
        /// Not durable before the next `Sync` of this segment.
        bytes: Bytes,
    },
    /// Return once everything written to the segment is on stable storage (`fdatasync`).
    Sync {
        /// Names the file, see [`crate::wal::segment_file_name`].
        segment: SegmentId,
    },
    /// Return once all earlier creations, renames and removals are on stable storage.
    SyncDirectory,
    /// Delete a segment file.
    Remove {
        /// Names the file, see [`crate::wal::segment_file_name`].
        segment: SegmentId,
    },
}

/// A table of the state store. Keys are order-preserving bytes. Append-only: the discriminants are on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Table {
    /// Applied index, compact revision, format version, identity, members, alarms, leases and the v2 tree.
    Meta = 0,
    /// Key-values and tombstones by revision. Rows are only appended, and deleted by cleaning.
    Revisions = 1,
    /// The stored form of the index. Rows are only appended, and the oldest are deleted by cleaning.
    IndexLog = 2,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

/// The position of a row. Snapshots are ordered by table, then by key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Position {
    /// Compared first.
    pub table: Table,
    /// The key of the row in that table.
    pub key: Bytes,
}

/// A change of one row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RowOp {
    /// Inserts or replaces the row with this key.
    Put {
        /// The table that has the row.
        table: Table,
        /// Unique within the table.
        key: Bytes,
        /// The whole new content of the row.
        value: Bytes,
    },
    /// Removes the row with this key, if there is one.
    Delete {
        /// The table that has the row.
        table: Table,
        /// Unique within the table.
        key: Bytes,
    },
}

/// Rows that are stored together or not at all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteBatch {
    /// In order: the last change of a key counts.
    pub rows: Vec<RowOp>,
    /// Size of keys and values. Limits what may be waiting for the store.
    pub bytes: usize,
}

impl WriteBatch {
    /// Appends a [`RowOp::Put`], and counts its bytes.
    pub fn put(&mut self, table: Table, key: Bytes, value: Bytes) {
        self.bytes += key.len() + value.len();
        self.rows.push(RowOp::Put { table, key, value });
    }

    /// Appends a [`RowOp::Delete`], and counts its bytes.
    pub fn delete(&mut self, table: Table, key: Bytes) {
        self.bytes += key.len();
        self.rows.push(RowOp::Delete { table, key });
    }

    /// Appends a later batch, so that both are stored atomically.
    pub fn absorb(&mut self, later: Self) {
        self.bytes += later.bytes;
        self.rows.extend(later.rows);
    }
}

/// Why the state store cannot be read. If this happens while an entry is applied, the member must stop.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("state store: {}", self.reason())]
pub enum ReadFailed {
    /// A stored row is missing, malformed or fails its checksum.
    Damaged(String),
    /// The read itself failed: file descriptors or memory were short, the device failed, or a newer release
    /// wrote the row. The stored data may be intact.
    Rejected(String),
}

impl ReadFailed {
    /// The text without the prefix that `Display` adds.
    #[must_use]
    pub fn reason(&self) -> &str {
        match self {
            Self::Damaged(reason) | Self::Rejected(reason) => reason,
        }
    }
}

/// An immutable snapshot of the state store, taken after a batch was stored. Cheap to clone. Reads block the
/// caller.
pub trait StateReader: Clone + Send + Sync + 'static {
    /// The value of a row; `None` if there is no such row.
    ///
    /// # Errors
    /// The row is damaged or cannot be read.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, ReadFailed>;

    /// The results of `read` for each item, in order. A store may run several slow reads at once.
    ///
    /// # Errors
    /// The error of the first item that has one.
    fn read_each<I: Sync, T: Send>(
        items: &[I],
        read: impl Fn(&I) -> Result<T, ReadFailed> + Sync,
    ) -> Result<Vec<T>, ReadFailed> {
        items.iter().map(read).collect()
    }

    /// Visits rows with `start <= key < end` in key order until `visit` breaks. An empty `end` means the end
    /// of the table.
    ///
    /// # Errors
    /// A row is damaged or cannot be read. Earlier rows may have been visited.
    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadFailed>;
}

/// A [`Table::Revisions`] key: main and sub revision, big-endian, so that byte order is revision order.
#[must_use]
pub fn revision_key(id: RevisionId) -> [u8; 12] {
    let mut key = [0; 12];
    key[..8].copy_from_slice(&id.main.0.to_be_bytes());
    key[8..].copy_from_slice(&id.sub.to_be_bytes());
    key
}

/// The inverse of [`revision_key`]; `None` if the key is not 12 bytes long.
#[must_use]
pub fn parse_revision_key(key: &[u8]) -> Option<RevisionId> {
    let main = i64::from_be_bytes(key.get(..8)?.try_into().ok()?);
    let sub = u32::from_be_bytes(key.get(8..12)?.try_into().ok()?);
    (key.len() == 12).then_some(RevisionId { main: crate::types::Revision(main), sub })
}
