//! The table of all flags, from which the parser, `--help` and `docs/reference/flags.md` are made.

use super::{Flag, Kind, Support};

const fn served(group: &'static str, name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind: Kind::Text, default, group, help, support: Support::Served }
}

const fn time(group: &'static str, name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind: Kind::Duration, default, group, help, support: Support::Served }
}

const fn switch(group: &'static str, name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind: Kind::Boolean, default, group, help, support: Support::Served }
}

/// A flag that changes nothing. The help text is the reason.
const fn ignored(help: &'static str, name: &'static str, kind: Kind, default: &'static str) -> Flag {
    Flag { name, kind, default, group: HIDDEN, help, support: Support::Ignored }
}

/// A flag that is not supported. The help text names the alternative.
const fn unsupported(name: &'static str, default: &'static str, help: &'static str) -> Flag {
    Flag { name, kind: Kind::Text, default, group: HIDDEN, help, support: Support::DefaultOnly }
}

const MEMBER: &str = "Member";
const CLUSTER: &str = "Cluster";
const DISCOVERY: &str = "Discovery of the first members";
const STORAGE: &str = "Storage";
const CLIENT_TLS: &str = "TLS for clients";
const PEER_TLS: &str = "TLS between members";
const TLS: &str = "All TLS connections";
const AUTH: &str = "Authentication";
const API: &str = "Client API";
const LIMITS: &str = "Limits";
const LOGS: &str = "Logs and metrics";
const TRACING: &str = "Tracing";
pub(super) const HIDDEN: &str = "";

// Reasons why a flag has no effect.
const FILES: &str = "Quorate deletes old files as soon as they are not needed";
const ENGINE: &str = "a setting of etcd's storage engine, which Quorate does not have";
const CHECKED: &str = "members always compare their data";
const LEASES: &str = "the remaining time of leases always survives a change of the leader";
const SILENCE: &str = "--election-timeout decides when a silent connection between members is closed";
const DOWNGRADE: &str = "there is no older release to return to";
const PROFILES: &str = "there is no Go runtime to profile; `perf top -p PID` shows the load by thread";
const LEGACY: &str = "etcd 3.7 has removed or ignores it; accepted for older configurations";

/// All flags of etcd 3.4 to 3.7, and those of Quorate. [`super::find`] also accepts their older names.
pub const FLAGS: &[Flag] = &[
    served(MEMBER, "name", "default", "Name of this member"),
    served(MEMBER, "data-dir", "", "Data directory [default: the value of --name, followed by .etcd]"),
    served(MEMBER, "wal-dir", "", "Directory of the write-ahead log [default: inside the data directory]"),
    served(
        MEMBER,
        "config-file",
        "",
        "YAML or JSON file with all settings, named like the flags. Other flags and the environment are \
         then ignored",
    ),
    served(
        MEMBER,
        "listen-client-urls",
        "http://localhost:2379",
        "URLs to serve clients on, comma separated",
    ),
    served(
        MEMBER,
        "advertise-client-urls",
        "http://localhost:2379",
        "URLs at which clients on other machines reach this member, comma separated",
    ),
    served(
        MEMBER,
        "listen-peer-urls",
        "http://localhost:2380",
        "URLs to serve other members on, comma separated",
    ),
    served(
        MEMBER,
        "listen-client-http-urls",
        "",
        "URLs to serve HTTP clients on, comma separated. --listen-client-urls then serves gRPC only",
    ),
    switch(
        MEMBER,
        "socket-reuse-port",
        "false",
        "Set SO_REUSEPORT, so that another process can listen on the same ports",
    ),
    switch(MEMBER, "socket-reuse-address", "false", "Accepted for compatibility: SO_REUSEADDR is always set"),
    switch(
        MEMBER,
        "memory-mlock",
        "false",
        "Lock the memory of this process, so that it is never swapped out",
    ),
    served(
        MEMBER,
        "feature-gates",
        "",
        "Feature gates of etcd, as NAME=true, comma separated. Most of these features are always on; a \
         gate without effect is logged at start",
    ),
    served(
        CLUSTER,
        "initial-cluster",
        "",
        "All members of the cluster by name and peer URL, as \
         a=http://10.0.0.1:2380,b=http://10.0.0.2:2380. Used only while the data directory is empty \
         [default: this member alone]",
    ),
    served(
        CLUSTER,
        "initial-cluster-state",
        "new",
        "\"new\" to start a new cluster, \"existing\" to join a running cluster (run `etcdctl member add` \
         first)",
    ),
    served(
        CLUSTER,
        "initial-cluster-token",
        "etcd-cluster",
        "Name of the cluster, equal on all members. Prevents members of different clusters from connecting",
    ),
    served(
        CLUSTER,
        "initial-advertise-peer-urls",
        "http://localhost:2380",
        "URLs at which other members reach this member, comma separated",
    ),
    served(CLUSTER, "heartbeat-interval", "100", "Milliseconds between two heartbeats of the leader"),
    served(
        CLUSTER,
        "election-timeout",
        "1000",
        "Milliseconds without a heartbeat after which a follower starts an election; at least 5 heartbeat \
         intervals",
    ),
    switch(
        CLUSTER,
        "pre-vote",
        "true",
        "Check whether an election can be won before starting one, so that a reconnecting member does not \
         depose the leader",
    ),
    switch(
        CLUSTER,
        "initial-election-tick-advance",
        "true",
        "Start the first election after half of the election timeout",
    ),
    switch(
        CLUSTER,
        "strict-reconfig-check",
        "true",
        "Reject membership changes that could cost the cluster its quorum",
    ),
    served(CLUSTER, "max-learners", "1", "Maximum number of learners in the cluster"),
    switch(
        CLUSTER,
        "force-new-cluster",
        "false",
        "Recover from the permanent loss of the other members: continue as a cluster of one with this \
         member's data. Remove this flag before you add members",
    ),
    served(
        CLUSTER,
        "force-new-cluster-bump-amount",
        "0",
        "With --force-new-cluster: number to add to the revision; earlier revisions count as compacted",
    ),
    served(
        DISCOVERY,
        "discovery-srv",
        "",
        "Domain with one SRV record for each member, instead of --initial-cluster. Records of \
         _etcd-server-ssl._tcp mean https:// URLs, those of _etcd-server._tcp http:// URLs",
    ),
    served(
        DISCOVERY,
        "discovery-srv-name",
        "",
        "Name of the cluster, if the domain of --discovery-srv has several: its records are those of \
         _etcd-server-NAME._tcp",
    ),
    served(
        DISCOVERY,
        "discovery-endpoints",
        "",
        "Client URLs of another cluster, in which the members find each other, instead of --initial-cluster; \
         comma separated",
    ),
    served(
        DISCOVERY,
        "discovery-token",
        "",
        "Name of the new cluster in the cluster of --discovery-endpoints, equal on all members. Use a new \
         one for each cluster",
    ),
    time(
        DISCOVERY,
        "discovery-dial-timeout",
        "2s",
        "Time to connect to an endpoint of --discovery-endpoints",
    ),
    time(DISCOVERY, "discovery-request-timeout", "5s", "Time for a response from --discovery-endpoints"),
    time(
        DISCOVERY,
        "discovery-keepalive-time",
        "2s",
        "Interval between keepalive pings to --discovery-endpoints. Less than 6s means 6s",
    ),
    time(
        DISCOVERY,
        "discovery-keepalive-timeout",
        "6s",
        "Time after which a connection to --discovery-endpoints without an answer to a ping is closed",
    ),
    switch(
        DISCOVERY,
        "discovery-insecure-transport",
        "true",
        "Connect without TLS to endpoints of --discovery-endpoints that have no scheme",
    ),
    switch(
        DISCOVERY,
        "discovery-insecure-skip-tls-verify",
        "false",
        "Accept every certificate of --discovery-endpoints. Only for tests",
    ),
    served(
        DISCOVERY,
        "discovery-cacert",
        "",
        "CA certificates that verify --discovery-endpoints, in PEM [default: those of the system]",
    ),
    served(DISCOVERY, "discovery-cert", "", "Client certificate for --discovery-endpoints, in PEM"),
    served(DISCOVERY, "discovery-key", "", "Private key of --discovery-cert, in PEM"),
    served(
        DISCOVERY,
        "discovery-user",
        "",
        "User of --discovery-endpoints, optionally with the password, as NAME:PASSWORD",
    ),
    served(DISCOVERY, "discovery-password", "", "Password of --discovery-user"),
    served(
        STORAGE,
        "quota-backend-bytes",
        "0",
        "Maximum size of the data in bytes, above which writes are rejected; with 0 or a negative \
         number, only the free space of the disk limits the size",
    ),
    served(
        STORAGE,
        "auto-compaction-mode",
        "periodic",
        "Unit of --auto-compaction-retention: \"periodic\" (time) or \"revision\"",
    ),
    served(
        STORAGE,
        "auto-compaction-retention",
        "0",
        "History to keep: a duration such as 30m, a number of hours, or (with \
         --auto-compaction-mode=revision) a number of revisions; 0 keeps all",
    ),
    served(
        STORAGE,
        "snapshot-count",
        "10000",
        "Applied log entries between two syncs of the state store. Log segments are deleted after a sync",
    ),
    served(
        STORAGE,
        "snapshot-catchup-entries",
        "5000",
        "Log entries kept for slow followers; fewer if they are large. A follower that is further behind \
         receives a snapshot",
    ),
    time(
        STORAGE,
        "corrupt-check-time",
        "0s",
        "Interval between two corruption checks, which compare all keys with the other members and read \
         the log back from disk; 0 is 1h",
    ),
    served(
        STORAGE,
        "encryption-key-file",
        "",
        "Encrypt the data directory with the first master key in this file. Each line has a name and 32 \
         bytes in base64. Names of users and v2 paths are not encrypted",
    ),
    switch(
        STORAGE,
        "unsafe-no-fsync",
        "false",
        "Do not sync the log to disk. Faster, but a power failure loses acknowledged writes",
    ),
    served(
        CLIENT_TLS,
        "cert-file",
        "",
        "Server certificate for https:// client URLs, followed by its intermediate certificates, in PEM",
    ),
    served(CLIENT_TLS, "key-file", "", "Private key of --cert-file, in PEM"),
    switch(
        CLIENT_TLS,
        "client-cert-auth",
        "false",
        "Require clients at https:// URLs to present a certificate signed by --trusted-ca-file. A client \
         without a token is the user in its common name (CN)",
    ),
    served(
        CLIENT_TLS,
        "trusted-ca-file",
        "",
        "CA certificates that verify clients, in PEM. Clients must then present a certificate",
    ),
    served(
        CLIENT_TLS,
        "client-cert-allowed-cn",
        "",
        "Common names (CN) accepted in the certificates of clients, comma separated",
    ),
    served(
        CLIENT_TLS,
        "client-cert-allowed-hostname",
        "",
        "Host names accepted in the certificates of clients, comma separated",
    ),
    served(CLIENT_TLS, "client-crl-file", "", "Certificate revocation list for clients, in DER or PEM"),
    switch(
        CLIENT_TLS,
        "auto-tls",
        "false",
        "Generate the server certificate for clients if --cert-file is not set. Connections are encrypted, \
         but clients cannot verify this member",
    ),
    served(
        CLIENT_TLS,
        "client-cert-file",
        "",
        "Accepted for compatibility and checked, but not used: a member never connects to its own client \
         URLs",
    ),
    served(CLIENT_TLS, "client-key-file", "", "Private key of --client-cert-file, in PEM"),
    served(
        PEER_TLS,
        "peer-cert-file",
        "",
        "Certificate for connections between members, followed by its intermediate certificates, in PEM",
    ),
    served(PEER_TLS, "peer-key-file", "", "Private key of --peer-cert-file, in PEM"),
    switch(
        PEER_TLS,
        "peer-client-cert-auth",
        "false",
        "Require other members at https:// URLs to present a certificate signed by --peer-trusted-ca-file",
    ),
    served(
        PEER_TLS,
        "peer-trusted-ca-file",
        "",
        "CA certificates that verify other members, in PEM. Members must then present a certificate",
    ),
    served(
        PEER_TLS,
        "peer-cert-allowed-cn",
        "",
        "Common names (CN) accepted in the certificates of other members, comma separated",
    ),
    served(
        PEER_TLS,
        "peer-cert-allowed-hostname",
        "",
        "Host names accepted in the certificates of other members, comma separated",
    ),
    served(PEER_TLS, "peer-crl-file", "", "Certificate revocation list for members, in DER or PEM"),
    served(
        PEER_TLS,
        "peer-client-cert-file",
        "",
        "Certificate that this member presents when it connects to other members, in PEM [default: \
         --peer-cert-file]",
    ),
    served(PEER_TLS, "peer-client-key-file", "", "Private key of --peer-client-cert-file, in PEM"),
    switch(
        PEER_TLS,
        "peer-skip-client-san-verification",
        "false",
        "Accept members that connect from an address that is not in their certificate",
    ),
    switch(
        PEER_TLS,
        "peer-auto-tls",
        "false",
        "Generate the certificate for members if --peer-cert-file is not set. Connections are encrypted, \
         but any process can connect as a member",
    ),
    served(TLS, "tls-min-version", "TLS1.2", "Minimum TLS version: TLS1.2 or TLS1.3"),
    served(TLS, "tls-max-version", "", "Maximum TLS version: TLS1.2 or TLS1.3 [default: TLS1.3]"),
    served(
        TLS,
        "cipher-suites",
        "",
        "Cipher suites of TLS 1.2, comma separated, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 \
         [default: all supported]",
    ),
    served(TLS, "self-signed-cert-validity", "1", "Years until a generated certificate expires"),
    served(
        AUTH,
        "auth-token",
        "simple",
        "Token type: \"simple\", or \"jwt\" with sign-method=, priv-key=, pub-key= and ttl=, comma separated",
    ),
    served(
        AUTH,
        "auth-token-ttl",
        "300",
        "Seconds after its last use until a token of type \"simple\" expires",
    ),
    served(AUTH, "bcrypt-cost", "10", "Cost of hashing a password, from 4 to 31. Each step doubles the time"),
    switch(API, "enable-grpc-gateway", "true", "Serve the JSON API under /v3/"),
    switch(API, "console", "true", "Serve the web console to browsers at /. It needs --enable-grpc-gateway"),
    switch(
        API,
        "enable-v2",
        "true",
        "Serve the v2 API under /v2/. While only v3 authentication is enabled, only v3 users with the role \
         root are served, unless this is set to true explicitly",
    ),
    served(
        API,
        "cors",
        "",
        "Origins of other web pages that may call the API, comma separated; * allows all",
    ),
    served(
        API,
        "host-whitelist",
        "*",
        "Host names accepted in the Host header of HTTP requests, comma separated",
    ),
    time(
        API,
        "grpc-keepalive-interval",
        "2h",
        "Interval between keepalive pings to idle gRPC clients; 0 disables them",
    ),
    time(
        API,
        "grpc-keepalive-timeout",
        "20s",
        "Time after which the connection of a gRPC client that does not answer a keepalive ping is closed",
    ),
    time(
        API,
        "grpc-keepalive-min-time",
        "5s",
        "Minimum interval between keepalive pings of a gRPC client. Clients that ping more often are \
         disconnected; 0 is 5m",
    ),
    time(
        API,
        "watch-progress-notify-interval",
        "10m",
        "Interval between progress notifications of idle watches",
    ),
    served(LIMITS, "max-request-bytes", "1572864", "Maximum size of a request in bytes"),
    served(LIMITS, "max-txn-ops", "128", "Maximum number of operations in a transaction"),
    served(
        LIMITS,
        "max-concurrent-streams",
        "4294967295",
        "Maximum number of concurrent gRPC streams per client connection",
    ),
    served(
        LIMITS,
        "memory-budget-bytes",
        "0",
        "Memory for buffers and caches in bytes, in addition to the key index; 0 is half of the available \
         memory, at most 2 GiB",
    ),
    served(LOGS, "log-level", "info", "Lowest level to log: debug, info, warn, error, panic or fatal"),
    served(LOGS, "log-format", "json", "Format of the log: json, or console for people"),
    served(
        LOGS,
        "log-outputs",
        "default",
        "Destinations of the log, comma separated: default (stderr), stderr, stdout or paths of files",
    ),
    switch(
        LOGS,
        "enable-log-rotation",
        "false",
        "Rotate the log file according to --log-rotation-config-json",
    ),
    served(
        LOGS,
        "log-rotation-config-json",
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "Rotation of the log file: maximum size in MB (maxsize), maximum age of old files in days (maxage) \
         and their number (maxbackups), 0 being unlimited; local time in their names (localtime); gzip \
         (compress)",
    ),
    served(
        LOGS,
        "audit-log",
        "",
        "File for the audit log: changes, logins and denied requests, one JSON \
         object per line, without values",
    ),
    switch(LOGS, "audit-log-reads", "false", "Also record reads in the audit log"),
    served(
        LOGS,
        "audit-log-rotation-config-json",
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 10, "localtime": false, "compress": false}"#,
        "Rotation of the audit log, in the format of --log-rotation-config-json",
    ),
    time(LOGS, "warning-unary-request-duration", "300ms", "Log requests that take longer"),
    time(
        LOGS,
        "warning-apply-duration",
        "100ms",
        "Log requests if applying the change or reading the data takes longer",
    ),
    served(
        LOGS,
        "metrics",
        "basic",
        "Metrics to collect: basic, or extensive, which adds the duration of each RPC",
    ),
    served(
        LOGS,
        "listen-metrics-urls",
        "",
        "Additional URLs to serve /metrics and health checks on, comma separated",
    ),
    served(LOGS, "logger", "zap", "Accepted for compatibility: \"zap\" and \"capnslog\" give the same log"),
    switch(
        TRACING,
        "enable-distributed-tracing",
        "false",
        "Send a span for each sampled request to an OpenTelemetry collector",
    ),
    served(
        TRACING,
        "distributed-tracing-address",
        "localhost:4317",
        "Host and port of the collector, which receives OTLP over gRPC without TLS",
    ),
    served(
        TRACING,
        "distributed-tracing-service-name",
        "etcd",
        "Name of the service in spans (service.name), equal on all members",
    ),
    served(
        TRACING,
        "distributed-tracing-instance-id",
        "",
        "Name of this member in spans (service.instance.id), different for each member",
    ),
    served(
        TRACING,
        "distributed-tracing-sampling-rate",
        "0",
        "Requests to trace out of a million. Requests that belong to a traced operation of their client are \
         always traced",
    ),
    ignored(FILES, "max-snapshots", Kind::Text, "5"),
    ignored(FILES, "max-wals", Kind::Text, "5"),
    ignored(LEGACY, "v2-deprecation", Kind::Text, "write-only"),
    ignored(PROFILES, "enable-pprof", Kind::Boolean, "false"),
    ignored(ENGINE, "backend-bbolt-freelist-type", Kind::Text, "map"),
    ignored(ENGINE, "backend-batch-interval", Kind::Duration, "0"),
    ignored(ENGINE, "backend-batch-limit", Kind::Text, "0"),
    ignored(ENGINE, "bootstrap-defrag-threshold-megabytes", Kind::Text, "0"),
    ignored(CHECKED, "compact-hash-check-time", Kind::Duration, "1m"),
    ignored(ENGINE, "compaction-batch-limit", Kind::Text, "1000"),
    ignored(ENGINE, "compaction-sleep-interval", Kind::Duration, "10ms"),
    ignored(DOWNGRADE, "downgrade-check-time", Kind::Duration, "5s"),
    ignored(SILENCE, "raft-read-timeout", Kind::Duration, "5s"),
    ignored(SILENCE, "raft-write-timeout", Kind::Duration, "5s"),
    // Flags that became feature gates. The default is their fixed value in Quorate.
    ignored(CHECKED, "experimental-initial-corrupt-check", Kind::Boolean, "true"),
    ignored(CHECKED, "experimental-compact-hash-check-enabled", Kind::Boolean, "true"),
    ignored(LEASES, "experimental-enable-lease-checkpoint", Kind::Boolean, "true"),
    ignored(LEASES, "experimental-enable-lease-checkpoint-persist", Kind::Boolean, "true"),
    ignored(ENGINE, "experimental-txn-mode-write-with-shared-buffer", Kind::Boolean, "true"),
    ignored(ENGINE, "experimental-stop-grpc-service-on-defrag", Kind::Boolean, "false"),
    ignored(LEGACY, "experimental-enable-v2v3", Kind::Text, ""),
    ignored(DOWNGRADE, "next-cluster-version-compatible", Kind::Boolean, "false"),
    ignored("use --log-level", "debug", Kind::Boolean, "false"),
    ignored("use --log-level", "log-package-levels", Kind::Text, ""),
    ignored("use --log-outputs", "log-output", Kind::Text, "default"),
    // Discovery through the v2 API, which etcd 3.6 removed.
    unsupported(
        "discovery",
        "",
        "use --discovery-endpoints and --discovery-token, or list all members in --initial-cluster",
    ),
    ignored(LEGACY, "discovery-fallback", Kind::Text, "exit"),
    ignored(LEGACY, "discovery-proxy", Kind::Text, ""),
    unsupported("proxy", "off", "quorate cannot run as a proxy; use a TCP or gRPC proxy instead"),
    ignored(LEGACY, "proxy-failure-wait", Kind::Text, "5000"),
    ignored(LEGACY, "proxy-refresh-interval", Kind::Text, "30000"),
    ignored(LEGACY, "proxy-dial-timeout", Kind::Text, "1000"),
    ignored(LEGACY, "proxy-write-timeout", Kind::Text, "5000"),
    ignored(LEGACY, "proxy-read-timeout", Kind::Text, "0"),
    // Flags of the first releases of etcd, which it still accepts.
    ignored(LEGACY, "cluster-active-size", Kind::Text, ""),
    ignored(LEGACY, "cluster-remove-delay", Kind::Text, ""),
    ignored(LEGACY, "cluster-sync-interval", Kind::Text, ""),
    ignored(LEGACY, "config", Kind::Text, ""),
    ignored(LEGACY, "force", Kind::Boolean, ""),
    ignored(LEGACY, "max-result-buffer", Kind::Text, ""),
    ignored(LEGACY, "max-retry-attempts", Kind::Text, ""),
    ignored(LEGACY, "peer-heartbeat-interval", Kind::Text, ""),
    ignored(LEGACY, "peer-election-timeout", Kind::Text, ""),
    ignored(LEGACY, "retry-interval", Kind::Text, ""),
    ignored(LEGACY, "snapshot", Kind::Boolean, ""),
    ignored(LEGACY, "v", Kind::Boolean, ""),
    ignored(LEGACY, "vv", Kind::Boolean, ""),
];
