//! Keeps large rows of the revision table out of the blocks of small ones.
//!
//! fjall ends a block after the row that fills it, and always reads and checks whole blocks. So a key of ten bytes
//! that was written before a value of a megabyte would cost that megabyte at each read. A *filler* between them ends
//! the block. Its key is one byte longer than that of a row, and sorts right before the large row.

use super::parts::KEY_BYTES;
use bytes::Bytes;

/// fjall's default size of a block.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
/// Next to a smaller row, a filler would waste too much space.
pub(super) const LARGE_ROW_BYTES: usize = 64 << 10;

/// Follows the rows that are appended to one keyspace.
#[derive(Default)]
pub(super) struct Fillers {
    is_block_full: bool,
}

impl Fillers {
    /// Key and value of the filler that must come before the next row, if it needs one.
    pub fn before(&mut self, key: &[u8], value_bytes: usize) -> Option<(Vec<u8>, Bytes)> {
        let was_full = std::mem::replace(&mut self.is_block_full, value_bytes >= BLOCK_BYTES);
        (!was_full && value_bytes >= LARGE_ROW_BYTES)
            .then(|| ([&add(key, -1)[..], &[0]].concat(), Bytes::from_static(&[0; BLOCK_BYTES])))
    }
}

/// Whether a key of the revision table, with or without the number of its file, is that of a filler.
pub(super) const fn is_filler(stored: &[u8]) -> bool {
    stored.len() % 2 == 1
}

/// The stored key of the row that comes after a filler.
pub(super) fn row_after(filler: &[u8]) -> Vec<u8> {
    add(&filler[..filler.len() - 1], 1)
}

/// Takes the end of a key as one big-endian number.
fn add(key: &[u8], summand: i128) -> Vec<u8> {
    let (front, row_key) = key.split_at(key.len().saturating_sub(KEY_BYTES));
    let number = row_key.iter().fold(0, |number, byte| number << 8 | i128::from(*byte)) + summand;
    [front, &number.to_be_bytes()[size_of::<i128>() - KEY_BYTES..]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{
        storage::revision_key,
        types::{Revision, RevisionId},
    };

    #[test]
    fn a_filler_sorts_between_a_small_row_and_a_large_one() {
        let key = |main, sub| revision_key(RevisionId { main: Revision(main), sub });
        for (small, large) in
            [(key(2, 0), key(3, 0)), (key(2, 255), key(2, 256)), (key(2, u32::MAX), key(3, 0))]
        {
            let mut fillers = Fillers::default();
            assert_eq!(fillers.before(&small, 10), None);
            let (filler, _) = fillers.before(&large, LARGE_ROW_BYTES).unwrap();
            assert!(
                small[..] < filler[..] && filler[..] < large[..] && is_filler(&filler) && !is_filler(&large)
            );
            assert_eq!(row_after(&filler), large);
            assert_eq!(fillers.before(&key(4, 0), LARGE_ROW_BYTES), None, "a large row ends its block");
        }
    }
}
