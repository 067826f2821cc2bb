//! The sizes of a state that decide about disk space.

/// See [`super::View::size`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateSize {
    /// The size that counts against the quota, see [`super::View::size_bytes`].
    pub stored_bytes: u64,
    /// The disk space that a delete of all keys needs, before a compaction frees any.
    pub deletion_bytes: u64,
    /// The disk space of a snapshot. `None` if there is no other member that could send one.
    pub snapshot_bytes: Option<u64>,
}

impl StateSize {
    /// The space for a snapshot or for a delete of all keys. A member never needs both at once.
    pub(crate) fn repair_bytes(self) -> u64 {
        self.deletion_bytes.max(self.snapshot_bytes.unwrap_or(0))
    }
}
