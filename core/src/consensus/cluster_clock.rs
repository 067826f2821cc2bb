//! The cluster's time, which a leader gives to the commands that need one.
//!
//! The leader reads its wall clock once, when its term begins, and starts from that time or from the latest
//! time in its log, whichever is later. From then on, the leader adds the time that has passed on its
//! monotonic clock. So the cluster's time never goes back, and a step of a wall clock has no effect within a
//! term.

use crate::command;
use crate::types::entry::{Entry, Payload};
use crate::types::{Monotonic, WallMs};

#[derive(Debug, Default)]
pub(super) struct ClusterClock {
    /// The latest time in any entry of this log.
    pub(super) logged: WallMs,
    /// When this member began to lead, and the cluster's time at that moment.
    began: (Monotonic, WallMs),
}

impl ClusterClock {
    pub(super) fn on_logged(&mut self, at: WallMs) {
        self.logged = self.logged.max(at);
    }

    pub(super) fn on_entry(&mut self, entry: &Entry) {
        if let Payload::Command { command, .. } = &entry.payload
            && let Some(at) = command::time_of(command)
        {
            self.on_logged(at);
        }
    }

    pub(super) fn begin(&mut self, now: Monotonic, wall: WallMs) {
        // This member's wall clock may be behind the previous leader's. The cluster's time would then stand
        // still until that clock has caught up, and v2 keys would expire late.
        self.began = (now, wall.max(self.logged));
    }

    pub(super) fn at(&self, now: Monotonic) -> WallMs {
        let (then, time) = self.began;
        let passed_ms = u64::try_from(now.since(then).as_millis()).unwrap_or(u64::MAX);
        let time = WallMs(time.0.saturating_add(passed_ms));
        time.max(self.logged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;

    fn at_s(s: u64) -> Monotonic {
        Monotonic(Duration::from_secs(s))
    }

    #[test]
    fn cluster_time_starts_from_the_wall_clock() {
        let mut clock = ClusterClock::default();
        clock.begin(at_s(10), WallMs(1_000_000));
        assert_eq!(clock.at(at_s(12)), WallMs(1_002_000));
    }

    #[test]
    fn cluster_time_starts_from_the_log_if_that_is_later() {
        let mut clock = ClusterClock::default();
        clock.on_logged(WallMs(5_000_000));
        clock.begin(at_s(10), WallMs(1_000_000));
        assert_eq!(clock.at(at_s(12)), WallMs(5_002_000));
        clock.on_logged(WallMs(9_000_000));
        assert_eq!(clock.at(at_s(12)), WallMs(9_000_000), "it never goes back");
    }
}
