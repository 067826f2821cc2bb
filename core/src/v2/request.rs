//! Changes that v2 clients may request. They are stored in the log, so new fields and variants may only be
//! added at the end, and such an addition needs a new format version.

use super::node::NODE_BYTES;
use super::path::NodePath;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Maximum number of nodes that one [`Change::Expire`] deletes; the next one continues. It is a fraction of
/// [`super::HISTORY_EVENTS`], so that watchers receive each event before the history drops it.
pub const EXPIRED_MAX: usize = 250;

/// Length of a name that is generated from the index, including its slash.
const NUMBER_BYTES: u64 = 21;

/// The action of a [`Request`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Creates or changes one node. Missing directories above a new node are created, too.
    Write(Write),
    /// Deletes one node, with one event for all that is below it.
    Delete(Delete),
    /// Deletes up to [`EXPIRED_MAX`] nodes that have expired at the command's time. Proposed by the leader.
    Expire,
}

/// A change of the v2 tree.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Request {
    /// The node to change. [`Change::Expire`] ignores it.
    pub path: NodePath,
    /// The operation, with its conditions.
    pub change: Change,
}

impl Request {
    /// Maximum bytes of the nodes that the request creates: its own, and each missing directory above it with
    /// the full path.
    #[must_use]
    pub fn growth_bytes(&self) -> u64 {
        let Change::Write(write) = &self.change else { return 0 };
        let directories =
            self.path.parents().map(|parent| NODE_BYTES + parent.as_str().len() as u64).sum::<u64>();
        let own = NODE_BYTES + (self.path.as_str().len() + write.value.len()) as u64;
        // The parent of a node with a generated name is created as a directory.
        let named = if write.condition == Condition::CreateInOrder { own + NUMBER_BYTES } else { 0 };
        directories + own + named
    }
}

/// A PUT or POST request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Write {
    /// Ignored for a directory, except that an update of a directory must not have a value.
    pub value: Bytes,
    /// Only for a new node: an update never changes the kind of a node.
    pub is_directory: bool,
    /// Seconds until the node expires, from the command's time. `None`: never.
    pub ttl_s: Option<u64>,
    /// Changes only the expiry, without an event for watchers.
    pub refresh: bool,
    /// Also decides the action of the event.
    pub condition: Condition,
}

/// The condition of a write.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Condition {
    /// Always. Creates the node or replaces a file.
    Set,
    /// Only if the node does not exist.
    Create,
    /// Creates a node below the path, with a name generated from the index.
    CreateInOrder,
    /// Only if the node exists.
    Update,
    /// Only if the node exists and matches.
    CompareAndSwap(Compare),
}

/// The expected state of a file. At least one field is set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compare {
    /// `None` matches any value.
    pub value: Option<Bytes>,
    /// The index of the last change. `None` matches any.
    pub modified: Option<u64>,
}

/// A DELETE request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delete {
    /// Allows deleting an empty directory.
    pub directory: bool,
    /// Allows deleting a directory with everything below it.
    pub recursive: bool,
    /// Only delete a file that matches.
    pub compare: Option<Compare>,
}
