//! The earliest of many deadlines, without sorting them.

use crate::types::Monotonic;
use core::time::Duration;

/// After a check, the next check waits one millisecond for every this many requests. So with many requests, a
/// check does not run for every single deadline.
pub(crate) const LOOKED_AT_PER_MS: usize = 1_024;

/// The earliest deadline, or a moment before it. When it has passed, the owner checks all deadlines and notes
/// the remaining ones. With deadlines of several seconds this happens a few times per second at most; a
/// sorted set would cost two updates per request.
#[derive(Debug)]
pub(super) struct NextDeadline {
    pub(super) earliest: Monotonic,
    /// No check before this moment.
    not_before: Monotonic,
}

impl Default for NextDeadline {
    fn default() -> Self {
        Self { earliest: Monotonic::NEVER, not_before: Monotonic::default() }
    }
}

impl NextDeadline {
    pub(super) fn note(&mut self, at: Monotonic) {
        self.earliest = self.earliest.min(at);
    }

    pub(super) fn at(&self) -> Monotonic {
        self.earliest.max(self.not_before)
    }

    /// Whether to check all `requests` now. If so, forgets the noted deadlines.
    pub(super) fn take(&mut self, now: Monotonic, requests: usize) -> bool {
        let due = self.at() <= now;
        if due {
            self.earliest = Monotonic::NEVER;
            self.not_before = now + Duration::from_millis((requests / LOOKED_AT_PER_MS) as u64);
        }
        due
    }

    /// Whether the deadline has passed. If not, notes it for the next check.
    pub(super) fn is_over(&mut self, deadline: Monotonic, now: Monotonic) -> bool {
        let over = deadline <= now;
        if !over {
            self.note(deadline);
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A check visits every request, and the log half handles no votes or heartbeats meanwhile.
    #[test]
    fn many_requests_are_checked_rarely_and_few_at_once() {
        const MICROSECONDS: u64 = 100_000;
        for (requests, expected) in [(LOOKED_AT_PER_MS - 1, MICROSECONDS), (10 * LOOKED_AT_PER_MS, 10)] {
            let mut due = NextDeadline::default();
            let looks = (0..MICROSECONDS).map(|at| Monotonic(Duration::from_micros(at))).filter(|at| {
                due.note(*at);
                due.take(*at, requests)
            });
            assert_eq!(looks.count() as u64, expected, "{requests} requests");
        }
    }
}
