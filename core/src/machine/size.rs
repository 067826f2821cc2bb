//! The sizes of a state that decide about disk space and memory.

use crate::kv::mvcc::Tombstones;

/// See [`super::View::state_size`]. Only the state half knows the fields from `compacted` on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StateSize {
    /// The size that counts against the quota, see [`super::View::size_bytes`].
    pub stored_bytes: u64,
    /// The disk space that a delete of all keys needs, before a compaction frees any.
    pub deletion_bytes: u64,
    /// The disk space of a snapshot. `None` if there is no other member that could send one.
    pub snapshot_bytes: Option<u64>,
    /// The memory of the index, the leases, the users and the v2 tree. No budget includes it.
    pub memory_bytes: u64,
    /// Bytes that puts with `ignore_value` have written since the start. Their entries do not show these.
    pub kept_bytes: u64,
    /// The keys that the compact revision has deleted. They stay, because a watch may start there.
    pub compacted: Tombstones,
    /// The keys that the newest revision has deleted, unless that is the compact revision. Only measured while memory
    /// is short.
    pub newest: Tombstones,
    /// Whether applying has stopped, because the disk has no room for the next rows.
    pub is_stalled: bool,
}

impl StateSize {
    /// The memory without the tombstones that a compaction at the newest revision has left, or would leave. Only a
    /// compaction at a later revision removes them, which needs a put. So they must not be the reason to reject it.
    pub(crate) const fn counted_memory_bytes(self) -> u64 {
        self.memory_bytes.saturating_sub(self.compacted.memory_bytes + self.newest.memory_bytes)
    }

    /// The space for a snapshot or for a delete of all keys. A member never needs both at once.
    pub(crate) fn repair_bytes(self) -> u64 {
        self.deletion_bytes.max(self.snapshot_bytes.unwrap_or(0))
    }
}
