//! The configurable options of the client API, and its constant limits.

use quorate_options::{Cors, Hosts, V2Access};
use std::{collections::BTreeMap, time::Duration};

/// Bytes by which a received message may exceed [`Options::max_request_bytes`].
pub const RECEIVE_OVERHEAD_BYTES: usize = 512 << 10;
/// Memory of an idle watch stream. Other open RPCs need less.
pub const STREAM_BYTES: usize = 12 << 10;
/// With any budget, a member has room for this many RPCs other than watch streams.
pub(crate) const CALLS_MIN: usize = 4_096;
/// A connection may open 1/N of [`Options::streams`], where N is this number.
const CONNECTION_PART: usize = 4;
/// Snapshots that clients may download from a member at once. Each one keeps a whole state alive, including
/// revisions that are compacted during the download.
pub const SNAPSHOTS_MAX: usize = 4;
/// Bytes of the metadata of one request: names and values, each field with the overhead that HTTP/2 counts
/// (RFC 9113, section 6.5.2).
pub const METADATA_BYTES: usize = 64 << 10;

/// The etcd releases that this process is compatible with, in integers and dots only, because clients parse
/// them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Versions {
    /// `etcdserver` in `/version`, and the version in `Maintenance.Status`.
    pub server: String,
    /// `etcdcluster` in `/version`. The target of a downgrade is checked against it.
    pub cluster: String,
    /// `storage` in `/version`, and the version of snapshots.
    pub storage: String,
}

impl Versions {
    /// The body of `/version`, with etcd's order of fields.
    #[must_use]
    pub fn page(&self) -> String {
        format!(
            r#"{{"etcdserver":"{}","etcdcluster":"{}","storage":"{}"}}"#,
            self.server, self.cluster, self.storage
        )
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self { server: "3.7.5".into(), cluster: "3.7.0".into(), storage: "3.7.0".into() }
    }
}

/// Options of the client API. The defaults are etcd's wherever etcd has the option.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Options {
    /// Maximum size of a request in bytes (`--max-request-bytes`). A gRPC message or JSON body may be
    /// [`RECEIVE_OVERHEAD_BYTES`] larger.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction (`--max-txn-ops`).
    pub max_txn_ops: usize,
    /// A stream with `hasleader` ends after three of these intervals without a leader.
    pub election_timeout: Duration,
    /// Minimum time to live of a lease, in seconds.
    pub lease_ttl_min_s: i64,
    /// Random seed of generated lease ids, different in each process.
    pub lease_seed: u64,
    /// Memory for responses, from reading the store until the transport has sent them.
    pub response_bytes: usize,
    /// Lowers the size of the slices of a response, so that the simulator gets many slices from few keys.
    pub slice_bytes_max: usize,
    /// A connection is closed if the client reads nothing of a large response for this long.
    pub response_timeout: Duration,
    /// Memory for results that cannot be made in slices. Requests with very many parts have as much again.
    pub result_bytes: usize,
    /// Memory for large requests.
    pub received_bytes: usize,
    /// A partly received request is rejected if it makes no progress for this long.
    pub receive_timeout: Duration,
    /// Bytes of proposals that the backend accepts at once.
    pub proposal_bytes: usize,
    /// Maximum number of open gRPC calls, each of which takes about [`STREAM_BYTES`]. One connection may have
    /// a quarter of them, one client three quarters.
    pub streams: usize,
    /// Web origins that may call this endpoint (`--cors`).
    pub cors: Cors,
    /// Host names by which clients may call this endpoint (`--host-whitelist`).
    pub hosts: Hosts,
    /// Whether `/v3/` is served (`--enable-grpc-gateway`).
    pub gateway: bool,
    /// Whether the web console is served (`--console`). It also needs the gateway.
    pub console: bool,
    /// Whether members replace themselves (`--auto-join`). Only the advice of the verdict depends on it.
    pub auto_join: bool,
    /// `--leader-priority`. Only the advice of the console depends on it.
    pub leader_priority: u8,
    /// The clients that `/v2/` serves (`--enable-v2`).
    pub v2: V2Access,
    /// A request that takes longer is reported as slow (`--warning-unary-request-duration`).
    pub slow_request: Duration,
    /// Applying a command or reading a range counts as slow above this (`--warning-apply-duration`).
    pub slow_apply: Duration,
    /// Whether the duration of each RPC is measured (`--metrics=extensive`).
    pub extensive_metrics: bool,
    /// Binary logarithm of the work of hashing a password, from 4 to 31 (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
    /// A simple token expires when it was not used for this long (`--auth-token-ttl`).
    pub auth_token_ttl: Duration,
    /// Reported to clients, some of which choose their features by them.
    pub versions: Versions,
    /// The commit of the program, for `quorate status --bundle`.
    pub commit: String,
    /// The flags that were set, for `quorate status --bundle`. The values must have no secrets.
    pub flags: BTreeMap<String, String>,
    /// The command line without its secrets, for `/debug/vars`.
    pub arguments: Vec<String>,
    /// Whether the member encrypts its data, so that a backup must do that, too.
    pub is_encrypted: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_request_bytes: 1_536 << 10,
            max_txn_ops: 128,
            election_timeout: Duration::from_secs(1),
            lease_ttl_min_s: 2,
            lease_seed: 0,
            response_bytes: 256 << 20,
            slice_bytes_max: usize::MAX,
            response_timeout: Duration::from_secs(30),
            result_bytes: 48 << 20,
            received_bytes: 256 << 20,
            receive_timeout: Duration::from_secs(10),
            proposal_bytes: 256 << 20,
            streams: 32_768,
            cors: Cors::default(),
            hosts: Hosts::default(),
            gateway: true,
            console: true,
            auto_join: false,
            leader_priority: 1,
            v2: V2Access::default(),
            slow_request: Duration::from_millis(300),
            slow_apply: Duration::from_millis(100),
            extensive_metrics: false,
            bcrypt_cost: 10,
            auth_token_ttl: Duration::from_secs(300),
            versions: Versions::default(),
            commit: String::new(),
            flags: BTreeMap::new(),
            arguments: Vec::new(),
            is_encrypted: false,
        }
    }
}

impl Options {
    /// Maximum size of a received message; a larger one is rejected by its length, before it is read.
    #[must_use]
    pub const fn receive_bytes(&self) -> usize {
        self.max_request_bytes.saturating_add(RECEIVE_OVERHEAD_BYTES)
    }

    /// Maximum number of fields in a txn. Only ops that are nearly empty reach it, and each needs a hundred times
    /// its size once it is decoded.
    pub(crate) const fn fields_max(&self) -> usize {
        self.receive_bytes() / 8
    }

    /// The bytes of a gRPC request that a client can send before the member has room for it: the window of a
    /// stream in HTTP/2. A thousand of them fit into the memory of open calls, if that is not very small.
    #[must_use]
    pub fn stream_window_bytes(&self) -> usize {
        (self.streams * STREAM_BYTES / 1_024).clamp(64 << 10, 1 << 20)
    }

    /// The bytes that an RPC other than a watch stream counts for. With a small budget, a part of its memory is
    /// outside the budget, so that [`CALLS_MIN`] of them fit.
    pub(crate) fn call_bytes(&self) -> usize {
        self.streams.min(CALLS_MIN) * STREAM_BYTES / CALLS_MIN
    }

    /// Maximum number of open RPCs on one connection.
    #[must_use]
    pub fn connection_streams(&self) -> u32 {
        u32::try_from(self.streams / CONNECTION_PART).unwrap_or(u32::MAX)
    }
}
