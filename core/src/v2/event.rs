//! Events of the v2 tree, for replies and watchers.

use super::node::Node;
use super::path::NodePath;
use crate::kv::mvcc::tree::{Measure, Sum};
use crate::types::WallMs;
use alloc::sync::Arc;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Number of events to keep for watchers that start at an older index. As in the etcd v2 API, the limit is
/// for all keys together.
pub const HISTORY_EVENTS: u64 = 1_000;
/// Maximum bytes of kept events; above it, fewer are kept.
pub(crate) const HISTORY_BYTES: u64 = 64 << 20;

/// Stored in the state store, so variants are append-only.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Action {
    /// A read, which changes nothing.
    Get,
    /// A write of a node that must not exist yet.
    Create,
    /// A write without a condition.
    Set,
    /// A write of a node that must exist.
    Update,
    /// A delete without a comparison.
    Delete,
    /// A write that depends on the previous value or index.
    CompareAndSwap,
    /// A delete that depends on the previous value or index.
    CompareAndDelete,
    /// The node's time to live has ended.
    Expire,
}

impl Action {
    /// The name that clients receive.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Create => "create",
            Self::Set => "set",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::CompareAndSwap => "compareAndSwap",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }
}

/// A node as replies and events show it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeImage {
    /// From the root of the tree.
    pub path: NodePath,
    /// A directory has children, and a file has a value.
    pub is_directory: bool,
    /// `None` for directories and deleted nodes.
    pub value: Option<Bytes>,
    /// The index of the change that created the node.
    pub created: u64,
    /// The index of its last change.
    pub modified: u64,
    /// In the cluster's time. `None` for a node without a time to live.
    pub expires: Option<WallMs>,
}

impl NodeImage {
    /// Shares the value with `node`.
    #[must_use]
    pub fn of(path: &NodePath, node: &Node) -> Self {
        Self {
            path: path.clone(),
            is_directory: node.is_directory(),
            value: node.value.clone(),
            created: node.created,
            modified: node.modified,
            expires: node.expires,
        }
    }

    /// Remaining seconds at a given time, rounded up. 0 if the node never expires or has expired.
    #[must_use]
    pub fn ttl_s(&self, at: WallMs) -> u64 {
        self.expires.map_or(0, |expires| expires.0.saturating_sub(at.0).div_ceil(1_000))
    }
}

/// One change of the tree, as its client and the watchers receive it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// The kind of the change.
    pub action: Action,
    /// The index of the change.
    pub index: u64,
    /// The cluster's time of the change.
    pub at: WallMs,
    /// The node after the change.
    pub node: NodeImage,
    /// The node before the change, without its children.
    pub previous: Option<NodeImage>,
    /// Refreshes are part of the history, but watchers do not receive them.
    pub is_refresh: bool,
}

impl Event {
    /// Whether the change created the node.
    #[must_use]
    pub const fn is_created(&self) -> bool {
        match self.action {
            Action::Create => true,
            Action::Set => self.previous.is_none(),
            _ => false,
        }
    }

    /// Bytes of the event's paths and values.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let of = |image: &NodeImage| {
            (image.path.as_str().len() + image.value.as_ref().map_or(0, Bytes::len)) as u64
        };
        of(&self.node) + self.previous.as_ref().map_or(0, of)
    }
}

impl Measure<u64> for Arc<Event> {
    fn measure(&self, _: &u64) -> Sum {
        Sum { count: 1, entries: 1, bytes: self.bytes() }
    }
}

/// The node or directory that a client watches.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WatchPoint {
    /// The node need not exist.
    pub path: NodePath,
    /// Whether descendants count too, see [`Self::matches`].
    pub recursive: bool,
}

impl WatchPoint {
    /// Whether a watcher receives an event. It receives events of its node; with `recursive` also those of
    /// all descendants that are not hidden below the node; and the deletion or expiry of a directory above
    /// it.
    #[must_use]
    pub fn matches(&self, event: &Event) -> bool {
        if event.is_refresh {
            return false;
        }
        if let Some(rest) = event.node.path.below(&self.path) {
            return rest.is_empty() || (self.recursive && !rest.contains("/_"));
        }
        let ends = matches!(event.action, Action::Delete | Action::Expire) && event.node.is_directory;
        ends && self.path.below(&event.node.path).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(action: Action, path: &str, is_directory: bool) -> Event {
        let path = NodePath::parse(path).unwrap();
        let node = NodeImage { path, is_directory, value: None, created: 1, modified: 1, expires: None };
        Event { action, index: 1, at: WallMs(0), node, previous: None, is_refresh: false }
    }

    #[test]
    fn watchers_receive_events_of_nodes_below_and_deletions_above() {
        let point = |path: &str, recursive| WatchPoint { path: NodePath::parse(path).unwrap(), recursive };
        let set = |path| event(Action::Set, path, false);
        for (watched, recursive, event, expected) in [
            ("/a", false, set("/a"), true),
            ("/a", false, set("/a/b"), false),
            ("/a", true, set("/a/b/c"), true),
            ("/a", true, set("/ab"), false),
            ("/a", true, set("/a/_b/c"), false),
            ("/a/_b", true, set("/a/_b/c"), true),
            ("/a/_b", false, set("/a/_b"), true),
            ("/", true, set("/a"), true),
            ("/a/b", false, event(Action::Delete, "/a", true), true),
            ("/a/b", true, event(Action::Expire, "/a", true), true),
            ("/a/b", false, event(Action::Update, "/a", true), false),
            ("/a/b", false, event(Action::Set, "/a", true), false),
        ] {
            assert_eq!(
                point(watched, recursive).matches(&event),
                expected,
                "{watched} recursive={recursive}: {event:?}"
            );
        }
        assert!(!point("/a", true).matches(&Event { is_refresh: true, ..set("/a") }));
    }

    #[test]
    fn remaining_seconds_are_rounded_up() {
        let image = |expires| NodeImage { expires, ..event(Action::Set, "/a", false).node };
        let left = |ms| image(Some(WallMs(10_000))).ttl_s(WallMs(ms));
        assert_eq!([left(5_000), left(5_001), left(9_999), left(10_000), left(11_000)], [5, 5, 1, 0, 0]);
        assert_eq!(image(None).ttl_s(WallMs(0)), 0);
    }
}
