//! The approximate times at which this member applied revisions. The store has no times, so the host samples its
//! revision. A full table merges two neighbouring periods, so older revisions have longer periods.

use quorate_core::types::Revision;
use serde::Serialize;

/// Maximum number of periods in the table.
pub(crate) const PERIODS_MAX: usize = 1_024;

/// Bounds of a time, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) struct Period {
    /// `None` for revisions from before the first sample.
    after_ms: Option<u64>,
    before_ms: u64,
}

#[derive(Debug, Default)]
pub(super) struct RevisionTimes {
    /// Each period with its last revision. Invariant: the revisions ascend.
    periods: Vec<(Revision, Period)>,
    /// The time of the last sample at which the member was up to date.
    current_ms: Option<u64>,
}

impl RevisionTimes {
    /// `is_current`: false if the cluster may have newer revisions, for example while the member has no leader.
    pub fn sample(&mut self, revision: Revision, is_current: bool, now_ms: u64) {
        if self.periods.last().is_none_or(|(last, _)| *last < revision) {
            self.periods.push((revision, self.of(revision, now_ms)));
        }
        if is_current {
            self.current_ms = Some(now_ms);
        }
        if self.periods.len() > PERIODS_MAX {
            self.merge(now_ms);
        }
    }

    pub fn of(&self, revision: Revision, now_ms: u64) -> Period {
        // The clock may have been set back.
        let open = Period { after_ms: self.current_ms.filter(|at_ms| *at_ms <= now_ms), before_ms: now_ms };
        let at = self.periods.partition_point(|(last, _)| *last < revision);
        self.periods.get(at).map_or(open, |(_, period)| *period)
    }

    /// Merges the two neighbours that are shortest in relation to their age.
    fn merge(&mut self, now_ms: u64) {
        let merged = |at: usize| {
            let older = self.periods[at - 1].1;
            let newer = self.periods[at].1;
            Period {
                after_ms: older.after_ms.min(newer.after_ms),
                before_ms: older.before_ms.max(newer.before_ms),
            }
        };
        let precision = |period: Period| {
            let length_ms = period.before_ms.saturating_sub(period.after_ms.unwrap_or(0));
            now_ms.abs_diff(period.before_ms) / length_ms.max(1)
        };
        let Some(at) = (1..self.periods.len()).rev().max_by_key(|at| precision(merged(*at))) else { return };
        let period = merged(at);
        self.periods[at].1 = period;
        self.periods.remove(at - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_covers_the_time_in_which_the_member_was_not_current() {
        let mut times = RevisionTimes::default();
        for (revision, is_current, now_ms) in [(5, true, 10), (5, true, 20), (5, false, 30), (7, true, 40)] {
            times.sample(Revision(revision), is_current, now_ms);
        }
        for (revision, after_ms, before_ms) in [(5, None, 10), (6, Some(20), 40), (8, Some(40), 50)] {
            assert_eq!(times.of(Revision(revision), 50), Period { after_ms, before_ms });
        }
    }

    #[test]
    fn a_full_table_has_longer_periods_for_older_revisions() {
        let mut times = RevisionTimes::default();
        let last = 3_000;
        let time_of = |revision: i64| 1_000_000_000 + revision.unsigned_abs() * 1_000;
        for revision in 1..=last {
            times.sample(Revision(revision), true, time_of(revision));
        }
        assert_eq!(times.periods.len(), PERIODS_MAX);
        for revision in 2..=last {
            let Period { after_ms, before_ms } = times.of(Revision(revision), time_of(last));
            let after_ms = after_ms.unwrap();
            let written_ms = time_of(revision);
            assert!(after_ms < written_ms && written_ms <= before_ms, "{revision}");
            assert!(before_ms - after_ms <= 1_000 + (time_of(last) - written_ms) / 20, "{revision}");
        }
    }
}
