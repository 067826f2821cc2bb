//! Divides the state half's thread between clients and background work: after each slice of background work
//! there is a pause for everything else.

use crate::types::Monotonic;
use core::time::Duration;

/// The share of the state half's time for background work.
#[derive(Clone, Copy, Debug)]
pub struct PaceLimits {
    /// Minimum pause after a turn of the state half that included a slice of background work.
    pub pause: Duration,
    /// The pause also lasts at least this many times as long as that turn.
    pub pause_turns: u32,
}

impl Default for PaceLimits {
    /// Background work gets at most a quarter of the time.
    fn default() -> Self {
        Self { pause: Duration::from_millis(1), pause_turns: 3 }
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    limits: PaceLimits,
    next_slice: Monotonic,
    /// The start of the current turn, if it has a slice.
    begun: Option<Monotonic>,
}

impl Pace {
    pub const fn new(limits: PaceLimits, now: Monotonic) -> Self {
        Self { limits, next_slice: now, begun: None }
    }

    /// The earliest start of the next slice.
    pub const fn next_slice(&self) -> Monotonic {
        self.next_slice
    }

    /// Starts a slice if one is due. Returns whether it did.
    pub fn begin(&mut self, now: Monotonic) -> bool {
        let begins = self.begun.is_none() && self.next_slice <= now;
        if begins {
            self.begun = Some(now);
        }
        begins
    }

    /// Ends the turn and its slice.
    pub fn end_turn(&mut self, now: Monotonic) {
        if let Some(begun) = self.begun.take() {
            self.next_slice = now + self.limits.pause.max(now.since(begun) * self.limits.pause_turns);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn slices_are_followed_by_proportional_pauses() {
        let mut pace = Pace::new(PaceLimits { pause: Duration::from_millis(2), pause_turns: 3 }, at(10));
        assert!(pace.begin(at(10)));
        assert!(!pace.begin(at(11)), "the turn has one already");
        pace.end_turn(at(15));
        assert_eq!(pace.next_slice(), at(30));
        assert!(!pace.begin(at(29)));
        assert!(pace.begin(at(30)));
        pace.end_turn(at(30));
        assert_eq!(pace.next_slice(), at(32), "a slice that took no time is followed by the shortest pause");
    }
}
