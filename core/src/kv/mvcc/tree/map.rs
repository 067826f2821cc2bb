//! The tree as an ordinary map: its leaves are vectors of keys and values.

use super::{BTree, Inner, Leaf, Search, Sum};
use alloc::vec::Vec;
use core::{borrow::Borrow, cmp::Ordering, ops};

/// Small, because a write after a clone copies the leaf.
pub(super) const LEAF_MAX: usize = 16;

pub type Tree<K, V> = BTree<Pairs<K, V>>;

/// Defines the sum of one entry.
pub trait Measure<K> {
    /// By default, an entry is live and has no bytes.
    fn measure(&self, _key: &K) -> Sum {
        Sum { count: 1, entries: 1, bytes: 0 }
    }
}

pub struct Pairs<K, V>(Vec<(K, V)>);

impl<K: Ord + Clone, V: Clone + Measure<K>> Tree<K, V> {
    /// Builds a tree from entries in strictly ascending key order.
    #[must_use]
    pub fn from_sorted(entries: impl IntoIterator<Item = (K, V)>) -> Self {
        let mut tree = Self::default();
        tree.append(entries);
        tree
    }

    /// Adds entries in strictly ascending key order, with one descent per leaf. Panics unless they are above
    /// all keys of the tree.
    pub fn append(&mut self, entries: impl IntoIterator<Item = (K, V)>) {
        let mut entries = entries.into_iter().peekable();
        while let Some((first, _)) = entries.peek() {
            assert!(self.last().is_none_or(|(last, _)| last < first), "appended entries are out of order");
            self.edit_leaf(&Inner::last_child, |leaf, _| {
                leaf.fill(&mut entries);
                let mut next = Pairs::default();
                next.fill(&mut entries);
                ((), Some(next).filter(|next| next.len() > 0))
            });
        }
    }

    #[must_use]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_entry(key).map(|(_, value)| value)
    }

    /// Sets a key's value and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.edit::<K, _>(&key.clone(), |Pairs(entries), found| match found {
            Ok(at) => Some(core::mem::replace(&mut entries[at].1, value)),
            Err(at) => {
                // Doubling the capacity would exceed the size of a full leaf.
                if entries.len() >= LEAF_MAX / 2 {
                    entries.reserve_exact(LEAF_MAX + 1 - entries.len());
                }
                entries.insert(at, (key, value));
                None
            }
        })
    }

    /// Changes a value in place if the key exists.
    pub fn update<Q: Ord + ?Sized, T>(&mut self, key: &Q, change: impl FnOnce(&mut V) -> T) -> Option<T>
    where
        K: Borrow<Q>,
    {
        self.edit(key, |Pairs(entries), found| found.ok().map(|at| change(&mut entries[at].1)))
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.edit(key, |Pairs(entries), found| found.ok().map(|at| entries.remove(at).1))
    }
}

impl<K: Ord, V> Pairs<K, V> {
    /// Moves entries to the end of this leaf until it is full.
    fn fill(&mut self, entries: &mut impl Iterator<Item = (K, V)>) {
        while self.0.len() < LEAF_MAX
            && let Some(entry) = entries.next()
        {
            test_assert!(self.0.last().is_none_or(|(last, _)| *last < entry.0), "entries out of order");
            self.0.reserve_exact(LEAF_MAX - self.0.len());
            self.0.push(entry);
        }
    }
}

impl<K, V> Default for Pairs<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Clone, V: Clone> Clone for Pairs<K, V> {
    fn clone(&self) -> Self {
        // With room for more, because a copy is made before a change.
        let mut entries = Vec::with_capacity(LEAF_MAX.max(self.0.len()));
        entries.extend_from_slice(&self.0);
        Self(entries)
    }
}

impl<K: Ord + Clone, V: Clone + Measure<K>> Leaf for Pairs<K, V> {
    type Key = K;
    type Entry<'a>
        = (&'a K, &'a V)
    where
        Self: 'a;
    type Marks = ();

    const MAX: usize = LEAF_MAX;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn entry(&self, at: usize) -> (&K, &V) {
        let (key, value) = &self.0[at];
        (key, value)
    }

    fn key(&self, at: usize) -> K {
        self.0[at].0.clone()
    }

    fn sum(&self, end: usize) -> Sum {
        let mut sum = Sum::default();
        self.0[..end].iter().for_each(|(key, value)| sum += value.measure(key));
        sum
    }

    fn split_off(&mut self, at: usize) -> Self {
        Self(self.0.split_off(at))
    }

    fn append(&mut self, next: &Self) {
        self.0.extend_from_slice(&next.0);
    }

    fn remove(&mut self, entries: ops::Range<usize>) {
        self.0.drain(entries);
    }
}

impl<K: Ord + Clone + Borrow<Q>, V: Clone + Measure<K>, Q: Ord + ?Sized> Search<Q> for Pairs<K, V> {
    fn search(&self, key: &Q) -> Result<usize, usize> {
        // Compares with the last key first. An iteration searches each leaf for the end of its range, and
        // that end lies beyond every leaf except the last.
        match self.0.last().map(|(last, _)| last.borrow().cmp(key)) {
            None | Some(Ordering::Less) => Err(self.0.len()),
            Some(Ordering::Equal) => Ok(self.0.len() - 1),
            Some(Ordering::Greater) => self.0.binary_search_by(|(found, _)| found.borrow().cmp(key)),
        }
    }
}
