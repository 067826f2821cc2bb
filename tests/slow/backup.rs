//! `quorate snapshot`: saves a snapshot of a running cluster, and restores a member from it.

mod continuous;
mod damage;
mod earlier;
mod lineages;
mod places;
mod prefix;

use harness::{
    backup::{restore, save},
    content, files,
    history::sealed_log::MASTER_KEY_LINE,
    prelude::*,
    users::FAST_LOGINS,
};
use std::{fs, os::unix::fs::PermissionsExt as _};

#[tokio::test]
async fn a_snapshot_is_restored_with_encryption() -> Result<()> {
    let source = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    let expected = content::fill(&source).await?;
    let (snapshot, keys) = (save(&source, &[])?, source.path("keys"));
    fs::write(&keys, MASTER_KEY_LINE)?;
    let mut restored = source.new_member("restored")?;
    restored.set("--encryption-key-file", &keys);
    restore(&restored.binary, &snapshot, &restored)?;
    for file in files::list(&restored.data_dir)? {
        let is_plain = String::from_utf8_lossy(&fs::read(&file)?).contains(content::LAST_VALUE);
        assert!(!is_plain, "{} is not encrypted", file.display());
    }
    restored.start().await?;
    assert_eq!(content::read(&restored.client).await?, expected);
    Ok(())
}

#[tokio::test]
async fn saved_snapshots_are_private() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    assert_eq!(fs::metadata(save(&cluster, &[])?)?.permissions().mode() & 0o777, 0o600);
    Ok(())
}

#[tokio::test]
async fn a_changed_byte_in_a_snapshot_is_detected() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    content::fill(&cluster).await?;
    let snapshot = save(&cluster, &[])?;
    files::flip(snapshot.as_ref(), fs::metadata(&snapshot)?.len() / 2, 0)?;
    let restored = cluster.new_member("restored")?;
    let status = programs::run_quorate(&["snapshot", "status", &snapshot]).map(drop);
    for result in [status, restore(&restored.binary, &snapshot, &restored)] {
        assert_contains(&result.expect_err("the file is damaged").to_string(), &["expected sha256"]);
    }
    assert!(!restored.data_dir.exists(), "a failed restore has left a data directory");
    Ok(())
}

#[tokio::test]
async fn a_restored_cluster_has_a_new_id() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let snapshot = save(&cluster, &[])?;
    let old = cluster.status().await?.header.context("no header")?;
    let member = &mut cluster.members[0];
    member.kill()?;
    fs::remove_dir_all(&member.data_dir)?;
    restore(&member.binary, &snapshot, member)?;
    member.start().await?;
    assert_ne!(cluster.status().await?.header.context("no header")?.cluster_id, old.cluster_id);
    Ok(())
}

#[tokio::test]
async fn a_restored_member_rejects_a_wrong_wal_dir() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let mut member = cluster.new_member("restored")?;
    restore(&member.binary, &save(&cluster, &[])?, &member)?;
    member.set("--wal-dir", &cluster.path("elsewhere"));
    member.start_failing(&["check --wal-dir"]).await?;
    member.unset("--wal-dir");
    member.start().await
}
