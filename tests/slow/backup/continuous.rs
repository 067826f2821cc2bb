//! `quorate backup` of a Quorate cluster. The claims that need etcd or root are in `external`.

use futures::future::try_join_all;
use harness::{
    backup::{Backup, NO_VERIFICATION, restore},
    content, files,
    history::sealed_log::MASTER_KEY_LINE,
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

/// The restore points that an ambiguous moment offers.
async fn choices(backup: &Backup, cluster: &Cluster, at: &str) -> Vec<String> {
    let refusal = backup.restore(cluster, at).await.expect_err("the moment is ambiguous").to_string();
    refusal.split(' ').filter(|word| word.contains('@')).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_time_during_an_outage_of_the_backup_is_refused() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    backup.wait_saved(cluster.set("a", "1").await?).await?;
    backup.process.kill()?;
    cluster.set("a", "2").await?;
    // The outage is longer than the error that a time may have.
    tokio::time::sleep(Duration::from_secs(8)).await;
    let mut now = std::process::Command::new("date");
    let during = programs::output(now.args(["--utc", "+%FT%TZ"]))?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(3).await?;
    let refusal =
        backup.restore(&cluster, during.trim()).await.expect_err("the revision of that time is unknown");
    assert_contains(&refusal.to_string(), &["did not follow the cluster", "--at 2"]);
    Ok(())
}

#[tokio::test]
async fn another_cluster_is_followed_only_on_request() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    write(&cluster, &["1", "2"]).await?;
    backup.wait_saved(3).await?;
    backup.process.kill()?;
    let other = Cluster::start(Server::Quorate, 1, &[]).await?;
    write(&other, &["1", "x", "y"]).await?;
    backup.start(&other, &[])?;
    let accept = backup.wait_refused("is the backup of another cluster").await?;
    assert_eq!(backup.wait_saved(3).await?.len(), 1);
    backup.process.kill()?;
    backup.start(&other, &[&accept])?;
    assert_eq!(backup.wait_saved(4).await?.len(), 2);
    let restored = backup.restore(&cluster, &choices(&backup, &cluster, "3").await[0]).await?;
    assert_eq!((restored.client.revision().await?, restored.client.value("a").await?), (3, "x".into()));
    Ok(())
}

#[tokio::test]
async fn a_backup_without_changes_notices_other_data() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("a", "new").await?;
    cluster.set("b", "new").await?;
    let other = cluster.path("other");
    cluster.members[0].set("--data-dir", &other);
    cluster.members[0].restart().await?;
    cluster.set("a", "old").await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_saved(2).await?;
    let first = cluster.path("m1");
    cluster.members[0].set("--data-dir", &first);
    cluster.members[0].restart().await?;
    backup.wait_refused("is the backup of another cluster").await?;
    assert_eq!(backup.wait_saved(2).await?.len(), 1);
    assert_eq!(backup.restore(&cluster, "2").await?.client.value("a").await?, "old");
    Ok(())
}

#[tokio::test]
async fn damage_in_the_newest_changes_is_reported() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    backup.wait_saved(cluster.set("a", "first").await?).await?;
    write(&cluster, &["second", "third"]).await?;
    backup.wait_saved(4).await?;
    backup.process.kill()?;
    for changes in backup.objects("changes")? {
        if let Some(at) = std::fs::read(&changes)?.windows(6).position(|window| window == b"second") {
            files::flip(&changes, at as u64, 0)?;
        }
    }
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
    let points = choices(&backup, &cluster, "2").await;
    let time = before[0]["from"].as_str().context("no time")?;
    for (at, expected) in [(time, &[][..]), (&points[0], &[]), (&points[1], &["late"])] {
        let restored = backup.restore(&cluster, at).await?;
        let users = restored.client.auth().user_list(AuthUserListRequest {}).await?.into_inner().users;
        assert_eq!(users, expected, "at {at}");
    }
    Ok(())
}

/// Writes a v2 key. Its name hides it from listings and watches.
fn write_v2(client: &Client, value: &str) -> Result<()> {
    client.agent.put(format!("http://{client}/v2/keys/_hidden")).send_form([("value", value)])?;
    Ok(())
}

#[tokio::test]
async fn each_saved_v2_tree_of_a_revision_has_a_restore_point() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    write(&cluster, &["1"]).await?;
    for value in ["first", "second"] {
        write_v2(&cluster, &value.repeat(20_000))?;
        backup.wait_current().await?;
        backup.process.kill()?;
        backup.start(&cluster, &[NO_VERIFICATION])?;
    }
    backup.process.kill()?;
    let points = choices(&backup, &cluster, "2").await;
    assert_eq!(points.len(), 3, "{points:?}");
    for (point, expected) in points.iter().zip(["Key not found", "firstfirst", "secondsecond"]) {
        assert_contains(
            &backup.restore(&cluster, point).await?.client.get_page("/v2/keys/_hidden")?.1,
            &[expected],
        );
    }
    let samples = backup.objects("samples")?.pop().context("no samples")?;
    files::flip(&samples, samples.metadata()?.len() / 2, 0)?;
    let newest = restore(&programs::quorate()?, &backup.directory, &cluster.new_member("newest")?);
    assert_contains(&newest.expect_err("the samples are damaged").to_string(), &["use --at 2@"]);
    assert!(backup.status().is_err());
    Ok(())
}

#[tokio::test]
async fn an_encrypted_backup_needs_its_newest_master_key() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[users::FAST_LOGINS])?;
    cluster.encrypt()?;
    cluster.start_all().await?;
    content::fill(&cluster).await?;
    let (keys, second) = (cluster.path("keys"), format!("second {}=\n", "A".repeat(43)));
    std::fs::write(&keys, MASTER_KEY_LINE)?;
    let mut backup = Backup {
        key_flag: Some(format!("--encryption-key-file={keys}")),
        ..Backup::new(cluster.path("backup"))
    };
    backup.start(&cluster, &[])?;
    backup.process.wait_logged(&["verified a restore"]).await?;
    backup.process.kill()?;
    std::fs::write(&keys, second.clone() + MASTER_KEY_LINE)?;
    backup.start(&cluster, &[])?;
    write_v2(&cluster, content::LAST_VALUE)?;
    write(&cluster, &[content::LAST_VALUE]).await?;
    backup.wait_current().await?;
    backup.process.kill()?;
    for file in files::list(backup.directory.as_ref())? {
        let is_plain = String::from_utf8_lossy(&std::fs::read(&file)?).contains(content::LAST_VALUE);
        assert!(!is_plain, "{} is not encrypted", file.display());
    }
    backup.key_flag = None;
    backup.start(&cluster, &[])?;
    backup.process.wait_failure(&["is encrypted", "--encryption-key-file"]).await?;

    let mut restored = cluster.new_member("restored")?;
    let refusal = restore(&restored.binary, &backup.directory, &restored).expect_err("the key is old");
    assert_contains(&refusal.to_string(), &[r#"Add the master key "second""#]);
    std::fs::write(&keys, second)?;
    restored.set("--encryption-key-file", &keys);
    restore(&restored.binary, &backup.directory, &restored)?;
    restored.start().await?;
    assert_eq!(content::read(&restored.client).await?, content::read(&cluster).await?);
    Ok(())
}

#[tokio::test]
async fn a_backup_that_was_locked_out_restores_no_open_cluster() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[users::FAST_LOGINS]).await?;
    users::add(&cluster, "root", &["root"]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_current().await?;
    cluster.auth().auth_enable(AuthEnableRequest {}).await?;
    backup.process.wait_logged(&["cannot check the cluster", "use --user"]).await?;
    backup.process.kill()?;
    let refusal = restore(&programs::quorate()?, &backup.directory, &cluster.new_member("newest")?);
    let refusal = refusal.expect_err("the users are unknown").to_string();
    assert_contains(&refusal, &["Authentication may have been enabled"]);
    let (_, flags) = refusal.trim().rsplit_once("use ").context("no advice")?;
    let mut member = cluster.new_member("earlier")?;
    programs::output(
        harness::backup::restore_command(&member.binary, &backup.directory, &member).args(flags.split(' ')),
    )?;
    member.start().await
}

#[tokio::test]
async fn a_gap_does_not_shorten_the_time_that_was_saved() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    backup.wait_saved(cluster.set("a", "1").await?).await?;
    backup.process.kill()?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    backup.wait_current().await?;
    backup.process.kill()?;
    let before = backup.status()?;
    write(&cluster, &["2", "3", "4"]).await?;
    cluster.compact(5).await?;
    backup.start(&cluster, &[NO_VERIFICATION])?;
    assert_eq!(backup.wait_saved(5).await?[0], before[0]);
    Ok(())
}

#[tokio::test]
async fn new_users_are_restored_without_a_new_snapshot() -> Result<()> {
    let (cluster, mut backup) = start().await?;
    users::add(&cluster, "late", &[]).await?;
    backup.wait_current().await?;
    backup.process.kill()?;
    backup.objects("snapshot")?[1..].iter().try_for_each(std::fs::remove_file)?;
    let mut restored = cluster.new_member("restored")?;
    restored.set("--restore-from", &backup.directory);
    restored.start().await?;
    assert_eq!(restored.client.auth().user_list(AuthUserListRequest {}).await?.into_inner().users, ["late"]);
    Ok(())
}
