//! A rate limit for log lines that clients can cause.

use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Lines about rejected connections that one endpoint may log at once.
pub const REJECTIONS_BURST: u32 = 64;
/// After a burst, one line is logged in each interval.
pub const REJECTIONS_INTERVAL: Duration = Duration::from_secs(1);

/// A token bucket: admits a burst, then one event in each interval, and counts the events in between.
#[derive(Debug)]
pub struct Throttle {
    burst: u32,
    interval: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Invariant: at most `burst`.
    tokens: u32,
    refilled: Instant,
    suppressed: u64,
}

impl Throttle {
    #[must_use]
    pub fn new(burst: u32, interval: Duration, now: Instant) -> Self {
        Self { burst, interval, state: Mutex::new(State { tokens: burst, refilled: now, suppressed: 0 }) }
    }

    /// For lines about rejected connections.
    #[must_use]
    pub fn of_rejections() -> Self {
        Self::new(REJECTIONS_BURST, REJECTIONS_INTERVAL, Instant::now())
    }

    /// `Some` if the caller may log now, with the number of events suppressed since the previous line.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let due = now.saturating_duration_since(state.refilled).as_nanos() / self.interval.as_nanos().max(1);
        if due >= u128::from(self.burst - state.tokens) {
            state.tokens = self.burst;
            state.refilled = now;
        } else {
            let due = u32::try_from(due).unwrap_or(u32::MAX);
            state.tokens += due;
            state.refilled += self.interval * due;
        }
        if state.tokens == 0 {
            state.suppressed += 1;
            return None;
        }
        state.tokens -= 1;
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_burst_is_admitted_then_one_event_per_interval() {
        let start = Instant::now();
        let throttle = Throttle::new(3, SECOND, start);
        let admitted = |now: Instant| (0..10).filter(|_| throttle.admit(now).is_some()).count();
        assert_eq!(admitted(start), 3);
        assert_eq!(admitted(start + SECOND / 2), 0);
        assert_eq!(admitted(start + SECOND), 1);
        assert_eq!(admitted(start + SECOND * 3), 2);
        assert_eq!(admitted(start + SECOND * 1_000), 3, "a long pause allows no more than a burst");
    }

    #[test]
    fn suppressed_events_are_counted_and_reported_once() {
        let start = Instant::now();
        let throttle = Throttle::new(1, SECOND, start);
        assert_eq!(throttle.admit(start), Some(0));
        assert_eq!([throttle.admit(start), throttle.admit(start)], [None, None]);
        assert_eq!(throttle.admit(start + SECOND), Some(2));
        assert_eq!(throttle.admit(start + SECOND * 2), Some(0));
    }

    #[test]
    fn partial_intervals_add_up() {
        let start = Instant::now();
        let throttle = Throttle::new(1, SECOND, start);
        assert!(throttle.admit(start).is_some());
        assert!(throttle.admit(start + SECOND / 2).is_none());
        assert!(throttle.admit(start + SECOND).is_some());
    }
}
