//! The size of the rows that the index refers to.

use super::Version;
use core::ops::{AddAssign, SubAssign};

/// Bytes of a row besides its key-value: its revision and its kind.
const ROW_BYTES: u64 = 13;

/// Totals over versions, tombstones included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Size {
    pub versions: u64,
    /// Bytes of the rows without compression. These count against the quota.
    pub plain_bytes: u64,
    /// Bytes of the rows as they are stored.
    pub stored_bytes: u64,
    /// Bytes of the keys that exist now, each counted once.
    pub key_bytes: u64,
}

/// The sizes of the keys that one revision has deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tombstones {
    /// Their part of the index.
    pub memory_bytes: u64,
    /// The size of their tombstones, as the quota counts it.
    pub stored_bytes: u64,
}

impl Size {
    #[inline]
    pub fn of(version: &Version) -> Self {
        let plain_bytes = ROW_BYTES + u64::from(version.length);
        let stored_bytes = if version.has_row() { plain_bytes - u64::from(version.saved) } else { 0 };
        Self { versions: 1, plain_bytes, stored_bytes, key_bytes: 0 }
    }

    /// Adds the newest version of a key. `existed` tells whether the key existed before.
    #[inline]
    pub fn push(&mut self, key: &[u8], existed: bool, version: &Version) {
        *self += Self::of(version);
        self.key_bytes += key.len() as u64 * u64::from(version.live().is_some());
        self.key_bytes -= key.len() as u64 * u64::from(existed);
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.versions += other.versions;
        self.plain_bytes += other.plain_bytes;
        self.stored_bytes += other.stored_bytes;
        self.key_bytes += other.key_bytes;
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, part: Self) {
        self.versions -= part.versions;
        self.plain_bytes -= part.plain_bytes;
        self.stored_bytes -= part.stored_bytes;
        self.key_bytes -= part.key_bytes;
    }
}
