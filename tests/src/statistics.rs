//! Medians and percentiles of measured values.

use hdrhistogram::Histogram;
use std::time::Duration;

/// Durations of operations, exact to three digits.
#[derive(Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        const HOUR_NS: u64 = 3_600_000_000_000;
        Self(Histogram::new_with_max(HOUR_NS, 3).expect("valid bounds"))
    }
}

impl Latencies {
    pub fn record(&mut self, time: Duration) {
        self.0.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    pub fn count(&self) -> u64 {
        self.0.len()
    }

    pub fn percentile_ms(&self, percentile: f64) -> f64 {
        self.0.value_at_percentile(percentile) as f64 / 1e6
    }
}

impl FromIterator<Duration> for Latencies {
    fn from_iter<T: IntoIterator<Item = Duration>>(times: T) -> Self {
        let mut latencies = Self::default();
        times.into_iter().for_each(|time| latencies.record(time));
        latencies
    }
}

/// For an even number of values, the median is the mean of the two middle ones.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// The mean of the middle half of the values. Unlike a mean it ignores outliers, and unlike a median it does
/// not jump if the values have two levels.
pub fn interquartile_mean(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    let middle = &values[values.len() / 4..values.len() - values.len() / 4];
    middle.iter().sum::<f64>() / middle.len() as f64
}

/// For an even number of values, the median is the lower of the two middle ones.
pub fn median_and_most(times: &mut [Duration]) -> Option<(Duration, Duration)> {
    times.sort_unstable();
    Some((times[times.len().checked_sub(1)? / 2], *times.last()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_most_of_outages() {
        let seconds = |list: &[u64]| list.iter().map(|&s| Duration::from_secs(s)).collect::<Vec<_>>();
        for (times, expected) in
            [(&[][..], None), (&[4], Some((4, 4))), (&[9, 1, 3], Some((3, 9))), (&[2, 8, 4, 6], Some((4, 8)))]
        {
            let expected =
                expected.map(|(median, most)| (Duration::from_secs(median), Duration::from_secs(most)));
            assert_eq!(median_and_most(&mut seconds(times)), expected);
        }
    }
}
