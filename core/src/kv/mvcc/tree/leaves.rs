//! Consumes a tree leaf by leaf, for work that is done in slices.

use super::{BTree, Child, Leaf, Node};
use alloc::{sync::Arc, vec::Vec};
use core::fmt;

/// The leaves of a tree that are not visited yet. Visited nodes are released at once. So a slow walk over a
/// clone does not keep all nodes that the original has replaced meanwhile, and does not free them in one step.
pub struct Leaves<L: Leaf> {
    /// The next node is the last one. At most one inner node's children for each level of the tree.
    rest: Vec<Child<L>>,
}

impl<L: Leaf> BTree<L> {
    #[must_use]
    pub fn into_leaves(self) -> Leaves<L> {
        Leaves { rest: self.root.map(Child::of).into_iter().collect() }
    }
}

impl<L: Leaf> Leaves<L> {
    /// The next leaf in key order. Skips the nodes without `wanted` marks.
    pub fn next_marked(&mut self, wanted: impl Fn(&L::Marks) -> bool) -> Option<Arc<L>> {
        loop {
            match self.rest.pop()? {
                child if !wanted(&child.marks) => {}
                Child { node: Node::Leaf(leaf), .. } => return Some(leaf),
                Child { node: Node::Inner(inner), .. } => {
                    self.rest.extend(inner.children.iter().rev().cloned())
                }
            }
        }
    }
}

impl<L: Leaf> fmt::Debug for Leaves<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaves").field("nodes", &self.rest.len()).finish()
    }
}
