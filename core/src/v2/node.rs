//! Nodes of the v2 tree.

use crate::kv::mvcc::tree::{Measure, Sum};
use crate::types::WallMs;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Stored in the state store. Fields are append-only, with a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Node {
    /// `None` for a directory.
    pub value: Option<Bytes>,
    /// The index at which the node was created.
    pub created: u64,
    /// The index at which the node was last changed.
    pub modified: u64,
    /// The cluster's time at which the node expires.
    pub expires: Option<WallMs>,
}

impl Node {
    /// Whether the node has no value. An empty value is that of a file.
    #[must_use]
    pub const fn is_directory(&self) -> bool {
        self.value.is_none()
    }
}

/// Bytes that a node uses in memory and on disk, in addition to its path and value.
pub(crate) const NODE_BYTES: u64 = 160;

impl Measure<Bytes> for Node {
    fn measure(&self, key: &Bytes) -> Sum {
        let value = self.value.as_ref().map_or(0, Bytes::len);
        Sum { count: 1, entries: 1, bytes: NODE_BYTES + (key.len() + value) as u64 }
    }
}
