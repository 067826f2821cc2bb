//! A persistent B+tree. Cloning takes constant time, and a clone never sees later changes to the original.
//!
//! Clones share nodes; a node is copied when one of them first writes to it. So if the tree is cloned after
//! each batch of writes, a batch copies one path from the root to each changed leaf. Inner nodes have the
//! [`Sum`] of each child, so counting an interval never visits its entries.
//!
//! [`BTree`] leaves the layout of entries to its [`Leaf`]. [`Tree`] is the ordinary map with keys and values;
//! the index of keys has packed leaves.

mod get_each;
mod leaves;
mod map;
mod range;

pub use leaves::Leaves;
pub use map::{Measure, Tree};
pub use range::Range;

use crate::storage::Direction;
use alloc::{sync::Arc, vec::Vec};
use arrayvec::ArrayVec;
use core::{
    borrow::Borrow,
    fmt,
    ops::{self, AddAssign},
};

/// Maximum children per inner node. Small, because a write after a clone copies a whole path, and changes the
/// reference count of each child on it.
const INNER_MAX: usize = 8;

/// Totals over the entries of an interval.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Sum {
    /// Entries that count as live, as the leaf defines it.
    pub count: u64,
    /// All entries.
    pub entries: u64,
    pub bytes: u64,
}

impl AddAssign for Sum {
    fn add_assign(&mut self, other: Self) {
        self.count += other.count;
        self.entries += other.entries;
        self.bytes += other.bytes;
    }
}

impl Sum {
    fn without(self, part: Self) -> Self {
        let less = |whole: u64, part: u64| whole.checked_sub(part).expect("a part is at most the whole");
        Self {
            count: less(self.count, part.count),
            entries: less(self.entries, part.entries),
            bytes: less(self.bytes, part.bytes),
        }
    }
}

/// A summary of entries, which an inner node has for each child besides its [`Sum`]. The default is the
/// summary of no entry.
pub trait Join: Copy + Default + PartialEq + fmt::Debug {
    /// The summary of the entries of both.
    #[must_use]
    fn join(self, other: Self) -> Self;
}

impl Join for () {
    fn join(self, (): Self) {}
}

/// Neighbouring entries in key order. A leaf must have room for one entry above [`Self::MAX`], which it holds
/// until the tree splits it.
pub trait Leaf: Clone + Default {
    type Key: Ord + Clone;
    type Entry<'a>
    where
        Self: 'a;
    type Marks: Join;

    const MAX: usize;

    /// The number of entries above which a leaf below `depth` inner nodes is split.
    fn capacity(_depth: usize) -> usize {
        Self::MAX
    }

    fn len(&self) -> usize;
    fn entry(&self, at: usize) -> Self::Entry<'_>;
    fn key(&self, at: usize) -> Self::Key;
    /// The sum of the entries before `end`.
    fn sum(&self, end: usize) -> Sum;
    fn marks(&self) -> Self::Marks {
        Self::Marks::default()
    }
    fn split_off(&mut self, at: usize) -> Self;
    /// Adds the entries of the next leaf.
    fn append(&mut self, next: &Self);
    fn remove(&mut self, entries: ops::Range<usize>);
    /// Loads the leaf itself into the cache, for [`BTree::get_each`]. The result has no meaning.
    fn touch_head(&self) -> usize {
        self.len()
    }
    /// As [`Self::touch_head`], for the memory to which the leaf points.
    fn touch_entries(&self) -> usize {
        0
    }
    /// Panics if the layout is inconsistent.
    fn check_invariants(&self) {}
}

/// A leaf that finds entries by a borrowed form of their keys.
pub trait Search<Q: ?Sized>: Leaf<Key: Borrow<Q>> {
    /// The position of `key`, or else the position where it belongs.
    fn search(&self, key: &Q) -> Result<usize, usize>;

    /// The number of entries below `key`.
    fn below(&self, key: &Q) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }
}

#[derive(Clone, Default)]
pub struct BTree<L: Leaf> {
    root: Option<Node<L>>,
}

/// Never empty.
#[derive(Clone)]
enum Node<L: Leaf> {
    Leaf(Arc<L>),
    Inner(Arc<Inner<L>>),
}

struct Inner<L: Leaf> {
    /// One between each two children: greater than every key on its left, and at most the smallest key on its
    /// right. Copies of the node share the bounds, because they rarely change.
    bounds: Arc<[L::Key]>,
    /// Has room for one more child, which it holds until the node is split.
    children: ArrayVec<Child<L>, { INNER_MAX + 1 }>,
}

impl<L: Leaf> Clone for Inner<L> {
    fn clone(&self) -> Self {
        // A copy increments the reference count of each child. In a large tree each count is a cache miss,
        // and atomic increments wait for one miss after the other. These loads wait for all of them at once.
        let count = |child: &Child<L>| match &child.node {
            Node::Leaf(leaf) => Arc::strong_count(leaf),
            Node::Inner(inner) => Arc::strong_count(inner),
        };
        core::hint::black_box(
            self.children.iter().map(count).sum::<usize>() + Arc::strong_count(&self.bounds),
        );
        Self { bounds: Arc::clone(&self.bounds), children: self.children.clone() }
    }
}

#[derive(Clone)]
struct Child<L: Leaf> {
    sum: Sum,
    marks: L::Marks,
    node: Node<L>,
}

/// A new node, and the bound between it and its left neighbour.
type Split<L> = (<L as Leaf>::Key, Node<L>);

/// The position of a node in its tree.
#[derive(Clone, Copy)]
struct Place {
    depth: usize,
    /// Whether the node has the greatest key of the tree.
    is_last: bool,
}

impl<L: Leaf> fmt::Debug for BTree<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BTree").field("empty", &self.is_empty()).finish_non_exhaustive()
    }
}

impl<L: Leaf> BTree<L> {
    pub const EMPTY: Self = Self { root: None };

    /// Builds a tree from leaves in ascending key order. No leaf may be empty.
    #[must_use]
    pub fn from_leaves(leaves: impl IntoIterator<Item = Arc<L>>) -> Self {
        let mut level = parents(leaves.into_iter().map(split_of));
        while level.len() > 1 {
            level = parents(level.into_iter());
        }
        let mut tree = Self { root: level.pop().map(|(_, node)| node) };
        tree.shrink_root();
        tree
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The sum of all entries.
    #[must_use]
    pub fn sum(&self) -> Sum {
        self.root.as_ref().map_or_else(Sum::default, Node::sum)
    }

    /// The marks of all entries.
    #[must_use]
    pub fn marks(&self) -> L::Marks {
        self.root.as_ref().map_or_else(L::Marks::default, Node::marks)
    }

    #[must_use]
    pub fn get_entry<Q: Ord + ?Sized>(&self, key: &Q) -> Option<L::Entry<'_>>
    where
        L: Search<Q>,
    {
        let leaf = self.leaf(|inner| inner.child_of(key))?;
        Some(leaf.entry(leaf.search(key).ok()?))
    }

    #[must_use]
    pub fn first(&self) -> Option<L::Entry<'_>> {
        self.leaf(|_| 0).map(|leaf| leaf.entry(0))
    }

    #[must_use]
    pub fn last(&self) -> Option<L::Entry<'_>> {
        self.leaf(Inner::last_child).map(|leaf| leaf.entry(leaf.len() - 1))
    }

    /// The entry that has `position` entries before it. Takes logarithmic time.
    #[must_use]
    pub fn nth(&self, mut position: u64) -> Option<L::Entry<'_>> {
        let leaf = self.leaf(|inner| {
            let mut at = 0;
            while at < inner.last_child() && position >= inner.children[at].sum.entries {
                position -= inner.children[at].sum.entries;
                at += 1;
            }
            at
        })?;
        usize::try_from(position).ok().filter(|at| *at < leaf.len()).map(|at| leaf.entry(at))
    }

    /// Descends to a leaf. `pick` chooses the child of each inner node.
    fn leaf(&self, mut pick: impl FnMut(&Inner<L>) -> usize) -> Option<&L> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Inner(inner) => node = &inner.children[pick(inner)].node,
                Node::Leaf(leaf) => return Some(leaf),
            }
        }
    }

    /// Changes the leaf that `key` belongs to, with one descent. `change` gets the result of
    /// [`Search::search`]. It may insert `key`, and change or remove entries.
    pub fn edit<Q: Ord + ?Sized, T>(
        &mut self,
        key: &Q,
        change: impl FnOnce(&mut L, Result<usize, usize>) -> T,
    ) -> T
    where
        L: Search<Q>,
    {
        self.edit_leaf(&|inner| inner.child_of(key), |leaf, place| {
            let found = leaf.search(key);
            let result = change(leaf, found);
            let is_appended = place.is_last && found.is_err_and(|at| at + 1 == leaf.len());
            let is_overfull = leaf.len() > L::capacity(place.depth);
            (result, is_overfull.then(|| leaf.split_off(split_point(leaf.len(), is_appended))))
        })
    }

    /// Changes the first leaf with `wanted` marks, if there is one. `change` must not add entries. `wanted`
    /// must hold for joined marks exactly if it holds for one of their parts.
    pub fn edit_marked<T>(
        &mut self,
        wanted: impl Fn(&L::Marks) -> bool,
        change: impl FnOnce(&mut L) -> T,
    ) -> Option<T> {
        let pick = |inner: &Inner<L>| {
            inner.children.iter().position(|child| wanted(&child.marks)).expect("a child has the marks")
        };
        (!self.is_empty() && wanted(&self.marks()))
            .then(|| self.edit_leaf(&pick, |leaf, _| (change(leaf), None)))
    }

    /// `change` may return a leaf that follows the changed one.
    fn edit_leaf<T>(
        &mut self,
        pick: &impl Fn(&Inner<L>) -> usize,
        change: impl FnOnce(&mut L, Place) -> (T, Option<L>),
    ) -> T {
        let root = self.root.get_or_insert_with(|| Node::Leaf(Arc::default()));
        let (result, split) = root.edit_leaf(Place { depth: 0, is_last: true }, pick, change);
        if let Some(right) = split {
            self.root = self.root.take().map(|left| Node::above(left, [right]));
        }
        self.shrink_root();
        result
    }

    /// Changes the entries with `start <= key < end` in ascending order, leaf by leaf. `change` must not add
    /// or remove entries. Nodes without live entries are skipped.
    pub fn edit_counted<Q: Ord + ?Sized>(
        &mut self,
        start: Option<&Q>,
        end: Option<&Q>,
        mut change: impl FnMut(&mut L, ops::Range<usize>),
    ) where
        L: Search<Q>,
    {
        if let Some(root) = &mut self.root {
            root.edit_counted(start, end, &mut change);
        }
    }

    /// Drops every entry below `key`.
    pub fn trim_below<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        L: Search<Q>,
    {
        if let Some(root) = &mut self.root {
            root.trim_below(key, 0);
            self.shrink_root();
        }
    }

    fn shrink_root(&mut self) {
        loop {
            self.root = match &self.root {
                Some(root) if root.len() == 0 => None,
                Some(Node::Inner(inner)) if inner.children.len() == 1 => Some(inner.children[0].node.clone()),
                _ => return,
            };
        }
    }

    /// The sum of the entries with `start <= key < end`, in logarithmic time. `None` is no bound.
    #[must_use]
    pub fn measure<Q: Ord + ?Sized>(&self, start: Option<&Q>, end: Option<&Q>) -> Sum
    where
        L: Search<Q>,
    {
        if let (Some(start), Some(end)) = (start, end)
            && start >= end
        {
            return Sum::default();
        }
        let below_end = end.map_or_else(|| self.sum(), |end| self.sum_below(end));
        below_end.without(start.map_or_else(Sum::default, |start| self.sum_below(start)))
    }

    /// The number of entries with `start <= key < end` for which `counts` holds. Only nodes with `wanted` marks
    /// are visited: in the others, `counts` must hold exactly for the live entries.
    #[must_use]
    pub fn count<Q: Ord + ?Sized>(
        &self,
        start: Option<&Q>,
        end: Option<&Q>,
        wanted: &impl Fn(&L::Marks) -> bool,
        counts: &impl Fn(L::Entry<'_>) -> bool,
    ) -> u64
    where
        L: Search<Q>,
    {
        self.root.as_ref().map_or(0, |root| root.count(start, end, wanted, counts))
    }

    /// The sum of the entries below `key`.
    fn sum_below<Q: Ord + ?Sized>(&self, key: &Q) -> Sum
    where
        L: Search<Q>,
    {
        let mut sum = Sum::default();
        let leaf = self.leaf(|inner| {
            let at = inner.child_of(key);
            inner.children[..at].iter().for_each(|child| sum += child.sum);
            at
        });
        sum += leaf.map_or_else(Sum::default, |leaf| leaf.sum(leaf.below(key)));
        sum
    }

    /// Entries with `start <= key < end` in ascending order. `None` is no bound.
    #[must_use]
    pub fn range<'a, Q: Ord + ?Sized>(&'a self, start: Option<&Q>, end: Option<&'a Q>) -> Range<'a, L, Q>
    where
        L: Search<Q>,
    {
        Range::new(self, Direction::Forward, start, end)
    }

    /// Entries with `start <= key < end` in descending order. `None` is no bound.
    #[must_use]
    pub fn range_back<'a, Q: Ord + ?Sized>(&'a self, start: Option<&'a Q>, end: Option<&Q>) -> Range<'a, L, Q>
    where
        L: Search<Q>,
    {
        Range::new(self, Direction::Backward, end, start)
    }

    /// Panics unless order, sums and node sizes are correct. Visits every entry.
    pub fn check_invariants(&self) {
        if let Some(root) = &self.root {
            assert!(matches!(root, Node::Leaf(_)) || root.len() > 1, "a root with one child");
            root.check(None, None);
        }
    }
}

fn split_of<L: Leaf>(leaf: Arc<L>) -> Split<L> {
    (leaf.key(0), Node::Leaf(leaf))
}

/// The level of a new tree above these nodes.
fn parents<L: Leaf>(mut nodes: impl Iterator<Item = Split<L>>) -> Vec<Split<L>> {
    let mut level = Vec::new();
    while let Some((bound, first)) = nodes.next() {
        level.push((bound, Node::above(first, nodes.by_ref().take(INNER_MAX - 1))));
    }
    level
}

/// Where to split an overfull node: in the middle, or before a new greatest key of the tree, because
/// ascending keys would never fill the left half.
const fn split_point(length: usize, is_appended: bool) -> usize {
    if is_appended { length - 1 } else { length / 2 }
}

impl<L: Leaf> Node<L> {
    fn above(first: Self, rest: impl IntoIterator<Item = Split<L>>) -> Self {
        let (bounds, rest): (Vec<_>, Vec<_>) = rest.into_iter().unzip();
        let children = core::iter::once(first).chain(rest).map(Child::of);
        Self::Inner(Arc::new(Inner { bounds: bounds.into(), children: children.collect() }))
    }

    fn sum(&self) -> Sum {
        match self {
            Self::Leaf(leaf) => leaf.sum(leaf.len()),
            Self::Inner(inner) => {
                let mut sum = Sum::default();
                inner.children.iter().for_each(|child| sum += child.sum);
                sum
            }
        }
    }

    fn marks(&self) -> L::Marks {
        match self {
            Self::Leaf(leaf) => leaf.marks(),
            Self::Inner(inner) => {
                inner.children.iter().map(|child| child.marks).fold(L::Marks::default(), Join::join)
            }
        }
    }

    fn count<Q: Ord + ?Sized>(
        &self,
        start: Option<&Q>,
        end: Option<&Q>,
        wanted: &impl Fn(&L::Marks) -> bool,
        counts: &impl Fn(L::Entry<'_>) -> bool,
    ) -> u64
    where
        L: Search<Q>,
    {
        match self {
            Self::Leaf(leaf) => {
                let entries =
                    start.map_or(0, |start| leaf.below(start))..end.map_or(leaf.len(), |end| leaf.below(end));
                entries.filter(|at| counts(leaf.entry(*at))).count() as u64
            }
            Self::Inner(inner) => {
                let first = start.map_or(0, |start| inner.child_of(start));
                let last = end.map_or(inner.last_child(), |end| inner.child_of(end));
                let count = |at: usize| {
                    let start = start.filter(|_| at == first);
                    let end = end.filter(|_| at == last);
                    match &inner.children[at] {
                        child if start.is_none() && end.is_none() && !wanted(&child.marks) => child.sum.count,
                        child => child.node.count(start, end, wanted, counts),
                    }
                };
                (first..=last).map(count).sum()
            }
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    fn edit_leaf<T>(
        &mut self,
        place: Place,
        pick: &impl Fn(&Inner<L>) -> usize,
        change: impl FnOnce(&mut L, Place) -> (T, Option<L>),
    ) -> (T, Option<Split<L>>) {
        let inner = match self {
            Self::Leaf(leaf) => {
                let (result, right) = change(Arc::make_mut(leaf), place);
                return (result, right.map(Arc::new).map(split_of));
            }
            Self::Inner(inner) => Arc::make_mut(inner),
        };
        let at = pick(inner);
        let below = Place { depth: place.depth + 1, is_last: place.is_last && at == inner.last_child() };
        let child = &mut inner.children[at];
        let (result, split) = child.node.edit_leaf(below, pick, change);
        let before = child.update_sum();
        let Some((bound, node)) = split else {
            if child.sum.entries < before.entries {
                inner.rebalance(at, below.depth);
            }
            return (result, None);
        };
        test_assert!(node.len() > 1 || at == inner.last_child(), "an uneven split before the last child");
        inner.bounds = [&inner.bounds[..at], &[bound], &inner.bounds[at..]].concat().into();
        inner.children.insert(at + 1, Child::of(node));
        let length = inner.children.len();
        (result, (length > INNER_MAX).then(|| inner.split_off(split_point(length, below.is_last))))
    }

    fn edit_counted<Q: Ord + ?Sized>(
        &mut self,
        start: Option<&Q>,
        end: Option<&Q>,
        change: &mut impl FnMut(&mut L, ops::Range<usize>),
    ) where
        L: Search<Q>,
    {
        match self {
            Self::Leaf(leaf) => {
                let from = start.map_or(0, |start| leaf.below(start));
                let to = end.map_or(leaf.len(), |end| leaf.below(end));
                if from < to {
                    change(Arc::make_mut(leaf), from..to);
                }
            }
            Self::Inner(inner) => {
                let inner = Arc::make_mut(inner);
                let first = start.map_or(0, |start| inner.child_of(start));
                let last = end.map_or(inner.last_child(), |end| inner.child_of(end));
                for at in first..=last {
                    let child = &mut inner.children[at];
                    if child.sum.count > 0 {
                        let start = start.filter(|_| at == first);
                        let end = end.filter(|_| at == last);
                        child.node.edit_counted(start, end, change);
                        child.update_sum();
                    }
                }
            }
        }
    }

    fn trim_below<Q: Ord + ?Sized>(&mut self, key: &Q, depth: usize)
    where
        L: Search<Q>,
    {
        match self {
            Self::Leaf(leaf) => {
                let at = leaf.below(key);
                if at > 0 {
                    Arc::make_mut(leaf).remove(0..at);
                }
            }
            Self::Inner(inner) => {
                let at = inner.child_of(key);
                let inner = Arc::make_mut(inner);
                if at > 0 {
                    inner.children.drain(..at);
                    inner.bounds = inner.bounds[at..].into();
                }
                let child = &mut inner.children[0];
                child.node.trim_below(key, depth + 1);
                child.update_sum();
                inner.rebalance(0, depth + 1);
            }
        }
    }

    fn check(&self, above: Option<&L::Key>, below: Option<&L::Key>) {
        assert!(self.len() > 0, "an empty node");
        match self {
            Self::Leaf(leaf) => {
                assert!(leaf.len() <= L::MAX, "a leaf with too many entries");
                leaf.check_invariants();
                let keys: Vec<L::Key> = (0..leaf.len()).map(|at| leaf.key(at)).collect();
                assert!(keys.is_sorted_by(|a, b| a < b), "a leaf out of order");
                let within =
                    |key| above.is_none_or(|bound| bound <= key) && below.is_none_or(|end| key < end);
                assert!(keys.iter().all(within), "a key in the wrong leaf");
            }
            Self::Inner(inner) => {
                assert!(inner.children.len() <= INNER_MAX, "an inner node with too many children");
                assert_eq!(inner.bounds.len(), inner.last_child(), "a wrong number of bounds");
                for (at, child) in inner.children.iter().enumerate() {
                    assert_eq!(child.sum, child.node.sum(), "a wrong sum");
                    assert_eq!(child.marks, child.node.marks(), "wrong marks");
                    child.node.check(inner.bounds[..at].last().or(above), inner.bounds.get(at).or(below));
                }
            }
        }
    }
}

impl<L: Leaf> Child<L> {
    fn of(node: Node<L>) -> Self {
        Self { sum: node.sum(), marks: node.marks(), node }
    }

    /// Updates sum and marks, and returns the previous sum.
    fn update_sum(&mut self) -> Sum {
        self.marks = self.node.marks();
        core::mem::replace(&mut self.sum, self.node.sum())
    }
}

impl<L: Leaf> Inner<L> {
    fn child_of<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        L: Search<Q>,
    {
        self.bounds.partition_point(|bound| bound.borrow() <= key)
    }

    fn last_child(&self) -> usize {
        self.children.len() - 1
    }

    fn split_off(&mut self, at: usize) -> Split<L> {
        let right = Self { bounds: self.bounds[at..].into(), children: self.children.drain(at..).collect() };
        let bound = self.bounds[at - 1].clone();
        self.bounds = self.bounds[..at - 1].into();
        (bound, Node::Inner(Arc::new(right)))
    }

    /// Repairs the tree after the child at `at` and `depth` lost entries: removes the child if it is empty,
    /// or merges it with a neighbour if it is small and both fit into one node.
    fn rebalance(&mut self, at: usize, depth: usize) {
        let child = &self.children[at].node;
        let maximum = if matches!(child, Node::Leaf(_)) { L::capacity(depth) } else { INNER_MAX };
        let left = at.saturating_sub(1);
        if child.len() == 0 {
            self.children.remove(at);
            self.remove_bound(left);
            return;
        }
        if child.len() > maximum / 4
            || self.children.len() < 2
            || self.children[left].node.len() + self.children[left + 1].node.len() > maximum
        {
            return;
        }
        let right = self.children.remove(left + 1);
        let joined = &mut self.children[left];
        match (&mut joined.node, &right.node) {
            (Node::Leaf(into), Node::Leaf(from)) => Arc::make_mut(into).append(from),
            (Node::Inner(into), Node::Inner(from)) => {
                let into = Arc::make_mut(into);
                into.bounds = [&into.bounds[..], &self.bounds[left..=left], &from.bounds].concat().into();
                into.children.extend(from.children.iter().cloned());
            }
            _ => unreachable!("neighbours have the same height"),
        }
        joined.update_sum();
        self.remove_bound(left);
    }

    fn remove_bound(&mut self, at: usize) {
        if at < self.bounds.len() {
            self.bounds = [&self.bounds[..at], &self.bounds[at + 1..]].concat().into();
        }
    }
}

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
