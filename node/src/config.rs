//! The configuration of a member: flags, environment and configuration file, checked by the rules of etcd and
//! with its error messages.

mod auth_token;
pub mod discovery;
mod feature_gates;
pub mod file;
pub mod flags;
pub mod identity;
mod security;
pub mod token_keys;

use crate::limits::memory::{BUDGET_LEAST_BYTES, MemoryBudget};
use crate::net::resolve::lead_to_same;
use crate::net::tls::TlsSettings;
use crate::telemetry::logging::parse_level;
use crate::url::{Address, NO_UNIX_PEERS, Url};
use discovery::Discovery;
pub use feature_gates::FeatureGates;
use flags::{Given, UsageError, parse_duration};
use quorate_core::command::COMMAND_BYTES;
use quorate_core::member::Retention;
use quorate_web::{Cors, Hosts, V2Access};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    net::IpAddr,
    path::PathBuf,
    time::Duration,
};
use token_keys::TokenSettings;

/// `--initial-cluster-state`: whether to start a new cluster or to join a running one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterState {
    New,
    Existing,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogFormat {
    /// The default, even on a terminal, because programs may read the log through a terminal.
    Json,
    Console,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogOutput {
    Stderr,
    Stdout,
    File(PathBuf),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSettings {
    pub level: tracing::Level,
    pub format: LogFormat,
    pub outputs: Vec<LogOutput>,
    /// The rotation of the one file among the outputs.
    pub rotation: Option<LogRotation>,
}

/// Rotation of a log file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogRotation {
    pub file_bytes: u64,
    /// Days after which old files are deleted; `None` keeps them forever.
    pub days: Option<u64>,
    /// Maximum number of old files; `None` is unlimited.
    pub files: Option<usize>,
    /// The names of old files contain the local time instead of UTC.
    pub local_time: bool,
    /// Old files are compressed with gzip.
    pub compress: bool,
}

/// The audit log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditSettings {
    pub path: PathBuf,
    pub reads: bool,
    pub rotation: LogRotation,
}

/// Tracing with OpenTelemetry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SpanSettings {
    /// Host and port of the collector.
    pub address: String,
    pub service_name: String,
    /// May be empty.
    pub instance_id: String,
    /// Number of requests that are sampled, out of [`MILLION`].
    pub sampling_rate: u32,
}

/// Keepalive pings of gRPC connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keepalive {
    /// Interval between pings to idle clients; `None` disables them.
    pub interval: Option<Duration>,
    pub timeout: Duration,
    /// Minimum interval between pings of a client.
    pub ping_interval: Duration,
}

/// The minimum interval if `--grpc-keepalive-min-time` is 0, as in gRPC for Go.
const PING_INTERVAL: Duration = Duration::from_mins(5);

/// The whole configuration of a member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub name: String,
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub listen_client_urls: Vec<Url>,
    /// If there are any, `listen_client_urls` serve gRPC only.
    pub listen_client_http_urls: Vec<Url>,
    pub listen_peer_urls: Vec<Url>,
    /// For client URLs with the scheme `https` or `unixs`.
    pub client_tls: TlsSettings,
    pub peer_tls: TlsSettings,
    /// Without a certificate, this member generates one.
    pub client_auto_tls: bool,
    pub peer_auto_tls: bool,
    pub self_signed_years: u32,
    /// Peers must connect from an address in their certificate.
    pub checks_peer_addresses: bool,
    /// File with the master keys. If there is one, the data directory is encrypted.
    pub encryption_key_file: Option<PathBuf>,
    pub advertise_client_urls: Vec<Url>,
    pub advertise_peer_urls: Vec<Url>,
    /// `advertise_peer_urls` if the flag was set, otherwise empty: the default is often wrong for a member
    /// that already has data.
    pub explicit_peer_urls: Vec<Url>,
    /// Source address of connections to peers; `None`: the system chooses.
    pub local_peer_address: Option<IpAddr>,
    pub feature_gates: FeatureGates,
    /// The members of `--initial-cluster` by name, each with its sorted peer URLs.
    pub initial_cluster: Result<BTreeMap<String, Vec<Url>>, String>,
    /// Where to learn the members, if `--initial-cluster` does not list them.
    pub discovery: Option<Discovery>,
    pub initial_cluster_state: ClusterState,
    pub initial_cluster_token: String,
    /// If set, this member continues as a cluster of one, because the other members are lost. The value is
    /// the number to add to the revision.
    pub force_new_cluster: Option<i64>,
    /// At least one flag that identifies the member of a new cluster was set.
    pub has_founding_flags: bool,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub snapshot_count: u64,
    pub snapshot_catchup_entries: u64,
    pub unsafe_no_fsync: bool,
    pub reuse_port: bool,
    pub lock_memory: bool,
    /// Interval of the corruption checks, which compare all keys with the other members and read the log.
    pub corrupt_check_time: Duration,
    pub retention: Retention,
    /// `None`: only the disk limits the size of the data.
    pub quota_bytes: Option<u64>,
    pub max_request_bytes: usize,
    pub memory: MemoryBudget,
    pub max_txn_ops: usize,
    pub max_concurrent_streams: u32,
    pub keepalive: Keepalive,
    pub progress_interval: Duration,
    pub pre_vote: bool,
    pub initial_election_tick_advance: bool,
    /// Reject membership changes that could cost the cluster its quorum.
    pub strict_reconfig_check: bool,
    pub learners_max: usize,
    pub gateway: bool,
    pub console: bool,
    pub v2: V2Access,
    pub extensive_metrics: bool,
    /// Requests that take longer are logged.
    pub slow_request: Duration,
    /// Requests are also logged if their last phase, applying or reading, takes longer.
    pub slow_apply: Duration,
    pub bcrypt_cost: u32,
    pub auth_token_ttl: Duration,
    /// The keys of JSON web tokens; `None`: tokens of type "simple".
    pub token_settings: Option<TokenSettings>,
    pub cors: Cors,
    pub hosts: Hosts,
    /// Additional URLs for `/metrics` and health checks.
    pub listen_metrics_urls: Vec<Url>,
    pub log: LogSettings,
    pub audit: Option<AuditSettings>,
    pub spans: Option<SpanSettings>,
    /// Logged after logging has started.
    pub warnings: Vec<String>,
}

/// The value of `--distributed-tracing-sampling-rate` that samples all requests.
pub const MILLION: u32 = 1_000_000;
/// Upper bound of `--election-timeout`, as in etcd.
const ELECTION_TIMEOUT_MAX_MS: u64 = 50_000;
const CORRUPT_CHECK_TIME: Duration = Duration::from_secs(3_600);
/// Interval of auto-compaction by revision, as in etcd.
const REVISION_COMPACTION_INTERVAL: Duration = Duration::from_secs(300);

impl Config {
    /// Reads the arguments and the environment of this process.
    ///
    /// # Errors
    /// The text to print and the exit code, also for `--help` and `--version`.
    pub fn from_process(help_of_commands: String) -> Result<Self, UsageError> {
        let given = flags::read(std::env::args_os().skip(1), std::env::vars_os(), help_of_commands)?;
        Self::from_given(&given).map_err(|invalid| invalid.usage_error(&given))
    }

    /// # Errors
    /// As [`Config::from_process`].
    pub fn read(
        arguments: impl IntoIterator<Item = OsString>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, UsageError> {
        let given = flags::read(arguments, environment, String::new())?;
        Self::from_given(&given).map_err(|invalid| invalid.usage_error(&given))
    }

    /// Minimum TTL of a lease in seconds: one and a half election timeouts in whole heartbeats, as in etcd,
    /// rounded up.
    #[must_use]
    pub fn lease_ttl_min_s(&self) -> i64 {
        let (heartbeat, election) = (self.heartbeat_interval.as_millis(), self.election_timeout.as_millis());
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

    /// The reasons why the certificates and keys in the flags cannot be used.
    #[must_use]
    pub fn unusable_files(&self) -> Vec<String> {
        let problems = [
            self.client_tls.check().err().map(|error| format!("cannot serve clients over TLS: {error}")),
            self.peer_tls.check().err().map(|error| format!("cannot use TLS between members: {error}")),
            self.token_settings.as_ref().and_then(|tokens| tokens.check().err()),
        ];
        problems.into_iter().flatten().collect()
    }

    fn from_given(given: &Given) -> Result<Self, Invalid> {
        let name = given.text("name").to_owned();
        let data_dir = match given.text("data-dir") {
            "" => PathBuf::from(format!("{name}.etcd")),
            directory => PathBuf::from(directory),
        };
        let wal_dir =
            Some(given.text("wal-dir")).filter(|directory| !directory.is_empty()).map(PathBuf::from);
        let listen_client_urls = listen_urls(given, "listen-client-urls")?;
        let listen_peer_urls = listen_urls(given, "listen-peer-urls")?;
        let others =
            |name| if given.text(name).is_empty() { Ok(Vec::new()) } else { listen_urls(given, name) };
        let (listen_client_http_urls, listen_metrics_urls) =
            (others("listen-client-http-urls")?, others("listen-metrics-urls")?);
        if given.is_set("listen-client-urls") && !given.is_set("advertise-client-urls") {
            return Err("--advertise-client-urls is required when --listen-client-urls is set explicitly"
                .to_owned()
                .into());
        }
        let advertise_client_urls = urls(given, "advertise-client-urls")?;
        let advertise_peer_urls = urls(given, "initial-advertise-peer-urls")?;
        let initial_cluster = initial_cluster(given.text("initial-cluster"), &name, &advertise_peer_urls);
        let initial_cluster_state = choice(
            given,
            "initial-cluster-state",
            &[("new", ClusterState::New), ("existing", ClusterState::Existing)],
        )?;
        let (heartbeat_interval, election_timeout) = timing(given)?;
        choice(given, "logger", &[("zap", ()), ("capnslog", ())])?;
        flag(given, "socket-reuse-address")?;
        choice(given, "v2-deprecation", &V2_DEPRECATION.map(|stage| (stage, ())))?;
        let gates = FeatureGates::parse(given)?;
        let local_peer_address = gates.local_peer_address(&advertise_peer_urls);
        number::<u32>(given, "max-snapshots")?;
        number::<u32>(given, "max-wals")?;
        let quota: i64 = number(given, "quota-backend-bytes")?;
        let unsafe_no_fsync = flag(given, "unsafe-no-fsync")?;
        let mut replaced = Vec::new();
        let mut config = Self {
            data_dir,
            wal_dir,
            listen_client_urls,
            listen_client_http_urls,
            listen_peer_urls,
            client_tls: security::client_tls(given)?,
            peer_tls: security::peer_tls(given)?,
            client_auto_tls: flag(given, "auto-tls")?,
            peer_auto_tls: flag(given, "peer-auto-tls")?,
            self_signed_years: security::self_signed_years(given)?,
            encryption_key_file: security::encryption_key_file(given)?,
            checks_peer_addresses: !flag(given, "peer-skip-client-san-verification")?,
            advertise_client_urls,
            explicit_peer_urls: if given.is_set("initial-advertise-peer-urls") {
                advertise_peer_urls.clone()
            } else {
                Vec::new()
            },
            local_peer_address,
            advertise_peer_urls,
            initial_cluster,
            discovery: Discovery::read(given)?,
            initial_cluster_state,
            initial_cluster_token: given.text("initial-cluster-token").to_owned(),
            force_new_cluster: {
                let bump = bump_amount(given)?;
                flag(given, "force-new-cluster")?.then_some(bump)
            },
            has_founding_flags: ["initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls"]
                .iter()
                .any(|name| given.is_set(name)),
            heartbeat_interval,
            election_timeout,
            snapshot_count: number_or_default(given, "snapshot-count", 1.., &mut replaced)?,
            snapshot_catchup_entries: number(given, "snapshot-catchup-entries")?,
            unsafe_no_fsync,
            reuse_port: flag(given, "socket-reuse-port")?,
            lock_memory: flag(given, "memory-mlock")?,
            corrupt_check_time: Some(duration(given, "corrupt-check-time")?)
                .filter(|time| !time.is_zero())
                .unwrap_or(CORRUPT_CHECK_TIME),
            retention: retention(given)?,
            quota_bytes: u64::try_from(quota).ok().filter(|bytes| *bytes > 0),
            max_request_bytes: number(given, "max-request-bytes")?,
            memory: memory(given)?,
            max_txn_ops: number(given, "max-txn-ops")?,
            max_concurrent_streams: number(given, "max-concurrent-streams")?,
            keepalive: Keepalive {
                interval: Some(duration(given, "grpc-keepalive-interval")?)
                    .filter(|interval| !interval.is_zero()),
                timeout: duration(given, "grpc-keepalive-timeout")?,
                ping_interval: match duration(given, "grpc-keepalive-min-time")? {
                    Duration::ZERO => PING_INTERVAL,
                    interval => interval,
                },
            },
            progress_interval: duration(given, "watch-progress-notify-interval")?,
            pre_vote: flag(given, "pre-vote")?,
            initial_election_tick_advance: flag(given, "initial-election-tick-advance")?,
            strict_reconfig_check: flag(given, "strict-reconfig-check")?,
            learners_max: number(given, "max-learners")?,
            gateway: flag(given, "enable-grpc-gateway")?,
            console: flag(given, "console")?,
            v2: match (flag(given, "enable-v2")?, given.is_set("enable-v2")) {
                (false, _) => V2Access::Off,
                (true, false) => V2Access::Guarded,
                (true, true) => V2Access::Open,
            },
            bcrypt_cost: number_or_default(given, "bcrypt-cost", 4..=31, &mut replaced)?,
            auth_token_ttl: Duration::from_secs(number(given, "auth-token-ttl")?),
            token_settings: None,
            slow_request: duration(given, "warning-unary-request-duration")?,
            slow_apply: duration(given, "warning-apply-duration")?,
            extensive_metrics: given.text("metrics") == "extensive",
            cors: cors(given)?,
            hosts: hosts(given),
            listen_metrics_urls,
            log: log_settings(given)?,
            audit: audit(given)?,
            spans: spans(given)?,
            warnings: given
                .warnings
                .iter()
                .cloned()
                .chain(replaced)
                .chain(gates.warnings())
                .chain(unsafe_no_fsync.then(|| FSYNC_WARNING.into()))
                .collect(),
            feature_gates: gates,
            name,
        };
        config.token_settings = auth_token::parse(given.text("auth-token"), &mut config.warnings)?;
        // etcd-manager of kOps reads a backup through a member with a Unix socket and --force-new-cluster.
        if config.force_new_cluster.is_none()
            && let Some(url) = config.listen_peer_urls.iter().find(|url| url.is_unix())
        {
            return Err(format!("{} has {url}. {NO_UNIX_PEERS}", given.source("listen-peer-urls")).into());
        }
        security::check(&mut config)?;
        if config.max_request_bytes > MAX_REQUEST_BYTES_CEILING {
            return Err(format!(
                "--max-request-bytes={} is too large: the maximum is {MAX_REQUEST_BYTES_CEILING}",
                config.max_request_bytes
            )
            .into());
        }
        Ok(config)
    }
}

/// Upper bound of `--max-request-bytes`. All members must be able to receive a request that one member
/// accepts, even if their own flag is lower. This is half of the maximum command size, because the command of
/// a request with many small operations is longer than the request.
pub const MAX_REQUEST_BYTES_CEILING: usize = COMMAND_BYTES / 2;

/// The reason why a configuration is rejected.
#[derive(Debug)]
enum Invalid {
    /// A value that its flag cannot have.
    Value { name: &'static str, message: String },
    /// Values that contradict each other or cannot be applied.
    Configuration(String),
}

impl From<String> for Invalid {
    fn from(message: String) -> Self {
        Self::Configuration(message)
    }
}

impl Invalid {
    /// The exit code is that of etcd: 2 if the command line cannot be parsed, otherwise 1.
    fn usage_error(self, given: &Given) -> UsageError {
        match self {
            Self::Value { name, message }
                if given.file.is_none() && !given.from_environment.contains(name) =>
            {
                UsageError::new(message, 2)
            }
            Self::Value { message, .. } | Self::Configuration(message) => UsageError::new(message, 1),
        }
    }
}

/// An error for an invalid value, in the words of etcd for the command line, the environment or the file.
fn invalid(given: &Given, name: &'static str, why: impl std::fmt::Display) -> Invalid {
    let from = given.source(name);
    let from = from.strip_prefix('-').map_or_else(|| from.clone(), |flag| format!("flag {flag}"));
    Invalid::Value { name, message: format!("invalid value {:?} for {from}: {why}", given.text(name)) }
}

fn urls(given: &Given, name: &'static str) -> Result<Vec<Url>, Invalid> {
    let texts = given.text(name).split(',').filter(|part| !part.trim().is_empty());
    Url::list(texts).map_err(|error| invalid(given, name, error))
}

fn listen_urls(given: &Given, name: &'static str) -> Result<Vec<Url>, Invalid> {
    let urls = urls(given, name)?;
    for url in &urls {
        url.check_listen().map_err(|error| format!("{error} (--{name})"))?;
    }
    Ok(urls)
}

/// The members that `--initial-cluster` names, with their peer URLs; without it, the member `name` alone.
///
/// # Errors
/// Invalid URLs, a member that the others could not connect to, or a member `name` that is missing or has
/// other URLs than `advertised`.
pub fn initial_cluster(
    text: &str,
    name: &str,
    advertised: &[Url],
) -> Result<BTreeMap<String, Vec<Url>>, String> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    if text.is_empty() {
        members.insert(name.to_owned(), advertised.to_vec());
        return Ok(members);
    }
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (member, url) = part
            .split_once('=')
            .filter(|(member, url)| !member.is_empty() && !url.is_empty())
            .ok_or_else(|| {
                format!(
                    "invalid value {text:?} for flag -initial-cluster: {part:?} is not of the form NAME=URL"
                )
            })?;
        let url = Url::parse(url)
            .map_err(|error| format!("invalid value {text:?} for flag -initial-cluster: {error}"))?;
        members.entry(member.to_owned()).or_default().push(url);
    }
    for urls in members.values_mut() {
        urls.sort();
        urls.dedup();
    }
    if members.len() > 1
        && let Some((member, urls)) = members.iter().find(|(_, urls)| urls.iter().all(Url::is_unix))
    {
        return Err(format!("--initial-cluster has {member}={}. {NO_UNIX_PEERS}", urls[0]));
    }
    let Some(own) = members.get(name) else {
        let names: Vec<&str> = members.keys().map(String::as_str).collect();
        return Err(format!(
            "couldn't find local name {name:?} in the initial cluster configuration (--name is {name:?}, \
             --initial-cluster names {})",
            names.join(", ")
        ));
    };
    if !lead_to_same(own, advertised) {
        let join = |urls: &[Url]| urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        return Err(format!(
            "--initial-cluster has {name}={} but --initial-advertise-peer-urls={}; both must resolve to \
             the same addresses",
            join(own),
            join(advertised)
        ));
    }
    let mut owners: BTreeMap<&Url, &str> = BTreeMap::new();
    for (member, url) in members.iter().flat_map(|(member, urls)| urls.iter().map(move |url| (member, url))) {
        if let Some(other) = owners.insert(url, member) {
            return Err(format!("duplicate URL {url} in --initial-cluster: used by {other} and by {member}"));
        }
    }
    Ok(members)
}

fn timing(given: &Given) -> Result<(Duration, Duration), Invalid> {
    let (heartbeat, election): (u64, u64) =
        (number(given, "heartbeat-interval")?, number(given, "election-timeout")?);
    if heartbeat == 0 {
        return Err("--heartbeat-interval must be >0 (set to 0ms)".to_owned().into());
    }
    if election == 0 {
        return Err("--election-timeout must be >0 (set to 0ms)".to_owned().into());
    }
    if heartbeat.saturating_mul(5) > election {
        return Err(format!(
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        )
        .into());
    }
    if election > ELECTION_TIMEOUT_MAX_MS {
        return Err(format!(
            "--election-timeout[{election}ms] is too long, and should be set less than \
             {ELECTION_TIMEOUT_MAX_MS}ms"
        )
        .into());
    }
    Ok((Duration::from_millis(heartbeat), Duration::from_millis(election)))
}

fn log_settings(given: &Given) -> Result<LogSettings, Invalid> {
    let level = parse_level(Some(given.text("log-level")).filter(|name| !name.is_empty()).unwrap_or("info"))?;
    let format = match given.text("log-format") {
        "json" | "" => LogFormat::Json,
        "console" => LogFormat::Console,
        other => {
            return Err(format!("unknown log format {other:?} (--log-format takes json, console)").into());
        }
    };
    let outputs: Vec<LogOutput> = given
        .text("log-outputs")
        .split(',')
        .map(|output| match output {
            // systemd sends the standard error of a service to its journal.
            "default" | "stderr" | "systemd/journal" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            path => LogOutput::File(PathBuf::from(path)),
        })
        .collect();
    if outputs.len() > 1 && given.text("log-outputs").split(',').any(|output| output == "default") {
        return Err(format!(
            "multi logoutput for \"default\" is not supported yet (--log-outputs={})",
            given.text("log-outputs")
        )
        .into());
    }
    let rotation =
        if flag(given, "enable-log-rotation")? { Some(log_rotation(given, &outputs)?) } else { None };
    Ok(LogSettings { level, format, outputs, rotation })
}

fn audit(given: &Given) -> Result<Option<AuditSettings>, Invalid> {
    let (reads, rotation) =
        (flag(given, "audit-log-reads")?, rotation(given, "audit-log-rotation-config-json")?);
    Ok(match given.text("audit-log") {
        "" => None,
        path => Some(AuditSettings { path: path.into(), reads, rotation }),
    })
}

fn spans(given: &Given) -> Result<Option<SpanSettings>, Invalid> {
    const RATE: &str = "distributed-tracing-sampling-rate";
    const ADDRESS: &str = "distributed-tracing-address";
    let sampling_rate = number(given, RATE)?;
    if sampling_rate > MILLION {
        return Err(invalid(given, RATE, "must be from 0 to 1000000"));
    }
    let address = given.text(ADDRESS).trim_start_matches("http://").to_owned();
    Url::parse(&format!("http://{address}")).map_err(|error| invalid(given, ADDRESS, error))?;
    let text = |name: &str| given.text(name).to_owned();
    let settings = SpanSettings {
        address,
        service_name: text("distributed-tracing-service-name"),
        instance_id: text("distributed-tracing-instance-id"),
        sampling_rate,
    };
    Ok(flag(given, "enable-distributed-tracing")?.then_some(settings))
}

fn log_rotation(given: &Given, outputs: &[LogOutput]) -> Result<LogRotation, String> {
    let files = outputs.iter().filter(|output| matches!(output, LogOutput::File(_))).count();
    if files > 1 || (files == 0 && outputs.len() == 1) {
        let outputs = given.text("log-outputs");
        return Err(format!(
            "--log-outputs requires a single file path when --enable-log-rotation is set \
             (--log-outputs={outputs})"
        ));
    }
    rotation(given, "log-rotation-config-json")
}

fn rotation(given: &Given, name: &str) -> Result<LogRotation, String> {
    const FILE_MB: u64 = 100;
    let settings = serde_json::from_str(given.text(name));
    let settings =
        settings.map_err(|error| format!("improperly formatted log rotation config: {error} (--{name})"))?;
    let invalid = |why: String| format!("invalid log rotation config: {why} (--{name})");
    let Value::Object(settings) = settings else {
        return Err(invalid(format!("expected a JSON object, found {settings}")));
    };
    let mut rotation = LogRotation {
        file_bytes: FILE_MB << 20,
        days: None,
        files: None,
        local_time: false,
        compress: false,
    };
    for (setting, value) in settings.iter().filter(|(_, value)| !value.is_null()) {
        // For each numeric setting, 0 selects the default.
        let number = || {
            value
                .as_u64()
                .map(|number| Some(number).filter(|number| *number > 0))
                .ok_or("a number of at least 0")
        };
        let switch = || value.as_bool().ok_or("true or false");
        let set = match setting.to_lowercase().as_str() {
            "maxsize" => {
                number().map(|mb| rotation.file_bytes = mb.unwrap_or(FILE_MB).saturating_mul(1 << 20))
            }
            "maxage" => number().map(|days| rotation.days = days),
            "maxbackups" => {
                number().map(|files| rotation.files = files.and_then(|files| usize::try_from(files).ok()))
            }
            "localtime" => switch().map(|is_local| rotation.local_time = is_local),
            "compress" => switch().map(|compress| rotation.compress = compress),
            _ => Ok(()),
        };
        set.map_err(|wanted| invalid(format!("{setting} must be {wanted}, not {value}")))?;
    }
    Ok(rotation)
}

/// As in etcd, the default replaces a number that is out of range.
fn number_or_default<T: std::str::FromStr + PartialOrd>(
    given: &Given,
    name: &'static str,
    range: impl std::ops::RangeBounds<T>,
    warnings: &mut Vec<String>,
) -> Result<T, Invalid> {
    let (found, defaults) = (number(given, name)?, Given::default());
    if range.contains(&found) {
        return Ok(found);
    }
    warnings.push(format!(
        "{}={} is out of range: using {}",
        given.source(name),
        given.text(name),
        defaults.text(name)
    ));
    number(&defaults, name)
}

fn number<T: std::str::FromStr>(given: &Given, name: &'static str) -> Result<T, Invalid> {
    given.text(name).parse().map_err(|_| invalid(given, name, "parse error"))
}

/// The number to add to the revision of a cluster that one member continues. Both the revision and the number
/// are limited, so that their sum has no overflow.
fn bump_amount(given: &Given) -> Result<i64, Invalid> {
    const NAME: &str = "force-new-cluster-bump-amount";
    let amount: i64 = number(given, NAME)?;
    if (0..1 << 62).contains(&amount) {
        Ok(amount)
    } else {
        Err(invalid(given, NAME, "must be from 0 to 2^62"))
    }
}

/// etcd's pair of flags. A number without a unit counts hours or revisions.
fn retention(given: &Given) -> Result<Retention, Invalid> {
    const NAME: &str = "auto-compaction-retention";
    let by_time = match given.text("auto-compaction-mode") {
        "periodic" | "" => true,
        "revision" => false,
        other => {
            return Err(format!(
                "unknown auto-compaction-mode {other:?} (--auto-compaction-mode takes periodic, revision)"
            )
            .into());
        }
    };
    let text = given.text(NAME);
    let retention = match text.parse::<u32>() {
        _ if text.is_empty() => Retention::All,
        Ok(0) => Retention::All,
        Ok(hours) if by_time => Retention::Time(Duration::from_secs(u64::from(hours) * 3_600)),
        Ok(count) => Retention::Revisions { count: u64::from(count), every: REVISION_COMPACTION_INTERVAL },
        Err(_) if by_time => match parse_duration(text) {
            Some(Duration::ZERO) => Retention::All,
            Some(time) => Retention::Time(time),
            None => {
                return Err(format!(
                    "error parsing CompactionRetention: {text:?} is not a duration such as 30m (--{NAME})"
                )
                .into());
            }
        },
        // etcd takes the nanoseconds of a duration as a number of revisions.
        Err(_) if let Some(time) = parse_duration(text) => match u64::try_from(time.as_nanos()) {
            Ok(count @ 1..) => Retention::Revisions { count, every: REVISION_COMPACTION_INTERVAL },
            _ => Retention::All,
        },
        Err(_) => {
            return Err(format!(
                "error parsing CompactionRetention: {text:?} is not a number of revisions (--{NAME})"
            )
            .into());
        }
    };
    Ok(retention)
}

fn memory(given: &Given) -> Result<MemoryBudget, Invalid> {
    const NAME: &str = "memory-budget-bytes";
    match number::<u64>(given, NAME)? {
        0 => Ok(MemoryBudget::of_process(None)),
        bytes if bytes < BUDGET_LEAST_BYTES => {
            Err(invalid(given, NAME, format_args!("must be 0 or at least {BUDGET_LEAST_BYTES}")))
        }
        bytes => Ok(MemoryBudget::of_process(Some(bytes))),
    }
}

fn flag(given: &Given, name: &'static str) -> Result<bool, Invalid> {
    let text = given.text(name);
    let message = || format!("invalid boolean value {text:?} for -{name}: parse error");
    flags::boolean(text).ok_or_else(|| Invalid::Value { name, message: message() })
}

fn choice<T: Copy>(given: &Given, name: &'static str, among: &[(&str, T)]) -> Result<T, Invalid> {
    let text = given.text(name);
    among.iter().find(|(word, _)| *word == text).map(|(_, value)| *value).ok_or_else(|| {
        invalid(
            given,
            name,
            if name == "initial-cluster-state" {
                "invalid value".to_owned()
            } else {
                format!("invalid value {text:?}")
            },
        )
    })
}

fn duration(given: &Given, name: &'static str) -> Result<Duration, Invalid> {
    parse_duration(given.text(name)).ok_or_else(|| invalid(given, name, "parse error"))
}

/// Logged at each start with `--unsafe-no-fsync`.
const FSYNC_WARNING: &str =
    "the log is not synced to disk (--unsafe-no-fsync): a power failure loses acknowledged writes";

/// The stages of etcd 3.5 to 3.7.
const V2_DEPRECATION: [&str; 5] =
    ["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

/// The origins of web pages that may call the API: none but its own, all, or a list of URLs with ports.
fn cors(given: &Given) -> Result<Cors, Invalid> {
    let text = given.text("cors");
    match text {
        "" => return Ok(Cors::SameOrigin),
        "*" => return Ok(Cors::Any),
        _ => {}
    }
    let origin = |part: &str| {
        Url::parse(part).map_err(|error| invalid(given, "cors", error))?;
        Ok(part.trim().to_owned())
    };
    Ok(Cors::Only(text.split(',').map(origin).collect::<Result<_, Invalid>>()?))
}

fn hosts(given: &Given) -> Hosts {
    let hosts: BTreeSet<String> = given.text("host-whitelist").split(',').map(str::to_owned).collect();
    if !hosts.contains("*") {
        return Hosts::Only(hosts);
    }
    let name = |url| match Url::parse(url).ok()?.address() {
        Address::Tcp { host, .. } => Some(host.to_ascii_lowercase()),
        Address::Unix(_) => None,
    };
    let urls = given.text("advertise-client-urls");
    Hosts::Own(urls.split(',').filter_map(name).collect())
}

#[cfg(test)]
mod tests;
