//! The configuration of a member: flags, environment and configuration file, checked by the rules of etcd and
//! with its error messages.
//!
//! `sources` collects the values as text, [`flags`] parses them into one struct for each group of flags, and
//! [`Config`] combines the groups.
//!
//! The profile `production` optimises this package for size, so it must not have code that runs for each request.

#![warn(missing_docs, clippy::missing_errors_doc)]
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod api;
mod auth_token;
mod backup;
pub mod bucket_limits;
mod cluster;
pub mod discovery;
pub mod dns;
mod feature_gates;
pub mod file;
pub mod flags;
mod given;
pub mod help;
pub mod identity;
mod logs;
pub mod memory;
mod notation;
mod protection;
pub mod release;
pub mod resolve;
mod security;
mod sources;
mod spelling;
mod storage;
pub mod text_file;
pub mod tls;

pub use api::{Keepalive, MAX_REQUEST_BYTES_CEILING};
pub use auth_token::TokenSettings;
pub use backup::BackupSettings;
pub use cluster::{ClusterState, InitialClusterError, initial_cluster};
pub use feature_gates::FeatureGates;
pub use logs::{
    AuditSettings, LogFormat, LogOutput, LogRotation, LogSettings, MILLION, SpanSettings, parse_level,
};
pub use notation::{parse_boolean, parse_size};

use anyhow::{Result, bail, ensure};
use discovery::Discovery;
use flags::Flags;
use given::{Given, UsageError};
use help::Commands;
use identity::Founding;
use memory::MemoryBudget;
use quorate_core::member::Retention;
use quorate_options::url::{NO_UNIX_PEERS, Url};
use quorate_options::{Cors, Hosts, V2Access};
use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    io::{self, IsTerminal as _},
    net::IpAddr,
    ops::RangeBounds,
    path::PathBuf,
    str::FromStr,
    time::Duration,
};
use tls::TlsSettings;

/// The interval if `--corrupt-check-time` is 0.
const CORRUPT_CHECK_TIME: Duration = Duration::from_secs(3_600);
/// Logged at each start with `--unsafe-no-fsync`.
const FSYNC_WARNING: &str =
    "the log is not synced to disk (--unsafe-no-fsync): a power failure loses acknowledged writes";

/// The whole configuration of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// `--name`: finds this member in `--initial-cluster`, and is shown in the list of members.
    pub name: String,
    /// The root of this member's files.
    pub data_dir: PathBuf,
    /// `None`: the WAL is inside `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The addresses at which this member accepts clients.
    pub listen_client_urls: Vec<Url>,
    /// If there are any, `listen_client_urls` serve gRPC only.
    pub listen_client_http_urls: Vec<Url>,
    /// The addresses at which this member accepts other members.
    pub listen_peer_urls: Vec<Url>,
    /// For client URLs with the scheme `https` or `unixs`.
    pub client_tls: TlsSettings,
    /// For connections between members, in both directions.
    pub peer_tls: TlsSettings,
    /// Without a certificate, this member generates one.
    pub client_auto_tls: bool,
    /// As `client_auto_tls`, for connections between members.
    pub peer_auto_tls: bool,
    /// The time until a generated certificate expires.
    pub self_signed_years: u32,
    /// Peers must connect from an address in their certificate.
    pub checks_peer_addresses: bool,
    /// Turns off [`Self::keeps_open_peer_urls_local`].
    pub accepts_peers_without_certificates: bool,
    /// File with the master keys. If there is one, the data directory is encrypted.
    pub encryption_key_file: Option<PathBuf>,
    /// Whether an encrypted member may import the data of etcd, although etcd's files stay readable.
    pub keeps_plain_etcd_files: bool,
    /// The continuous backup, and the restore from it.
    pub backup: BackupSettings,
    /// The client URLs that the list of members shows for this member.
    pub advertise_client_urls: Vec<Url>,
    /// The addresses at which other members should reach this member.
    pub advertise_peer_urls: Vec<Url>,
    /// `advertise_peer_urls` if the flag was set, otherwise empty: the default is often wrong for a member
    /// that already has data.
    pub explicit_peer_urls: Vec<Url>,
    /// Source address of connections to peers; `None`: the system chooses.
    pub local_peer_address: Option<IpAddr>,
    /// `--feature-gates`.
    pub feature_gates: FeatureGates,
    /// The members of `--initial-cluster` by name, each with its sorted peer URLs.
    pub initial_cluster: Result<BTreeMap<String, Vec<Url>>, InitialClusterError>,
    /// Where to learn the members, if `--initial-cluster` does not list them.
    pub discovery: Option<Discovery>,
    /// Whether a member without data founds a cluster, or joins a running one.
    pub initial_cluster_state: ClusterState,
    /// Whether a process without usable data adds itself to the cluster, in place of the member at its
    /// address.
    pub auto_join: bool,
    /// Makes the ids of a new cluster differ from those of other clusters with the same addresses.
    pub initial_cluster_token: String,
    /// This member continues as a cluster of one, because the other members are lost.
    pub force_new_cluster: bool,
    /// The least number to add to the revision then, if the operator has chosen one.
    pub force_new_cluster_bump: Option<i64>,
    /// At least one flag that identifies the member of a new cluster was set.
    pub has_founding_flags: bool,
    /// The time between two heartbeats of a leader.
    pub heartbeat_interval: Duration,
    /// The least time without a leader's message before a follower campaigns.
    pub election_timeout: Duration,
    /// Applied entries between two syncs of the state store.
    pub snapshot_count: u64,
    /// Entries that are kept for slow followers; fewer if they are large.
    pub snapshot_catchup_entries: u64,
    /// Skips syncs, so a power cut may lose acknowledged writes.
    pub unsafe_no_fsync: bool,
    /// `--socket-reuse-port`.
    pub reuse_port: bool,
    /// `--memory-mlock`.
    pub lock_memory: bool,
    /// Interval of the corruption checks, which compare all keys with the other members and read the log.
    pub corrupt_check_time: Duration,
    /// The history that auto-compaction keeps.
    pub retention: Retention,
    /// `None`: only the disk limits the size of the data.
    pub quota_bytes: Option<u64>,
    /// Larger requests of clients are rejected.
    pub max_request_bytes: usize,
    /// The memory for buffers and caches.
    pub memory: MemoryBudget,
    /// Txns with more operations are rejected.
    pub max_txn_ops: usize,
    /// Threads that serve clients; at least one.
    pub workers: usize,
    /// The limit of HTTP/2 streams on each connection of a client.
    pub max_concurrent_streams: u32,
    /// The pings on connections of gRPC clients.
    pub keepalive: Keepalive,
    /// `--watch-progress-notify-interval`.
    pub progress_interval: Duration,
    /// Whether a member asks for pre-votes before it starts a new term.
    pub pre_vote: bool,
    /// Whether the first election timeout after a start is short.
    pub initial_election_tick_advance: bool,
    /// The leadership moves to the healthy member with the highest value.
    pub leader_priority: u8,
    /// Reject membership changes that could cost the cluster its quorum.
    pub strict_reconfig_check: bool,
    /// `--max-learners`.
    pub learners_max: usize,
    /// `--enable-grpc-gateway`.
    pub gateway: bool,
    /// Whether the web console is served. It needs `gateway`.
    pub console: bool,
    /// The clients to which the v2 API is served.
    pub v2: V2Access,
    /// Whether the metrics also have the duration of each RPC.
    pub extensive_metrics: bool,
    /// Requests that take longer are logged.
    pub slow_request: Duration,
    /// Requests are also logged if their last phase, applying or reading, takes longer.
    pub slow_apply: Duration,
    /// The cost of hashing a new password. Each step doubles the time.
    pub bcrypt_cost: u32,
    /// See docs/guides/users.md.
    pub users_file: Option<PathBuf>,
    /// A token of type "simple" expires this long after its last use.
    pub auth_token_ttl: Duration,
    /// The keys of JSON web tokens; `None`: tokens of type "simple".
    pub token_settings: Option<TokenSettings>,
    /// The origins whose pages may call the HTTP API (`--cors`).
    pub cors: Cors,
    /// Accepted values of the Host header (`--host-whitelist`).
    pub hosts: Hosts,
    /// Additional URLs for `/metrics` and health checks.
    pub listen_metrics_urls: Vec<Url>,
    /// The level, format and outputs of the process log.
    pub log: LogSettings,
    /// `None` without `--audit-log`.
    pub audit: Option<AuditSettings>,
    /// `None` without `--enable-distributed-tracing`.
    pub spans: Option<SpanSettings>,
    /// The flags that were set, by name. Values that may be secret are hidden.
    pub public_flags: BTreeMap<String, String>,
    /// The part of `public_flags` that is from the command line, as `--name=value`.
    pub public_arguments: Vec<String>,
    /// Logged after logging has started.
    pub warnings: Vec<String>,
}

impl Config {
    /// The cluster that the flags describe.
    ///
    /// # Errors
    /// `--initial-cluster` is invalid, or lacks this member.
    pub fn founding(&self) -> Result<Founding> {
        Ok(Founding::new(&self.initial_cluster.clone()?, &self.name, &self.initial_cluster_token)?)
    }

    /// Reads the arguments and the environment of this process.
    ///
    /// # Errors
    /// The text to print and the exit code, also for `--help` and `--version`.
    pub fn from_process(commands: fn() -> Commands) -> Result<Self, UsageError> {
        let given = sources::read(env::args_os().skip(1).collect(), env::vars_os().collect(), commands);
        let mut config = given.and_then(Self::from_given).map_err(usage_error)?;
        // Programs that read the log through a terminal, such as the tests of etcd, give settings.
        let has_settings = env::args_os().len() > 1
            || env::vars_os().any(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_"));
        if !has_settings && io::stderr().is_terminal() {
            config.log.format = LogFormat::Terminal;
        }
        Ok(config)
    }

    /// # Errors
    /// As [`Config::from_process`].
    pub fn read(
        arguments: impl IntoIterator<Item = OsString>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, UsageError> {
        let given = sources::read(Vec::from_iter(arguments), Vec::from_iter(environment), Commands::default);
        given.and_then(Self::from_given).map_err(usage_error)
    }

    /// Minimum TTL of a lease in seconds: one and a half election timeouts in whole heartbeats, as in etcd,
    /// rounded up.
    #[must_use]
    pub fn lease_ttl_min_s(&self) -> i64 {
        let heartbeat = self.heartbeat_interval.as_millis();
        let election = self.election_timeout.as_millis();
        let millis = 3 * (election / heartbeat) / 2 * heartbeat;
        i64::try_from(millis.div_ceil(1_000)).unwrap_or(i64::MAX)
    }

    /// Whether peers have, or may get, `https` URLs.
    #[must_use]
    pub fn uses_tls_with_peers(&self) -> bool {
        let has_flags =
            self.peer_tls.own.is_some() || self.peer_tls.trusted_ca_file.is_some() || self.peer_auto_tls;
        has_flags || self.initial_cluster.iter().flat_map(BTreeMap::values).flatten().any(Url::is_secure)
    }

    fn from_given(mut given: Given) -> Result<Self> {
        let flags = Flags::parse(&given)?;
        check(&flags, &given)?;
        let backup_keys = flags
            .backup
            .backup_encryption_key_file
            .clone()
            .or_else(|| flags.storage.encryption_key_file.clone());
        let Flags { member, cluster, storage, auth, api, limits, logs, .. } = flags;
        let peer_urls = cluster.initial_advertise_peer_urls;
        let has_peer_urls = given.is_set("initial-advertise-peer-urls");
        let config = Self {
            hosts: api.hosts(&member.advertise_client_urls),
            initial_cluster: initial_cluster(&cluster.initial_cluster, &member.name, &peer_urls),
            local_peer_address: member.feature_gates.local_peer_address(&peer_urls),
            explicit_peer_urls: if has_peer_urls { peer_urls.clone() } else { Vec::new() },
            advertise_peer_urls: peer_urls,
            has_founding_flags: has_peer_urls
                || given.is_set("initial-cluster")
                || given.is_set("initial-cluster-token"),

            data_dir: member.data_dir.unwrap_or_else(|| format!("{}.etcd", member.name).into()),
            name: member.name,
            wal_dir: member.wal_dir,
            listen_client_urls: member.listen_client_urls,
            listen_client_http_urls: member.listen_client_http_urls.unwrap_or_default(),
            listen_peer_urls: member.listen_peer_urls,
            advertise_client_urls: member.advertise_client_urls,
            reuse_port: member.socket_reuse_port,
            lock_memory: member.memory_mlock,
            feature_gates: member.feature_gates,

            client_auto_tls: flags.client_tls.auto_tls,
            peer_auto_tls: flags.peer_tls.peer_auto_tls,
            checks_peer_addresses: !flags.peer_tls.peer_skip_client_san_verification,
            accepts_peers_without_certificates: flags.peer_tls.peers_without_certificates,
            self_signed_years: flags.tls.self_signed_cert_validity,
            client_tls: flags.client_tls.settings(&flags.tls)?,
            peer_tls: flags.peer_tls.settings(&flags.tls, flags.discovery.discovery_srv.clone())?,

            discovery: flags.discovery.settings(&cluster.initial_cluster, &given)?,
            initial_cluster_state: cluster.initial_cluster_state,
            auto_join: cluster.auto_join,
            initial_cluster_token: cluster.initial_cluster_token,
            force_new_cluster: cluster.force_new_cluster,
            force_new_cluster_bump: cluster.force_new_cluster_bump_amount,
            heartbeat_interval: Duration::from_millis(cluster.heartbeat_interval),
            election_timeout: Duration::from_millis(cluster.election_timeout),
            pre_vote: cluster.pre_vote,
            initial_election_tick_advance: cluster.initial_election_tick_advance,
            leader_priority: cluster.leader_priority,
            strict_reconfig_check: cluster.strict_reconfig_check,
            learners_max: cluster.max_learners,

            retention: storage.retention()?,
            quota_bytes: u64::try_from(storage.quota_backend_bytes).ok().filter(|bytes| *bytes > 0),
            snapshot_count: or_default(storage.snapshot_count, 1.., "snapshot-count", &mut given),
            snapshot_catchup_entries: storage.snapshot_catchup_entries,
            corrupt_check_time: Some(storage.corrupt_check_time)
                .filter(|time| !time.is_zero())
                .unwrap_or(CORRUPT_CHECK_TIME),
            backup: BackupSettings {
                backup_encryption_key_file: backup_keys,
                // The file enables authentication before the first client is served.
                restore_without_login: flags.backup.restore_without_login || auth.users_file.is_some(),
                ..flags.backup
            },
            keeps_plain_etcd_files: storage.keep_plain_etcd_files,
            encryption_key_file: storage.encryption_key_file,
            unsafe_no_fsync: storage.unsafe_no_fsync,

            bcrypt_cost: or_default(auth.bcrypt_cost, 4..=31, "bcrypt-cost", &mut given),
            users_file: auth.users_file,
            auth_token_ttl: Duration::from_secs(auth.auth_token_ttl),
            token_settings: auth.auth_token.settings,

            keepalive: api.keepalive(),
            progress_interval: api.watch_progress_notify_interval,
            gateway: api.enable_grpc_gateway,
            console: api.console,
            v2: match (api.enable_v2, given.is_set("enable-v2")) {
                (false, _) => V2Access::Off,
                (true, false) => V2Access::Guarded,
                (true, true) => V2Access::Open,
            },
            cors: api.cors,

            max_request_bytes: limits.max_request_bytes,
            workers: limits.workers,
            max_txn_ops: limits.max_txn_ops,
            max_concurrent_streams: limits.max_concurrent_streams,
            memory: MemoryBudget::of_process(Some(limits.memory_budget_bytes).filter(|bytes| *bytes > 0)),

            log: logs.settings(&given)?,
            audit: logs.audit(),
            slow_request: logs.warning_unary_request_duration,
            slow_apply: logs.warning_apply_duration,
            extensive_metrics: logs.metrics == "extensive",
            listen_metrics_urls: logs.listen_metrics_urls.unwrap_or_default(),
            spans: flags.tracing.enable_distributed_tracing.then_some(flags.tracing.spans),
            public_flags: given.public_values(),
            public_arguments: given.public_arguments(),
            warnings: Vec::new(),
        };
        ensure!(
            !config.auto_join
                || config.pre_vote && config.strict_reconfig_check && config.discovery.is_none(),
            "--auto-join needs --pre-vote=true, --strict-reconfig-check=true, and --initial-cluster instead of \
             the flags for discovery"
        );
        ensure!(
            !config.auto_join
                || !["", cluster::DEFAULT_TOKEN].contains(&config.initial_cluster_token.as_str()),
            "--auto-join needs an --initial-cluster-token that no other cluster has, such as production-eu-1: with \
             the default, a member could join the wrong cluster. A member with data may change its token"
        );
        let mut warnings = given.warnings;
        warnings.extend(config.feature_gates.warnings());
        warnings.extend(config.unsafe_no_fsync.then(|| FSYNC_WARNING.into()));
        warnings.extend(api::host_warning(&config));
        warnings.extend(auth.auth_token.warning);
        security::check(&config, &mut warnings)?;
        Ok(Self { warnings, ..config })
    }
}

/// Checks the rules that the parser of a single value cannot check.
fn check(flags: &Flags, given: &Given) -> Result<()> {
    // etcd has this rule only for flags and variables.
    ensure!(
        given.file.is_some() || given.is_set("advertise-client-urls") || !given.is_set("listen-client-urls"),
        "--advertise-client-urls is required when --listen-client-urls is set explicitly"
    );
    // etcd-manager of kOps reads a backup through a member with a Unix socket and --force-new-cluster.
    if !flags.cluster.force_new_cluster
        && let Some(url) = flags.member.listen_peer_urls.iter().find(|url| url.is_unix())
    {
        bail!("{} has {url}. {NO_UNIX_PEERS}", given.source("listen-peer-urls"));
    }
    flags.cluster.check_timing()
}

/// As in etcd, the default replaces a number that is out of range.
fn or_default<T: FromStr + PartialOrd>(
    value: T,
    range: impl RangeBounds<T>,
    name: &str,
    given: &mut Given,
) -> T {
    if range.contains(&value) {
        return value;
    }
    let text = &given.values[name];
    let default = flags::find(name).expect("a known flag").default;
    given.warnings.push(format!("{}={text} is out of range: using {default}", given.source(name)));
    default.parse().ok().expect("the default is valid")
}

/// An error without an exit code of its own is printed with its causes, and has the code 1.
fn usage_error(error: anyhow::Error) -> UsageError {
    error.downcast().unwrap_or_else(|error| UsageError::new(format!("{error:#}"), 1))
}

#[cfg(test)]
mod tests;
