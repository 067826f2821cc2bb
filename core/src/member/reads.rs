//! Clients' linearizable reads: each is retried until the leader confirms its index. Every attempt has a new
//! id. All attempts begin after the read has arrived, so the first answer to any of them confirms it.

use super::next_deadline::NextDeadline;
use crate::kv::lease::LeaseCall;
use crate::types::timeline::Timeline;
use crate::types::{LocalRequestId, Monotonic, Now};
use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

#[derive(Debug)]
struct Read {
    deadline: Monotonic,
    require_leader: bool,
    /// The sequence of the current attempt.
    asked: Option<u64>,
    /// Earlier attempts, which a distant leader may still answer. The deadline bounds their number.
    earlier: Vec<u64>,
    /// When to start the next attempt.
    again: Monotonic,
    pause: Duration,
    /// The call to the leader's lease clock; `None`: a plain read, which needs an index.
    call: Option<LeaseCall>,
    timeline: Timeline,
}

impl Read {
    fn attempts(&self) -> impl Iterator<Item = u64> {
        self.earlier.iter().copied().chain(self.asked)
    }
}

/// Reads and lease calls that wait for a leader's answer.
#[derive(Debug, Default)]
pub(super) struct Reads {
    waiting: BTreeMap<LocalRequestId, Read>,
    /// Invariant: each is an attempt of a waiting read.
    asked: BTreeMap<u64, LocalRequestId>,
    due: NextDeadline,
}

/// The next step for an overdue read.
#[derive(Debug)]
pub(super) enum Overdue {
    TimedOut,
    /// Start another attempt.
    Again {
        require_leader: bool,
    },
}

impl Reads {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn due(&self) -> Monotonic {
        self.due.at()
    }

    pub(super) fn insert(
        &mut self,
        local_id: LocalRequestId,
        deadline: Monotonic,
        require_leader: bool,
        pause: Duration,
        call: Option<LeaseCall>,
        timeline: Timeline,
    ) {
        let read = Read {
            deadline,
            require_leader,
            asked: None,
            earlier: Vec::new(),
            again: Monotonic::NEVER,
            pause,
            call,
            timeline,
        };
        let previous = self.waiting.insert(local_id, read);
        assert!(previous.is_none(), "request {local_id} arrived twice");
        self.due.note(deadline);
    }

    /// Starts an attempt under this id, to be followed by another at `again`. Returns the read's lease call,
    /// if it has one.
    pub(super) fn ask(
        &mut self,
        local_id: LocalRequestId,
        sequence: u64,
        again: Monotonic,
    ) -> Option<LeaseCall> {
        let read = self.waiting.get_mut(&local_id)?;
        test_assert!(read.asked.is_none(), "a read has one current attempt");
        read.asked = Some(sequence);
        read.again = again;
        self.asked.insert(sequence, local_id);
        self.due.note(again);
        read.call
    }

    /// Takes out the read that this attempt confirms. `None` if nobody waits for it any more.
    pub(super) fn confirm(
        &mut self,
        now: Now,
        sequence: u64,
    ) -> Option<(LocalRequestId, Monotonic, Timeline)> {
        let local_id = self.asked.remove(&sequence)?;
        let read = self.waiting.remove(&local_id)?;
        read.attempts().filter(|other| *other != sequence).for_each(|other| self.forget(other));
        Some((local_id, read.deadline, read.timeline.decided(now.monotonic)))
    }

    /// The attempt failed. The next one starts after a pause that doubles up to `pause_max`.
    pub(super) fn reject(&mut self, now: Now, sequence: u64, pause_max: Duration) {
        let Some(local_id) = self.asked.remove(&sequence) else { return };
        let Some(read) = self.waiting.get_mut(&local_id).filter(|read| read.asked == Some(sequence)) else {
            return;
        };
        read.asked = None;
        read.again = now.monotonic + read.pause;
        read.pause = (read.pause * 2).min(pause_max);
        self.due.note(read.again);
    }

    /// The client no longer waits.
    pub(super) fn cancel(&mut self, local_id: LocalRequestId) {
        if let Some(read) = self.waiting.remove(&local_id) {
            read.attempts().for_each(|sequence| self.forget(sequence));
        }
    }

    fn forget(&mut self, sequence: u64) {
        self.asked.remove(&sequence);
    }

    /// Removes reads whose deadline has passed, and lists them with the reads that need another attempt.
    pub(super) fn overdue(&mut self, now: Now) -> Vec<(LocalRequestId, Timeline, Overdue)> {
        let now = now.monotonic;
        if !self.due.take(now, self.waiting.len()) {
            return Vec::new();
        }
        let mut overdue = Vec::new();
        for (local_id, read) in &mut self.waiting {
            if read.deadline <= now {
                overdue.push((*local_id, read.timeline, Overdue::TimedOut));
            } else if read.again <= now {
                read.earlier.extend(read.asked.take());
                read.again = Monotonic::NEVER;
                let again = Overdue::Again { require_leader: read.require_leader };
                overdue.push((*local_id, read.timeline, again));
                self.due.note(read.deadline);
            } else {
                self.due.note(read.deadline.min(read.again));
            }
        }
        for (local_id, _, what) in &overdue {
            if matches!(what, Overdue::TimedOut) {
                self.cancel(*local_id);
            }
        }
        overdue
    }

    /// Each read is retried in time, and consensus has all attempts that need an index.
    #[cfg(feature = "test-hooks")]
    pub(super) fn check(&self, now: Monotonic, retry: Duration, in_consensus: usize) {
        for read in self.waiting.values() {
            let latest = now + read.asked.map_or(read.pause, |_| retry);
            assert!((self.due.earliest..=latest).contains(&read.again), "at {now:?}: {self:?}");
        }
        let attempts = self.waiting.values().filter(|read| read.asked.is_some() && read.call.is_none());
        assert!(attempts.count() <= in_consensus, "consensus has only {in_consensus} of {self:?}");
    }

    pub(super) fn check_invariants(&self) {
        assert!(
            self.asked.is_empty() || !self.waiting.is_empty(),
            "{} attempts without a read",
            self.asked.len()
        );
    }
}
