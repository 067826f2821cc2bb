//! Metrics that each request changes. Each thread has its own numbers, and a scrape adds them up. With one number for
//! all, its cache line would move between the processors for each request.

use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::MetricType,
};
use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
};
use thread_local::ThreadLocal;

/// A value for each thread that has used it. A new thread takes over the value of one that has ended.
#[derive(Debug, Default)]
pub(crate) struct PerThread<T: Send>(ThreadLocal<Aligned<T>>);

/// Two threads share no cache line, also if the processor fetches lines in pairs.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Aligned<T>(T);

impl<T: Default + Send + Sync> PerThread<T> {
    pub fn own(&self) -> &T {
        &self.0.get_or_default().0
    }

    pub fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|aligned| &aligned.0)
    }
}

/// Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counter(Gauge);

impl Counter {
    pub fn inc_by(&self, amount: usize) {
        self.0.add(amount as i64);
    }

    pub fn get(&self) -> u64 {
        self.0.get().cast_unsigned()
    }
}

impl EncodeMetric for Counter {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_counter::<NoLabelSet, _, u64>(&self.get(), None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

/// An amount that is never negative. One thread may subtract what another has added. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gauge(Arc<PerThread<AtomicI64>>);

impl Gauge {
    pub fn add(&self, amount: i64) {
        self.0.own().fetch_add(amount, Relaxed);
    }

    /// The threads are read one after another, so the sum may have a subtraction without its addition.
    fn get(&self) -> i64 {
        self.0.all().map(|amount| amount.load(Relaxed)).sum::<i64>().max(0)
    }
}

impl EncodeMetric for Gauge {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        encoder.encode_gauge(&self.get())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

/// Durations in seconds.
#[derive(Debug)]
pub(crate) struct Histogram {
    /// The upper bound of each bucket. The last one stands for infinity, as in the library for Prometheus.
    bounds: Vec<f64>,
    observed: PerThread<Mutex<Observed>>,
}

#[derive(Debug, Default)]
struct Observed {
    sum: f64,
    /// By bucket. Empty before the first value.
    counts: Vec<u64>,
}

impl Histogram {
    pub fn new(bounds: impl IntoIterator<Item = f64>) -> Self {
        Self { bounds: bounds.into_iter().chain([f64::MAX]).collect(), observed: PerThread::default() }
    }

    pub fn observe(&self, seconds: f64) {
        let mut own = self.observed.own().lock().unwrap_or_else(PoisonError::into_inner);
        own.sum += seconds;
        own.counts.resize(self.bounds.len(), 0);
        own.counts[self.bounds.partition_point(|bound| *bound < seconds)] += 1;
    }

    /// The number of all values, and their sum.
    pub fn total(&self) -> (u64, f64) {
        let Observed { sum, counts } = self.of_all_threads();
        (counts.iter().sum(), sum)
    }

    pub fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let Observed { sum, counts } = self.of_all_threads();
        let count = counts.iter().sum();
        let buckets: Vec<(f64, u64)> = self.bounds.iter().copied().zip(counts).collect();
        encoder.encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
    }

    fn of_all_threads(&self) -> Observed {
        let mut all = Observed { sum: 0.0, counts: vec![0; self.bounds.len()] };
        for observed in self.observed.all() {
            let observed = observed.lock().unwrap_or_else(PoisonError::into_inner);
            all.sum += observed.sum;
            all.counts.iter_mut().zip(&observed.counts).for_each(|(all, count)| *all += count);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::Barrier, thread};

    #[test]
    fn a_scrape_adds_up_all_threads_also_after_their_end() {
        let (counter, gauge, seconds) = (Counter::default(), Gauge::default(), Histogram::new([1.0, 2.0]));
        let together = Barrier::new(3);
        let count = |amount, time| {
            counter.inc_by(2);
            gauge.add(amount);
            seconds.observe(time);
            together.wait();
        };
        thread::scope(|scope| {
            for (amount, time) in [(5, 1.0), (-4, 1.5), (1, 9.0)] {
                scope.spawn(move || count(amount, time));
            }
        });
        assert_eq!((counter.get(), gauge.get(), seconds.total()), (6, 2, (3, 11.5)));
        assert_eq!(seconds.of_all_threads().counts, [1, 1, 1]);
    }
}
