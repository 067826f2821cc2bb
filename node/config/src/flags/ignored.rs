//! Flags of etcd 3.4 to 3.7 without effect in Quorate. No code reads their values, so they have no fields.

use crate::notation::one_of;
use clap::{Arg, value_parser};

/// These flags are rejected unless they have their default: with another value, etcd would not run as a
/// member of the cluster in `--initial-cluster`. All other flags of this file only cause a warning.
pub const UNSUPPORTED: [&str; 2] = ["discovery", "proxy"];

// Reasons why a flag has no effect.
const FILES: &str = "Quorate deletes old files as soon as they are not needed";
const ENGINE: &str = "a setting of etcd's storage engine, which Quorate does not have";
const CHECKED: &str = "members always compare their data";
const LEASES: &str = "the remaining time of leases always survives a change of the leader";
const SILENCE: &str = "--election-timeout decides when a silent connection between members is closed";
const DOWNGRADE: &str = "there is no older release to return to";
const PROFILES: &str = "there is no Go runtime to profile; `perf top -p PID` shows the load by thread";
const LEGACY: &str = "etcd 3.7 has removed or ignores it; accepted for older configurations";
const DISCOVERY: &str =
    "use --discovery-endpoints and --discovery-token, or list all members in --initial-cluster";
const PROXY: &str = "quorate cannot run as a proxy; use a TCP or gRPC proxy instead";

/// The stages of etcd 3.5 to 3.7.
const V2_DEPRECATION: [&str; 5] =
    ["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

pub fn flags() -> Vec<Arg> {
    let text = |reason: &'static str, name: &'static str, default: &'static str| {
        Arg::new(name).long(name).default_value(default).help(reason).hide(true)
    };
    let switch = |reason, name, default| text(reason, name, default).value_name("BOOLEAN");
    let time = |reason, name, default| text(reason, name, default).value_name("DURATION");
    vec![
        text(FILES, "max-snapshots", "5").value_parser(value_parser!(u32)),
        text(FILES, "max-wals", "5").value_parser(value_parser!(u32)),
        text(LEGACY, "v2-deprecation", "write-only").value_parser(one_of(&V2_DEPRECATION)),
        switch(PROFILES, "enable-pprof", "false"),
        text(ENGINE, "backend-bbolt-freelist-type", "map"),
        time(ENGINE, "backend-batch-interval", "0"),
        text(ENGINE, "backend-batch-limit", "0"),
        text(ENGINE, "bootstrap-defrag-threshold-megabytes", "0"),
        time(CHECKED, "compact-hash-check-time", "1m"),
        text(ENGINE, "compaction-batch-limit", "1000"),
        time(ENGINE, "compaction-sleep-interval", "10ms"),
        time(DOWNGRADE, "downgrade-check-time", "5s"),
        time(SILENCE, "raft-read-timeout", "5s"),
        time(SILENCE, "raft-write-timeout", "5s"),
        // Flags that became feature gates. The default is their fixed value in Quorate.
        switch(CHECKED, "experimental-initial-corrupt-check", "true"),
        switch(CHECKED, "experimental-compact-hash-check-enabled", "true"),
        switch(LEASES, "experimental-enable-lease-checkpoint", "true"),
        switch(LEASES, "experimental-enable-lease-checkpoint-persist", "true"),
        switch(ENGINE, "experimental-txn-mode-write-with-shared-buffer", "true"),
        switch(ENGINE, "experimental-stop-grpc-service-on-defrag", "false"),
        text(LEGACY, "experimental-enable-v2v3", ""),
        switch(DOWNGRADE, "next-cluster-version-compatible", "false"),
        switch("use --log-level", "debug", "false"),
        text("use --log-level", "log-package-levels", ""),
        text("use --log-outputs", "log-output", "default"),
        // Discovery through the v2 API, which etcd 3.6 removed.
        text(DISCOVERY, "discovery", ""),
        text(LEGACY, "discovery-fallback", "exit"),
        text(LEGACY, "discovery-proxy", ""),
        text(PROXY, "proxy", "off"),
        text(LEGACY, "proxy-failure-wait", "5000"),
        text(LEGACY, "proxy-refresh-interval", "30000"),
        text(LEGACY, "proxy-dial-timeout", "1000"),
        text(LEGACY, "proxy-write-timeout", "5000"),
        text(LEGACY, "proxy-read-timeout", "0"),
        // Flags of the first releases of etcd, which it still accepts.
        text(LEGACY, "cluster-active-size", ""),
        text(LEGACY, "cluster-remove-delay", ""),
        text(LEGACY, "cluster-sync-interval", ""),
        text(LEGACY, "config", ""),
        switch(LEGACY, "force", ""),
        text(LEGACY, "max-result-buffer", ""),
        text(LEGACY, "max-retry-attempts", ""),
        text(LEGACY, "peer-heartbeat-interval", ""),
        text(LEGACY, "peer-election-timeout", ""),
        text(LEGACY, "retry-interval", ""),
        switch(LEGACY, "snapshot", ""),
        switch(LEGACY, "v", ""),
        switch(LEGACY, "vv", ""),
    ]
}
