//! Decides when the leader proposes to remove expired nodes of the v2 tree.

use crate::types::{Monotonic, WallMs};
use core::time::Duration;

/// Minimum pause between two proposals. It gives clients time to see the first one's event.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// The state half reports when the next node expires.
#[derive(Debug)]
pub(super) struct V2Expiry {
    next_end: Option<WallMs>,
    not_before: Monotonic,
    /// When to check again.
    due: Monotonic,
}

impl Default for V2Expiry {
    fn default() -> Self {
        Self { next_end: None, not_before: Monotonic::default(), due: Monotonic::NEVER }
    }
}

impl V2Expiry {
    pub(super) const fn due(&self) -> Monotonic {
        self.due
    }

    pub(super) fn on_next_end(&mut self, next_end: Option<WallMs>) {
        self.next_end = next_end;
    }

    /// Whether to propose now; `time` is the cluster's, if this member leads. A lost proposal is repeated.
    pub(super) fn is_due(&mut self, now: Monotonic, time: Option<WallMs>) -> bool {
        self.due = Monotonic::NEVER;
        let (Some(time), Some(end)) = (time, self.next_end) else { return false };
        let at = (now + Duration::from_millis(end.0.saturating_sub(time.0))).max(self.not_before);
        if at > now {
            self.due = at;
            return false;
        }
        self.not_before = now + PAUSE;
        self.due = self.not_before;
        true
    }

    /// Only an expired node causes a proposal, and the timer runs exactly while a leader waits for a node.
    pub(super) fn check_invariants(&self, now: Monotonic, time: Option<WallMs>, proposes: bool) {
        let is_over = time.zip(self.next_end).map(|(time, end)| end <= time);
        test_assert!(!proposes || is_over == Some(true), "an early expiry at {time:?}: {self:?}");
        test_assert!((self.due < Monotonic::NEVER) == is_over.is_some(), "at {time:?}: {self:?}");
        test_assert!(now < self.due && self.not_before <= self.due, "no pause at {now:?}: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn only_a_leader_proposes_expiry() {
        let mut expiry = V2Expiry::default();
        assert!(!expiry.is_due(at_ms(10_000), Some(WallMs(1))));
        expiry.on_next_end(Some(WallMs(5_000)));
        assert!(!expiry.is_due(at_ms(10_000), None));
        assert_eq!(expiry.due(), Monotonic::NEVER);
        assert!(!expiry.is_due(at_ms(10_000), Some(WallMs(4_000))));
        assert_eq!(expiry.due(), at_ms(11_000));
        assert!(expiry.is_due(at_ms(11_000), Some(WallMs(5_000))));
    }

    #[test]
    fn expiry_is_repeated_until_the_node_is_gone() {
        let mut expiry = V2Expiry::default();
        expiry.on_next_end(Some(WallMs(0)));
        assert!(expiry.is_due(at_ms(10_000), Some(WallMs(1))));
        assert!(!expiry.is_due(at_ms(10_099), Some(WallMs(100))));
        assert_eq!(expiry.due(), at_ms(10_100));
        assert!(expiry.is_due(at_ms(10_100), Some(WallMs(101))));
        expiry.on_next_end(None);
        assert!(!expiry.is_due(at_ms(12_000), Some(WallMs(2_001))));
        assert_eq!(expiry.due(), Monotonic::NEVER);
    }
}
