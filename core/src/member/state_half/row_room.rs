//! Keeps rows in memory that do not fit on the disk, because a failed write ends the process.
//!
//! The log half knows entries only by their size, and a small entry can write many rows. Only the state half knows
//! how many, and only after applying it.

/// Copies of a row that may be on the disk at once: in the journal and in a table.
const COPIES: u64 = 2;

/// See [`crate::member::ToStateHalf::RowRoom`].
#[derive(Debug)]
pub(super) struct RowRoom {
    measured_bytes: u64,
    /// Rows that the measurement may not include.
    later_bytes: u64,
}

impl RowRoom {
    pub const UNLIMITED: Self = Self::new(u64::MAX, 0);

    /// `writing_bytes`: the rows that the state store has received, and not confirmed yet.
    pub const fn new(measured_bytes: u64, writing_bytes: usize) -> Self {
        Self { measured_bytes, later_bytes: writing_bytes as u64 }
    }

    pub fn fits(&self, bytes: usize) -> bool {
        COPIES * (self.later_bytes + bytes as u64) < self.measured_bytes
    }

    pub const fn take(&mut self, bytes: usize) {
        self.later_bytes += bytes as u64;
    }

    /// Counts a file that the measurement does not include. It has no second copy.
    pub const fn give_up(&mut self, file_bytes: u64) {
        self.later_bytes += file_bytes / COPIES;
    }

    /// Whether the disk has room for some rows, but not for this batch, even without other writes.
    pub fn is_too_large(&self, bytes: usize) -> bool {
        self.measured_bytes > 0 && !Self::new(self.measured_bytes, 0).fits(bytes)
    }
}
