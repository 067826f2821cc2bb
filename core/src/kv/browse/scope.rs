//! The keys with a prefix that a caller may read.

use super::Size;
use crate::command::RequestError;
use crate::kv::auth::{Caller, Interval};
use crate::kv::mvcc::index::Index;
use crate::machine::View;
use crate::storage::StateReader;
use alloc::vec::Vec;
use bytes::Bytes;

/// Made by [`View::scope`], for reads from the same view.
#[derive(Clone, Debug)]
pub struct Scope {
    pub(super) prefix: Bytes,
    /// Invariant: sorted, disjoint, and not empty.
    intervals: Vec<Interval>,
}

impl<R: StateReader> View<R> {
    /// The keys with this prefix that the caller may read.
    ///
    /// # Errors
    /// The caller may read no such key, or this state has diverged.
    pub fn scope(&self, caller: Caller, prefix: Bytes) -> Result<Scope, RequestError> {
        self.check_not_diverged()?;
        let intervals = self.auth().readable(caller, &Interval::with_prefix(&prefix))?;
        Ok(Scope { prefix, intervals })
    }
}

impl Scope {
    /// Whether the caller may read every key with the prefix.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.intervals == [Interval::with_prefix(&self.prefix)]
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.not_below(key).first().is_some_and(|interval| interval.contains(key))
    }

    /// The parts of the scope that are in `wanted`, in ascending order.
    pub(super) fn within(&self, wanted: Interval) -> impl Iterator<Item = Interval> {
        self.not_below(&wanted.start).iter().map_while(move |interval| interval.intersection(&wanted))
    }

    /// The parts of the scope from `start` on, in ascending order.
    pub(super) fn starting_at(&self, start: Bytes) -> impl Iterator<Item = Interval> {
        self.within(Interval { start, end: None })
    }

    /// The size of the keys that are in both the scope and `wanted`.
    pub(super) fn measure(&self, index: &Index, wanted: Interval) -> Size {
        self.within(wanted).fold(Size::default(), |size, interval| {
            let sum = index.measure(Some(&interval.start[..]), interval.end.as_deref());
            Size { keys: size.keys + sum.count, bytes: size.bytes + sum.bytes }
        })
    }

    fn not_below(&self, key: &[u8]) -> &[Interval] {
        &self.intervals[self.intervals.partition_point(|interval| interval.is_below(key))..]
    }
}
