//! A copy of one member's log as seen from outside, and how much of it is durable.

use crate::engine::hash::Hash128;
use quorate_core::types::{LogId, LogIndex, MemberId, Revision, Term, WriteNumber};
use std::collections::VecDeque;
use std::fmt;

#[derive(Clone, Debug, Default)]
pub(super) struct Mirror {
    /// Term and chain hash of the entry at index `i + 1`. The chain covers all entries before it.
    pub(super) log: Vec<(Term, Hash128)>,
    /// Writes in progress: once write `.0` is durable, the log is durable through `.1`, with `.2`.
    in_flight: VecDeque<(WriteNumber, u64, HardState)>,
    /// Entries through this index were reported durable and not truncated since.
    durable: u64,
    /// Any write was reported durable, so the disk has a log, even if an empty one.
    pub(super) has_begun: bool,
    /// The hard state in memory, and that of the newest durable write.
    pub(super) hard_state: HardState,
    pub(super) durable_state: HardState,
    /// The newest state that the running process has published.
    pub(super) published: (Revision, LogId),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<MemberId>,
}

impl fmt::Display for HardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.vote {
            Some(vote) => write!(f, "term {} with a vote for n{vote}", self.term),
            None => write!(f, "term {} without a vote", self.term),
        }
    }
}

impl HardState {
    /// Whether a member with this state can neither return to an earlier term nor contradict the vote.
    pub fn covers(self, term: Term, vote: Option<MemberId>) -> bool {
        self.term > term || (self.term == term && (vote.is_none() || vote == self.vote))
    }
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

    pub(super) fn truncate(&mut self, to: u64) {
        self.log.truncate(usize::try_from(to).expect("in memory"));
        self.durable = self.durable.min(to);
        self.in_flight.iter_mut().for_each(|write| write.1 = write.1.min(to));
    }

    /// Replaces the log by that of a received state. Entries that both logs have stay durable. If the
    /// member's log already contains the whole received log, it keeps its later entries, too.
    pub(super) fn install(&mut self, log: &[(Term, Hash128)]) {
        let agreed = self.log.iter().zip(log).take_while(|(own, other)| own == other).count();
        if agreed < log.len() {
            self.truncate(agreed as u64);
            self.log.extend_from_slice(&log[agreed..]);
        }
    }

    pub(super) fn seal(&mut self, number: WriteNumber) {
        let end = self.end();
        self.in_flight.push_back((number, end, self.hard_state));
    }

    pub(super) fn durable(&mut self, number: WriteNumber) {
        while let Some((_, end, hard_state)) = self.in_flight.pop_front_if(|write| write.0 <= number) {
            self.durable = self.durable.max(end);
            self.durable_state = hard_state;
            self.has_begun = true;
        }
    }

    pub(super) fn crash(&mut self) {
        self.in_flight.clear();
        self.published = Default::default();
    }
}
