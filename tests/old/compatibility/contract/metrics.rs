//! `/metrics`: names, labels, buckets and values.

use super::{
    Outcome, Setup, TestServer, claims, equal, format_events,
    http::{number, raise},
    message, require,
};
use futures::TryStreamExt as _;
use quorate_web::proto::etcdserverpb::{
    AlarmType, CompactionRequest, DefragmentRequest, HashKvRequest, HashRequest, PutRequest, SnapshotRequest,
};
use regex::Regex;
use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    sync::OnceLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

claims![
    Setup::SharedByThree => [
        metrics_have_the_names_that_dashboards_use,
        metrics_have_etcd_types_labels_and_buckets,
        alert_rules_and_dashboards_find_their_metrics,
    ],
    // Watches of other claims would be counted, too.
    Setup::Own(1, &["--metrics=extensive"]) => [
        extensive_metrics_include_rpc_durations,
        metrics_count_leases_puts_watches_and_hashes,
        metrics_count_compactions_snapshots_and_defragmentations,
        metrics_count_refused_requests_by_limit,
    ],
];

async fn metrics_have_the_names_that_dashboards_use(server: &mut TestServer) -> Outcome {
    // Some metrics appear only after their first event: there are no snapshots, failures or audit records
    // here, and etcd delays its first pings. Some metrics require a flag, and `quorate backup` has its own.
    raise(server, AlarmType::Nospace).await?;
    let untold = [
        "quorate_audit_",
        "quorate_backup_",
        "quorate_spans_",
        "etcd_network_snapshot_",
        "etcd_network_peer_sent_failures",
        "etcd_network_peer_received_failures",
        "etcd_server_learner_promote_failures",
        "etcd_debugging_store_reads",
        "etcd_debugging_store_writes",
        "grpc_server_handling_seconds",
    ];
    let untold_by_etcd = ["etcd_network_peer_round_trip_", "etcd_network_disconnected_peers", "quorate_"];
    let is_told = |name: &str| {
        let by_etcd = untold_by_etcd.iter().filter(|_| !server.is_quorate());
        !untold.iter().chain(by_etcd).any(|start| name.starts_with(start))
    };
    let (_, text) = server.get_page("/metrics")?;
    let served: BTreeSet<_> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    let listed: BTreeSet<_> = super::rows("## Metrics").map(|row| row.what).collect();
    let missing: Vec<_> = listed.difference(&served).filter(|name| is_told(name)).collect();
    equal(missing, [&""; 0])?;
    // etcd has further metrics that Quorate does not serve.
    let unlisted: Vec<_> = served.difference(&listed).filter(|_| server.is_quorate()).collect();
    equal(unlisted, [&""; 0])
}

/// Type, labels and buckets of a metric.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Shape {
    kind: String,
    labels: BTreeSet<String>,
    /// Bucket bounds of a histogram.
    bounds: BTreeSet<String>,
}

/// The shape of every metric with at least one sample, by name.
fn shapes(text: &str) -> BTreeMap<String, Shape> {
    let mut shapes = BTreeMap::<_, Shape>::new();
    let (mut name, mut kind) = ("", "");
    for line in text.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            (name, kind) = declared.split_once(' ').unwrap_or_default();
        }
        let Some(sample) = line.strip_prefix(name).filter(|_| !line.starts_with('#')) else { continue };
        let shape = shapes.entry(name.to_owned()).or_default();
        kind.clone_into(&mut shape.kind);
        let labels =
            sample.split_once('{').and_then(|(_, labels)| labels.rsplit_once('}')).unwrap_or_default().0;
        for (label, value) in labels.split(',').filter_map(|label| label.split_once('=')) {
            match value.trim_matches('"').parse::<f64>() {
                Ok(bound) if label == "le" => drop(shape.bounds.insert(format!("{bound:.6}"))),
                _ => drop(shape.labels.insert(label.to_owned())),
            }
        }
    }
    shapes
}

async fn metrics_have_etcd_types_labels_and_buckets(server: &mut TestServer) -> Outcome {
    /// Filled by the run on etcd, which comes first.
    static OF_ETCD: OnceLock<BTreeMap<String, Shape>> = OnceLock::new();
    let revision = server.set("a", "1").await?;
    server.txn(message::all([message::op(message::range("a", ""))])).await?;
    server.txn(message::all([message::op(message::put("a", "2"))])).await?;
    server.get("a").await?;
    server.delete(message::delete("a", "")).await?;
    server.compact(revision).await?;
    let lease = server.grant(0, 100).await?.id;
    server.revoke(lease).await?;
    require(server.range(message::range("", "")).await.is_err(), &"no key")?;
    server.get_page("/livez")?;
    let (_, text) = server.get_page("/metrics")?;
    for sample in [
        r#"etcd_server_apply_duration_seconds_count{op="Put",success="true",version="v3"}"#,
        r#"etcd_server_apply_duration_seconds_count{op="DeleteRange",success="true",version="v3"}"#,
        r#"etcd_server_apply_duration_seconds_count{op="Txn",success="true",version="v3"}"#,
        r#"etcd_server_apply_duration_seconds_count{op="Compaction",success="true",version="v3"}"#,
        r#"etcd_server_apply_duration_seconds_count{op="LeaseGrant",success="true",version="v3"}"#,
        r#"etcd_server_apply_duration_seconds_count{op="LeaseRevoke",success="true",version="v3"}"#,
        r#"etcd_server_request_duration_seconds_count{success="true",type="Put"}"#,
        r#"etcd_server_request_duration_seconds_count{success="true",type="Range"}"#,
        r#"etcd_server_request_duration_seconds_count{success="true",type="ReadonlyTxn"}"#,
        r#"etcd_server_range_duration_seconds_count{success="true"}"#,
        r#"etcd_server_healthchecks_total{name="serializable_read",status="success",type="livez"}"#,
    ] {
        require(text.contains(sample), &sample)?;
    }
    let found = shapes(&text);
    if !server.is_quorate() {
        OF_ETCD.get_or_init(|| found);
        return Ok(());
    }
    let expected = OF_ETCD.get().ok_or("the claim was not checked on etcd first")?;
    let common: Vec<_> =
        found.iter().filter_map(|(name, shape)| Some((name, shape, expected.get(name)?))).collect();
    require(common.len() > 50, &common.len())?;
    let different: Vec<_> = common.into_iter().filter(|(_, found, expected)| found != expected).collect();
    require(different.is_empty(), &different)
}

/// The rules for Prometheus that users load.
const RULES: &str = include_str!("../../../../packaging/examples/alerts.yaml");
/// Labels that Prometheus adds to each sample, and `le`, the label of histogram buckets.
const ADDED_LABELS: [&str; 3] = ["instance", "job", "le"];

/// Metrics in etcd's published alert rules and Grafana dashboard, with their types and the labels that are
/// used. Failures of connections have no sample here.
const PUBLISHED: [(&str, &str, &[&str]); 19] = [
    ("etcd_disk_backend_commit_duration_seconds", "histogram", &[]),
    ("etcd_disk_wal_fsync_duration_seconds", "histogram", &[]),
    ("etcd_mvcc_db_total_size_in_bytes", "gauge", &[]),
    ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", &[]),
    ("etcd_network_client_grpc_received_bytes_total", "counter", &[]),
    ("etcd_network_client_grpc_sent_bytes_total", "counter", &[]),
    ("etcd_network_peer_received_bytes_total", "counter", &["From"]),
    ("etcd_network_peer_sent_bytes_total", "counter", &["To"]),
    ("etcd_network_peer_round_trip_time_seconds", "histogram", &["To"]),
    ("etcd_server_has_leader", "gauge", &[]),
    ("etcd_server_leader_changes_seen_total", "counter", &[]),
    ("etcd_server_proposals_applied_total", "gauge", &[]),
    ("etcd_server_proposals_committed_total", "gauge", &[]),
    ("etcd_server_proposals_failed_total", "counter", &[]),
    ("etcd_server_proposals_pending", "gauge", &[]),
    ("etcd_server_quota_backend_bytes", "gauge", &[]),
    ("grpc_server_handled_total", "counter", &["grpc_code", "grpc_method", "grpc_service", "grpc_type"]),
    ("grpc_server_started_total", "counter", &["grpc_method", "grpc_service", "grpc_type"]),
    ("process_resident_memory_bytes", "gauge", &[]),
];

async fn alert_rules_and_dashboards_find_their_metrics(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    raise(server, AlarmType::Nospace).await?;
    // etcd delays its first pings.
    let is_served = |name: &str| server.is_quorate() || !name.starts_with("etcd_network_peer_round_trip_");
    let served = shapes(&server.get_page("/metrics")?.1);
    for (name, kind, labels) in PUBLISHED.into_iter().filter(|(name, ..)| is_served(name)) {
        let shape = served.get(name).ok_or(name)?;
        equal((name, &shape.kind[..]), (name, kind))?;
        require(labels.iter().all(|label| shape.labels.contains(*label)), &(name, shape))?;
    }
    let metric = Regex::new(r#"\b((?:etcd|quorate|grpc_server|process)_[a-z_]+)(?:\{([^}]*)\})?"#)?;
    let (selected, grouped) =
        (Regex::new(r#"([a-z_]+)=~?""#)?, Regex::new(r"by \(([^)]*)\)|\$labels\.(\w+)")?);
    let mut found = 0;
    for rule in RULES.split("- alert: ").skip(1) {
        let mut known: BTreeSet<&str> = ADDED_LABELS.into();
        for used in metric.captures_iter(rule) {
            let name = used.get(1).map_or("", |name| name.as_str());
            // `quorate backup` writes its metrics to a file.
            if name.starts_with("quorate_backup_") {
                require(super::rows("## Metrics").any(|row| row.what == name), &name)?;
                continue;
            }
            if (name.starts_with("quorate_") && !server.is_quorate()) || !is_served(name) {
                known.extend(["limit", "To"]);
                continue;
            }
            let shape = served.get(name.strip_suffix("_bucket").unwrap_or(name)).ok_or(name)?;
            equal((name, shape.kind == "histogram"), (name, name.ends_with("_bucket")))?;
            known.extend(shape.labels.iter().map(String::as_str));
            let labels = used.get(2).map_or("", |labels| labels.as_str());
            for label in selected.captures_iter(labels).filter_map(|label| label.get(1)) {
                require(known.contains(label.as_str()), &(name, label.as_str()))?;
            }
            found += 1;
        }
        let labels = grouped.captures_iter(rule).filter_map(|labels| labels.get(1).or(labels.get(2)));
        for label in labels.flat_map(|labels| labels.as_str().split(", ")) {
            require(known.contains(label), &(rule, label))?;
        }
    }
    require(found > 10, &found)
}

/// Values of metrics without labels; `None` if one is missing.
fn values<const N: usize>(server: &TestServer, names: [&str; N]) -> Result<[i64; N], Box<dyn Error>> {
    let (_, text) = server.get_page("/metrics")?;
    let mut values = [0; N];
    for (value, name) in values.iter_mut().zip(names) {
        let found =
            text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse::<f64>().ok());
        *value = found.ok_or(name)? as i64;
    }
    Ok(values)
}

/// Waits until the metrics have grown by the expected numbers since `before`. Both servers count some events
/// slightly after their effect.
async fn have_grown<const N: usize>(
    server: &TestServer,
    counted: [(&str, i64); N],
    before: [i64; N],
) -> Outcome {
    let names = counted.map(|(name, _)| name);
    let mut expected = before;
    expected.iter_mut().zip(counted).for_each(|(value, (_, more))| *value += more);
    for _ in 0..50 {
        if values(server, names)? == expected {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    equal(values(server, names)?, expected)
}

async fn metrics_count_leases_puts_watches_and_hashes(server: &mut TestServer) -> Outcome {
    const COUNTED: [(&str, i64); 11] = [
        ("etcd_debugging_mvcc_total_put_size_in_bytes", 4),
        ("etcd_debugging_mvcc_events_total", 2),
        ("etcd_debugging_mvcc_pending_events_total", 0),
        ("etcd_debugging_mvcc_slow_watcher_total", 0),
        ("etcd_debugging_lease_ttl_total_count", 1),
        ("etcd_debugging_lease_ttl_total_sum", 2),
        ("etcd_debugging_lease_renewed_total", 1),
        ("etcd_debugging_server_lease_expired_total", 1),
        ("etcd_mvcc_hash_duration_seconds_count", 1),
        ("etcd_mvcc_hash_rev_duration_seconds_count", 1),
        ("etcd_debugging_auth_revision", 0),
    ];
    let before = values(server, COUNTED.map(|(name, _)| name))?;
    let (_, auth) = server.post("/v3/auth/status", "{}")?;
    equal(before.last().copied(), Some(number(&auth["authRevision"])))?;
    let lease = server.grant(0, 2).await?.id;
    server.keep_alive(lease).await?;
    let (mut watcher, _) = server.watch(message::watch("a", "")).await?;
    server.put(PutRequest { lease, ..message::put("a", "bcd") }).await?;
    equal(format_events(&watcher.events(2).await?), "+a -a")?;
    server.maintenance().hash(HashRequest {}).await?;
    server.maintenance().hash_kv(HashKvRequest { revision: 0 }).await?;
    have_grown(server, COUNTED, before).await
}

async fn metrics_count_compactions_snapshots_and_defragmentations(server: &mut TestServer) -> Outcome {
    const COUNTED: [(&str, i64); 5] = [
        ("etcd_debugging_mvcc_db_compaction_keys_total", 3),
        ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count", 1),
        ("etcd_disk_backend_snapshot_duration_seconds_count", 1),
        ("etcd_disk_backend_defrag_duration_seconds_count", 1),
        ("etcd_disk_defrag_inflight", 0),
    ];
    const LAST: [&str; 1] = ["etcd_debugging_mvcc_db_compaction_last"];
    // Versions that earlier claims have left must not count.
    let revision = server.set("a", "0").await?;
    server.kv().compact(CompactionRequest { revision, physical: true }).await?;
    let before = values(server, COUNTED.map(|(name, _)| name))?;
    // The compaction deletes the versions 0 to 2 and keeps version 3.
    for value in ["1", "2", "3"] {
        server.set("a", value).await?;
    }
    let revision = server.revision().await?;
    server.kv().compact(CompactionRequest { revision, physical: true }).await?;
    let _: Vec<_> =
        server.maintenance().snapshot(SnapshotRequest {}).await?.into_inner().try_collect().await?;
    server.maintenance().defragment(DefragmentRequest {}).await?;
    have_grown(server, COUNTED, before).await?;
    let [last] = values(server, LAST)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().cast_signed();
    require((now - 60..=now).contains(&last), &last)
}

async fn metrics_count_refused_requests_by_limit(server: &mut TestServer) -> Outcome {
    const COUNTED: [(&str, i64); 3] = [
        (r#"quorate_requests_refused_total{limit="--max-txn-ops"}"#, 2),
        (r#"quorate_requests_refused_total{limit="--max-request-bytes"}"#, 2),
        (r#"quorate_requests_refused_total{limit="Limits::pending_proposals"}"#, 0),
    ];
    let before =
        if server.is_quorate() { values(server, COUNTED.map(|(name, _)| name))? } else { [0; COUNTED.len()] };
    let reads: Vec<_> = (0..200).map(|_| message::op(message::range("a", ""))).collect();
    require(server.txn(message::all(reads)).await.is_err(), &"200 operations were accepted")?;
    for bytes in [1_600_000, 2_200_000] {
        let put = server.put(message::put("a", &"v".repeat(bytes))).await;
        require(put.is_err(), &bytes)?;
    }
    let read = r#"{"requestRange": {"key": "YQ=="}}"#;
    let txn = format!(r#"{{"success": [{}]}}"#, [read; 200].join(","));
    equal(server.post("/v3/kv/txn", &txn)?.0, 400)?;
    if server.is_quorate() { have_grown(server, COUNTED, before).await } else { Ok(()) }
}

async fn extensive_metrics_include_rpc_durations(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    let (_, text) = server.get_page("/metrics")?;
    let of_puts = r#"grpc_server_handling_seconds_count{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#;
    require(text.contains(of_puts), &text)?;
    let shape = shapes(&text).remove("grpc_server_handling_seconds").ok_or("no metric")?;
    let bounds =
        ["0.005", "0.010", "0.025", "0.050", "0.100", "0.250", "0.500", "1.000", "2.500", "5.000", "10.000"];
    let bounds: BTreeSet<_> =
        bounds.into_iter().map(|bound| format!("{bound}000")).chain(["inf".to_owned()]).collect();
    let labels = ["grpc_method", "grpc_service", "grpc_type"].map(str::to_owned).into();
    equal(shape, Shape { kind: "histogram".into(), labels, bounds })
}
