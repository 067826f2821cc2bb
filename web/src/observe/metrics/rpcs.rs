//! Counts and durations of RPCs under the names that gRPC servers in Go use (`grpc_server_*`), which
//! dashboards query.

use super::per_thread::{Histogram, PerThread};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
};
use std::{
    fmt,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};
use tonic::Code;

include!(concat!(env!("OUT_DIR"), "/rpcs.rs"));

/// An RPC of the API.
struct Rpc {
    path: &'static str,
    service: &'static str,
    method: &'static str,
    kind: &'static str,
}

/// Index of an RPC in the generated table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RpcId(usize);

impl RpcId {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..RPCS.len()).map(Self)
    }

    /// The position in [`Self::all`].
    pub const fn index(self) -> usize {
        self.0
    }

    pub fn find(path: &str) -> Option<Self> {
        RPCS.binary_search_by(|rpc| rpc.path.cmp(path)).ok().map(Self)
    }

    /// Such as `etcdserverpb.KV/Put`.
    pub fn name(self) -> &'static str {
        &RPCS[self.0].path[1..]
    }

    /// Such as `etcdserverpb.KV`.
    pub fn service(self) -> &'static str {
        RPCS[self.0].service
    }

    /// Whether an RPC has one request and one response.
    pub fn is_unary(self) -> bool {
        RPCS[self.0].kind == "unary"
    }
}

/// Names of the gRPC status codes in Go, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

#[derive(Debug, Default)]
struct Counts {
    started: AtomicU64,
    /// Messages from clients.
    received: AtomicU64,
    /// Messages to clients.
    sent: AtomicU64,
    /// Finished RPCs, by status code.
    handled: [AtomicU64; CODES.len()],
}

/// The counts of one thread.
#[derive(Debug)]
struct Tally {
    counts: [Counts; RPCS.len()],
    /// Started streams and unary RPCs, by the minor version of the client's API. The last pair counts all
    /// other clients.
    by_version: [[AtomicU64; 2]; MINOR_VERSIONS + 1],
}

impl Default for Tally {
    fn default() -> Self {
        Self {
            counts: std::array::from_fn(|_| Counts::default()),
            by_version: std::array::from_fn(|_| Default::default()),
        }
    }
}

/// Counts of every RPC, for the whole process.
#[derive(Debug)]
pub(crate) struct RpcCounts {
    tallies: PerThread<Box<Tally>>,
    /// Durations by RPC, if they are measured.
    seconds: Option<Vec<Histogram>>,
}

/// Clients can send any text as their version. Only the versions 3.0 to 3.99 are counted separately.
const MINOR_VERSIONS: usize = 100;

/// Default buckets of the Prometheus library for Go.
const SECONDS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

impl RpcCounts {
    pub fn new(are_timed: bool) -> Self {
        let seconds = || RpcId::all().map(|_| Histogram::new(SECONDS)).collect();
        Self { tallies: PerThread::default(), seconds: are_timed.then(seconds) }
    }

    /// A count of all threads.
    fn sum(&self, count: impl Fn(&Tally) -> &AtomicU64) -> u64 {
        self.tallies.all().map(|tally| count(tally).load(Ordering::Relaxed)).sum()
    }

    /// `version`: the API version in the client's headers, such as `3.7`. Returns the current time if
    /// durations are measured.
    pub fn started(&self, rpc: RpcId, version: Option<&[u8]>) -> Option<Instant> {
        let own = self.tallies.own();
        own.counts[rpc.0].started.fetch_add(1, Ordering::Relaxed);
        let minor = match version.and_then(|version| version.strip_prefix(b"3.")) {
            Some([ones @ b'0'..=b'9']) => usize::from(ones - b'0'),
            Some([tens @ b'0'..=b'9', ones @ b'0'..=b'9']) => usize::from((tens - b'0') * 10 + (ones - b'0')),
            _ => MINOR_VERSIONS,
        };
        own.by_version[minor][usize::from(rpc.is_unary())].fetch_add(1, Ordering::Relaxed);
        self.seconds.is_some().then(Instant::now)
    }

    pub fn received(&self, rpc: RpcId) {
        self.tallies.own().counts[rpc.0].received.fetch_add(1, Ordering::Relaxed);
    }

    pub fn sent(&self, rpc: RpcId) {
        self.tallies.own().counts[rpc.0].sent.fetch_add(1, Ordering::Relaxed);
    }

    pub fn handled(&self, rpc: RpcId, code: Code, begun: Option<Instant>) {
        self.tallies.own().counts[rpc.0].handled[code as usize].fetch_add(1, Ordering::Relaxed);
        if let Some((seconds, begun)) = self.seconds.as_ref().zip(begun) {
            seconds[rpc.0].observe(begun.elapsed().as_secs_f64());
        }
    }
}

type CountOf = fn(&Counts) -> &AtomicU64;

impl Collector for RpcCounts {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let labels =
            |rpc: &Rpc| [("grpc_method", rpc.method), ("grpc_service", rpc.service), ("grpc_type", rpc.kind)];
        let name = "grpc_server_handled";
        let help = "Completed RPCs by status code";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (at, rpc) in RPCS.iter().enumerate() {
            for (number, code) in CODES.iter().enumerate() {
                let count = self.sum(|tally| &tally.counts[at].handled[number]);
                let [method, service, kind] = labels(rpc);
                let labels = [("grpc_code", *code), method, service, kind];
                ConstCounter::new(count).encode(metric.encode_family(&labels)?)?;
            }
        }
        let others: [(&str, &str, CountOf); 3] = [
            ("grpc_server_started", "Started RPCs", |counts| &counts.started),
            ("grpc_server_msg_received", "Messages received", |counts| &counts.received),
            ("grpc_server_msg_sent", "Messages sent", |counts| &counts.sent),
        ];
        for (name, help, count) in others {
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            for (at, rpc) in RPCS.iter().enumerate() {
                ConstCounter::new(self.sum(|tally| count(&tally.counts[at])))
                    .encode(metric.encode_family(&labels(rpc))?)?;
            }
        }
        let name = "etcd_server_client_requests";
        let help = "RPCs by type and version of the client";
        let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for minor in 0..=MINOR_VERSIONS {
            let counts = [0, 1].map(|kind| self.sum(|tally| &tally.by_version[minor][kind]));
            for (kind, count) in ["stream", "unary"].into_iter().zip(counts).filter(|(_, count)| *count > 0) {
                let version = if minor < MINOR_VERSIONS { &format!("3.{minor}") } else { "unknown" };
                let labels = [("client_api_version", version), ("type", kind)];
                ConstCounter::new(count).encode(metric.encode_family(&labels)?)?;
            }
        }
        if let Some(seconds) = &self.seconds {
            let name = "grpc_server_handling_seconds";
            let help = "Duration of RPCs";
            let mut metric = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
            for (rpc, seconds) in RPCS.iter().zip(seconds) {
                seconds.encode(metric.encode_family(&labels(rpc))?)?;
            }
        }
        Ok(())
    }
}
