//! Durations of requests, of applied commands and of reads, under etcd's names.

use crate::observe::metrics::{per_thread::Histogram, request_kind::RequestKind};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::Counter, histogram::exponential_buckets},
};
use quorate_core::{
    command::{ApplyError, Command},
    machine::ApplyObserver,
    types::LogIndex,
};
use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

/// Histograms of failures and of successes. One without a value is not exported.
#[derive(Debug, Default)]
struct Outcomes([OnceLock<Histogram>; 2]);

impl Outcomes {
    fn observe(&self, has_succeeded: bool, took: Duration, new: fn() -> Histogram) {
        self.0[usize::from(has_succeeded)].get_or_init(new).observe(took.as_secs_f64());
    }

    /// Each exported histogram with its value of the label `success`.
    fn seen(&self) -> impl Iterator<Item = (&'static str, &Histogram)> {
        ["false", "true"]
            .into_iter()
            .zip(&self.0)
            .filter_map(|(success, histogram)| Some((success, histogram.get()?)))
    }
}

/// Durations of the whole process.
#[derive(Debug)]
pub(crate) struct Durations {
    /// The last two are of the v2 API. Only [`Self::totals`] reads them.
    requests: [Outcomes; RequestKind::ALL.len() + 2],
    applies: [Outcomes; RequestKind::ALL.len()],
    ranges: Outcomes,
    /// Commands and ranges that took longer than `slow_apply`.
    slow: Counter,
    /// See [`crate::Options::slow_apply`].
    slow_apply: Duration,
    pub hashes: Histogram,
    pub hashes_by_revision: Histogram,
    /// Snapshots for clients, from the request to the last byte.
    pub snapshots: Histogram,
    pub defragmentations: Histogram,
    /// Seconds that leases were granted for.
    ttls: Histogram,
}

impl Durations {
    pub fn new(slow_apply: Duration) -> Self {
        let hash_seconds = || Histogram::new(exponential_buckets(0.01, 2.0, 15));
        Self {
            requests: Default::default(),
            applies: Default::default(),
            ranges: Outcomes::default(),
            slow: Counter::default(),
            slow_apply,
            hashes: hash_seconds(),
            hashes_by_revision: hash_seconds(),
            snapshots: Histogram::new(exponential_buckets(0.01, 2.0, 17)),
            defragmentations: Histogram::new(exponential_buckets(0.1, 2.0, 13)),
            ttls: Histogram::new(exponential_buckets(1.0, 2.0, 24)),
        }
    }

    /// The number of all writes and the sum of their seconds, and the same for reads.
    pub fn totals(&self) -> [(u64, f64); 2] {
        let mut totals = [(0, 0.0); 2];
        let kinds = RequestKind::ALL.into_iter().chain([RequestKind::V2Read, RequestKind::V2Write]);
        for (kind, outcomes) in kinds.zip(&self.requests) {
            let total = &mut totals[usize::from(kind.is_read())];
            for (_, seconds) in outcomes.seen() {
                let (count, sum) = seconds.total();
                *total = (total.0 + count, total.1 + sum);
            }
        }
        totals
    }

    pub fn observe_range(&self, has_succeeded: bool, took: Duration) {
        self.ranges.observe(has_succeeded, took, work_seconds);
        self.count_if_slow(took);
    }

    fn count_if_slow(&self, took: Duration) {
        if took > self.slow_apply {
            self.slow.inc();
        }
    }

    pub fn observe_request(&self, kind: RequestKind, has_succeeded: bool, took: Duration) {
        if let Some(outcomes) = self.requests.get(kind as usize) {
            outcomes.observe(has_succeeded, took, request_seconds);
        }
    }
}

/// Buckets for the time that a client waits: from one millisecond to eight seconds.
fn request_seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 14))
}

/// Buckets for processor time: from a tenth of a millisecond to a minute.
fn work_seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.0001, 2.0, 20))
}

impl Collector for Durations {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let name = "etcd_server_slow_apply";
        let help = "Slow commands and reads";
        let slow = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        self.slow.encode(slow)?;
        let name = "etcd_server_request_duration_seconds";
        let help = "Duration of requests";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (kind, outcomes) in RequestKind::ALL.iter().zip(&self.requests) {
            for (success, seconds) in outcomes.seen() {
                seconds
                    .encode(metric.encode_family(&[("success", success), ("type", &format!("{kind:?}"))])?)?;
            }
        }
        let name = "etcd_server_apply_duration_seconds";
        let help = "Duration of applying a command";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (kind, outcomes) in RequestKind::ALL.iter().zip(&self.applies) {
            for (success, seconds) in outcomes.seen() {
                let labels = [("op", &format!("{kind:?}")[..]), ("success", success), ("version", "v3")];
                seconds.encode(metric.encode_family(&labels)?)?;
            }
        }
        let name = "etcd_server_range_duration_seconds";
        let help = "Duration of reading a range";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for (success, seconds) in self.ranges.seen() {
            seconds.encode(metric.encode_family(&[("success", success)])?)?;
        }
        for (name, help, seconds) in [
            ("etcd_mvcc_hash_duration_seconds", "Duration of hashing the store", &self.hashes),
            (
                "etcd_mvcc_hash_rev_duration_seconds",
                "Duration of hashing the keys at a revision",
                &self.hashes_by_revision,
            ),
            (
                "etcd_disk_backend_snapshot_duration_seconds",
                "Duration of sending a snapshot to a client",
                &self.snapshots,
            ),
            (
                "etcd_disk_backend_defrag_duration_seconds",
                "Duration of defragmentation requests",
                &self.defragmentations,
            ),
            ("etcd_debugging_lease_ttl_total", "Time to live of granted leases, in seconds", &self.ttls),
        ] {
            seconds.encode(encoder.encode_descriptor(name, help, None, MetricType::Histogram)?)?;
        }
        Ok(())
    }
}

/// Measures the commands that the state machine applies. Made by [`crate::ServerContext::apply_timer`].
#[derive(Debug)]
pub struct ApplyTimer {
    durations: Arc<Durations>,
    /// When the previous command was applied, or the batch began.
    since: Instant,
}

impl ApplyTimer {
    pub(crate) fn new(durations: Arc<Durations>) -> Self {
        Self { durations, since: Instant::now() }
    }
}

impl ApplyObserver for ApplyTimer {
    fn begin(&mut self) {
        self.since = Instant::now();
    }

    fn applied(&mut self, _: LogIndex, command: &Command, error: Option<ApplyError>) {
        let now = Instant::now();
        let took = now - std::mem::replace(&mut self.since, now);
        let Some(outcomes) = self.durations.applies.get(RequestKind::of(command) as usize) else { return };
        // As in etcd, compacting to an already compacted revision counts as a success.
        let has_succeeded = matches!(error, None | Some(ApplyError::Compacted));
        let durations = &self.durations;
        outcomes.observe(has_succeeded, took, work_seconds);
        durations.count_if_slow(took);
        if let (Command::LeaseGrant(grant), None) = (command, error) {
            durations.ttls.observe(grant.ttl_s as f64);
        }
    }
}
