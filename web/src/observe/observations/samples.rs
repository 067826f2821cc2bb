//! The counters of this member during the last hours, in two rings. The rings hold readings of totals, so the
//! difference of any two readings gives the rates and the means between them.

use super::json::HexId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// Time between two readings.
pub(crate) const FINE_STEP_MS: u64 = 2_000;
/// Five minutes.
pub(crate) const FINE_STEPS_MAX: usize = 150;
/// Time between two readings that are kept for hours.
pub(crate) const COARSE_STEP_MS: u64 = 60_000;
/// Six hours.
pub(crate) const COARSE_STEPS_MAX: usize = 360;
/// Steps for which the pings of each peer are kept.
const PING_STEPS_MAX: usize = 5;

/// A number of operations, and the sum of their durations.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timed {
    pub count: u64,
    pub sum_ms: f64,
}

impl Timed {
    pub fn plus(self, other: Self) -> Self {
        Self { count: self.count + other.count, sum_ms: self.sum_ms + other.sum_ms }
    }

    pub fn since(self, earlier: Self) -> Self {
        Self { count: self.count.saturating_sub(earlier.count), sum_ms: self.sum_ms - earlier.sum_ms }
    }

    pub fn mean_ms(self) -> Option<f64> {
        (self.count > 0).then(|| rounded(self.sum_ms / self.count as f64))
    }
}

/// Keeps the JSON short.
fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

/// The totals since the start of the member, and the gauges, at one time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    /// On a clock that never steps.
    pub at_ms: u64,
    pub reads: Timed,
    pub writes: Timed,
    pub syncs: Timed,
    /// For each step, the mean of the slowest peer. [`Samples::add`] sets it.
    pub round_trips: Timed,
    /// Requests that were rejected for overload.
    pub rejected: u64,
    /// Large writes and slices of long reads that had to wait for their share.
    pub bulk_waits: u64,
    pub compact_revision: i64,
    /// Grows when a write to the WAL begins and when it is durable, so it is odd during a write.
    pub wal_progress: u64,
    pub commit_index: u64,
    pub db_bytes: i64,
    pub memory_bytes: Option<u64>,
    pub watchers: i64,
}

impl Reading {
    /// The change of a value per second since an earlier reading.
    pub fn rate(&self, earlier: &Self, value: impl Fn(&Self) -> f64) -> f64 {
        rounded((value(self) - value(earlier)) * 1e3 / self.at_ms.saturating_sub(earlier.at_ms).max(1) as f64)
    }
}

/// One step of the charts.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Sample {
    pub at_ms: u64,
    pub reads_per_s: f64,
    pub writes_per_s: f64,
    pub rejected_per_s: f64,
    pub read_ms: Option<f64>,
    pub write_ms: Option<f64>,
    pub fsync_ms: Option<f64>,
    pub round_trip_ms: Option<f64>,
    pub db_bytes: i64,
    pub memory_bytes: Option<u64>,
    pub watchers: i64,
}

/// The answered pings of each peer.
pub(crate) type Pings = BTreeMap<HexId, Timed>;

/// All queues have their oldest item first, and allocate memory as they fill.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(super) fine: VecDeque<Reading>,
    pub(super) coarse: VecDeque<Reading>,
    pub(super) pings: VecDeque<Pings>,
}

impl Samples {
    pub fn add(&mut self, mut reading: Reading, pings: Pings) {
        if let Some((last, earlier)) = self.fine.back().zip(self.pings.back()) {
            let means = pings.keys().filter_map(|peer| round_trip_ms(*peer, earlier, &pings));
            let slowest = means.reduce(f64::max).map(|sum_ms| Timed { count: 1, sum_ms });
            reading.round_trips = last.round_trips.plus(slowest.unwrap_or_default());
        }
        push(&mut self.pings, pings, PING_STEPS_MAX + 1);
        for (ring, step_ms, steps) in [
            (&mut self.fine, FINE_STEP_MS, FINE_STEPS_MAX),
            (&mut self.coarse, COARSE_STEP_MS, COARSE_STEPS_MAX),
        ] {
            if ring.back().is_none_or(|last| last.at_ms / step_ms < reading.at_ms / step_ms) {
                push(ring, reading, steps + 1);
            }
        }
    }

    /// Oldest first. The last coarse sample covers the minute so far.
    pub fn chart(&self, is_coarse: bool) -> Vec<Sample> {
        let (ring, step_ms) =
            if is_coarse { (&self.coarse, COARSE_STEP_MS) } else { (&self.fine, FINE_STEP_MS) };
        let steps = ring.iter().zip(ring.iter().skip(1).chain(self.fine.back()));
        let samples = steps.filter(|(from, to)| from.at_ms < to.at_ms).map(|(from, to)| Sample {
            at_ms: from.at_ms / step_ms * step_ms,
            reads_per_s: to.rate(from, |at| at.reads.count as f64),
            writes_per_s: to.rate(from, |at| at.writes.count as f64),
            rejected_per_s: to.rate(from, |at| at.rejected as f64),
            read_ms: to.reads.since(from.reads).mean_ms(),
            write_ms: to.writes.since(from.writes).mean_ms(),
            fsync_ms: to.syncs.since(from.syncs).mean_ms(),
            round_trip_ms: to.round_trips.since(from.round_trips).mean_ms(),
            db_bytes: to.db_bytes,
            memory_bytes: to.memory_bytes,
            watchers: to.watchers,
        });
        samples.collect()
    }
}

/// `None` if the peer has answered no ping between the two readings.
pub(super) fn round_trip_ms(peer: HexId, from: &Pings, to: &Pings) -> Option<f64> {
    to.get(&peer)?.since(from.get(&peer).copied().unwrap_or_default()).mean_ms()
}

pub(super) fn push<T>(queue: &mut VecDeque<T>, item: T, most: usize) {
    if queue.len() == most {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::MemberId;

    #[test]
    fn the_rings_keep_the_rates_and_means_of_the_last_hours() {
        let mut samples = Samples::default();
        for step in 0..20_000_u64 {
            let timed =
                |count: u64, ms: u64| Timed { count: step * count, sum_ms: (step * count * ms) as f64 };
            let pings = [(HexId(MemberId(2)), timed(8, 1)), (HexId(MemberId(3)), timed(8, 7))];
            let reading = Reading { at_ms: step * FINE_STEP_MS, writes: timed(100, 3), ..Reading::default() };
            samples.add(reading, pings.into());
        }
        let fine = samples.chart(false);
        let coarse = samples.chart(true);
        assert_eq!((fine.len(), coarse.len()), (FINE_STEPS_MAX, COARSE_STEPS_MAX + 1));
        assert!(coarse.windows(2).all(|pair| pair[1].at_ms - pair[0].at_ms == COARSE_STEP_MS));
        for sample in fine.iter().chain(&coarse) {
            assert_eq!((sample.writes_per_s, sample.write_ms), (50.0, Some(3.0)));
            assert_eq!((sample.read_ms, sample.round_trip_ms), (None, Some(7.0)));
        }
    }
}
