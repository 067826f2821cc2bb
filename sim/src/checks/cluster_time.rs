//! Checks the time that leaders write into entries.

use crate::checks::check::{Check, ClusterView, Committed};
use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::text::about;
use quorate_core::types::{Term, WallMs};

const MILLION: Nanos = 1_000_000;

#[derive(Debug, Default)]
pub(crate) struct ClusterTimeCheck {
    /// The newest term, and the first cluster time in it.
    time: (Term, WallMs),
}

/// How far a clock that counts whole milliseconds can advance within `elapsed`.
fn advance_ms_max(elapsed: Nanos, drift_ppm: u64) -> u64 {
    elapsed.div_ceil(MILLISECOND) * (MILLION + drift_ppm) / MILLION + 1
}

impl Check for ClusterTimeCheck {
    /// Checks the cluster time of a committed entry. Within a term it advances no faster than a drifting
    /// clock, even if wall clocks jump.
    fn on_commit(&mut self, cluster: &ClusterView, entry: &Committed) {
        let (term, since) = cluster.newest_leader;
        let Some(time) = entry.time.filter(|_| entry.term == term && !entry.is_inherited) else { return };
        if self.time.0 != term {
            self.time = (term, time);
        }
        let (WallMs(first), WallMs(time)) = (self.time.1, time);
        let passed = advance_ms_max(cluster.now - since, cluster.outline.drift_ppm);
        if time > first + passed {
            let text = about!(
                [term],
                "the cluster time went from {first} to {time} within {passed} ms of term {term}"
            );
            cluster.verdict.report(Checker::V2, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_time_may_advance_as_fast_as_the_fastest_clock() {
        let drift_ppm = 300_000;
        for elapsed in (0..20 * MILLISECOND).step_by(10_000) {
            // At worst, the first reading was rounded down by almost a millisecond.
            let advance_ms = (elapsed * (MILLION + drift_ppm) / MILLION).div_ceil(MILLISECOND);
            assert!(advance_ms <= advance_ms_max(elapsed, drift_ppm), "after {elapsed} ns");
        }
    }
}
