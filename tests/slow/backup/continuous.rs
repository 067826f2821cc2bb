//! `quorate backup` of a Quorate cluster. The claims that need etcd or root are in `external`.

use futures::future::try_join_all;
use harness::{
    backup::{Backup, NO_VERIFICATION, restore},
    files,
    prelude::*,
    users,
};

/// Starts a member and its backup, and waits for the first snapshot.
async fn start() -> Result<(Cluster, Backup)> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(1).await?;
    Ok((cluster, backup))
}

/// Writes the values to the key `a`, one after another.
async fn write(client: &Client, values: &[&str]) -> Result<()> {
    for value in values {
        client.set("a", value).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_cluster_with_other_data_begins_a_new_history() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    write(&cluster, &["1", "2"]).await?;
    backup.wait_saved(3).await?;
    backup.process.kill()?;
    let other = Cluster::start(Server::Quorate, 1, &[]).await?;
    write(&other, &["1", "x", "y"]).await?;
    backup.start(&other, &[])?;
    assert_eq!(backup.wait_saved(4).await?.len(), 2);
    let restored = backup.restore(&cluster, "3").await?;
    assert_eq!((restored.client.revision().await?, restored.client.value("a").await?), (3, "x".into()));
    Ok(())
}

#[tokio::test]
async fn a_backup_without_changes_notices_other_data() -> Result<()> {
    let mut other = Cluster::start(Server::Quorate, 1, &[]).await?;
    other.set("a", "new").await?;
    other.set("b", "new").await?;
    other.kill_all()?;
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("a", "old").await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(2).await?;
    cluster.members[0].set("--data-dir", &other.path("m1"));
    cluster.members[0].restart().await?;
    backup.wait_saved(3).await?;
    assert_eq!(backup.restore(&cluster, "3").await?.client.value("a").await?, "new");
    Ok(())
}

#[tokio::test]
async fn damage_in_the_newest_changes_is_reported() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    write(&cluster, &["first", "second", "third"]).await?;
    backup.wait_saved(4).await?;
    backup.process.kill()?;
    let changes = backup.newest_changes()?;
    let second = std::fs::read(&changes)?.windows(6).position(|window| window == b"second");
    files::flip(&changes, second.context("the put was not saved")? as u64, 0)?;
    let newest = restore(&programs::quorate()?, &backup.directory, &cluster.new_member("newest")?);
    assert_contains(&newest.expect_err("the backup is damaged").to_string(), &["use --at 2"]);
    assert!(backup.status().is_err());
    assert_eq!(backup.restore(&cluster, "2").await?.client.value("a").await?, "first");
    Ok(())
}

#[tokio::test]
async fn many_new_leases_keep_their_ttl() -> Result<()> {
    const LEASES: i64 = 500;
    const TTL_S: i64 = 86_400;
    let (cluster, mut backup) = start().await?;
    let lease_key = async |lease: i64| {
        cluster.grant(lease, TTL_S).await?;
        cluster.put(PutRequest { lease, ..message::put(&lease.to_string(), "") }).await
    };
    try_join_all((1..=LEASES).map(&lease_key)).await?;
    backup.wait_saved(1 + LEASES).await?;
    backup.process.stop().await?;
    let mut restored = cluster.new_member("restored")?;
    restore(&restored.binary, &backup.directory, &restored)?;
    restored.start().await?;
    for lease in 1..=LEASES {
        assert_eq!(restored.client.time_to_live(lease).await?.granted_ttl, TTL_S, "lease {lease}");
    }
    Ok(())
}

#[tokio::test]
async fn a_restarted_backup_has_the_users_of_each_time() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("a", "1").await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.process.wait_logged(&["saved a snapshot"]).await?;
    backup.process.kill()?;
    let before = backup.status()?;
    users::add(&cluster, "late", &[]).await?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.process.wait_logged(&["saved a snapshot"]).await?;
    for (at, expected) in [(before[0]["from"].as_str().context("no time")?, &[][..]), ("2", &["late"])] {
        let restored = backup.restore(&cluster, at).await?;
        let users = restored.client.auth().user_list(AuthUserListRequest {}).await?.into_inner().users;
        assert_eq!(users, expected, "at {at}");
    }
    Ok(())
}
