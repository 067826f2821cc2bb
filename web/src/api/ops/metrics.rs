//! `/metrics`: metrics of the host and of the client API, with values that are read from the member's status
//! and state for each request. Names and meanings are etcd's; metrics of etcd that have no exact counterpart
//! in Quorate are not exported.

use crate::{
    api::{
        console::{quotas, scraped},
        http::gzip,
    },
    backend::Backend,
    service::Service,
};
use actix_web::{HttpRequest, HttpResponse, http::header::ContentEncoding};
use prometheus_client::{
    encoding::text::encode_registry,
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
    },
    registry::Registry,
};
use quorate_core::{command::Member, consensus::PROMOTION_ERRORS, v2::Action};
use std::fmt::Write as _;

/// etcd's only format. OpenMetrics would add suffixes to some names.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) async fn response<B: Backend>(service: Service<B>, request: HttpRequest) -> HttpResponse {
    scraped::renew(&service).await;
    let text = text(&service);
    let mut response = HttpResponse::Ok();
    response.content_type(PROMETHEUS);
    if gzip::is_accepted(&request) {
        return response.insert_header(ContentEncoding::Gzip).body(gzip::compressed(&text));
    }
    response.body(text)
}

/// All metrics of this member.
pub(crate) fn text<B: Backend>(service: &Service<B>) -> String {
    let mut text = String::new();
    encode_registry(&mut text, &service.server.metrics().registry)
        .and_then(|()| encode_registry(&mut text, &current_values(service)))
        .expect("writing to a string cannot fail");
    prometheus_text(&text)
}

type Labels = Vec<(&'static str, String)>;

fn current_values<B: Backend>(service: &Service<B>) -> Registry {
    let mut registry = Registry::default();
    let status = service.backend.status();
    let view = service.backend.current();
    let raft = &status.raft;
    let versions = &service.server.options().versions;
    let member = raft.member.to_string();

    let mut gauge =
        |name: &str, help: &str, value: i64| registry.register(name, help, ConstGauge::new(value));
    gauge(
        "etcd_server_has_leader",
        "Whether this member knows a leader: 1 is yes",
        raft.leader.is_some().into(),
    );
    gauge(
        "etcd_server_is_leader",
        "Whether this member is the leader: 1 is yes",
        (raft.leader == Some(raft.member)).into(),
    );
    gauge("etcd_server_is_learner", "Whether this member is a learner: 1 is yes", raft.is_learner.into());
    gauge(
        "etcd_server_proposals_committed_total",
        "Index of the last committed log entry",
        to_i64(raft.committed.0),
    );
    gauge(
        "etcd_server_proposals_applied_total",
        "Index of the last applied log entry",
        to_i64(view.applied().index.0),
    );
    gauge("etcd_server_proposals_pending", "Pending proposals", to_i64(raft.proposals_pending));
    gauge(
        "etcd_server_quota_backend_bytes",
        "Maximum size of the data in bytes: --quota-backend-bytes, or the size that fits the disk",
        status.quota_bytes,
    );
    gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Size of the data in bytes, including free space",
        status.db_bytes,
    );
    gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Size of the data in bytes", status.db_bytes_in_use);
    gauge("etcd_debugging_mvcc_keys_total", "Number of keys", to_i64(view.key_count()));
    gauge("etcd_debugging_mvcc_current_revision", "Current revision", view.revision().0);
    gauge(
        "etcd_debugging_mvcc_compact_revision",
        "Revision of the last compaction",
        view.compact_revision().0,
    );
    gauge(
        "quorate_feature_level",
        "Feature level that all members support and use",
        view.feature_levels().cluster().0.into(),
    );
    let ops = view.op_counts();
    gauge(
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Total size of keys and values in puts, in bytes",
        to_i64(ops.put_bytes),
    );
    gauge("etcd_debugging_auth_revision", "Revision of users and roles", to_i64(view.auth().revision().0));

    let mut counter =
        |name: &str, help: &str, value: u64| registry.register(name, help, ConstCounter::new(value));
    counter("etcd_server_leader_changes_seen", "Leader changes seen", raft.leader_changes);
    counter(
        "etcd_server_heartbeat_send_failures",
        "Heartbeats that the leader sent too late",
        raft.led.late_heartbeats,
    );
    counter(
        "etcd_server_learner_promote_successes",
        "Learners promoted while this member led",
        raft.led.promoted,
    );
    counter("etcd_mvcc_range", "Ranges read", service.server.metrics().counters.ranges.get() + ops.ranges);
    counter("etcd_mvcc_put", "Puts applied", ops.puts);
    counter("etcd_mvcc_delete", "Deletes applied", ops.deletes);
    counter("etcd_mvcc_txn", "Transactions with more than one operation applied", ops.txns);
    counter("etcd_debugging_lease_granted", "Leases granted", view.lease_counts().granted);
    counter("etcd_debugging_lease_revoked", "Leases revoked or expired", view.lease_counts().ended);
    counter("etcd_debugging_lease_renewed", "Leases renewed while this member led", raft.leases.renewed);
    counter(
        "etcd_debugging_server_lease_expired",
        "Leases expired while this member led",
        raft.leases.expired,
    );
    let v2 = view.v2_counts();
    counter("etcd_debugging_store_expires", "Expired nodes of the v2 tree", v2.done(Action::Expire));
    let writes = Family::<Labels, Counter>::default();
    for (name, action) in V2_WRITES {
        let count = v2.done(action) + v2.failed(action);
        if count > 0 {
            writes.get_or_create(&vec![("action", name.to_owned())]).inc_by(count);
        }
    }
    registry.register("etcd_debugging_store_writes", "Changes of the v2 tree, with failed ones", writes);
    let rejected = Family::<Labels, Counter>::default();
    for (reason, count) in
        REASONS.into_iter().zip(raft.led.rejected_promotions).filter(|(_, count)| *count > 0)
    {
        rejected.get_or_create(&vec![("Reason", reason.to_owned())]).inc_by(count);
    }
    registry.register(
        "etcd_server_learner_promote_failures",
        "Rejected promotions of learners while this member led",
        rejected,
    );

    let mut family = |name: &str, help: &str, rows: Vec<Labels>| {
        let family = Family::<Labels, Gauge>::default();
        for labels in rows {
            family.get_or_create(&labels).set(1);
        }
        registry.register(name, help, family);
    };
    family("etcd_server_id", "Member ID of this member", vec![vec![("server_id", member)]]);
    family(
        "etcd_server_version",
        "etcd version that this member is compatible with",
        vec![vec![("server_version", versions.server.clone())]],
    );
    let minor = versions.cluster.rsplit_once('.').map_or(versions.cluster.as_str(), |(minor, _)| minor);
    family(
        "etcd_cluster_version",
        "Version of the cluster",
        vec![vec![("cluster_version", minor.to_owned())]],
    );
    let known = |peer: &Member| vec![("Local", raft.member.to_string()), ("Remote", peer.id.to_string())];
    family("etcd_network_known_peers", "Members of the cluster", view.members().iter().map(known).collect());
    let alarms = view.alarms().iter();
    let alarms = alarms.map(|alarm| {
        vec![("alarm_type", alarm.kind.etcd_name().to_owned()), ("server_id", alarm.member.to_string())]
    });
    family("etcd_debugging_server_alarms", "Active alarms", alarms.collect());
    quotas::register(&view, &mut registry);
    scraped::register(&service.server, &mut registry);
    registry
}

/// etcd's names for [`PROMOTION_ERRORS`], some of which differ from the texts for clients.
const REASONS: [&str; PROMOTION_ERRORS.len()] = [
    "membership: ID not found",
    "membership: can only promote a learner member",
    "etcdserver: can only promote a learner member which is in sync with leader",
    "etcdserver: re-configuration failed due to not enough started members",
];

/// etcd's names for changes of the v2 tree by clients.
const V2_WRITES: [(&str, Action); 6] = [
    ("create", Action::Create),
    ("set", Action::Set),
    ("update", Action::Update),
    ("delete", Action::Delete),
    ("compareAndSwap", Action::CompareAndSwap),
    ("compareAndDelete", Action::CompareAndDelete),
];

fn to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// Counters without the suffix `_total` in etcd.
const BARE_COUNTERS: [&str; 8] = [
    "etcd_server_learner_promote_successes",
    "etcd_server_learner_promote_failures",
    "etcd_server_health_success",
    "etcd_server_health_failures",
    "etcd_network_snapshot_send_success",
    "etcd_network_snapshot_send_failures",
    "etcd_network_snapshot_receive_success",
    "etcd_network_snapshot_receive_failures",
];

/// Converts OpenMetrics into the older text format, in which the description of a counter has the name of its
/// samples.
#[must_use]
pub fn prometheus_text(open: &str) -> String {
    let mut text = String::with_capacity(open.len());
    let mut help = None;
    let mut bare = None;
    for line in open.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            help = rest.split_once(' ');
            continue;
        }
        if line.starts_with("# UNIT ") {
            continue;
        }
        let kind = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' '));
        // Writing to a string cannot fail.
        let _ = match (kind, help.take()) {
            (Some((name, kind)), help) => {
                bare = BARE_COUNTERS.into_iter().find(|bare| *bare == name);
                let suffix = if kind == "counter" && bare.is_none() { "_total" } else { "" };
                let _ = help.map_or(Ok(()), |(_, help)| writeln!(text, "# HELP {name}{suffix} {help}"));
                writeln!(text, "# TYPE {name}{suffix} {}", if kind == "unknown" { "untyped" } else { kind })
            }
            (None, _) => {
                match bare.and_then(|name| Some((name, line.strip_prefix(name)?.strip_prefix("_total")?))) {
                    Some((name, sample)) => writeln!(text, "{name}{sample}"),
                    None => writeln!(text, "{line}"),
                }
            }
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_end_with_total_unless_etcds_do_not() {
        let mut registry = Registry::default();
        let puts = Counter::<u64>::default();
        puts.inc_by(2);
        registry.register("etcd_mvcc_put", "Puts", puts);
        let checks = Counter::<u64>::default();
        registry.register("etcd_server_health_success", "Checks", checks);
        let leader = Family::<Labels, Gauge>::default();
        leader.get_or_create(&vec![("a", "x".into()), ("b", "y".into())]).set(1);
        registry.register("etcd_server_id", "Id", leader);
        let mut open = String::new();
        encode_registry(&mut open, &registry).expect("encodes");
        insta::assert_snapshot!(prometheus_text(&open), @r#"
        # HELP etcd_mvcc_put_total Puts.
        # TYPE etcd_mvcc_put_total counter
        etcd_mvcc_put_total 2
        # HELP etcd_server_health_success Checks.
        # TYPE etcd_server_health_success counter
        etcd_server_health_success 0
        # HELP etcd_server_id Id.
        # TYPE etcd_server_id gauge
        etcd_server_id{a="x",b="y"} 1
        "#);
    }
}
