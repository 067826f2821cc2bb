//! Deletes many keys in bounded pieces.
//!
//! A request of a few bytes can delete millions of keys. With a row for each tombstone, it would take several
//! times the memory of the index, again at each start. But a tombstone is only a key and a revision, and the index
//! has both. So one row stands for a whole *piece* of tombstones, and readers take their keys from the index:
//!
//! ```text
//!   id in revision 9    0    1    2    3    4    5    6
//!   index               a†   b†   c†   d†   e†   f†   g†
//!   revision table      a†   b†             c,3       f,2      first key, number of keys
//! ```
//!
//! The row has the id of the last tombstone of its piece, so a scan from any of its ids finds it first. A whole
//! revision is still one atomic batch. Hashes do not depend on which tombstones have rows.

use super::index::{Index, Size, Version};
use super::row::Row;
use super::store::tombstone;
use crate::types::{LeaseId, RevisionId};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A reader that begins within a piece passes at most this many of its keys.
pub(crate) const PIECE_KEYS_MAX: u32 = 1_024;
/// The memory of a row on its way to the disk, besides its key.
const ROW_OVERHEAD_BYTES: usize = 200;

/// The tombstones of the next existing keys from `first_key` on, with consecutive ids.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Piece {
    pub first: RevisionId,
    pub first_key: Vec<u8>,
    /// At least 1.
    pub keys: u32,
    /// If this is not 0, keys without this lease stay.
    pub lease: LeaseId,
}

/// The stored form of one tombstone.
#[derive(Debug)]
pub(crate) enum Stored {
    Alone(Row),
    /// A later tombstone has the row.
    InPiece,
    EndOfPiece(Piece, Row),
}

/// Decides how the tombstones of one command are stored.
#[derive(Debug)]
pub(crate) struct Deletion {
    /// The rest of [`crate::machine::MachineLimits::tombstone_bytes`].
    alone_bytes: usize,
    piece: Option<Piece>,
}

impl Stored {
    pub const fn row(&self) -> Option<&Row> {
        match self {
            Self::Alone(row) | Self::EndOfPiece(_, row) => Some(row),
            Self::InPiece => None,
        }
    }
}

impl Deletion {
    pub const fn new(alone_bytes: usize) -> Self {
        Self { alone_bytes, piece: None }
    }

    /// The next tombstone. `lease` is 0 unless a lease ends. `is_last`: the range or the lease has no further key.
    pub fn add(&mut self, id: RevisionId, key: &[u8], lease: LeaseId, is_last: bool) -> (Version, Stored) {
        let rest = self.alone_bytes.checked_sub(key.len() + ROW_OVERHEAD_BYTES);
        self.alone_bytes = rest.unwrap_or(0);
        if self.piece.is_none() && (rest.is_some() || is_last) {
            return (tombstone(id, key), Stored::Alone(Row::delete(key, id.main)));
        }
        let mut piece =
            self.piece.take().unwrap_or_else(|| Piece { first: id, first_key: key.into(), keys: 0, lease });
        piece.keys += 1;
        if !is_last && piece.keys < knob!(PIECE_KEYS_MAX, 3) {
            self.piece = Some(piece);
            return (tombstone(id, key).without_row(), Stored::InPiece);
        }
        let row = Row::piece(&piece.first_key, id.main, piece.keys);
        (tombstone(id, key), Stored::EndOfPiece(piece, row))
    }
}

impl Piece {
    /// `None` if a stored piece is malformed.
    pub fn last(&self) -> Option<RevisionId> {
        Some(RevisionId { sub: self.first.sub.checked_add(self.keys.checked_sub(1)?)?, ..self.first })
    }

    /// Adds the tombstones to the index of a start. Returns whether it had all their keys.
    pub fn repeat(&self, index: &mut Index, size: &mut Size) -> bool {
        let before = index.clone();
        let mut key = Vec::new();
        let mut id = self.first;
        let existing = before.range(Some(&self.first_key[..]), None).skipping_uncounted(true);
        let is_deleted = |live: Version| self.lease == LeaseId(0) || live.lease == self.lease;
        for record in existing.filter(|record| record.live().is_some_and(is_deleted)) {
            let key = record.key_in(&mut key);
            let is_last = Some(id) == self.last();
            let version = if is_last { tombstone(id, key) } else { tombstone(id, key).without_row() };
            index.push(key, |_| (version, ()));
            size.push(key, true, &version);
            if is_last {
                return true;
            }
            id.sub += 1;
        }
        false
    }
}
