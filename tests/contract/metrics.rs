//! `/metrics`: names, labels, buckets and values.

use super::{
    assert_invalid, auth::auth_revision, compaction::compact_physically, listed, maintenance::raise, single,
    start,
};
use futures::TryStreamExt as _;
use harness::{
    client::format_events,
    message::{all, delete, op, put, range, watch},
    prelude::*,
};
use regex::Regex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    time::{SystemTime, UNIX_EPOCH},
};

/// Starts three members, and sends the requests after which the first member has most of its metrics.
async fn used_cluster() -> Result<Cluster> {
    let cluster = start(3, &[]).await?;
    eventually("a request of each kind is served", async || {
        let revision = cluster.set("a", "1").await?;
        cluster.txn(all([op(range("a", ""))])).await?;
        cluster.txn(all([op(put("a", "2"))])).await?;
        cluster.get("a").await?;
        cluster.delete(delete("a", "")).await?;
        cluster.compact(revision).await?;
        cluster.revoke(cluster.grant(0, 100).await?.id).await?;
        Ok(())
    })
    .await?;
    eventually("an alarm is raised", async || Ok(raise(&cluster, AlarmType::Nospace).await.map(drop)?))
        .await?;
    cluster.get_page("/livez")?;
    if cluster.is_quorate() {
        let has_pinged =
            async || Ok(shapes(&cluster)?.contains_key("etcd_network_peer_round_trip_time_seconds"));
        eventually("a round trip is measured", has_pinged).await?;
        let has_judged = async || Ok(shapes(&cluster)?.contains_key("quorate_verdict_finding"));
        eventually("the verdict has the alarm", has_judged).await?;
    }
    Ok(cluster)
}

#[tokio::test]
async fn metrics_have_the_names_that_dashboards_use() -> Result<()> {
    let cluster = used_cluster().await?;
    // Some metrics appear only after their first event: there are no snapshots, failures or audit records
    // here, and etcd delays its first pings. Some require a flag or a quota, and `quorate backup` has its own.
    let untold = [
        "quorate_audit_",
        "quorate_backup_",
        "quorate_prefix_quota_",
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
        let by_etcd = untold_by_etcd.iter().filter(|_| !cluster.is_quorate());
        !untold.iter().chain(by_etcd).any(|start| name.starts_with(start))
    };
    let (_, text) = cluster.get_page("/metrics")?;
    let served: BTreeSet<_> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    let names = listed("metrics")?;
    let missing: Vec<_> = names.iter().filter(|name| is_told(name) && !served.contains(&name[..])).collect();
    assert!(missing.is_empty(), "listed in parts.yaml, but not served: {missing:?}");
    let omitted: Vec<_> = listed("omitted metrics")?.into_iter().collect();
    let omitted = Regex::new(&format!("^({})$", omitted.join("|").replace('*', ".*")))?;
    let is_known =
        |name: &str| if omitted.is_match(name) { !cluster.is_quorate() } else { names.contains(name) };
    let unknown: Vec<_> = served.iter().filter(|name| !is_known(name)).collect();
    assert!(unknown.is_empty(), "served, but not listed in parts.yaml: {unknown:?}");
    Ok(())
}

/// Type, labels and buckets of a metric.
#[derive(PartialEq, Eq, Debug, Default, serde::Serialize, serde::Deserialize)]
struct Shape {
    kind: String,
    labels: BTreeSet<String>,
    /// Bucket bounds of a histogram.
    bounds: BTreeSet<String>,
}

/// The shape of every metric with at least one sample, by name.
fn shapes(client: &Client) -> Result<BTreeMap<String, Shape>> {
    let (_, text) = client.get_page("/metrics")?;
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
    Ok(shapes)
}

/// Both servers are compared with a recording of etcd, one metric on each line.
#[tokio::test]
async fn metrics_have_etcd_types_labels_and_buckets() -> Result<()> {
    let cluster = used_cluster().await?;
    let applied = ["Put", "DeleteRange", "Txn", "Compaction", "LeaseGrant", "LeaseRevoke"]
        .map(|op| format!(r#"apply_duration_seconds_count{{op="{op}",success="true",version="v3"}}"#));
    let requested = ["Put", "Range", "ReadonlyTxn"]
        .map(|kind| format!(r#"request_duration_seconds_count{{success="true",type="{kind}"}}"#));
    let others = [
        r#"range_duration_seconds_count{success="true"}"#,
        r#"healthchecks_total{name="serializable_read",status="success",type="livez"}"#,
    ];
    for sample in applied.iter().chain(&requested).map(String::as_str).chain(others) {
        assert!(cluster.metric(&format!("etcd_server_{sample}"))? > 0.0, "{sample}");
    }
    let (mut served, path) =
        (shapes(&cluster)?, programs::workspace().join("tests/contract/etcd-metrics.jsonl"));
    let names = listed("metrics")?;
    served.retain(|name, _| names.contains(name));
    if !cluster.is_quorate() && std::env::var_os("UPDATE_DOCS").is_some() {
        let lines = served.iter().map(|metric| Ok(serde_json::to_string(&metric)? + "\n"));
        fs::write(&path, lines.collect::<Result<String>>()?)?;
    }
    let recorded = fs::read_to_string(path)?
        .lines()
        .map(serde_json::from_str)
        .collect::<Result<Vec<(String, Shape)>, _>>()?;
    let update = "to record etcd again: UPDATE_DOCS=1 cargo test --test heavy metrics_have_etcd_types";
    let common: Vec<_> =
        recorded.iter().filter_map(|(name, shape)| Some((name, served.get(name)?, shape))).collect();
    assert!(common.len() > 50, "only {} metrics are compared; {update}", common.len());
    for (name, found, expected) in common {
        assert_eq!(found, expected, "{name}; {update}");
    }
    Ok(())
}

/// The rules for Prometheus that users load.
const RULES: &str = include_str!("../../packaging/examples/alerts.yaml");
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

#[tokio::test]
async fn alert_rules_and_dashboards_find_their_metrics() -> Result<()> {
    let cluster = used_cluster().await?;
    // etcd delays its first pings.
    let is_served = |name: &str| cluster.is_quorate() || !name.starts_with("etcd_network_peer_round_trip_");
    let served = shapes(&cluster)?;
    for (name, kind, labels) in PUBLISHED.into_iter().filter(|(name, ..)| is_served(name)) {
        let shape = served.get(name).context(name)?;
        assert_eq!(shape.kind, kind, "{name}");
        assert!(labels.iter().all(|label| shape.labels.contains(*label)), "{name}: {shape:?}");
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
                assert!(listed("metrics")?.contains(name), "{name:?}");
                continue;
            }
            if (name.starts_with("quorate_") && !cluster.is_quorate()) || !is_served(name) {
                known.extend(["limit", "To", "kind", "member"]);
                continue;
            }
            let shape = served.get(name.strip_suffix("_bucket").unwrap_or(name)).context(name)?;
            assert_eq!(shape.kind == "histogram", name.ends_with("_bucket"), "{name}");
            known.extend(shape.labels.iter().map(String::as_str));
            let labels = used.get(2).map_or("", |labels| labels.as_str());
            for label in selected.captures_iter(labels).filter_map(|label| label.get(1)) {
                assert!(known.contains(label.as_str()), "{name} has no label {label:?}");
            }
            found += 1;
        }
        let labels = grouped.captures_iter(rule).filter_map(|labels| labels.get(1).or(labels.get(2)));
        for label in labels.flat_map(|labels| labels.as_str().split(", ")) {
            assert!(known.contains(label), "no metric has the label {label} of {rule}");
        }
    }
    assert!(found > 10, "{found:?}");
    Ok(())
}

/// Waits until the metrics exist and have these values. Both servers count some events slightly after their
/// effect.
async fn wait_counted(client: &Client, expected: &[(&str, u64)]) -> Result<()> {
    eventually("the metrics have counted", async || {
        let (_, text) = client.get_page("/metrics")?;
        for (name, count) in expected {
            let value = client.metric(name)?;
            ensure!(text.contains(name) && value == *count as f64, "{name} is {value}, not {count}");
        }
        Ok(())
    })
    .await
}

#[tokio::test]
async fn metrics_count_leases_puts_watches_and_hashes() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(0, 2).await?;
    let lease = cluster.grant(0, 600).await?.id;
    cluster.keep_alive(lease).await?;
    let (mut watcher, _) = cluster.watch(watch("a", "")).await?;
    cluster.put(PutRequest { lease, ..put("a", "bcd") }).await?;
    cluster.revoke(lease).await?;
    assert_eq!(format_events(&watcher.events(2).await?), "+a -a");
    cluster.maintenance().hash(HashRequest {}).await?;
    cluster.maintenance().hash_kv(HashKvRequest { revision: 0 }).await?;
    let counted = [
        ("etcd_debugging_server_lease_expired_total", 1),
        ("etcd_debugging_mvcc_total_put_size_in_bytes", 4),
        ("etcd_debugging_mvcc_events_total", 2),
        ("etcd_debugging_mvcc_pending_events_total", 0),
        ("etcd_debugging_mvcc_slow_watcher_total", 0),
        ("etcd_debugging_lease_ttl_total_count", 2),
        ("etcd_debugging_lease_ttl_total_sum", 602),
        ("etcd_debugging_lease_renewed_total", 1),
        ("etcd_mvcc_hash_duration_seconds_count", 1),
        ("etcd_mvcc_hash_rev_duration_seconds_count", 1),
        ("etcd_debugging_auth_revision", auth_revision(&cluster).await?),
    ];
    wait_counted(&cluster, &counted).await
}

#[tokio::test]
async fn metrics_count_compactions_snapshots_and_defragmentations() -> Result<()> {
    let now = || anyhow::Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() as f64);
    let (cluster, begun) = (single().await?, now()?);
    // The compaction deletes the versions 0 to 2 and keeps version 3.
    for value in ["0", "1", "2", "3"] {
        cluster.set("a", value).await?;
    }
    compact_physically(&cluster, cluster.set("b", "").await?).await?;
    let _: Vec<_> =
        cluster.maintenance().snapshot(SnapshotRequest {}).await?.into_inner().try_collect().await?;
    cluster.maintenance().defragment(DefragmentRequest {}).await?;
    let counted = [
        ("etcd_debugging_mvcc_db_compaction_keys_total", 3),
        ("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count", 1),
        ("etcd_disk_backend_snapshot_duration_seconds_count", 1),
        ("etcd_disk_backend_defrag_duration_seconds_count", 1),
        ("etcd_disk_defrag_inflight", 0),
    ];
    wait_counted(&cluster, &counted).await?;
    let last = cluster.metric("etcd_debugging_mvcc_db_compaction_last")?;
    assert!((begun..=now()?).contains(&last), "{last}");
    Ok(())
}

#[tokio::test]
async fn metrics_count_refused_requests_by_limit() -> Result<()> {
    let cluster = single().await?;
    let reads = cluster.txn(all(vec![op(range("a", "")); 200])).await;
    assert_invalid(reads, "etcdserver: too many operations in txn request");
    for (bytes, code) in [(1_600_000, Code::InvalidArgument), (2_200_000, Code::ResourceExhausted)] {
        assert_eq!(cluster.set("a", &"v".repeat(bytes)).await.map_err(|status| status.code()), Err(code));
    }
    let read = r#"{"requestRange": {"key": "YQ=="}}"#;
    let txn = format!(r#"{{"success": [{}]}}"#, [read; 200].join(","));
    assert_eq!(cluster.post("/v3/kv/txn", &txn)?.0, 400);
    let counted = [
        (r#"quorate_requests_refused_total{limit="--max-txn-ops"}"#, 2),
        (r#"quorate_requests_refused_total{limit="--max-request-bytes"}"#, 2),
        (r#"quorate_requests_refused_total{limit="pending-writes"}"#, 0),
    ];
    if cluster.is_quorate() { wait_counted(&cluster, &counted).await } else { Ok(()) }
}

#[tokio::test]
async fn extensive_metrics_include_rpc_durations() -> Result<()> {
    let cluster = start(1, &["--metrics=extensive"]).await?;
    cluster.set("a", "1").await?;
    let of_puts = r#"{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    wait_counted(&cluster, &[(&format!("grpc_server_handling_seconds_count{of_puts}"), 1)]).await?;
    let shape = shapes(&cluster)?.remove("grpc_server_handling_seconds").context("no metric")?;
    let bounds =
        ["0.005", "0.010", "0.025", "0.050", "0.100", "0.250", "0.500", "1.000", "2.500", "5.000", "10.000"];
    let bounds: BTreeSet<_> =
        bounds.into_iter().map(|bound| format!("{bound}000")).chain(["inf".to_owned()]).collect();
    let labels = ["grpc_method", "grpc_service", "grpc_type"].map(str::to_owned).into();
    assert_eq!(shape, Shape { kind: "histogram".into(), labels, bounds });
    Ok(())
}
