//! Tracks numbered batches on their way to the state store. Clients may get their replies before the batch is
//! written.

use super::compactor::Horizon;
use crate::storage::WriteBatch;
use crate::types::{BatchNumber, Revision};
use alloc::collections::VecDeque;

/// A batch that the host has not confirmed yet.
#[derive(Debug)]
struct Unpersisted {
    number: BatchNumber,
    bytes: usize,
    upto: Reached,
}

/// The state that the state store reaches with a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Reached {
    /// The newest revision.
    pub revision: Revision,
    pub horizon: Horizon,
}

#[derive(Debug)]
pub(super) struct WriteBehind {
    next: BatchNumber,
    /// Oldest first. Bounded by `MachineLimits::unpersisted_bytes` plus one batch.
    unpersisted: VecDeque<Unpersisted>,
    bytes: usize,
    /// The newest batch in the state store.
    persisted: (BatchNumber, Reached),
}

impl WriteBehind {
    pub const fn new(persisted: Reached) -> Self {
        Self {
            next: BatchNumber(1),
            unpersisted: VecDeque::new(),
            bytes: 0,
            persisted: (BatchNumber(0), persisted),
        }
    }

    /// Bytes on their way to the state store.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The last batch that the newest reader has, and the state that it has reached.
    pub const fn persisted(&self) -> (BatchNumber, Reached) {
        self.persisted
    }

    /// Numbers a batch. The state store reaches `upto` with it.
    pub fn add(&mut self, batch: &WriteBatch, upto: Reached) -> BatchNumber {
        let before = self.unpersisted.back().map_or(self.persisted.1, |batch| batch.upto);
        assert!(
            before.revision <= upto.revision,
            "batch {} is behind the previous one: {before:?}, {upto:?}",
            self.next
        );
        let number = self.next;
        self.next = number.next();
        self.bytes += batch.bytes;
        self.unpersisted.push_back(Unpersisted { number, bytes: batch.bytes, upto });
        number
    }

    /// Notes that all batches up to `number` are in the state store.
    pub fn on_persisted(&mut self, number: BatchNumber) {
        assert!(number < self.next, "batch {number} was never numbered");
        while let Some(batch) = self.unpersisted.pop_front_if(|batch| batch.number <= number) {
            self.bytes -= batch.bytes;
            self.persisted = (batch.number, batch.upto);
        }
        assert!(!self.unpersisted.is_empty() || self.bytes == 0, "{} bytes without a batch", self.bytes);
    }
}
