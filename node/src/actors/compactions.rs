//! Logs and metrics of compactions, under etcd's names.

use prometheus_client::{
    metrics::{
        counter::Counter,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use quorate_core::{machine::CompactionCounts, types::Revision};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The compactions of this member since it started. Clones share the metrics.
#[derive(Clone, Debug)]
pub struct CompactionMetrics {
    deleted_versions: Counter,
    /// When the last compaction finished, in seconds since the Unix epoch.
    last: Gauge,
    /// Time that applying waited for each slice.
    pause_ms: Histogram,
    total_ms: Histogram,
    counted: CompactionCounts,
    /// When this member began to compact, unless it is done.
    begun: Option<Instant>,
}

impl Default for CompactionMetrics {
    fn default() -> Self {
        Self {
            deleted_versions: Counter::default(),
            last: Gauge::default(),
            // The buckets of etcd: from 1 ms to 4 s, and from 0.1 s to 14 min.
            pause_ms: Histogram::new(exponential_buckets(1.0, 2.0, 13)),
            total_ms: Histogram::new(exponential_buckets(100.0, 2.0, 14)),
            counted: CompactionCounts::default(),
            begun: None,
        }
    }
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

impl CompactionMetrics {
    pub fn register(&self, metrics: &mut Registry) {
        metrics.register(
            "etcd_debugging_mvcc_db_compaction_keys",
            "Versions of keys that compactions deleted",
            self.deleted_versions.clone(),
        );
        metrics.register(
            "etcd_debugging_mvcc_db_compaction_last",
            "Unix time at which the last compaction finished, or 0 if there was none since the start",
            self.last.clone(),
        );
        metrics.register(
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Time that writes waited for one slice of a compaction",
            self.pause_ms.clone(),
        );
        metrics.register(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Duration of compactions",
            self.total_ms.clone(),
        );
    }

    /// Records one slice of a background compaction, which took the time `took`.
    pub(super) fn on_slice(&mut self, took: Duration, counts: CompactionCounts) {
        // The counts restart from zero when a received snapshot replaces the state.
        let before =
            if counts.slices < self.counted.slices { CompactionCounts::default() } else { self.counted };
        if counts.slices > before.slices {
            self.pause_ms.observe(milliseconds(took));
            self.deleted_versions.inc_by(counts.deleted_versions - before.deleted_versions);
        }
        self.counted = counts;
    }

    /// Compares the revision of the newest compaction with the newest finished one.
    pub(super) fn on_progress(&mut self, newest: Revision, finished: Revision) {
        if finished < newest {
            self.begun.get_or_insert_with(Instant::now);
            return;
        }
        let Some(took) = self.begun.take().map(|begun| begun.elapsed()) else { return };
        self.total_ms.observe(milliseconds(took));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        self.last.set(now.cast_signed());
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        tracing::info!(
            target: "quorate", compact_revision = newest.0, took_ms,
            "finished scheduled compaction"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn counts_continue_after_the_state_was_replaced() {
        let mut metrics = CompactionMetrics::default();
        for (slices, deleted_versions) in [(0, 0), (1, 5), (1, 5), (2, 7), (1, 4), (2, 4)] {
            metrics.on_slice(Duration::from_millis(3), CompactionCounts { slices, deleted_versions });
        }
        assert_eq!(metrics.deleted_versions.get(), 11);
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        assert!(text.contains("pause_duration_milliseconds_count 4\n"), "{text}");
    }

    #[test]
    fn a_start_with_finished_compactions_counts_none() {
        let mut metrics = CompactionMetrics::default();
        metrics.on_progress(Revision(7), Revision(7));
        assert_eq!(metrics.last.get(), 0);
        metrics.on_progress(Revision(9), Revision(7));
        metrics.on_progress(Revision(9), Revision(9));
        assert!(metrics.last.get() > 1_700_000_000);
    }
}
