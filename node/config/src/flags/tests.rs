use super::*;
#[path = "../../../../core/tests/support/pages.rs"]
mod pages;

use crate::Config;
use std::ffi::OsString;

/// All flags of etcd 3.5 to 3.7.
const OF_ETCD: &str = "
    advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention auto-tls \
    backend-batch-interval
    backend-batch-limit backend-bbolt-freelist-type bcrypt-cost bootstrap-defrag-threshold-megabytes \
    cert-file cipher-suites
    client-cert-allowed-hostname client-cert-auth client-cert-file client-crl-file client-key-file \
    compact-hash-check-time
    compaction-batch-limit compaction-sleep-interval config-file corrupt-check-time cors data-dir discovery \
    discovery-cacert
    discovery-cert discovery-dial-timeout discovery-endpoints discovery-fallback \
    discovery-insecure-skip-tls-verify
    discovery-insecure-transport discovery-keepalive-time discovery-keepalive-timeout discovery-key \
    discovery-password
    discovery-proxy discovery-request-timeout discovery-srv discovery-srv-name discovery-token discovery-user
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name
    downgrade-check-time election-timeout enable-distributed-tracing enable-grpc-gateway enable-log-rotation \
    enable-pprof enable-v2
    experimental-bootstrap-defrag-threshold-megabytes experimental-compact-hash-check-enabled \
    experimental-compact-hash-check-time
    experimental-compaction-batch-limit experimental-compaction-sleep-interval experimental-corrupt-check-time
    experimental-distributed-tracing-address experimental-distributed-tracing-instance-id
    experimental-distributed-tracing-sampling-rate experimental-distributed-tracing-service-name \
    experimental-downgrade-check-time
    experimental-enable-distributed-tracing experimental-enable-lease-checkpoint \
    experimental-enable-lease-checkpoint-persist
    experimental-enable-v2v3 experimental-initial-corrupt-check experimental-memory-mlock
    experimental-peer-skip-client-san-verification experimental-snapshot-catchup-entries \
    experimental-stop-grpc-service-on-defrag
    experimental-txn-mode-write-with-shared-buffer experimental-warning-apply-duration \
    experimental-warning-unary-request-duration
    experimental-watch-progress-notify-interval feature-gates force-new-cluster grpc-keepalive-interval \
    grpc-keepalive-min-time
    grpc-keepalive-timeout heartbeat-interval host-whitelist initial-advertise-peer-urls initial-cluster \
    initial-cluster-state
    initial-cluster-token initial-election-tick-advance key-file listen-client-http-urls listen-client-urls \
    listen-metrics-urls
    listen-peer-urls log-format log-level log-outputs log-rotation-config-json logger max-concurrent-streams \
    max-learners
    max-request-bytes max-snapshots max-txn-ops max-wals memory-mlock metrics name peer-auto-tls \
    peer-cert-allowed-cn
    peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth peer-client-cert-file \
    peer-client-key-file peer-crl-file
    peer-key-file peer-skip-client-san-verification peer-trusted-ca-file pre-vote proxy proxy-dial-timeout \
    proxy-failure-wait
    proxy-read-timeout proxy-refresh-interval proxy-write-timeout quota-backend-bytes raft-read-timeout \
    raft-write-timeout
    self-signed-cert-validity snapshot-catchup-entries snapshot-count socket-reuse-address socket-reuse-port \
    strict-reconfig-check
    tls-max-version tls-min-version trusted-ca-file unsafe-no-fsync v2-deprecation wal-dir \
    warning-apply-duration
    warning-unary-request-duration watch-progress-notify-interval
";

/// Flags of other modes than a member of the cluster in `--initial-cluster`.
const UNSUPPORTED: [&str; 2] = ["discovery", "proxy"];

#[test]
fn every_flag_of_etcd_is_known() {
    for name in OF_ETCD.split_whitespace() {
        let flag = find(name).unwrap_or_else(|| panic!("--{name} is unknown"));
        assert_eq!(flag.support == Support::DefaultOnly, UNSUPPORTED.contains(&name), "--{name}");
    }
}

#[test]
fn only_the_durations_of_etcd_are_nanoseconds_in_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |text: String| {
        std::fs::write(&file, text).unwrap();
        Config::read(["--config-file".into(), file.path().into()], [])
    };
    for Flag { name, .. } in all().filter(|flag| flag.kind == Kind::Duration) {
        let number = read(format!("{name}: 604800"));
        if OF_ETCD.split_whitespace().any(|known| known == name) {
            number.expect(name);
        } else {
            let error = number.expect_err(name).message;
            assert!(error.contains(name) && error.contains("expected a duration with the unit"), "{error}");
            read(format!("{name}: 168h")).expect(name);
        }
    }
    assert_eq!(
        read("backup-verify-interval: 0".into()).unwrap().backup.backup_verify_interval,
        Duration::ZERO
    );
}

/// clap checks this only with debug assertions, which are off in dependencies.
#[test]
fn flags_have_distinct_names_and_ids() {
    for flag in all() {
        let equal = all().filter(|other| other.name == flag.name || other.arg.get_id() == flag.arg.get_id());
        assert_eq!(equal.count(), 1, "--{}", flag.name);
    }
}

/// A published configuration with which other projects start etcd.
struct Distribution {
    name: &'static str,
    arguments: &'static str,
    environment: &'static [(&'static str, &'static str)],
    file: &'static str,
    /// Flags that cause a warning because they have no effect.
    idle: &'static [&'static str],
}

const DISTRIBUTIONS: [Distribution; 7] = [
    Distribution {
        name: "kubeadm",
        arguments: "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=server.crt \
                    --client-cert-auth=true --data-dir=/var/lib/etcd \
                    --feature-gates=InitialCorruptCheck=true \
                    --initial-advertise-peer-urls=https://10.0.0.1:2380 \
                    --initial-cluster=a=https://10.0.0.1:2380 --key-file=server.key \
                    --listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 \
                    --listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://10.0.0.1:2380 \
                    --name=a --peer-cert-file=peer.crt --peer-client-cert-auth=true --peer-key-file=peer.key \
                    --peer-trusted-ca-file=ca.crt --snapshot-count=10000 --trusted-ca-file=ca.crt \
                    --watch-progress-notify-interval=5s",
        environment: &[],
        file: "",
        idle: &[],
    },
    Distribution {
        name: "kubeadm and Talos with etcd 3.5",
        arguments: "--auto-tls=false --peer-auto-tls=false --experimental-compact-hash-check-enabled=true \
                    --experimental-initial-corrupt-check=true \
                    --experimental-watch-progress-notify-interval=5s",
        environment: &[],
        file: "",
        idle: &[],
    },
    Distribution {
        name: "OpenShift",
        arguments: "--logger=zap --log-level=info --experimental-initial-corrupt-check=true \
                    --snapshot-count=10000",
        environment: &[
            (
                "ETCD_CIPHER_SUITES",
                "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            ),
            ("ETCD_ELECTION_TIMEOUT", "1000"),
            ("ETCD_ENABLE_PPROF", "true"),
            ("ETCD_EXPERIMENTAL_MAX_LEARNERS", "1"),
            ("ETCD_EXPERIMENTAL_WARNING_APPLY_DURATION", "200ms"),
            ("ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL", "5s"),
            ("ETCD_HEARTBEAT_INTERVAL", "100"),
            ("ETCD_IMAGE", ""),
            ("ETCD_QUOTA_BACKEND_BYTES", "8589934592"),
            ("ETCD_SOCKET_REUSE_ADDRESS", "true"),
            ("ETCD_STATIC_POD_VERSION", "7"),
            ("ETCD_TLS_MIN_VERSION", "TLS1.2"),
        ],
        file: "",
        idle: &["ETCD_ENABLE_PPROF"],
    },
    Distribution {
        name: "k3s and RKE2",
        arguments: "",
        environment: &[],
        file: "{name: a, data-dir: /var/lib/etcd, election-timeout: 5000, heartbeat-interval: 500, \
               force-new-cluster: false, experimental-initial-corrupt-check: true, \
               experimental-watch-progress-notify-interval: 5000000000, \
               initial-advertise-peer-urls: 'https://10.0.0.1:2380', \
               initial-cluster: 'a=https://10.0.0.1:2380', advertise-client-urls: 'https://10.0.0.1:2379', \
               listen-client-http-urls: 'https://127.0.0.1:2382', \
               listen-client-urls: 'https://127.0.0.1:2379,https://10.0.0.1:2379', \
               listen-metrics-urls: 'http://127.0.0.1:2381', \
               listen-peer-urls: 'https://127.0.0.1:2380,https://10.0.0.1:2380', log-outputs: [stderr], \
               logger: zap, snapshot-count: 10000, socket-options: {reuse-address: true, reuse-port: true}, \
               client-transport-security: {cert-file: c, key-file: k, client-cert-auth: true, \
               trusted-ca-file: a}, peer-transport-security: {cert-file: c, key-file: k, \
               client-cert-auth: true, trusted-ca-file: a}}",
        idle: &[],
    },
    Distribution {
        name: "kOps",
        arguments: "",
        environment: &[
            ("ETCD_ENABLE_V2", "false"),
            ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true"),
            ("ETCD_LOGGER", "zap"),
            ("ETCD_LOG_OUTPUTS", "stdout"),
            ("ETCD_STRICT_RECONFIG_CHECK", "true"),
        ],
        file: "",
        idle: &[],
    },
    Distribution {
        name: "Bitnami's chart",
        arguments: "",
        environment: &[
            ("ETCD_AUTO_COMPACTION_MODE", "periodic"),
            ("ETCD_INITIAL_CLUSTER_TOKEN", "etcd-cluster-k8s"),
            ("ETCD_ON_K8S", "yes"),
            ("ETCD_ROOT_PASSWORD", "a secret"),
            ("ETCD_START_FROM_SNAPSHOT", "no"),
        ],
        file: "",
        idle: &[],
    },
    Distribution {
        name: "the sample file of etcd",
        arguments: "",
        environment: &[],
        file: "{name: default, data-dir: , wal-dir: , snapshot-count: 10000, heartbeat-interval: 100, \
               election-timeout: 1000, quota-backend-bytes: 0, max-snapshots: 5, max-wals: 5, cors: , \
               discovery: , discovery-fallback: proxy, discovery-proxy: , discovery-srv: , \
               initial-cluster: , initial-cluster-token: etcd-cluster, initial-cluster-state: new, \
               strict-reconfig-check: false, enable-pprof: true, proxy: 'off', proxy-failure-wait: 5000, \
               proxy-refresh-interval: 30000, proxy-dial-timeout: 1000, proxy-write-timeout: 5000, \
               proxy-read-timeout: 0, client-transport-security: {cert-file: , key-file: , \
               client-cert-auth: false, trusted-ca-file: , auto-tls: false}, \
               peer-transport-security: {cert-file: , client-cert-auth: false, auto-tls: false, \
               allowed-cn: , allowed-hostname: }, self-signed-cert-validity: 1, log-level: debug, \
               logger: zap, log-outputs: [stderr], force-new-cluster: false, auto-compaction-mode: periodic, \
               auto-compaction-retention: '1', cipher-suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, \
               TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384], tls-min-version: TLS1.2, tls-max-version: TLS1.3}",
        idle: &["discovery-fallback", "enable-pprof"],
    },
];

#[test]
fn published_etcd_configurations_are_accepted() {
    for Distribution { name, arguments, environment, file, idle } in DISTRIBUTIONS {
        let settings = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&settings, file).unwrap();
        let mut arguments: Vec<OsString> = arguments.split_whitespace().map(OsString::from).collect();
        if !file.is_empty() {
            arguments.extend(["--config-file".into(), settings.path().into()]);
        }
        let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
        let config =
            Config::read(arguments, environment).unwrap_or_else(|usage| panic!("{name}: {}", usage.message));
        let warned =
            config.warnings.iter().filter_map(|warning| warning.split_once(" has no effect in Quorate"));
        let warned: Vec<&str> = warned.filter_map(|(source, _)| source.split(' ').next()).collect();
        assert_eq!(warned, idle, "{name}");
        assert!(
            !config.warnings.iter().any(|warning| warning.contains("a secret")),
            "{name}: {:?}",
            config.warnings
        );
    }
}

#[test]
fn the_newer_name_of_a_flag_wins() {
    let learners = |environment: &[(&str, &str)]| {
        let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
        Config::read([], environment).unwrap().learners_max
    };
    assert_eq!(learners(&[("ETCD_EXPERIMENTAL_MAX_LEARNERS", "3")]), 3);
    assert_eq!(learners(&[("ETCD_MAX_LEARNERS", "2"), ("ETCD_EXPERIMENTAL_MAX_LEARNERS", "3")]), 2);
}

#[test]
fn the_error_of_an_unsupported_flag_names_an_alternative() {
    let rejection = |arguments: &[&str], environment: &[(&str, &str)]| {
        let environment = environment.iter().map(|(name, value)| (name.into(), value.into()));
        Config::read(arguments.iter().map(OsString::from), environment).unwrap_err().message
    };
    let expected = "--discovery is not supported (value \"http://a.b\"): use --discovery-endpoints";
    assert!(rejection(&["--discovery=http://a.b"], &[]).starts_with(expected));
    assert!(
        rejection(&[], &[("ETCD_PROXY", "on")]).starts_with("ETCD_PROXY is not supported (value \"on\"): ")
    );
}

/// The tables of docs/reference/flags.md.
fn reference_tables() -> String {
    let cell = |text: &str| text.replace('|', "\\|");
    let heading = |flag: &Flag<'static>| flag.arg.get_help_heading().unwrap();
    let mut groups: Vec<&str> =
        all().filter(|flag| flag.support == Support::Served).map(|flag| heading(&flag)).collect();
    groups.dedup();
    let mut text = String::new();
    for group in groups {
        text += &format!("\n## {group}\n\n| flag | default | description |\n|---|---|---|\n");
        for flag in all().filter(|flag| flag.support == Support::Served && heading(flag) == group) {
            let default =
                if flag.default.is_empty() { String::new() } else { format!(" `{}`", cell(flag.default)) };
            text += &format!("| `--{}` |{default} | {} |\n", flag.name, cell(&flag.help()));
        }
    }
    text += "\n## Accepted without effect\n\n| flags | reason |\n|---|---|\n";
    let ignored: Vec<Flag> = all().filter(|flag| flag.support == Support::Ignored).collect();
    let mut reasons = Vec::new();
    for flag in &ignored {
        if !reasons.contains(&flag.help()) {
            reasons.push(flag.help());
        }
    }
    for reason in reasons {
        let names = ignored.iter().filter(|flag| flag.help() == reason);
        let names: Vec<String> = names.map(|flag| format!("`--{}`", flag.name)).collect();
        text += &format!("| {} | {} |\n", names.join(", "), cell(&reason));
    }
    text += "\n## Refused\n\n| flag | next step |\n|---|---|\n";
    for flag in all().filter(|flag| flag.support == Support::DefaultOnly) {
        text += &format!("| `--{}` | {} |\n", flag.name, cell(&flag.help()));
    }
    text
}

#[test]
fn reference_page_lists_every_flag() {
    const MARKER: &str = "generated from the definitions of the flags. -->\n";
    let package = std::env::var("CARGO_MANIFEST_DIR").expect("run by cargo");
    let path = format!("{package}/../../docs/reference/flags.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (written_by_hand, _) = page.split_once(MARKER).expect("the marker above the tables");
    let expected = format!("{written_by_hand}{MARKER}{}", reference_tables());
    pages::assert_current(path, &expected);
}
