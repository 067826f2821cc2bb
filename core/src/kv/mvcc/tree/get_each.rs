//! Searches several keys together.
//!
//! In a large tree, a descent waits for the memory at each node. So these descents advance level by level, and each
//! level first *touches* the memory that its comparisons will need. No touch depends on another key's, so the
//! processor waits for all of them at once.

use super::{BTree, Inner, Leaf, Node, Search};
use alloc::{vec, vec::Vec};
use core::{borrow::Borrow, hint::black_box};

impl<L: Leaf> BTree<L> {
    /// The result of [`Self::get_entry`] for each key.
    #[must_use]
    pub fn get_each<Q: Ord + ?Sized>(&self, keys: &[&Q]) -> Vec<Option<L::Entry<'_>>>
    where
        L: Search<Q>,
    {
        let Some(root) = &self.root else { return keys.iter().map(|_| None).collect() };
        let mut nodes = vec![root; keys.len()];
        while nodes.iter().any(|node| node.inner().is_some()) {
            let inners = nodes.iter().filter_map(|node| node.inner());
            touch(inners.clone().map(|inner| inner.bounds.len() + inner.children.len()));
            touch(inners.flat_map(|inner| &*inner.bounds).map(|bound| size_of_val::<Q>(bound.borrow())));
            for (node, key) in nodes.iter_mut().zip(keys) {
                if let Some(inner) = node.inner() {
                    *node = &inner.children[inner.child_of(*key)].node;
                }
            }
        }
        let leaves = nodes.iter().filter_map(|node| node.leaf());
        touch(leaves.clone().map(L::touch_head));
        touch(leaves.clone().map(L::touch_entries));
        leaves.zip(keys).map(|(leaf, key)| Some(leaf.entry(leaf.search(key).ok()?))).collect()
    }
}

impl<L: Leaf> Node<L> {
    fn inner(&self) -> Option<&Inner<L>> {
        if let Self::Inner(inner) = self { Some(inner) } else { None }
    }

    fn leaf(&self) -> Option<&L> {
        if let Self::Leaf(leaf) = self { Some(leaf) } else { None }
    }
}

/// Keeps the compiler from omitting the loads of these numbers.
fn touch(loaded: impl Iterator<Item = usize>) {
    black_box(loaded.sum::<usize>());
}
