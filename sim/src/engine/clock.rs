//! A member's two clocks, both derived from true time: the monotonic clock may run fast or slow but never
//! steps; the wall clock may also step.

use quorate_core::types::{Monotonic, Now, WallMs};
use std::time::Duration;

/// True time in nanoseconds since the start of the run.
pub type Nanos = u64;

pub const MILLISECOND: Nanos = 1_000_000;
pub const SECOND: Nanos = 1_000 * MILLISECOND;

const MILLION: i128 = 1_000_000;
/// The time on wall clocks at the start of a run.
const EPOCH_MS: i64 = 1_700_000_000_000;

#[derive(Clone, Debug, Default)]
pub struct MemberClock {
    /// At `set_at` the clock showed `base`, and since then it has run at a rate of `1 + drift`.
    set_at: Nanos,
    base: Nanos,
    drift_ppm: i64,
    wall_offset_ms: i64,
    /// Start of the strobe, the jump in milliseconds, and how long the clock stays on either side.
    strobe: Option<(Nanos, i64, Nanos)>,
}

impl MemberClock {
    pub fn now(&self, at: Nanos) -> Now {
        let monotonic = self.monotonic(at);
        let is_ahead =
            |(since, _, period): &(Nanos, i64, Nanos)| (at.saturating_sub(*since) / period).is_multiple_of(2);
        let jumped = self.strobe.filter(is_ahead).map_or(0, |(_, ms, _)| ms);
        let wall = EPOCH_MS + (monotonic / MILLISECOND).cast_signed() + self.wall_offset_ms + jumped;
        Now {
            monotonic: Monotonic(Duration::from_nanos(monotonic)),
            wall: WallMs(wall.max(0).cast_unsigned()),
        }
    }

    fn monotonic(&self, at: Nanos) -> Nanos {
        let passed = at.saturating_sub(self.set_at).cast_signed();
        self.base + (passed + (passed * self.drift_ppm).div_euclid(MILLION as i64)).cast_unsigned()
    }

    /// The first moment at which this clock shows at least `deadline`; `None` for [`Monotonic::NEVER`].
    pub fn when(&self, deadline: Monotonic) -> Option<Nanos> {
        let shown = u64::try_from(deadline.0.as_nanos()).ok()?;
        let ahead = i128::from(shown.saturating_sub(self.base)) * MILLION;
        let passed = ahead.div_euclid(MILLION + i128::from(self.drift_ppm)) + 1;
        Some(self.set_at + u64::try_from(passed).ok()?)
    }

    pub fn set_drift(&mut self, at: Nanos, ppm: i64) {
        self.base = self.monotonic(at);
        self.set_at = at;
        self.drift_ppm = ppm;
    }

    /// From `at` on, monotonic time continues where it was at `saved_at`. The wall clock stays right.
    pub fn resume(&mut self, saved_at: Nanos, at: Nanos) {
        let shown = self.monotonic(saved_at);
        self.step_wall(((self.monotonic(at) - shown) / MILLISECOND).cast_signed());
        (self.base, self.set_at) = (shown, at);
    }

    pub fn drift_ppm(&self) -> i64 {
        self.drift_ppm
    }

    pub fn step_wall(&mut self, ms: i64) {
        self.wall_offset_ms += ms;
    }

    /// From `at` on the wall clock alternates: ahead by `ms` for one period, then right for one period.
    pub fn strobe_wall(&mut self, at: Nanos, ms: i64, period: Nanos) {
        self.strobe = Some((at, ms, period.max(1)));
    }

    pub fn end_strobe(&mut self) {
        self.strobe = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_reached_exactly_when_the_clock_shows_it() {
        let mut clock = MemberClock::default();
        for (at, ppm) in [(0, 0), (5 * SECOND, 100_000), (9 * SECOND, -100_000)] {
            clock.set_drift(at, ppm);
            for ahead in [1, 999, 1_000_003, 3 * SECOND] {
                let deadline = clock.now(at).monotonic + Duration::from_nanos(ahead);
                let when = clock.when(deadline).expect("it comes");
                assert!(clock.now(when).monotonic >= deadline);
                assert!(clock.now(when.saturating_sub(3).max(at)).monotonic < deadline);
            }
        }
    }

    #[test]
    fn monotonic_time_does_not_jump_with_rate_or_wall_clock() {
        let mut clock = MemberClock::default();
        clock.set_drift(3 * SECOND, 50_000);
        let before = clock.now(7 * SECOND);
        clock.set_drift(7 * SECOND, -50_000);
        clock.step_wall(-3_600_000);
        let after = clock.now(7 * SECOND);
        assert_eq!(before.monotonic, after.monotonic);
        assert_eq!(before.wall.0 - after.wall.0, 3_600_000);
    }

    #[test]
    fn a_strobing_wall_clock_alternates_until_it_ends() {
        let mut clock = MemberClock::default();
        clock.strobe_wall(SECOND, 3_600_000, 10 * MILLISECOND);
        let ahead = |clock: &MemberClock, at| clock.now(at).wall.0 - MemberClock::default().now(at).wall.0;
        assert_eq!([5, 15, 25].map(|ms| ahead(&clock, SECOND + ms * MILLISECOND)), [3_600_000, 0, 3_600_000]);
        clock.end_strobe();
        assert_eq!(ahead(&clock, 2 * SECOND), 0);
    }

    #[test]
    fn the_deadline_never_is_never_reached() {
        assert_eq!(MemberClock::default().when(Monotonic::NEVER), None);
    }
}
