//! The v2 store of etcd 3.4 and 3.5, rebuilt from its snapshot file and its log. It has the members below
//! `/0`, the keys of clients below `/1`, and v2 users and roles below `/2`.

use super::node::Node;
use super::path::NodePath;
use super::request::{Change, Request};
use super::rows;
use super::space::SpaceWriter;
use crate::storage::WriteBatch;
use crate::types::WallMs;
use alloc::vec::Vec;
use bytes::Bytes;

/// Changed nodes in order. `None`: the node was deleted.
pub type NodeChanges = Vec<(NodePath, Option<Node>)>;

/// A v2 tree that replays etcd's log in memory, and returns the changed nodes.
#[derive(Debug)]
pub struct EtcdStore(SpaceWriter);

impl EtcdStore {
    /// `index` is that of the last change.
    #[must_use]
    pub fn new(index: u64, nodes: &NodeChanges) -> Self {
        Self(SpaceWriter::imported(index, nodes))
    }

    /// The index of the last change.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.0.space().index(0)
    }

    /// All nodes. Each directory comes before its content.
    pub fn nodes(&self) -> impl Iterator<Item = (NodePath, &Node)> {
        let nodes = self.0.space().nodes.range::<[u8]>(None, None);
        nodes.filter_map(|(key, node)| Some((NodePath::from_key(key)?, node)))
    }

    /// The rows that a state store has for these nodes, in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        rows::stored(self.0.space(), None)
    }

    /// Applies a logged request, which may be rejected. etcd logs the time at which a node `expires`, in
    /// place of a time to live.
    pub fn apply(&mut self, request: &Request, expires: Option<WallMs>) -> NodeChanges {
        let mut batch = WriteBatch::default();
        if let Ok(Some(event)) = self.0.apply(WallMs(0), 0, request, &mut batch)
            && let Some(node) = self.0.space().node(&event.node.path).filter(|_| expires.is_some())
        {
            let node = Node { expires, ..node.clone() };
            self.0.import(&alloc::vec![(event.node.path.clone(), Some(node))], &mut batch);
        }
        self.changes(&batch)
    }

    /// Deletes the nodes that have expired at this time.
    pub fn expire(&mut self, at: WallMs) -> NodeChanges {
        let mut batch = WriteBatch::default();
        let request = Request { path: NodePath::default(), change: Change::Expire };
        while self.0.next_expiry().is_some_and(|next| next <= at) {
            // An expiry is never rejected.
            let _ = self.0.apply(at, 0, &request, &mut batch);
        }
        // The next time in the log may be earlier, if it is from the clock of another leader.
        self.0.space.time = WallMs(0);
        self.changes(&batch)
    }

    fn changes(&self, batch: &WriteBatch) -> NodeChanges {
        let paths = rows::node_keys(batch).filter_map(NodePath::from_key);
        paths.map(|path| (path.clone(), self.0.space().node(&path).cloned())).collect()
    }
}
