//! Divides the state half's thread between clients and background work: after each slice of background work
//! there is a pause for everything else. While no client writes, background work gets most of the time.

use crate::types::Monotonic;
use core::time::Duration;

/// The number of slices that an idle state half runs in one turn. A write that arrives waits for all of them.
pub(crate) const IDLE_SLICES: usize = 8;

/// The share of the state half's time for background work.
#[derive(Clone, Copy, Debug)]
pub struct PaceLimits {
    /// Minimum pause after a turn of the state half that included a slice of background work.
    pub pause: Duration,
    /// Unless the state half is idle, the pause is at least this factor times the duration of the last turn.
    pub pause_turns: u32,
    /// The state half is idle once it has applied no entry for this long.
    pub idle_after: Duration,
}

impl Default for PaceLimits {
    /// While clients write, background work gets at most a quarter of the time.
    fn default() -> Self {
        Self { pause: Duration::from_millis(1), pause_turns: 3, idle_after: Duration::from_millis(200) }
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    limits: PaceLimits,
    next_slice: Monotonic,
    /// The start of the current turn, if it has a slice.
    begun: Option<Monotonic>,
    idle_from: Monotonic,
}

impl Pace {
    pub fn new(limits: PaceLimits, now: Monotonic) -> Self {
        Self { limits, next_slice: now, begun: None, idle_from: now + limits.idle_after }
    }

    /// The earliest start of the next slice.
    pub const fn next_slice(&self) -> Monotonic {
        self.next_slice
    }

    /// Notes that entries are applied.
    pub fn on_entries(&mut self, now: Monotonic) {
        self.idle_from = now + self.limits.idle_after;
    }

    /// Starts background work if it is due. Returns the number of slices that may run.
    pub fn begin(&mut self, now: Monotonic) -> usize {
        if self.begun.is_some() || now < self.next_slice {
            return 0;
        }
        self.begun = Some(now);
        if now < self.idle_from { 1 } else { IDLE_SLICES }
    }

    /// Ends the turn and its slice.
    pub fn end_turn(&mut self, now: Monotonic) {
        if let Some(begun) = self.begun.take() {
            let turns = if now < self.idle_from { self.limits.pause_turns } else { 0 };
            self.next_slice = now + self.limits.pause.max(now.since(begun) * turns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: PaceLimits = PaceLimits {
        pause: Duration::from_millis(2),
        pause_turns: 3,
        idle_after: Duration::from_millis(100),
    };

    const fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn slices_are_followed_by_proportional_pauses() {
        let mut pace = Pace::new(LIMITS, at(10));
        assert_eq!(pace.begin(at(10)), 1);
        assert_eq!(pace.begin(at(11)), 0, "the turn has one already");
        pace.end_turn(at(15));
        assert_eq!(pace.next_slice(), at(30));
        assert_eq!(pace.begin(at(29)), 0);
        assert_eq!(pace.begin(at(30)), 1);
        pace.end_turn(at(30));
        assert_eq!(pace.next_slice(), at(32), "a slice that took no time is followed by the shortest pause");
    }

    #[test]
    fn background_work_gets_most_of_the_time_until_entries_arrive() {
        let mut pace = Pace::new(LIMITS, at(0));
        assert_eq!(pace.begin(at(100)), IDLE_SLICES);
        pace.end_turn(at(110));
        assert_eq!(pace.next_slice(), at(112));
        pace.on_entries(at(111));
        assert_eq!(pace.begin(at(112)), 1);
        pace.end_turn(at(114));
        assert_eq!(pace.next_slice(), at(120));
    }
}
