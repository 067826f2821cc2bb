//! Members that run their backup never go back in time in silence.

use harness::{
    backup::{restore, save, wait_saved_by, wipe},
    files,
    history::sealed_log::MASTER_KEY_LINE,
    prelude::*,
    wait::assert_within,
};
use std::{
    fs,
    path::{Path, PathBuf},
};

const BUMP: i64 = 1_000_000_000;

/// An encrypted member that has saved revision 2, and restores its backup if it has no data.
async fn start() -> Result<Cluster> {
    start_members(1).await
}

async fn start_members(size: usize) -> Result<Cluster> {
    let mut cluster = Cluster::prepare(Server::Quorate, size, &["--backup-verify-interval=0"])?;
    let directory = cluster.path("backup");
    cluster.encrypt()?;
    for member in &mut cluster.members {
        member.set("--backup-to", &directory);
        member.set("--initial-cluster-token", "production");
    }
    cluster.start_all().await?;
    cluster.members[0].set("--restore-from", &directory);
    write(&cluster, "first").await?;
    Ok(cluster)
}

async fn write(cluster: &Cluster, value: &str) -> Result<()> {
    eventually("a write succeeds", async || Ok(Some(cluster.set("k", value).await?))).await?;
    wait_saved_by(cluster).await
}

async fn value_after_a_loss(cluster: &mut Cluster) -> Result<String> {
    wipe(cluster)?;
    cluster.start_all().await?;
    Ok(cluster.reconnected().value("k").await?)
}

fn stop_and_copy(cluster: &mut Cluster) -> Result<PathBuf> {
    cluster.kill_all()?;
    let old = cluster.folder().join("old");
    fs::create_dir(&old)?;
    files::copy(&cluster.members[0].data_dir.join("member"), &old.join("member"))?;
    Ok(old)
}

/// Starts the member on an old copy, and waits until its backup has noticed this.
async fn go_back(cluster: &mut Cluster, old: &Path) -> Result<()> {
    wipe(cluster)?;
    fs::rename(old, &cluster.members[0].data_dir)?;
    cluster.members[0].spawn()?;
    cluster.members[0].wait_logged(&["the backup has newer data than this cluster"]).await?;
    Ok(())
}

#[tokio::test]
async fn a_drill_does_not_take_over_the_backup() -> Result<()> {
    let mut cluster = start().await?;
    let mut drill = Cluster::prepare(Server::Quorate, 1, &["--backup-verify-interval=0"])?;
    drill.encrypt()?;
    for flag in ["--backup-to", "--restore-from"] {
        drill.members[0].set(flag, &cluster.path("backup"));
    }
    drill.start_all().await?;
    write(&drill, "drill").await?;
    write(&cluster, "production").await?;
    let asked = restore(&programs::quorate()?, &cluster.path("backup"), &cluster.new_member("by-hand")?);
    assert_contains(&asked.expect_err("two branches live").to_string(), &["ambiguous", "--at 3@"]);
    assert_eq!(value_after_a_loss(&mut cluster).await?, "production");
    Ok(())
}

/// The copy has the flags of production, and is not behind, so the backup cannot refuse it.
#[tokio::test]
async fn a_copy_of_the_disk_does_not_stop_production_through_its_backup() -> Result<()> {
    for is_recovered in [false, true] {
        let mut cluster = start().await?;
        let old = stop_and_copy(&mut cluster)?;
        cluster.start_all().await?;
        let mut copy = cluster.members[0].twin();
        copy.set("--data-dir", &old.display().to_string());
        let address = free_address()?;
        copy.set("--listen-client-urls", &format!("http://{address}"));
        copy.set("--listen-peer-urls", &format!("http://{}", free_address()?));
        copy.client = Client::new(&address.to_string());
        if is_recovered {
            let (data, keys) = (old.display().to_string(), copy.key_flag().context("the member has keys")?);
            programs::run_quorate(&[
                "recover",
                &data,
                "--yes",
                "--accept=majority-alive",
                "--bump-revision=1000",
                &keys,
            ])?;
        }
        copy.start().await?;
        // Production saves its next confirmation after the copy has begun.
        tokio::time::sleep(Duration::from_secs(3)).await;
        wait_saved_by(&cluster).await?;
        cluster.kill_all()?;
        copy.client.set("k", "copy").await?;
        let asked = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64();
        let metric = "quorate_backup_changes_saved_until_timestamp_seconds";
        eventually("the copy has saved its write", async || Ok(copy.client.metric(metric)? > asked)).await?;
        copy.kill()?;
        cluster.start_all().await?;
        write(&cluster, "production").await?;
        assert_eq!(cluster.metric("quorate_backup_refused")?, 0.0);
    }
    Ok(())
}

#[tokio::test]
async fn an_old_disk_raises_the_alarm() -> Result<()> {
    for has_successor in [false, true] {
        let mut cluster = start().await?;
        let old = stop_and_copy(&mut cluster)?;
        if has_successor {
            wipe(&mut cluster)?;
        }
        cluster.start_all().await?;
        write(&cluster, "newer").await?;
        go_back(&mut cluster, &old).await?;
        let is_stopped = async || {
            Ok(cluster.set("k", "old").await.is_err_and(|error| error.to_string().contains("corrupt")))
        };
        eventually("writes fail", is_stopped).await?;
        assert_eq!(cluster.metric("quorate_backup_refused")?, 1.0);
        assert_eq!(value_after_a_loss(&mut cluster).await?, "newer");
    }
    Ok(())
}

#[tokio::test]
async fn an_old_disk_that_lacks_only_a_role_raises_the_alarm() -> Result<()> {
    let mut cluster = start().await?;
    let old = stop_and_copy(&mut cluster)?;
    cluster.start_all().await?;
    programs::run_quorate(&["role", "add", "reader", "--endpoints", &cluster.address])?;
    wait_saved_by(&cluster).await?;
    go_back(&mut cluster, &old).await
}

#[tokio::test]
async fn a_disarmed_alarm_returns_before_the_pause_of_the_backup_ends() -> Result<()> {
    let mut cluster = start().await?;
    let old = stop_and_copy(&mut cluster)?;
    cluster.start_all().await?;
    write(&cluster, "newer").await?;
    go_back(&mut cluster, &old).await?;
    cluster.members[0].wait_logged(&["starts again after a pause", "12.8"]).await?;
    let alarm = |verb| programs::run_quorate(&["alarm", verb, "--endpoints", &cluster.address]);
    alarm("disarm")?;
    let disarmed = Instant::now();
    eventually("the alarm returns", async || Ok(alarm("list")?.contains("CORRUPT"))).await?;
    assert_within("the alarm returns", disarmed.elapsed(), Duration::from_secs(3));
    Ok(())
}

#[tokio::test]
async fn a_survivor_that_lacks_only_a_role_raises_the_alarm() -> Result<()> {
    let mut cluster = start_members(2).await?;
    let old = stop_and_copy(&mut cluster)?;
    cluster.start_all().await?;
    programs::run_quorate(&["role", "add", "reader", "--endpoints", &cluster.address])?;
    wait_saved_by(&cluster).await?;
    cluster.members[0].arguments.push("--force-new-cluster".into());
    go_back(&mut cluster, &old).await?;
    cluster.members[0].wait_logged(&["the recovered member lacks"]).await.map(drop)
}

#[tokio::test]
async fn a_stale_place_or_moment_is_not_restored() -> Result<()> {
    for flag in ["--backup-to", "--restore-at"] {
        let mut cluster = start().await?;
        write(&cluster, "second").await?;
        let (value, expected) =
            if flag == "--backup-to" { (cluster.path("two"), "second") } else { ("2".into(), "first") };
        cluster.members[0].set(flag, &value);
        assert_eq!(value_after_a_loss(&mut cluster).await?, expected);
        write(&cluster, "newer").await?;
        wipe(&mut cluster)?;
        cluster.members[0].start_failing(&["has newer or different data"]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_single_damaged_member_restores_itself() -> Result<()> {
    let mut cluster = start().await?;
    cluster.kill_all()?;
    files::segments(&cluster.members[0].data_dir)?
        .iter()
        .try_for_each(|segment| fs::write(segment, [7; 32_768]))?;
    cluster.members[0].arguments.push("--auto-join".into());
    cluster.start_all().await?;
    assert_eq!(cluster.reconnected().value("k").await?, "first");
    assert!(cluster.members[0].data_dir.join("member/aside/1-replaced").exists());
    Ok(())
}

#[tokio::test]
async fn a_restored_file_skips_revisions_and_is_reported() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let revision = cluster.set("k", "v").await?;
    let snapshot = save(&cluster, &[])?;
    cluster.members[0].set("--restore-from", &snapshot);
    assert_eq!(value_after_a_loss(&mut cluster).await?, "v");
    let client = cluster.reconnected();
    assert!(client.revision().await? >= revision + BUMP);
    assert!(client.range(RangeRequest { revision, ..message::range("k", "") }).await.is_err());
    assert!(client.metric("quorate_restored_timestamp_seconds")? > 0.0);
    assert!(programs::run_quorate(&["status", "--endpoints", &cluster.address]).is_err());
    Ok(())
}

#[tokio::test]
async fn the_backup_needs_no_master_key_that_the_log_has_released() -> Result<()> {
    let mut cluster = start().await?;
    let (keys, second) = (cluster.path("master-keys"), format!("second {}=\n", "A".repeat(43)));
    fs::write(&keys, second.clone() + MASTER_KEY_LINE)?;
    cluster.members[0].wait_logged(&["no longer needed"]).await?;
    cluster.kill_all()?;
    fs::write(&keys, second)?;
    assert_eq!(value_after_a_loss(&mut cluster).await?, "first");
    Ok(())
}
