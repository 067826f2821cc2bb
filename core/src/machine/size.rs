//! The sizes of a state that decide about disk space and memory.

/// See [`super::View::size`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateSize {
    /// The size that counts against the quota, see [`super::View::size_bytes`].
    pub stored_bytes: u64,
    /// The disk space that a delete of all keys needs, before a compaction frees any.
    pub deletion_bytes: u64,
    /// The disk space of a snapshot. `None` if there is no other member that could send one.
    pub snapshot_bytes: Option<u64>,
    /// The memory of the index, the leases, the users and the v2 tree. No budget includes it. Parts of the
    /// index with only deleted keys count less, see [`crate::member::index_quota_bytes`].
    pub memory_bytes: u64,
    /// Bytes that puts with `ignore_value` have written since the start. Their entries do not show these.
    pub kept_bytes: u64,
}

impl StateSize {
    /// The space for a snapshot or for a delete of all keys. A member never needs both at once.
    pub(crate) fn repair_bytes(self) -> u64 {
        self.deletion_bytes.max(self.snapshot_bytes.unwrap_or(0))
    }
}
