//! Recent slow syncs of the write-ahead log, which explain slow requests.

use quorate_core::types::Monotonic;
use quorate_web::FindSync;
use std::{
    collections::VecDeque,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// Shorter syncs are not remembered, because they delay no request noticeably.
const SLOW_SYNC: Duration = Duration::from_millis(10);
/// Maximum number of remembered syncs. Syncs run one after another, so this number of slow syncs covers more
/// than ten seconds, which is longer than any request waits.
const REMEMBERED_MAX: usize = 1_024;

/// Shared by the WAL thread, which adds one entry for each slow sync, and by all threads that log slow
/// requests.
#[derive(Debug, Default)]
pub struct SlowSyncs {
    syncs: Mutex<VecDeque<SlowSync>>,
    /// Whether fast syncs are remembered, too, for the spans of requests. A span ends soon after its sync, so
    /// a short history is enough.
    remembers_all: bool,
    latest_ms: AtomicU64,
}

#[derive(Clone, Copy, Debug)]
struct SlowSync {
    ended: Monotonic,
    took: Duration,
}

impl SlowSyncs {
    #[must_use]
    pub fn new(remembers_all: bool) -> Self {
        Self { remembers_all, ..Self::default() }
    }

    /// `now` is only called for a slow sync.
    pub fn add(&self, took: Duration, now: impl FnOnce() -> Monotonic) {
        self.latest_ms.store(u64::try_from(took.as_millis()).unwrap_or(u64::MAX), Relaxed);
        if took < SLOW_SYNC && !self.remembers_all {
            return;
        }
        let mut syncs = self.syncs.lock().unwrap_or_else(PoisonError::into_inner);
        if syncs.len() == REMEMBERED_MAX {
            syncs.pop_front();
        }
        syncs.push_back(SlowSync { ended: now(), took });
    }

    /// The duration of the latest sync, also if it was fast.
    #[must_use]
    pub fn latest(&self) -> Duration {
        Duration::from_millis(self.latest_ms.load(Relaxed))
    }

    /// The longest sync that ended or ran between these times, or zero if none was slow.
    #[must_use]
    pub fn longest(&self, from: Monotonic, to: Monotonic) -> Duration {
        let syncs = self.syncs.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = syncs.iter().rev().take_while(|sync| sync.ended >= from);
        let overlapping = recent.filter(|sync| sync.ended.since(to) < sync.took);
        overlapping.map(|sync| sync.took).max().unwrap_or_default()
    }
}

impl FindSync for SlowSyncs {
    fn first_between(&self, from: Monotonic, to: Monotonic) -> Option<(Monotonic, Monotonic)> {
        let syncs = self.syncs.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = syncs.iter().rev().take_while(|sync| sync.ended >= from);
        let began = |sync: &SlowSync| Monotonic(sync.ended.0.saturating_sub(sync.took));
        let first = recent.filter(|sync| began(sync) >= from && sync.ended <= to).last()?;
        Some((began(first), first.ended))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn the_longest_sync_during_a_request_is_found() {
        let syncs = SlowSyncs::default();
        for (ended, took) in [(100, 90), (200, 20), (300, 50), (310, 5), (900, 400)] {
            syncs.add(ms(took), || Monotonic(ms(ended)));
        }
        let longest = |from, to| syncs.longest(Monotonic(ms(from)), Monotonic(ms(to)));
        assert_eq!(longest(150, 260), ms(50), "the third sync began before the request ended");
        assert_eq!(longest(150, 240), ms(20));
        assert_eq!(longest(301, 490), Duration::ZERO, "the short sync is not remembered");
        assert_eq!(longest(0, 1_000), ms(400));
    }

    #[test]
    fn the_number_of_remembered_syncs_is_limited() {
        let syncs = SlowSyncs::default();
        for at in 0..2_000 {
            syncs.add(ms(10), || Monotonic(ms(at)));
        }
        assert_eq!(syncs.syncs.lock().unwrap().len(), REMEMBERED_MAX);
    }

    #[test]
    fn the_sync_of_a_request_begins_after_it() {
        let syncs = SlowSyncs::new(true);
        for (ended, took) in [(100, 5), (110, 8), (120, 3), (130, 2)] {
            syncs.add(ms(took), || Monotonic(ms(ended)));
        }
        let first = |from, to| syncs.first_between(Monotonic(ms(from)), Monotonic(ms(to)));
        assert_eq!(first(105, 125), Some((Monotonic(ms(117)), Monotonic(ms(120)))));
        assert_eq!(first(105, 119), None);
    }
}
