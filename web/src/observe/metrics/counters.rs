//! Counters of the client API, under etcd's names.

use super::per_thread;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// Bytes of gRPC connections. Clones count together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Traffic {
    pub sent_bytes: per_thread::Counter,
    pub received_bytes: per_thread::Counter,
}

/// An amount that a gauge includes until this is dropped.
pub(crate) struct GaugeShare(Gauge, i64);

impl GaugeShare {
    pub fn new(gauge: &Gauge, amount: i64) -> Self {
        gauge.inc_by(amount);
        Self(gauge.clone(), amount)
    }

    pub fn add(&mut self, amount: i64) {
        self.0.inc_by(amount);
        self.1 += amount;
    }
}

impl Drop for GaugeShare {
    fn drop(&mut self) {
        self.0.dec_by(self.1);
    }
}

/// Reads of the v2 tree, by etcd's name for the kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct V2Reads(Family<[(&'static str, &'static str); 1], Counter>);

impl V2Reads {
    pub fn add(&self, recursive: bool) {
        self.of(recursive).inc();
    }

    pub fn sum(&self) -> u64 {
        self.of(false).get() + self.of(true).get()
    }

    fn of(&self, recursive: bool) -> Counter {
        let action = if recursive { "getRecursive" } else { "get" };
        self.0.get_or_create(&[("action", action)]).clone()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub health_success: Counter,
    pub health_failure: Counter,
    pub traffic: Traffic,
    /// Ranges read from a view. The state machine counts the ranges of transactions that write.
    pub ranges: per_thread::Counter,
    /// Linearizable reads that failed because no quorum confirmed the leader.
    pub reads_failed: Counter,
    pub reads_slow: Counter,
    pub defragmentations: Gauge,
    pub watch_streams: Gauge,
    pub watchers: Gauge,
    /// Requests that wait for a change of the v2 tree.
    pub v2_watchers: Gauge,
    pub v2_watch_requests: Counter,
    pub v2_reads: V2Reads,
    pub v2_reads_rejected: V2Reads,
    /// Latest result of each health check, by name and endpoint.
    pub checks: Family<[(&'static str, &'static str); 2], Gauge>,
    /// Number of health checks, by name, result and endpoint.
    pub checks_by_status: Family<[(&'static str, &'static str); 3], Counter>,
}

impl Counters {
    pub fn register(registry: &mut Registry) -> Self {
        let counters = Self::default();
        registry.register(
            "etcd_debugging_mvcc_watch_stream_total",
            "Open watch streams",
            counters.watch_streams.clone(),
        );
        registry.register(
            "etcd_disk_defrag_inflight",
            "Defragmentations that run or wait",
            counters.defragmentations.clone(),
        );
        registry.register("etcd_debugging_mvcc_watcher_total", "Open watches", counters.watchers.clone());
        registry.register(
            "etcd_debugging_store_watchers",
            "Requests that wait for a change of the v2 tree",
            counters.v2_watchers.clone(),
        );
        registry.register(
            "etcd_debugging_store_reads",
            "Reads of the v2 tree by this member",
            counters.v2_reads.0.clone(),
        );
        registry.register(
            "etcd_debugging_store_reads_failed",
            "Failed reads of the v2 tree by this member",
            counters.v2_reads_rejected.0.clone(),
        );
        registry.register(
            "etcd_server_healthcheck",
            "Latest result of each health check: 1 is success",
            counters.checks.clone(),
        );
        registry.register(
            "etcd_server_healthchecks",
            "Health checks by result",
            counters.checks_by_status.clone(),
        );
        let mut add =
            |name: &str, help: &str, counter: &Counter| registry.register(name, help, counter.clone());
        add("etcd_server_health_success", "Successful health checks", &counters.health_success);
        add(
            "etcd_debugging_store_watch_requests",
            "Requests to wait for a change of the v2 tree",
            &counters.v2_watch_requests,
        );
        add("etcd_server_health_failures", "Failed health checks", &counters.health_failure);
        add(
            "etcd_server_read_indexes_failed",
            "Linearizable reads that failed because no quorum answered in time",
            &counters.reads_failed,
        );
        add(
            "etcd_server_slow_read_indexes",
            "Linearizable reads that waited long for a quorum",
            &counters.reads_slow,
        );
        registry.register(
            "etcd_network_client_grpc_sent_bytes",
            "Bytes sent to gRPC clients",
            counters.traffic.sent_bytes.clone(),
        );
        registry.register(
            "etcd_network_client_grpc_received_bytes",
            "Bytes received from gRPC clients",
            counters.traffic.received_bytes.clone(),
        );
        counters
    }
}
