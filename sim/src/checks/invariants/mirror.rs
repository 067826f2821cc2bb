//! A copy of one member's log as seen from outside, and how much of it is durable.

use crate::engine::trace::Hash128;
use quorate_core::types::{LogIndex, Term, WriteNumber};
use std::collections::VecDeque;

#[derive(Clone, Debug, Default)]
pub(super) struct Mirror {
    /// Term and chain hash of the entry at index `i + 1`. The chain covers all entries before it.
    pub(super) log: Vec<(Term, Hash128)>,
    /// Writes in progress: once write `.0` is durable, the log is durable through `.1`.
    in_flight: VecDeque<(WriteNumber, u64)>,
    /// Entries through this index were reported durable and not truncated since.
    durable: u64,
    /// Any write was reported durable.
    has_begun: bool,
}

impl Mirror {
    pub(super) fn at(&self, index: u64) -> Option<(Term, Hash128)> {
        self.log.get(usize::try_from(index.checked_sub(1)?).ok()?).copied()
    }

    pub(super) fn end(&self) -> u64 {
        self.log.len() as u64
    }

    pub(super) fn durable_end(&self) -> LogIndex {
        LogIndex(self.durable)
    }

    /// Whether the disk has a log, even an empty one.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn truncate(&mut self, to: u64) {
        self.log.truncate(usize::try_from(to).expect("in memory"));
        self.durable = self.durable.min(to);
        self.in_flight.iter_mut().for_each(|write| write.1 = write.1.min(to));
    }

    /// Replaces the log by that of a received state. Entries that both logs have stay durable. If the
    /// member's log already contains the whole received log, it keeps its later entries, too.
    pub(super) fn install(&mut self, log: &[(Term, Hash128)]) {
        let agreed = self.log.iter().zip(log).take_while(|(own, other)| own == other).count();
        if agreed == log.len() {
            return;
        }
        self.truncate(agreed as u64);
        self.log.extend_from_slice(&log[agreed..]);
    }

    pub(super) fn seal(&mut self, number: WriteNumber) {
        let end = self.end();
        self.in_flight.push_back((number, end));
    }

    pub(super) fn durable(&mut self, number: WriteNumber) {
        while let Some((_, end)) = self.in_flight.pop_front_if(|write| write.0 <= number) {
            self.durable = self.durable.max(end);
            self.has_begun = true;
        }
    }

    pub(super) fn crash(&mut self) {
        self.in_flight.clear();
    }
}
