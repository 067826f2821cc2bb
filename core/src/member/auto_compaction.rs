//! Automatic compaction by the leader: etcd's `--auto-compaction-mode` and `--auto-compaction-retention`.

use crate::types::{Monotonic, Revision};
use alloc::collections::VecDeque;
use core::time::Duration;

/// How much history is kept. Older history is compacted from time to time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Retention {
    /// Keep everything until a client compacts.
    #[default]
    All,
    /// Keep every revision that was the newest at some time in this period.
    Time(Duration),
    /// Keep a fixed number of revisions.
    Revisions {
        /// The revisions before the newest that are kept.
        count: u64,
        /// The interval between checks.
        every: Duration,
    },
}

/// Longest interval between compactions by time.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);
/// How often the revision is recorded between two compactions by time.
const LOOKS: u32 = 10;
/// Maximum number of recorded revisions.
pub(crate) const SEEN_MAX: u32 = 10_000;

/// The newest revision at past times. Every member records them, and the leader compacts.
#[derive(Debug)]
pub(super) struct AutoCompaction {
    retention: Retention,
    /// Oldest first; one of them is as old as the retention period. Bounded by [`SEEN_MAX`].
    seen: VecDeque<(Monotonic, Revision)>,
    next_look: Monotonic,
    /// The last request to compact, and the compact revision at the last check. If the compact revision has
    /// not advanced, the request is repeated.
    requested: Monotonic,
    compacted: Revision,
    not_before: Monotonic,
}

impl AutoCompaction {
    pub fn new(retention: Retention, now: Monotonic) -> Self {
        let next_look = if retention == Retention::All { Monotonic::NEVER } else { now };
        Self {
            retention,
            seen: VecDeque::new(),
            next_look,
            requested: now,
            compacted: Revision::default(),
            not_before: now,
        }
    }

    pub const fn deadline(&self) -> Monotonic {
        self.next_look
    }

    /// Records the newest revision if that is due. Returns the revision to compact at now, unless that is
    /// already done.
    pub fn take_due(&mut self, now: Monotonic, newest: Revision, compacted: Revision) -> Option<Revision> {
        if now < self.next_look {
            return None;
        }
        let (due, interval) = match self.retention {
            Retention::All => return None,
            Retention::Revisions { count, every } => {
                self.next_look = now + every;
                (newest.0.checked_sub_unsigned(count).map(Revision), every)
            }
            Retention::Time(period) => {
                let interval = period.min(INTERVAL_MAX);
                self.next_look = now + (interval / LOOKS).max(period / SEEN_MAX);
                self.seen.push_back((now, newest));
                (self.newest_before(period, now), interval)
            }
        };
        if compacted > self.compacted {
            self.compacted = compacted;
            self.not_before = self.requested + interval;
        }
        let due = due.filter(|revision| *revision > compacted && now >= self.not_before)?;
        self.requested = now;
        Some(due)
    }

    /// The revision that was the newest `period` ago; `None` if there is no record that old.
    fn newest_before(&mut self, period: Duration, now: Monotonic) -> Option<Revision> {
        let is_old = |(at, _): &(Monotonic, Revision)| *at + period <= now;
        while self.seen.get(1).is_some_and(is_old) {
            self.seen.pop_front();
        }
        self.seen.front().filter(|first| is_old(first)).map(|(_, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    fn at_s(s: u64) -> Monotonic {
        Monotonic(Duration::from_secs(s))
    }

    /// Checks once per second with one new revision per second: revision 100 at 100 s.
    fn compactions(retention: Retention, seconds: core::ops::Range<u64>) -> Vec<(u64, i64)> {
        let mut auto = AutoCompaction::new(retention, at_s(seconds.start));
        let mut compacted = Revision(0);
        let mut found = Vec::new();
        for s in seconds {
            if let Some(revision) = auto.take_due(at_s(s), Revision(s.cast_signed()), compacted) {
                compacted = revision;
                found.push((s, revision.0));
            }
        }
        found
    }

    #[test]
    fn compaction_by_time_keeps_the_whole_period() {
        let kept = Retention::Time(Duration::from_secs(100));
        assert_eq!(compactions(kept, 1_000..1_350), [(1_100, 1_000), (1_200, 1_100), (1_300, 1_200)]);
    }

    #[test]
    fn long_periods_are_compacted_every_hour() {
        let kept = Retention::Time(Duration::from_secs(3 * 3_600));
        assert_eq!(compactions(kept, 0..18_001), [(3 * 3_600 + 360, 360), (4 * 3_600 + 360, 3_960)]);
    }

    #[test]
    fn compaction_by_revisions_keeps_their_number() {
        let kept = Retention::Revisions { count: 1_000, every: Duration::from_secs(300) };
        assert_eq!(compactions(kept, 600..1_600), [(1_200, 200), (1_500, 500)]);
    }

    #[test]
    fn lost_compaction_is_repeated() {
        let mut auto = AutoCompaction::new(Retention::Time(Duration::from_secs(100)), at_s(0));
        let requested = |(s, compacted)| {
            auto.take_due(at_s(s), Revision(s.cast_signed() + 1), Revision(compacted)).map(|due| due.0)
        };
        let looks = [(0, 0), (50, 0), (100, 0), (110, 0), (120, 1), (160, 1), (210, 1)];
        assert_eq!(looks.map(requested), [None, None, Some(1), Some(1), None, None, Some(111)]);
    }

    #[test]
    fn completed_compaction_is_not_repeated() {
        let mut auto = AutoCompaction::new(Retention::Time(Duration::from_secs(10)), at_s(0));
        for s in 0..100 {
            assert_eq!(auto.take_due(at_s(s), Revision(7), Revision(7)), None);
        }
        assert!(auto.seen.len() <= 11, "{} revisions are noted", auto.seen.len());
    }

    #[test]
    fn all_history_is_kept_by_default() {
        assert_eq!(compactions(Retention::default(), 0..10_000), []);
        assert_eq!(AutoCompaction::new(Retention::All, at_s(5)).deadline(), Monotonic::NEVER);
    }
}
