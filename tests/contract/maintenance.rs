//! Alarms, quotas, hashes, snapshots and status.

use super::{assert_invalid, compaction::write_history, single, start};
use alarm_request::AlarmAction;
use aws_lc_rs::digest::{self, SHA256};
use downgrade_request::DowngradeAction;
use futures::TryStreamExt as _;
use harness::{
    files,
    message::{all, delete, op, put, range},
    prelude::*,
};
use quorate_web::proto::health::{
    HealthCheckRequest, HealthListRequest, health_check_response::ServingStatus, health_client::HealthClient,
};
use regex::Regex;
use std::fs;

const FULL: &str = "etcdserver: mvcc: database space exceeded";

async fn alarm(
    client: &Client,
    action: AlarmAction,
    member_id: u64,
    alarm: AlarmType,
) -> Result<Vec<AlarmMember>, Status> {
    let request = AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
    Ok(client.maintenance().alarm(request).await?.into_inner().alarms)
}

/// Raises an alarm of the member with the ID 5.
pub(super) async fn raise(client: &Client, kind: AlarmType) -> Result<Vec<AlarmMember>, Status> {
    alarm(client, AlarmAction::Activate, 5, kind).await
}

/// etcd determines the versions of the cluster and of its storage shortly after it is ready.
pub(super) async fn wait_for_versions(client: &Client) -> Result<()> {
    eventually("the versions are known", async || Ok(client.status().await?.storage_version == "3.7.0")).await
}

#[tokio::test]
async fn full_clusters_still_read_delete_and_compact() -> Result<()> {
    let cluster = single().await?;
    cluster.set("a", "").await?;
    cluster.grant(91, 600).await?;
    let raised = AlarmMember { member_id: 5, alarm: AlarmType::Nospace.into() };
    for _ in 0..2 {
        assert_eq!(raise(&cluster, AlarmType::Nospace).await?, [raised]);
    }
    assert_eq!(alarm(&cluster, AlarmAction::Get, 0, AlarmType::None).await?, [raised]);
    assert_eq!(alarm(&cluster, AlarmAction::Get, 7, AlarmType::Nospace).await?, [raised]);
    assert_eq!(alarm(&cluster, AlarmAction::Get, 5, AlarmType::Corrupt).await?.len(), 0);
    assert_rejected(cluster.set("a", "").await, Code::ResourceExhausted, FULL);
    assert_rejected(cluster.txn(all([op(put("a", ""))])).await, Code::ResourceExhausted, FULL);
    assert_rejected(cluster.grant(92, 600).await, Code::ResourceExhausted, FULL);
    assert_eq!(cluster.range(range("a", "")).await?.count, 1);
    cluster.revoke(91).await?;
    let revision = cluster.txn(all([op(delete("a", ""))])).await?.header.unwrap_or_default().revision;
    cluster.compact(revision).await?;
    assert_eq!(alarm(&cluster, AlarmAction::Deactivate, 5, AlarmType::Nospace).await?, [raised]);
    assert_eq!(alarm(&cluster, AlarmAction::Deactivate, 5, AlarmType::Nospace).await?.len(), 0);
    assert_eq!(cluster.set("a", "").await?, revision + 1);
    Ok(())
}

#[tokio::test]
async fn corrupt_clusters_reject_writes_and_serve_reads() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "1").await?;
    raise(&cluster, AlarmType::Corrupt).await?;
    let corrupt = "etcdserver: corrupt cluster";
    assert_rejected(cluster.set("a", "").await, Code::DataLoss, corrupt);
    assert_rejected(cluster.delete(delete("a", "")).await, Code::DataLoss, corrupt);
    assert_rejected(cluster.compact(revision).await, Code::DataLoss, corrupt);
    assert_rejected(cluster.grant(93, 600).await, Code::DataLoss, corrupt);
    assert_eq!((cluster.value("a").await?, cluster.revision().await?), ("1".to_owned(), revision));
    Ok(())
}

#[tokio::test]
async fn alarms_without_a_type_are_not_raised() -> Result<()> {
    let cluster = single().await?;
    assert_eq!(raise(&cluster, AlarmType::None).await?.len(), 0);
    assert_eq!(alarm(&cluster, AlarmAction::Get, 0, AlarmType::None).await?.len(), 0);
    Ok(())
}

#[tokio::test]
async fn exceeding_the_quota_raises_the_nospace_alarm() -> Result<()> {
    let cluster = start(1, &["--quota-backend-bytes=4194304"]).await?;
    let value = "v".repeat(500_000);
    let mut stored = 0;
    let failed = loop {
        match cluster.set("a", &value).await {
            Ok(_) if stored < 100 => stored += 1,
            response => break response,
        }
    };
    assert_rejected(failed, Code::ResourceExhausted, FULL);
    assert!(stored > 0, "{stored:?}");
    let raised =
        [AlarmMember { member_id: cluster.status().await?.leader, alarm: AlarmType::Nospace.into() }];
    // Quorate rejects the write before the alarm is committed.
    let is_listed = async || Ok(alarm(&cluster, AlarmAction::Get, 0, AlarmType::None).await? == raised);
    eventually("the alarm is listed", is_listed).await?;
    assert_eq!(cluster.status().await?.db_size_quota, 4 << 20);
    cluster.delete(delete("a", "")).await?;
    cluster.compact(cluster.revision().await?).await?;
    assert_rejected(cluster.set("b", "").await, Code::ResourceExhausted, FULL);
    Ok(())
}

#[tokio::test]
async fn alarms_and_hashes_survive_a_restart() -> Result<()> {
    let mut cluster = single().await?;
    for key in ["a", "b", "a"] {
        cluster.set(key, "1").await?;
    }
    cluster.delete(delete("b", "")).await?;
    raise(&cluster, AlarmType::Nospace).await?;
    let hash = async |cluster: &Cluster| -> Result<u32, Status> {
        Ok(cluster.maintenance().hash_kv(HashKvRequest { revision: 0 }).await?.into_inner().hash)
    };
    let before = hash(&cluster).await?;
    cluster.members[0].restart().await?;
    assert_eq!(hash(&cluster).await?, before);
    assert_eq!(alarm(&cluster, AlarmAction::Get, 0, AlarmType::None).await?.len(), 1);
    assert_rejected(cluster.set("a", "").await, Code::ResourceExhausted, FULL);
    cluster.maintenance().hash(HashRequest {}).await?.into_inner().header.context("no header")?;
    Ok(())
}

#[tokio::test]
async fn status_reports_version_leader_and_sizes() -> Result<()> {
    let cluster = single().await?;
    wait_for_versions(&cluster).await?;
    let revision = cluster.set("a", "").await?;
    let status = cluster.status().await?;
    let header = status.header.unwrap_or_default();
    assert_eq!((&status.version[..], &status.storage_version[..]), ("3.7.5", "3.7.0"));
    assert_eq!(
        (header.revision, status.leader, status.raft_term),
        (revision, header.member_id, header.raft_term)
    );
    assert_eq!((status.is_learner, status.errors.len()), (false, 0));
    assert!(status.db_size_quota > status.db_size, "{status:?}");
    assert!(status.downgrade_info.as_ref().is_none_or(|downgrade| !downgrade.enabled));
    assert!(status.raft_index >= status.raft_applied_index && status.raft_applied_index > 0, "{status:?}");
    assert!(status.db_size >= status.db_size_in_use && status.db_size_in_use > 0, "{status:?}");
    cluster.set("a", "").await?;
    assert!(cluster.status().await?.raft_applied_index > status.raft_applied_index, "{status:?}");
    Ok(())
}

#[tokio::test]
async fn downgrades_accept_only_the_previous_minor_version() -> Result<()> {
    let cluster = single().await?;
    wait_for_versions(&cluster).await?;
    let ask = async |action: DowngradeAction, version: &str| {
        let request = DowngradeRequest { action: action.into(), version: version.to_owned() };
        cluster.maintenance().downgrade(request).await.map(|response| response.into_inner().version)
    };
    assert_eq!(ask(DowngradeAction::Validate, "3.6").await?, "3.7");
    assert_eq!(ask(DowngradeAction::Cancel, "").await?, "3.7");
    for target in ["3.5", "3.7", "3.8"] {
        let response = ask(DowngradeAction::Validate, target).await;
        assert_invalid(response, "etcdserver: invalid downgrade target version");
    }
    for target in ["", "three"] {
        let response = ask(DowngradeAction::Validate, target).await;
        assert_invalid(response, "etcdserver: wrong downgrade target version format");
    }
    Ok(())
}

/// etcd rewrites its file: it responds to health checks meanwhile, and serves writes afterwards. Quorate also
/// serves writes meanwhile.
#[tokio::test]
async fn defragmentation_does_not_block_requests() -> Result<()> {
    /// A busy machine may spoil a round.
    const ROUNDS_MAX: usize = 20;
    let cluster = single().await?;
    write_history(&cluster).await?;
    let is_running = || anyhow::Ok(cluster.metric("etcd_disk_defrag_inflight")? == 1.0);
    let serve = async || {
        assert_eq!(serving(&cluster, "").await?, ServingStatus::Serving);
        let was_running = is_running()?;
        assert_eq!(serving(&cluster, "").await?, ServingStatus::Serving);
        let has_overlapped = was_running && is_running()?;
        let revision = cluster.set("a", "").await?;
        assert_eq!(cluster.revision().await?, revision);
        anyhow::Ok(has_overlapped && (!cluster.is_quorate() || is_running()?))
    };
    for _ in 0..ROUNDS_MAX {
        // Without garbage, a defragmentation ends at once.
        cluster.compact(cluster.set("a", "").await?).await?;
        let mut maintenance = cluster.maintenance();
        let defragmentation = tokio::spawn(async move { maintenance.defragment(DefragmentRequest {}).await });
        let mut has_overlapped = false;
        while !defragmentation.is_finished() {
            has_overlapped |= serve().await?;
        }
        assert_eq!(defragmentation.await??.into_inner().header, None);
        if has_overlapped {
            return Ok(());
        }
    }
    bail!("requests waited for each of {ROUNDS_MAX} defragmentations")
}

#[tokio::test]
async fn snapshots_end_with_their_sha256_digest() -> Result<()> {
    let cluster = single().await?;
    wait_for_versions(&cluster).await?;
    cluster.set("a", &"v".repeat(200_000)).await?;
    let parts: Vec<_> =
        cluster.maintenance().snapshot(SnapshotRequest {}).await?.into_inner().try_collect().await?;
    let (digest, content) = parts.split_last().context("nothing came")?;
    assert!(content.len() > 1, "the snapshot is smaller than its value");
    let mut hash = digest::Context::new(&SHA256);
    let mut remaining = content.iter().map(|part| part.blob.len() as u64).sum::<u64>();
    for part in content {
        hash.update(&part.blob);
        remaining -= part.blob.len() as u64;
        assert_eq!((&part.version[..], part.remaining_bytes), ("3.7.0", remaining));
        assert!(part.blob.len() <= 32 << 10 && part.header.is_none(), "{:?}", part.blob.len());
    }
    assert_eq!((digest.remaining_bytes, &digest.blob[..]), (0, hash.finish().as_ref()));
    Ok(())
}

async fn serving(client: &Client, service: &str) -> Result<ServingStatus, Status> {
    let request = HealthCheckRequest { service: service.to_owned() };
    Ok(HealthClient::new(client.channel()).check(request).await?.into_inner().status())
}

#[tokio::test]
async fn health_checks_reject_unknown_services() -> Result<()> {
    let cluster = single().await?;
    assert_eq!(serving(&cluster, "").await?, ServingStatus::Serving);
    assert_rejected(serving(&cluster, "etcdserverpb.Nothing").await, Code::NotFound, "unknown service");
    let mut health = HealthClient::new(cluster.channel());
    let mut watched = health.watch(HealthCheckRequest::default()).await?.into_inner();
    assert_eq!(watched.message().await?.context("the stream ended")?.status(), ServingStatus::Serving);
    let all = health.list(HealthListRequest {}).await?.into_inner().statuses;
    assert_eq!(all.get("").map(|response| response.status()), Some(ServingStatus::Serving));

    Ok(())
}

#[tokio::test]
async fn full_log_files_are_rotated() -> Result<()> {
    let mut cluster = single().await?;
    let folder = cluster.folder().join("logs");
    fs::create_dir(&folder)?;
    let log = folder.join("q.log");
    fs::write(&log, vec![b'\n'; 1 << 20])?;
    for day in 1..4 {
        fs::write(folder.join(format!("q-2020-01-0{day}T00-00-00.000.log")), "old")?;
    }
    let member = &mut cluster.members[0];
    member.kill()?;
    member.arguments.push("--enable-log-rotation".into());
    member.set("--log-rotation-config-json", r#"{"maxsize": 1, "maxbackups": 2, "compress": true}"#);
    member.set("--log-outputs", log.to_str().context("the folder is not UTF-8")?);

    member.start().await?;
    let names =
        Regex::new(r"^q-2020-01-03T00-00-00\.000\.log\.gz q-[\d-]{10}T[\d-]{8}\.\d{3}\.log\.gz q\.log$")?;
    eventually("old log files are compressed or deleted", async || {
        let files = files::list(&folder)?;
        let found: Vec<_> = files.iter().filter_map(|file| file.file_name()?.to_str()).collect();
        ensure!(names.is_match(&found.join(" ")), "the files are {found:?}");
        Ok(())
    })
    .await?;
    let begun = fs::read_to_string(&log)?;
    assert!(begun.starts_with("{\"level\":"), "{begun:?}");
    Ok(())
}
