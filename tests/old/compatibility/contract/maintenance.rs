//! Alarms, quotas, hashes, snapshots and status.

use super::{
    Client, Outcome, Setup, TestServer, claims, equal,
    message::{all, delete, op, put, range},
    rejected, require,
};
use futures::TryStreamExt as _;
use quorate_web::proto::{
    etcdserverpb::{
        AlarmMember, AlarmRequest, AlarmType, DefragmentRequest, DowngradeRequest, HashKvRequest,
        HashRequest, RangeRequest, SnapshotRequest, alarm_request::AlarmAction,
        downgrade_request::DowngradeAction,
    },
    health::{
        HealthCheckRequest, HealthListRequest, health_check_response::ServingStatus,
        health_client::HealthClient,
    },
};
use regex::Regex;
use sha2::{Digest as _, Sha256};
use std::{fs, time::Duration};
use tonic::{Code, Status};

claims![
    Setup::Shared => [
        full_clusters_still_read_delete_and_compact,
        corrupt_clusters_reject_writes_and_serve_reads,
        alarms_without_a_type_are_not_raised,
        status_reports_version_leader_and_sizes,
        downgrades_accept_only_the_previous_minor_version,
        defragmentation_does_not_block_requests,
        snapshots_end_with_their_sha256_digest,
        health_checks_reject_unknown_services,
    ],
    Setup::Own(1, &[]) => [alarms_and_hashes_survive_a_restart, full_log_files_are_rotated],
    Setup::Own(1, &["--quota-backend-bytes=4194304"]) => [exceeding_the_quota_raises_the_nospace_alarm],
];

async fn alarm(
    client: &Client,
    action: AlarmAction,
    member_id: u64,
    alarm: AlarmType,
) -> Result<Vec<AlarmMember>, Status> {
    let request = AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
    Ok(client.maintenance().alarm(request).await?.into_inner().alarms)
}

const FULL: &str = "etcdserver: mvcc: database space exceeded";

async fn full_clusters_still_read_delete_and_compact(server: &mut TestServer) -> Outcome {
    server.set("a", "").await?;
    server.grant(91, 600).await?;
    let raised = AlarmMember { member_id: 5, alarm: AlarmType::Nospace.into() };
    for _ in 0..2 {
        equal(alarm(server, AlarmAction::Activate, 5, AlarmType::Nospace).await?, [raised])?;
    }
    equal(alarm(server, AlarmAction::Get, 0, AlarmType::None).await?, [raised])?;
    equal(alarm(server, AlarmAction::Get, 7, AlarmType::Nospace).await?, [raised])?;
    equal(alarm(server, AlarmAction::Get, 5, AlarmType::Corrupt).await?.len(), 0)?;
    rejected(server.set("a", "").await, Code::ResourceExhausted, FULL)?;
    rejected(server.txn(all([op(put("a", ""))])).await, Code::ResourceExhausted, FULL)?;
    rejected(server.grant(92, 600).await, Code::ResourceExhausted, FULL)?;
    equal(server.range(range("a", "")).await?.count, 1)?;
    server.revoke(91).await?;
    let revision = server.txn(all([op(delete("a", ""))])).await?.header.unwrap_or_default().revision;
    server.compact(revision).await?;
    equal(alarm(server, AlarmAction::Deactivate, 5, AlarmType::Nospace).await?, [raised])?;
    equal(alarm(server, AlarmAction::Deactivate, 5, AlarmType::Nospace).await?.len(), 0)?;
    equal(server.set("a", "").await?, revision + 1)
}

async fn corrupt_clusters_reject_writes_and_serve_reads(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "1").await?;
    alarm(server, AlarmAction::Activate, 5, AlarmType::Corrupt).await?;
    let corrupt = "etcdserver: corrupt cluster";
    rejected(server.set("a", "").await, Code::DataLoss, corrupt)?;
    rejected(server.delete(delete("a", "")).await, Code::DataLoss, corrupt)?;
    rejected(server.compact(revision).await, Code::DataLoss, corrupt)?;
    rejected(server.grant(93, 600).await, Code::DataLoss, corrupt)?;
    equal((server.value("a").await?, server.revision().await?), ("1".to_owned(), revision))
}

async fn alarms_without_a_type_are_not_raised(server: &mut TestServer) -> Outcome {
    equal(alarm(server, AlarmAction::Activate, 5, AlarmType::None).await?.len(), 0)?;
    equal(alarm(server, AlarmAction::Get, 0, AlarmType::None).await?.len(), 0)
}

async fn exceeding_the_quota_raises_the_nospace_alarm(server: &mut TestServer) -> Outcome {
    let value = "v".repeat(500_000);
    let mut stored = 0;
    let failed = loop {
        match server.set("a", &value).await {
            Ok(_) if stored < 100 => stored += 1,
            response => break response,
        }
    };
    rejected(failed, Code::ResourceExhausted, FULL)?;
    require(stored > 0, &stored)?;
    let raised = alarm(server, AlarmAction::Get, 0, AlarmType::None).await?;
    let id = server.status().await?.leader;
    equal(raised, [AlarmMember { member_id: id, alarm: AlarmType::Nospace.into() }])?;
    equal(server.status().await?.db_size_quota, 4 << 20)?;
    server.delete(delete("a", "")).await?;
    server.compact(server.revision().await?).await?;
    rejected(server.set("b", "").await, Code::ResourceExhausted, FULL)
}

async fn alarms_and_hashes_survive_a_restart(server: &mut TestServer) -> Outcome {
    for key in ["a", "b", "a"] {
        server.set(key, "1").await?;
    }
    server.delete(delete("b", "")).await?;
    alarm(server, AlarmAction::Activate, 5, AlarmType::Nospace).await?;
    let hash = async |server: &TestServer| -> Result<u32, Status> {
        Ok(server.maintenance().hash_kv(HashKvRequest { revision: 0 }).await?.into_inner().hash)
    };
    let before = hash(server).await?;
    server.restart(0)?;
    equal(hash(server).await?, before)?;
    equal(alarm(server, AlarmAction::Get, 0, AlarmType::None).await?.len(), 1)?;
    rejected(server.set("a", "").await, Code::ResourceExhausted, FULL)?;
    server.maintenance().hash(HashRequest {}).await?.into_inner().header.ok_or("no header")?;
    Ok(())
}

async fn status_reports_version_leader_and_sizes(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "").await?;
    let status = server.status().await?;
    let header = status.header.unwrap_or_default();
    equal((&status.version[..], &status.storage_version[..]), ("3.7.1", "3.7.0"))?;
    equal(
        (header.revision, status.leader, status.raft_term),
        (revision, header.member_id, header.raft_term),
    )?;
    equal((status.is_learner, status.db_size_quota, status.errors.len()), (false, 2 << 30, 0))?;
    equal(status.downgrade_info.clone().unwrap_or_default().enabled, false)?;
    require(status.raft_index >= status.raft_applied_index && status.raft_applied_index > 0, &status)?;
    require(status.db_size >= status.db_size_in_use && status.db_size_in_use > 0, &status)?;
    server.set("a", "").await?;
    require(server.status().await?.raft_applied_index > status.raft_applied_index, &status)
}

async fn downgrades_accept_only_the_previous_minor_version(server: &mut TestServer) -> Outcome {
    let ask = async |action: DowngradeAction, version: &str| {
        let request = DowngradeRequest { action: action.into(), version: version.to_owned() };
        server.maintenance().downgrade(request).await.map(|response| response.into_inner().version)
    };
    equal(ask(DowngradeAction::Validate, "3.6").await?, "3.7")?;
    equal(ask(DowngradeAction::Cancel, "").await?, "3.7")?;
    for target in ["3.5", "3.7", "3.8"] {
        let response = ask(DowngradeAction::Validate, target).await;
        rejected(response, Code::InvalidArgument, "etcdserver: invalid downgrade target version")?;
    }
    for target in ["", "three"] {
        let response = ask(DowngradeAction::Validate, target).await;
        rejected(response, Code::InvalidArgument, "etcdserver: wrong downgrade target version format")?;
    }
    Ok(())
}

async fn defragmentation_does_not_block_requests(server: &mut TestServer) -> Outcome {
    server.set("a", "1").await?;
    let defragment = async { server.maintenance().defragment(DefragmentRequest {}).await };
    let (defragmented, put, health) = tokio::join!(defragment, server.set("b", "1"), serving(server, ""));
    equal((defragmented?.into_inner().header, health?), (None, ServingStatus::Serving))?;
    put?;
    equal(server.range(range("a", "c")).await?.count, 2)
}

async fn snapshots_end_with_their_sha256_digest(server: &mut TestServer) -> Outcome {
    server.set("a", &"v".repeat(200_000)).await?;
    let parts: Vec<_> =
        server.maintenance().snapshot(SnapshotRequest {}).await?.into_inner().try_collect().await?;
    let (digest, content) = parts.split_last().ok_or("nothing came")?;
    let mut hash = Sha256::new();
    let mut remaining = content.iter().map(|part| part.blob.len() as u64).sum::<u64>();
    for part in content {
        hash.update(&part.blob);
        remaining -= part.blob.len() as u64;
        equal((&part.version[..], part.remaining_bytes), ("3.7.0", remaining))?;
        require(part.blob.len() <= 32 << 10 && part.header.is_none(), &part.blob.len())?;
    }
    equal((digest.remaining_bytes, &digest.blob[..]), (0, &hash.finalize()[..]))
}

async fn serving(client: &Client, service: &str) -> Result<ServingStatus, Status> {
    let request = HealthCheckRequest { service: service.to_owned() };
    Ok(HealthClient::new(client.channel()).check(request).await?.into_inner().status())
}

async fn health_checks_reject_unknown_services(server: &mut TestServer) -> Outcome {
    equal(serving(server, "").await?, ServingStatus::Serving)?;
    rejected(serving(server, "etcdserverpb.Nothing").await, Code::NotFound, "unknown service")?;
    let mut health = HealthClient::new(server.channel());
    let mut watched = health.watch(HealthCheckRequest::default()).await?.into_inner();
    equal(watched.message().await?.ok_or("the stream ended")?.status(), ServingStatus::Serving)?;
    let all = health.list(HealthListRequest {}).await?.into_inner().statuses;
    equal(all.get("").map(|response| response.status()), Some(ServingStatus::Serving))?;
    equal(server.range(RangeRequest { count_only: true, ..range("a", "") }).await?.count, 0)
}

async fn full_log_files_are_rotated(server: &mut TestServer) -> Outcome {
    let folder = server.cluster.folder().join("logs");
    fs::create_dir(&folder)?;
    let log = folder.join("q.log");
    fs::write(&log, vec![b'\n'; 1 << 20])?;
    for day in 1..4 {
        fs::write(folder.join(format!("q-2020-01-0{day}T00-00-00.000.log")), "old")?;
    }
    let member = &mut server.cluster.members[0];
    member.kill()?;
    member.arguments.push("--enable-log-rotation".into());
    member.set("--log-rotation-config-json", r#"{"maxsize": 1, "maxbackups": 2, "compress": true}"#);
    member.set("--log-outputs", log.to_str().ok_or("the folder is not UTF-8")?);
    member.set("--log-level", "info");
    member.start()?;
    member.wait_ready()?;
    let names =
        Regex::new(r"^q-2020-01-03T00-00-00\.000\.log\.gz q-[\d-]{10}T[\d-]{8}\.\d{3}\.log\.gz q\.log$")?;
    loop {
        let mut found: Vec<_> = fs::read_dir(&folder)?
            .map(|entry| entry.map(|entry| entry.file_name()))
            .collect::<Result<_, _>>()?;
        found.sort_unstable();
        if names.is_match(&found.join(" ".as_ref()).to_string_lossy()) {
            break;
        }
        // Old log files are compressed and deleted in the background.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let begun = fs::read_to_string(&log)?;
    require(begun.starts_with("{\"level\":"), &begun)
}
