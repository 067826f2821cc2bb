//! `quorate backup`: any moment can be restored, also after interruptions. The claims that need neither etcd
//! nor root are in `slow`.

use harness::{
    backup::{Backup, NO_VERIFICATION, wipe},
    content,
    message::OPEN,
    namespace::Namespace,
    prelude::*,
    random::Random,
};

#[tokio::test]
async fn any_revision_of_etcd_is_restored_though_the_backup_was_killed() -> Result<()> {
    any_revision_is_restored(Server::Etcd).await
}

#[tokio::test]
async fn any_revision_of_quorate_is_restored_though_the_backup_was_killed() -> Result<()> {
    any_revision_is_restored(Server::Quorate).await
}

async fn any_revision_is_restored(server: Server) -> Result<()> {
    const KILLS: usize = 4;
    /// Number of writes in each phase: while the backup catches up, while it follows, and while it is down.
    const WRITES: usize = 33;
    const KEYS: u64 = 30;
    /// The number of restores with real members. `core/tests/machine/history.rs` tests many more without
    /// processes.
    const RESTORES: usize = 4;
    let cluster = Cluster::start(server, 1, &[]).await?;
    let mut random = Random::new(harness::seed(), 0);
    let mut write = async || {
        for number in 0..WRITES {
            let key = format!("k{}", random.below(KEYS));
            if random.one_in(4) {
                cluster.delete(message::delete(&key, "")).await?;
            } else {
                cluster.set(&key, &number.to_string()).await?;
            }
        }
        cluster.revision().await
    };
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(1).await?;
    for _ in 0..KILLS {
        backup.wait_saved(write().await?).await?;
        write().await?;
        backup.process.kill()?;
        // Like a crash before the last write.
        std::fs::remove_file(backup.objects("changes")?.pop().context("no changes")?)?;
        write().await?;
        backup.start(&cluster, &[NO_VERIFICATION])?;
    }
    let newest = write().await?;
    assert_eq!(backup.wait_saved(newest).await?.len(), 1, "the history has gaps");
    backup.process.kill()?;
    // One revision from each part of the history, so that the restores follow different numbers of kills.
    let part = newest / RESTORES as i64;
    for first in (0..RESTORES as i64).map(|number| 1 + number * part) {
        let revision = first + random.below(part.unsigned_abs()).cast_signed();
        let restored = backup.restore(&cluster, &revision.to_string()).await?;
        let all = RangeRequest { revision, ..message::range(OPEN, OPEN) };
        assert_eq!(restored.client.revision().await?, revision);
        assert_eq!(
            restored.client.range(all.clone()).await?.kvs,
            cluster.range(all).await?.kvs,
            "{revision}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn compacted_changes_leave_a_gap_that_is_named() -> Result<()> {
    let cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[])?;
    backup.wait_saved(cluster.set("a", "1").await?).await?;
    backup.process.kill()?;
    for value in ["2", "3", "4", "5"] {
        cluster.set("a", value).await?;
    }
    cluster.compact(5).await?;
    backup.start(&cluster, &[])?;
    let spans = backup.wait_saved(6).await?;
    let ends: Vec<_> = spans.iter().map(|span| (&span["firstRevision"], &span["lastRevision"])).collect();
    assert_eq!(serde_json::to_string(&ends)?, "[[1,2],[5,6]]");
    let error = backup.restore(&cluster, "4").await.expect_err("the revision is in the gap");
    assert_contains(&error.to_string(), &["revisions 1 to 2"]);
    Ok(())
}

#[tokio::test]
async fn a_backup_continues_after_etcd_3_4_has_compacted_its_last_deletion() -> Result<()> {
    let cluster = Cluster::start(Server::EtcdV2, 1, &[]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(cluster.set("a", "1").await?).await?;
    cluster.delete(message::delete("a", "")).await?;
    backup.wait_saved(3).await?;
    backup.process.kill()?;
    cluster.compact_physically(3).await?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_current().await
}

#[tokio::test]
async fn one_snapshot_is_saved_and_verified() -> Result<()> {
    for server in [Server::Etcd, Server::Quorate] {
        let cluster = Cluster::start(server, 1, &[]).await?;
        content::fill(&cluster).await?;
        // For the revision of a compaction, members keep the hash from before the compaction. The backup must
        // be verified nevertheless.
        cluster.compact(cluster.revision().await?).await?;
        let backup = Backup::new(cluster.path("backup"));
        let arguments =
            ["--endpoints", &cluster.address, "backup", "--once", "--unencrypted", "--to", &backup.directory];
        programs::run_quorate(&arguments).context(server.name())?;
        let spans = backup.status()?;
        assert!(spans.len() == 1 && !spans[0]["verified"].is_null(), "{}: {spans:?}", server.name());
    }
    Ok(())
}

#[tokio::test]
async fn a_backup_continues_after_its_disk_was_full() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let folder = cluster.folder().join("small");
    let disk = Namespace::small_disk(&folder, 4)?;
    let mut backup = Backup { wrapper: disk.enter(), ..Backup::new(cluster.path("small/backup")) };
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(cluster.set("a", "1").await?).await?;
    for _ in 0..60 {
        cluster.set("a", &"7".repeat(100_000)).await?;
    }
    backup.process.wait_logged(&["No space left on device"]).await?;
    disk.resize(&folder, 64)?;
    assert_eq!(backup.wait_saved(cluster.revision().await?).await?.len(), 1, "the history has gaps");
    Ok(())
}

#[tokio::test]
async fn an_etcd_without_keys_is_verified() -> Result<()> {
    let cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    cluster.compact_physically(cluster.set("k", "v").await?).await?;
    cluster.delete(message::delete("k", "")).await?;
    programs::run_quorate(&[
        "--endpoints",
        &cluster.address,
        "backup",
        "--once",
        "--to",
        &cluster.path("backup"),
    ])
    .map(drop)
}

#[tokio::test]
async fn an_etcd_that_started_empty_is_refused_until_it_is_accepted() -> Result<()> {
    for (is_watching, has_keys) in [(true, true), (false, true), (false, false)] {
        let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
        let mut backup = Backup::new(cluster.path("backup"));
        backup.start(&cluster, &[NO_VERIFICATION])?;
        backup.wait_saved(cluster.set("real", "v").await?).await?;
        if !is_watching {
            backup.process.kill()?;
        }
        wipe(&mut cluster)?;
        cluster.start_all().await?;
        if is_watching {
            backup.wait_refused("has started empty").await?;
            backup.process.kill()?;
        }
        let client = cluster.reconnected();
        for value in ["2", "3", "4"] {
            client.compact(client.set("mistaken", value).await?).await?;
        }
        if !has_keys {
            client.delete(message::delete("mistaken", "")).await?;
        }
        backup.start(&cluster, &[NO_VERIFICATION])?;
        let accept = backup.wait_refused("has started empty").await?;
        backup.process.kill()?;
        backup.start(&cluster, &[NO_VERIFICATION, "--retention=0", &accept])?;
        assert_eq!(backup.wait_saved(client.revision().await?).await?.len(), 2);
    }
    Ok(())
}

#[tokio::test]
async fn a_lease_that_is_granted_again_has_its_new_ttl() -> Result<()> {
    for server in [Server::Etcd, Server::Quorate] {
        let cluster = Cluster::start(server, 1, &[]).await?;
        let mut backup = Backup::new(cluster.path("backup"));
        cluster.grant(7, 9_000).await?;
        backup.start(&cluster, &[NO_VERIFICATION])?;
        backup.wait_current().await?;
        cluster.revoke(7).await?;
        cluster.grant(7, 300).await?;
        backup.wait_current().await?;
        assert_eq!(backup.restore(&cluster, "1").await?.client.time_to_live(7).await?.granted_ttl, 300);
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_of_many_parts_is_saved_and_verified() -> Result<()> {
    for server in [Server::Etcd, Server::Quorate] {
        let cluster = Cluster::start(server, 1, &[]).await?;
        for number in 0..24 {
            cluster.set(&number.to_string(), &"x".repeat(1 << 20)).await?;
        }
        let mut backup = Backup::new(cluster.path("backup"));
        backup.start(&cluster, &["--once"])?;
        backup.process.wait_success().await?;
        std::fs::remove_file(&backup.objects("part")?[4])?;
        assert!(backup.status().is_err());
    }
    Ok(())
}

#[tokio::test]
async fn a_backup_needs_no_local_space_for_its_data() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("k", &"x".repeat(1 << 20)).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION, "--work-dir=/dev/null/unusable"])?;
    backup.wait_current().await
}

#[tokio::test]
async fn the_v2_data_of_etcd_is_left_out_only_on_request() -> Result<()> {
    let cluster = Cluster::start(Server::EtcdV2, 1, &["--enable-v2"]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    for flags in [&["--once"][..], &[]] {
        backup.start(&cluster, flags)?;
        backup.process.wait_failure(&["v2 keys", "add --without-v2"]).await?;
    }
    backup.start(&cluster, &["--once", "--without-v2"])?;
    backup.process.wait_success().await.map(drop)
}

#[tokio::test]
async fn a_backup_follows_a_switch_and_the_way_back_but_not_the_stale_files_of_etcd() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(cluster.set("k", "2").await?).await?;
    let (data_dir, stale) = (cluster.members[0].data_dir.display().to_string(), cluster.path("stale"));
    for (server, value) in [(Server::Quorate, "3"), (Server::Etcd, "4"), (Server::Quorate, "5")] {
        let member = &mut cluster.members[0];
        member.stop().await?;
        if value == "3" {
            programs::output(std::process::Command::new("cp").args(["-a", &data_dir, &stale]))?;
        } else if value == "4" {
            let error =
                programs::run_quorate(&["migrate", "--back", &stale]).expect_err("Quorate ran elsewhere");
            assert_contains(&error.to_string(), &["only that copy has the later writes"]);
            let advice = programs::run_quorate(&["migrate", "--back", &data_dir])?;
            assert_contains(&advice, &[&format!("start etcd with --data-dir={data_dir}")]);
        }
        member.binary = server.binary()?;
        member.start().await?;
        backup.wait_saved(member.client.reconnected().set("k", value).await?).await?;
    }
    for revision in ["2", "3", "4", "5"] {
        assert_eq!(backup.restore(&cluster, revision).await?.client.value("k").await?, revision);
    }
    let newest = cluster.new_member("newest")?;
    harness::backup::restore(&programs::quorate()?, &backup.directory, &newest)?;

    let member = &mut cluster.members[0];
    member.stop().await?;
    member.binary = Server::Etcd.binary()?;
    member.set("--data-dir", &stale);
    member.start().await?;
    backup.wait_refused("has gone back in time").await.map(drop)
}
