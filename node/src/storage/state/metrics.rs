//! Durations of writes to the state store, under etcd's names.

use crate::telemetry::durations::disk_seconds;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{
        gauge::ConstGauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Instant,
};

/// Clones share their values.
#[derive(Clone, Debug)]
pub struct StoreMetrics {
    pub(super) write_seconds: Histogram,
    /// Syncs after `--snapshot-count` entries. etcd writes a snapshot file then, for the same purpose: the
    /// log up to there is no longer needed.
    pub(super) sync_seconds: Histogram,
    /// Syncs of states that were received from other members.
    pub(super) received_sync_seconds: Histogram,
    /// Durations from the first row to the end of that sync.
    pub(super) received_seconds: Histogram,
    pub(super) readers: Readers,
}

impl Default for StoreMetrics {
    fn default() -> Self {
        Self {
            write_seconds: disk_seconds(),
            sync_seconds: disk_seconds(),
            received_sync_seconds: disk_seconds(),
            // The buckets of etcd, from 0.1 s to 1 min.
            received_seconds: Histogram::new(exponential_buckets(0.1, 2.0, 10)),
            readers: Readers::default(),
        }
    }
}

impl StoreMetrics {
    pub(crate) fn register(&self, metrics: &mut Registry) {
        for (name, help, histogram) in [
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of writes to the state store",
                &self.write_seconds,
            ),
            ("etcd_snap_fsync_duration_seconds", "Duration of syncs of the state store", &self.sync_seconds),
            (
                "etcd_debugging_snap_save_total_duration_seconds",
                "Duration of syncs of the state store, after which old log entries are deleted",
                &self.sync_seconds,
            ),
            (
                "etcd_snap_db_fsync_duration_seconds",
                "Duration of syncing a state that was received from another member",
                &self.received_sync_seconds,
            ),
            (
                "etcd_snap_db_save_total_duration_seconds",
                "Duration of storing a state that was received from another member",
                &self.received_seconds,
            ),
        ] {
            metrics.register(name, help, histogram.clone());
        }
        metrics.register_collector(Box::new(self.readers.clone()));
    }
}

/// Observes the duration of a job, if it succeeds.
pub(super) fn timed<T, E>(seconds: &Histogram, job: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    let begun = Instant::now();
    let done = job()?;
    seconds.observe(begun.elapsed().as_secs_f64());
    Ok(done)
}

/// The readers of the current state, including the store itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Readers(Arc<Mutex<Weak<()>>>);

impl Readers {
    /// Counts the readers of this state from now on.
    pub fn follow(&self, readers: &Arc<()>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(readers);
    }
}

impl Collector for Readers {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let count = self.0.lock().unwrap_or_else(PoisonError::into_inner).strong_count().saturating_sub(1);
        let gauge = ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
        gauge.encode(encoder.encode_descriptor(
            "etcd_mvcc_db_open_read_transactions",
            "Open readers of the state store; each keeps the data that it may read on disk",
            None,
            gauge.metric_type(),
        )?)
    }
}
