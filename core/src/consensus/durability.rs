//! Writes that are not durable yet, and the messages that wait for them.
//!
//! This is the only place where a message waits for the disk (Raft, figure 2: persistent state is updated
//! before a member responds). Hosts send every message at once.

use super::Envelope;
use crate::history::Mark;
use crate::types::{LineageId, LogIndex, Monotonic, SegmentId, StateNumber, WriteNumber};
use crate::wal::{Planner, Record};
use alloc::{collections::VecDeque, vec::Vec};
use core::time::Duration;

/// Writes handed to the host and not yet durable. At this limit, records gather for one larger write.
pub(crate) const OUTSTANDING_WRITES_MAX: usize = 128;
/// Messages that wait for a write. Further ones are dropped, as a network might.
pub(crate) const WAITING_MESSAGES_MAX: usize = 4_096;

/// The write that contains the newest term and vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum HardStateAt {
    Unsealed,
    Sealed(WriteNumber),
    Durable,
}

#[derive(Debug)]
struct Outstanding {
    number: WriteNumber,
    begun: Monotonic,
    /// The last entry in this write or an earlier one, apart from truncated ones.
    end: LogIndex,
}

#[derive(Debug)]
pub(super) struct Durability {
    planner: Planner,
    /// Whether there are records since the last seal.
    unsealed: bool,
    /// Invariant: numbers ascend.
    outstanding: VecDeque<Outstanding>,
    /// Messages, each with the write that must be durable before it leaves. Invariant: numbers ascend.
    waiting: VecDeque<(WriteNumber, Envelope)>,
    hard_state: HardStateAt,
    durable: LogIndex,
    sealed_at: Monotonic,
    /// How long the newest durable write has taken, with its wait for earlier ones.
    latency: Duration,
    /// When that write became durable.
    finished: Monotonic,
    failed: bool,
}

impl Durability {
    /// Recovered entries may exist only in the page cache. So until the first write is durable, only entries
    /// through `applied` count as durable. The planner has already begun this write with the new incarnation.
    pub(super) fn new(planner: Planner, applied: LogIndex) -> Self {
        Self {
            planner,
            unsealed: true,
            outstanding: VecDeque::new(),
            waiting: VecDeque::new(),
            hard_state: HardStateAt::Unsealed,
            durable: applied,
            sealed_at: Monotonic::default(),
            latency: Duration::ZERO,
            finished: Monotonic::default(),
            failed: false,
        }
    }

    pub(super) fn planner(&self) -> &Planner {
        &self.planner
    }

    pub(super) fn planner_mut(&mut self) -> &mut Planner {
        &mut self.planner
    }

    /// The log is durable through this index.
    pub(super) fn durable(&self) -> LogIndex {
        self.durable
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    /// The waiting messages promise data that will never be durable, so they are dropped.
    pub(super) fn fail(&mut self) {
        self.failed = true;
        self.waiting.clear();
    }

    /// When the oldest write that is not durable began.
    pub(super) fn oldest_write(&self) -> Option<Monotonic> {
        self.outstanding.front().map(|write| write.begun)
    }

    /// Since when the disk has worked on the oldest write, which may have waited for earlier ones.
    pub(super) fn busy_since(&self) -> Option<Monotonic> {
        self.oldest_write().map(|begun| begun.max(self.finished))
    }

    pub(super) fn latency(&self) -> Duration {
        self.latency
    }

    /// Whether the newest term or vote is not durable yet.
    pub(super) fn awaits_hard_state(&self) -> bool {
        self.hard_state != HardStateAt::Durable
    }

    pub(super) fn record(&mut self, record: &Record) {
        self.planner.append(record);
        self.unsealed = true;
        match record {
            // The sync of an earlier term or vote must not release messages that promise this one.
            Record::HardState { .. } => self.hard_state = HardStateAt::Unsealed,
            Record::Truncate { from } => {
                // Earlier writes make only the entries before `from` durable. The entries that replace the
                // truncated ones come in later writes.
                let kept = from.previous();
                self.durable = self.durable.min(kept);
                self.outstanding.iter_mut().for_each(|write| write.end = write.end.min(kept));
            }
            _ => {}
        }
    }

    /// Only the first lineage counts: a member that applies an old log passes through the ancestors of its lineage.
    pub(super) fn learn_lineage(&mut self, lineage: Option<LineageId>) {
        if let (None, Some(lineage)) = (self.planner.lineage(), lineage) {
            self.record(&Record::Lineage(lineage));
        }
    }

    /// Voids the log, which continues after `last`. Earlier writes now make the log durable at most through
    /// `kept`, which is at or before `last`. Returns the number of the write that will contain the record
    /// that voids the log.
    pub(super) fn install(&mut self, last: Mark, state: StateNumber, kept: LogIndex) -> WriteNumber {
        self.planner.install(last, state);
        self.unsealed = true;
        self.durable = self.durable.min(kept);
        self.outstanding.iter_mut().for_each(|write| write.end = write.end.min(kept));
        self.planner.next_write()
    }

    /// Records that the log now belongs to another state. Returns the number of the write that will contain
    /// this.
    pub(super) fn adopt(&mut self, state: StateNumber) -> WriteNumber {
        self.planner.adopt(state);
        self.unsealed = true;
        self.planner.next_write()
    }

    /// Ends writing to a damaged segment. Returns the entry through which the log must be released to remove
    /// it; `None` if it is already removed.
    pub(super) fn leave(&mut self, segment: SegmentId) -> Option<LogIndex> {
        self.unsealed = true;
        self.planner.leave(segment)
    }

    /// See [`Planner::purge`].
    pub(super) fn purge(&mut self) -> SegmentId {
        self.unsealed = true;
        self.planner.purge()
    }

    /// For a message that promises the term or vote. Returns the message if term and vote are durable, and
    /// otherwise holds it back until they are.
    #[must_use]
    pub(super) fn after_hard_state(&mut self, envelope: Envelope) -> Option<Envelope> {
        match self.hard_state {
            HardStateAt::Durable => return Some(envelope),
            HardStateAt::Unsealed => self.hold(envelope),
            HardStateAt::Sealed(number) => self.wait(number, envelope),
        }
        None
    }

    /// For a message that promises the term and the log through `index`. Returns the message if both are
    /// durable, and otherwise holds it back until they are.
    #[must_use]
    pub(super) fn after_entries(&mut self, index: LogIndex, envelope: Envelope) -> Option<Envelope> {
        if index <= self.durable {
            return self.after_hard_state(envelope);
        }
        // Several writes may be pending, and the oldest need not have the entries or the term. The message
        // waits for the first write that covers both.
        let hard_state = match self.hard_state {
            HardStateAt::Durable => WriteNumber::default(),
            HardStateAt::Sealed(number) => number,
            HardStateAt::Unsealed => WriteNumber(u64::MAX),
        };
        match self
            .outstanding
            .iter()
            .find(|write| write.end >= index && write.number >= hard_state)
            .map(|write| write.number)
        {
            Some(number) => self.wait(number, envelope),
            None => self.hold(envelope),
        }
        None
    }

    fn hold(&mut self, envelope: Envelope) {
        assert!(self.unsealed || self.failed, "{envelope} waits for the disk, but no write is pending");
        self.wait(self.planner.next_write(), envelope);
    }

    fn wait(&mut self, number: WriteNumber, envelope: Envelope) {
        if !self.failed && self.waiting.len() < WAITING_MESSAGES_MAX {
            let at = self.waiting.partition_point(|(other, _)| *other <= number);
            self.waiting.insert(at, (number, envelope));
        }
    }

    /// Records the position of the last sync if nothing was written for `quiet`.
    pub(super) fn idle(&mut self, now: Monotonic, quiet: Duration) {
        if !self.failed && now.since(self.sealed_at) >= quiet {
            self.planner.idle();
        }
    }

    /// Whether the disk could take a write, has none, and has begun none for `quiet`.
    pub(super) fn is_quiet(&self, now: Monotonic, quiet: Duration) -> bool {
        !self.failed && self.outstanding.is_empty() && now.since(self.sealed_at) >= quiet
    }

    /// Whether there are records for another write, and the disk can take one.
    pub(super) fn will_seal(&self) -> bool {
        self.unsealed && self.may_seal()
    }

    fn may_seal(&self) -> bool {
        !self.failed && self.outstanding.len() < knob!(OUTSTANDING_WRITES_MAX, 2)
    }

    /// Ends the current write. `end` is the last entry in it or in an earlier one.
    pub(super) fn seal(
        &mut self,
        now: Monotonic,
        end: LogIndex,
    ) -> Option<(WriteNumber, Vec<crate::storage::WalOp>)> {
        if !self.may_seal() {
            return None;
        }
        let (number, ops) = self.planner.seal()?;
        self.unsealed = false;
        self.sealed_at = now;
        if self.hard_state == HardStateAt::Unsealed {
            self.hard_state = HardStateAt::Sealed(number);
        }
        self.outstanding.push_back(Outstanding { number, begun: now, end });
        Some((number, ops))
    }

    /// Records that a write is durable. Returns whether term and vote became durable with it.
    pub(super) fn on_durable(&mut self, now: Monotonic, number: WriteNumber) -> bool {
        // After a failed sync, the kernel may have dropped the data, and a later sync can succeed without it
        // (Rebello et al., "Can Applications Recover from fsync Failures?", 2020).
        if self.failed {
            return false;
        }
        self.planner.durable(number);
        self.latency = self.oldest_write().map_or(self.latency, |begun| now.since(begun));
        self.finished = now;
        while let Some(write) = self.outstanding.pop_front_if(|write| write.number <= number) {
            self.durable = self.durable.max(write.end);
        }
        match self.hard_state {
            HardStateAt::Sealed(hard_state) if hard_state <= number => {
                self.hard_state = HardStateAt::Durable;
                true
            }
            _ => false,
        }
    }

    /// The next message that may be sent now that the writes through `durable` are durable.
    pub(super) fn released(&mut self, durable: WriteNumber) -> Option<Envelope> {
        self.waiting.pop_front_if(|(number, _)| *number <= durable).map(|(_, envelope)| envelope)
    }
}
