//! Finds keys that a txn would change twice (etcd API error table).

use super::walk::{Branches, Visitor};
use super::{DeleteRange, Op, RequestError, Txn};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::ops::Bound;

/// Keys put and intervals deleted by a branch, including nested txns.
#[derive(Default)]
struct Touched<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Intervals<'a>,
}

/// A branch whose ops are not complete yet.
#[derive(Default)]
struct OpenBranch<'a> {
    puts: Vec<&'a [u8]>,
    deletes: Intervals<'a>,
    /// Both branches of each nested txn.
    nested: Vec<[Touched<'a>; 2]>,
}

impl<'a> OpenBranch<'a> {
    /// Returns an error if the branch may change a key twice. The two branches of a nested txn may change the
    /// same key, and deletes may overlap. As in etcd, an interval that ends with `"\0"` covers nothing here.
    fn close(self) -> Result<Touched<'a>, RequestError> {
        let mut all = Touched { puts: BTreeSet::new(), deletes: self.deletes };
        for [success, failure] in self.nested {
            for &key in success.puts.union(&failure.puts) {
                if all.puts.contains(key) || all.deletes.contains(key) {
                    return Err(RequestError::DuplicateKey);
                }
            }
            all.puts.extend(success.puts.into_iter().chain(failure.puts));
            all.deletes.absorb(success.deletes);
            all.deletes.absorb(failure.deletes);
        }
        for key in self.puts {
            if all.deletes.contains(key) || !all.puts.insert(key) {
                return Err(RequestError::DuplicateKey);
            }
        }
        Ok(all)
    }
}

/// Checks each branch for duplicate keys once it is complete.
#[derive(Default)]
pub(super) struct Duplicates<'a> {
    /// The current branch of each open txn.
    open: Vec<OpenBranch<'a>>,
    /// The finished first branch of each open txn whose second branch is being visited.
    first: Vec<Touched<'a>>,
}

impl<'a> Duplicates<'a> {
    fn close(&mut self) -> Result<Touched<'a>, RequestError> {
        self.open.pop().unwrap_or_default().close()
    }
}

impl<'a> Visitor<'a> for Duplicates<'a> {
    type Error = RequestError;

    fn enter(&mut self, _: &'a Txn) -> Result<Branches, RequestError> {
        self.open.push(OpenBranch::default());
        Ok(Branches::Both)
    }

    fn second_branch(&mut self) -> Result<(), RequestError> {
        let first = self.close()?;
        self.first.push(first);
        self.open.push(OpenBranch::default());
        Ok(())
    }

    fn op(&mut self, op: &'a Op) -> Result<(), RequestError> {
        let Some(branch) = self.open.last_mut() else { return Ok(()) };
        match op {
            Op::Put(put) => branch.puts.push(&put.key),
            Op::DeleteRange(DeleteRange { range, .. }) => branch.deletes.add(&range.key, &range.end),
            Op::Range(_) | Op::Txn(_) => {}
        }
        Ok(())
    }

    fn leave(&mut self) -> Result<(), RequestError> {
        let failure = self.close()?;
        let success = self.first.pop().unwrap_or_default();
        if let Some(parent) = self.open.last_mut() {
            parent.nested.push([success, failure]);
        }
        Ok(())
    }
}

/// A union of half-open intervals, kept disjoint.
#[derive(Default)]
struct Intervals<'a> {
    /// Maps starts to ends.
    disjoint: BTreeMap<&'a [u8], End<'a>>,
}

/// The interval of a single key ends just above that key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End<'a> {
    Before(&'a [u8]),
    Through(&'a [u8]),
}

impl<'a> End<'a> {
    fn is_beyond(self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < end,
            Self::Through(last) => key <= last,
        }
    }

    /// Whether this end is at or above the other.
    fn covers(self, other: End<'_>) -> bool {
        match (self, other) {
            (Self::Before(a), End::Before(b))
            | (Self::Through(a), End::Through(b))
            | (Self::Through(a), End::Before(b)) => a >= b,
            (Self::Before(a), End::Through(b)) => a > b,
        }
    }
}

impl<'a> Intervals<'a> {
    fn add(&mut self, key: &'a [u8], end: &'a [u8]) {
        if end.is_empty() {
            self.insert(key, End::Through(key));
        } else if key < end {
            self.insert(key, End::Before(end));
        }
    }

    fn insert(&mut self, start: &'a [u8], end: End<'a>) {
        let mut start = start;
        let mut end = end;
        if let Some((&from, &to)) =
            self.disjoint.range::<[u8], _>((Bound::Unbounded, Bound::Included(start))).next_back()
            && to.is_beyond(start)
        {
            if to.covers(end) {
                return;
            }
            start = from;
        }
        let swallowed: Vec<&[u8]> = self
            .disjoint
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .map(|(from, _)| *from)
            .take_while(|from| end.is_beyond(from))
            .collect();
        for from in swallowed {
            if let Some(to) = self.disjoint.remove(from)
                && to.covers(end)
            {
                end = to;
            }
        }
        self.disjoint.insert(start, end);
    }

    fn contains(&self, key: &[u8]) -> bool {
        let below = self.disjoint.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        below.is_some_and(|(_, end)| end.is_beyond(key))
    }

    fn absorb(&mut self, other: Self) {
        for (start, end) in other.disjoint {
            self.insert(start, end);
        }
    }
}
