//! Iterates over an interval of a tree, in either direction.

use super::{BTree, Child, Leaf, Node, Search};
use crate::storage::Direction;
use alloc::vec::Vec;
use core::{ops, slice};

pub struct Range<'a, L: Leaf, Q: ?Sized> {
    direction: Direction,
    /// The children that remain to be visited, for each inner node above the leaf.
    path: Vec<slice::Iter<'a, Child<L>>>,
    leaf: Option<&'a L>,
    /// The entries of the leaf that remain to be visited.
    entries: ops::Range<usize>,
    /// The bound at which the iteration stops.
    stop: Option<&'a Q>,
    /// Whether to skip nodes without live entries.
    skips_uncounted: bool,
}

impl<'a, L: Search<Q>, Q: Ord + ?Sized> Range<'a, L, Q> {
    pub(super) fn new(
        tree: &'a BTree<L>,
        direction: Direction,
        from: Option<&Q>,
        stop: Option<&'a Q>,
    ) -> Self {
        let mut range =
            Self { direction, path: Vec::new(), leaf: None, entries: 0..0, stop, skips_uncounted: false };
        if let Some(root) = &tree.root {
            range.descend(root, from);
        }
        range
    }

    /// Skips nodes in which no entry is live. Other entries that are not live are still returned.
    pub fn skipping_uncounted(mut self, skips_uncounted: bool) -> Self {
        self.skips_uncounted = skips_uncounted;
        self
    }

    fn descend(&mut self, mut node: &'a Node<L>, from: Option<&Q>) {
        let is_forward = self.direction == Direction::Forward;
        let leaf = loop {
            let inner = match node {
                Node::Inner(inner) => inner,
                Node::Leaf(leaf) => break leaf,
            };
            let edge = if is_forward { 0 } else { inner.last_child() };
            let at = from.map_or(edge, |from| inner.child_of(from));
            let rest = if is_forward { &inner.children[at + 1..] } else { &inner.children[..at] };
            self.path.push(rest.iter());
            node = &inner.children[at].node;
        };
        let (start, end) = if is_forward { (from, self.stop) } else { (self.stop, from) };
        self.entries = start.map_or(0, |key| leaf.below(key))..end.map_or(leaf.len(), |key| leaf.below(key));
        self.leaf = Some(leaf);
        let is_last_leaf = if is_forward { self.entries.end < leaf.len() } else { self.entries.start > 0 };
        if is_last_leaf {
            self.path.clear();
        }
    }

    /// Returns `None` after the last leaf.
    fn next_leaf(&mut self) -> Option<()> {
        loop {
            match next_of(self.path.last_mut()?, self.direction) {
                Some(child) if self.skips_uncounted && child.sum.count == 0 => {}
                Some(child) => {
                    self.descend(&child.node, None);
                    return Some(());
                }
                None => {
                    self.path.pop();
                }
            }
        }
    }
}

impl<'a, L: Search<Q>, Q: Ord + ?Sized> Iterator for Range<'a, L, Q> {
    type Item = L::Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(at) = next_of(&mut self.entries, self.direction) {
                return Some(self.leaf?.entry(at));
            }
            self.next_leaf()?;
        }
    }
}

fn next_of<I: DoubleEndedIterator>(items: &mut I, direction: Direction) -> Option<I::Item> {
    match direction {
        Direction::Forward => items.next(),
        Direction::Backward => items.next_back(),
    }
}
