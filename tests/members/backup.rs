//! A backup of a cluster under load, and its restore. `slow` and `external` have more claims about backups.

use harness::{
    authority::Authority,
    backup::{Backup, NO_VERIFICATION, restore, restore_command, save, wait_saved_by, wipe},
    content, files,
    prelude::*,
    secured::{Secured, prepare_peers},
    users::{self, FAST_LOGINS, PASSWORD},
};
use nix::sys::signal::Signal;
use std::{fs, net::TcpListener, process::Command};

#[tokio::test]
async fn a_snapshot_saved_under_load_restores_a_cluster_of_three() -> Result<()> {
    /// Number of writes before and after the snapshot, and of the keys that they change.
    const WRITES: u64 = 30;
    const KEYS: usize = 10;
    let source = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    content::fill(&source).await?;
    let root = source.with_token(&users::enable(&source).await?);
    let writer = root.reconnected();
    let load = Load::start(Pace::Clients(2, Duration::from_millis(20)), async move |_, number| {
        writer.put(load::numbered_put(number, KEYS, 100)).await?;
        Ok(())
    });
    load.progress(WRITES).await?;
    let before = root.revision().await?;
    let snapshot = save(&source, &["--user", &format!("root:{PASSWORD}")])?;
    load.progress(WRITES).await?;
    load.stop().await?.ensure_success()?;

    let mut restored = Cluster::prepare(Server::Quorate, 3, &[])?;
    restored.members.iter().try_for_each(|member| restore(&member.binary, &snapshot, member))?;
    restored.start_all().await?;
    for member in &restored.members {
        let read = async || {
            let client = member.client.login("root", PASSWORD).await?;
            Ok(Some((client.revision().await?, content::read(&client).await?)))
        };
        let (revision, found) = eventually("the member returns its content", read).await?;
        assert!(
            (before..root.revision().await?).contains(&revision),
            "{revision} is not the time of the save"
        );
        assert_eq!(found, content::read_until(&root, revision).await?);
        assert!(!member.log_text()?.contains("check --data-dir"), "the flags are those of the restore");
    }
    eventually("a restored user writes with the old password", async || {
        Ok(Some(restored.login("someone", PASSWORD).await?.set("t4", "4").await?))
    })
    .await
    .map(drop)
}

#[tokio::test]
async fn clusters_from_one_snapshot_do_not_share_the_key_for_tokens() -> Result<()> {
    let source = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    users::enable(&source).await?;
    let snapshot = save(&source, &["--user", &format!("root:{PASSWORD}")])?;
    let (mut member, mut tokens) = (source.new_member("restored")?, Vec::<String>::new());
    for _ in 0..2 {
        restore(&member.binary, &snapshot, &member)?;
        member.start().await?;
        for token in &tokens {
            assert_rejected(
                member.client.with_token(token).get("k").await,
                Code::Unauthenticated,
                "etcdserver: invalid auth token",
            );
        }
        tokens.push(member.client.token("root", PASSWORD).await?);
        member.kill()?;
        fs::remove_dir_all(&member.data_dir)?;
    }
    Ok(())
}

/// A change of users does not raise the revision, so both snapshots give the same cluster ID.
#[tokio::test]
async fn a_member_from_another_snapshot_serves_nobody_and_keeps_its_data() -> Result<()> {
    let source = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    for (at, member) in cluster.members.iter().enumerate() {
        if at == 2 {
            users::add(&source, "wanted", &[]).await?;
        }
        restore(&member.binary, &save(&source, &[])?, member)?;
    }
    cluster.members[1..].iter_mut().try_for_each(Member::spawn)?;
    for member in &cluster.members[1..] {
        member.wait_logged(&["these members have started from other data"]).await?;
        assert!(!member.log_text()?.contains("ready to serve"));
    }
    cluster.members[0].spawn()?;
    cluster.members[2].wait_failure(&["has started from other data than a majority"]).await?;
    cluster.members[0].wait_ready().await?;
    let rescued = export(&cluster, 2).await?.1;
    assert_eq!(content::read(&rescued.client).await?, content::read(&source).await?);
    Ok(())
}

/// Starts a new member from the data directory of a stopped one. Also returns the output of the export.
async fn export(cluster: &Cluster, stopped: usize) -> Result<(String, Member)> {
    let (snapshot, from) = (cluster.path("exported"), &cluster.members[stopped]);
    let keys = from.key_flag();
    let mut command = Command::new(programs::quorate()?);
    command
        .args(["snapshot", "save", &snapshot, "--unencrypted", "--data-dir"])
        .arg(&from.data_dir)
        .args(keys);
    let output = Process::spawn(&mut command)?.wait_success().await?;
    let mut member = cluster.new_member(&format!("from-{}", from.name))?;
    restore(&member.binary, &snapshot, &member)?;
    member.start().await?;
    Ok((output, member))
}

#[tokio::test]
async fn a_snapshot_is_saved_from_a_data_directory_with_or_without_its_log() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    let expected = content::fill(&cluster).await?;
    cluster.kill_all()?;
    let (output, whole) = export(&cluster, 0).await?;
    assert!(!output.contains("missing"), "{output}");
    assert_eq!(content::read(&whole.client).await?, expected);
    // A restored member has everything in its state store.
    cluster.members[0] = whole;
    cluster.kill_all()?;
    files::segments(&cluster.members[0].data_dir)?
        .iter()
        .try_for_each(|segment| fs::write(segment, "torn"))?;
    let (output, rescued) = export(&cluster, 0).await?;
    assert_contains(&output, &["may be missing, because not all of the log"]);
    assert_eq!(content::read(&rescued.client).await?, expected);
    Ok(())
}

#[tokio::test]
async fn a_backup_notices_that_authentication_is_enabled() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    users::add(&cluster, "root", &["root"]).await?;
    let mut backup = Backup::new(cluster.path("backup"));
    backup.start(&cluster, &[NO_VERIFICATION, "--user", &format!("root:{PASSWORD}")])?;
    backup.wait_saved(1).await?;
    cluster.auth().auth_enable(AuthEnableRequest {}).await?;
    eventually("a second snapshot is saved", async || Ok(backup.status()?[0]["snapshots"] == 2)).await?;
    let choices = backup.restore(&cluster, "1").await.expect_err("revision 1 has two contents").to_string();
    let points: Vec<_> = choices.split(' ').filter(|word| word.starts_with("1@")).collect();
    assert_eq!(points.len(), 2, "{choices}");
    assert!(backup.restore(&cluster, points[1]).await?.client.get("k").await.is_err());

    let refusal = backup.restore(&cluster, points[0]).await.expect_err("the moment needs no login");
    assert_contains(&refusal.to_string(), &["may have enabled authentication", "--restore-without-login"]);
    let mut open = cluster.new_member("open")?;
    let mut restore = restore_command(&open.binary, &backup.directory, &open);
    programs::output(restore.args(["--at", points[0], "--restore-without-login"]))?;
    open.start().await?;
    open.client.get("k").await?;
    Ok(())
}

#[tokio::test]
async fn a_single_backup_takes_no_data_from_a_member_without_a_quorum() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    cluster.members[1..].iter_mut().try_for_each(|member| member.kill())?;
    let once = ["--endpoints", &cluster.address, "backup", "--once", "--to", &cluster.path("backup")];
    assert_contains(&programs::run_quorate(&once).expect_err("no quorum").to_string(), &["leader"]);
    let status = Backup::new(cluster.path("backup")).status();
    assert_contains(&status.expect_err("nothing was saved").to_string(), &["has no backup"]);
    Ok(())
}

#[tokio::test]
async fn recover_counts_members_that_reject_it_as_running() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &[FAST_LOGINS])?;
    cluster.start_all().await?;
    users::enable(&cluster).await?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    let keys = member.key_flag();
    let mut recover = Command::new(programs::quorate()?);
    recover.args(["recover", "--yes"]).arg(&member.data_dir).args(keys);
    Process::spawn(&mut recover)?.wait_failure(&["port is open", "--accept majority-alive"]).await.map(drop)
}

#[tokio::test]
async fn a_cluster_of_one_gets_the_bump_of_its_revision() -> Result<()> {
    /// Above the revisions that follow from the clock.
    const BUMP: i64 = 1 << 55;
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let member = &mut cluster.members[0];
    member
        .arguments
        .extend(["--force-new-cluster".into(), format!("--force-new-cluster-bump-amount={BUMP}")]);
    member.restart().await?;
    assert!(member.client.revision().await? > BUMP);
    Ok(())
}

#[tokio::test]
async fn a_member_with_tls_and_users_backs_up_and_restores_itself() -> Result<()> {
    let mut secured = Secured::mutual(Server::Quorate, Authority::new()?, &[FAST_LOGINS]).await?;
    let cluster = &mut secured.cluster;
    let directory = cluster.path("backup");
    cluster.set("k", "saved").await?;
    users::enable(cluster).await?;
    cluster.members[0].set("--backup-to", &directory);
    cluster.members[0].set("--backup-verify-interval", "0");
    cluster.members[0].restart().await?;
    wait_saved_by(cluster).await?;

    wipe(cluster)?;
    cluster.start_all().await?;
    cluster.members[0].wait_logged(&["is the backup of another cluster", "--restore-from"]).await?;
    // Neither a higher revision nor a compaction hides the mistake.
    eventually("a write succeeds", async || Ok(Some(cluster.set("k", "mistaken").await?))).await?;
    let revision = cluster.set("k", "mistaken").await?;
    cluster.compact(revision).await?;
    cluster.members[0].restart().await?;
    eventually("the backup is refused", async || Ok(cluster.metric("quorate_backup_refused")? > 0.0)).await?;

    wipe(cluster)?;
    cluster.members[0].set("--restore-from", &format!("{directory}-missing"));
    cluster.members[0].start_failing(&["cannot restore", "--restore-from"]).await?;
    cluster.members[0].set("--restore-from", &directory);
    cluster.members[0].start().await?;
    wait_saved_by(cluster).await?;

    // A member with data does not read the backup.
    cluster.members[0].set("--restore-from", &format!("{directory}-missing"));
    cluster.members[0].restart().await?;
    assert_eq!(cluster.login("root", PASSWORD).await?.value("k").await?, "saved");
    Ok(())
}

#[tokio::test]
async fn a_member_continues_its_backup_after_a_compaction() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &["--backup-verify-interval=0"]).await?;
    let directory = cluster.path("backup");
    cluster.set("unchanged", "v").await?;
    cluster.members[0].set("--backup-to", &directory);
    cluster.members[0].restart().await?;
    wait_saved_by(&cluster).await?;
    cluster.members[0].set("--backup-to", "/dev/null/unusable");
    cluster.members[0].restart().await?;
    eventually("a write succeeds", async || Ok(Some(cluster.set("k", "missed").await?))).await?;
    cluster.compact(cluster.set("k", "missed").await?).await?;
    cluster.members[0].set("--backup-to", &directory);
    cluster.members[0].restart().await?;
    wait_saved_by(&cluster).await
}

/// Members that run their backup, and have saved a first snapshot.
async fn start_with_backup(size: usize) -> Result<Cluster> {
    let flags =
        [FAST_LOGINS, "--backup-verify-interval=0", "--heartbeat-interval=50", "--election-timeout=500"];
    let mut cluster = Cluster::prepare(Server::Quorate, size, &flags)?;
    cluster.encrypt()?;
    let directory = cluster.path("backup");
    cluster.members.iter_mut().for_each(|member| member.set("--backup-to", &directory));
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    Ok(cluster)
}

async fn restore_newest(cluster: &Cluster) -> Result<Member> {
    let mut restored = cluster.new_member("restored")?;
    restored.unset("--backup-to");
    restore(&restored.binary, &cluster.path("backup"), &restored)?;
    restored.start().await?;
    Ok(restored)
}

#[tokio::test]
async fn a_clean_stop_under_load_leaves_all_acknowledged_writes_in_the_backup() -> Result<()> {
    for (size, is_at_once) in [(1, true), (3, true), (3, false)] {
        let mut cluster = start_with_backup(size).await?;
        let clients = Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
        let (acknowledge, acknowledged) = tokio::sync::watch::channel(0);
        let load = Load::start(Pace::Clients(size, Duration::from_millis(2)), async move |at, _| {
            let revision = clients[at].set("k", "v").await?;
            acknowledge.send_modify(|newest| *newest = revision.max(*newest));
            Ok(())
        });
        load.progress(30).await?;
        if is_at_once {
            cluster.members.iter().try_for_each(|member| member.signal(Signal::SIGTERM))?;
        } else {
            // Each successor stops before its own backup has begun.
            for _ in 0..size {
                let leader = cluster.leader().await?;
                cluster.members[leader].stop().await?;
            }
        }
        for member in cluster.members.iter_mut().filter(|member| member.is_started()) {
            ensure!(member.wait_end().await?.success(), "{}", member.last_lines());
        }
        drop(load);
        let saved = restore_newest(&cluster).await?.client.revision().await?;
        let acknowledged = *acknowledged.borrow();
        assert!(saved >= acknowledged, "{size} members have saved revision {saved} of {acknowledged}");
    }
    Ok(())
}

#[tokio::test]
async fn a_leader_without_a_quorum_saves_users_and_leases_when_it_stops() -> Result<()> {
    let mut cluster = start_with_backup(2).await?;
    let (leader, follower) = cluster.roles().await?;
    let root = users::enable(&cluster.members[leader].client).await?;
    cluster.members[leader].client.with_token(&root).grant(7, 600).await?;
    cluster.members[follower].kill()?;
    let leader = &mut cluster.members[leader];
    let client = leader.client.with_token(&root);
    eventually("the leader steps down", async || Ok(client.status().await?.leader == 0)).await?;
    leader.stop().await?;
    assert_contains(&leader.log_text()?, &["finished the backup"]);
    let restored = restore_newest(&cluster).await?;
    let root = restored.client.login("root", PASSWORD).await?;
    assert_eq!(root.time_to_live(7).await?.granted_ttl, 600);
    Ok(())
}

#[tokio::test]
async fn a_former_leader_that_is_behind_the_backup_changes_nothing_when_it_stops() -> Result<()> {
    let mut cluster = start_with_backup(3).await?;
    let former = cluster.leader().await?;
    let others = [(former + 1) % 3, (former + 2) % 3];
    others.iter().try_for_each(|at| cluster.members[*at].kill())?;
    let client = cluster.members[former].client.clone();
    eventually("the leader steps down", async || Ok(client.status().await?.leader == 0)).await?;
    cluster.members[former].pause()?;
    others.iter().try_for_each(|at| cluster.members[*at].spawn())?;
    let other = &cluster.members[others[0]];
    other.wait_ready().await?;
    // A lease has no revision, so both sides have the same keys.
    other.client.grant(7, 600).await?;
    let granted = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64();
    let saved = |at: &usize| {
        cluster.members[*at].client.metric("quorate_backup_changes_saved_until_timestamp_seconds")
    };
    eventually("the lease is saved", async || {
        Ok(others.iter().any(|at| saved(at).is_ok_and(|time| time > granted)))
    })
    .await?;
    others.iter().try_for_each(|at| cluster.members[*at].kill())?;
    cluster.members[former].resume()?;
    cluster.members[former].stop().await?;
    assert_eq!(restore_newest(&cluster).await?.client.time_to_live(7).await?.granted_ttl, 600);
    Ok(())
}

/// The variables for a bucket on this socket.
fn bucket_at(socket: &TcpListener) -> Result<[(String, String); 3]> {
    Ok([
        ("AWS_ENDPOINT_URL".into(), format!("http://{}", socket.local_addr()?)),
        ("AWS_ACCESS_KEY_ID".into(), "user".into()),
        ("AWS_SECRET_ACCESS_KEY".into(), "secret".into()),
    ])
}

#[tokio::test]
async fn a_leader_stops_although_its_bucket_does_not_answer() -> Result<()> {
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--backup-to=s3://backups/one"])?;
    let member = &mut cluster.members[0];
    member.environment.extend(bucket_at(&silent)?);
    member.start().await?;
    assert!(member.stop().await?.success());
    assert_contains(&member.log_text()?, &["may lack the last writes", "has not finished within"]);
    Ok(())
}

#[tokio::test]
async fn a_disabled_metadata_service_is_not_asked_for_credentials() -> Result<()> {
    let service = TcpListener::bind("127.0.0.1:0")?;
    service.set_nonblocking(true)?;
    let url = format!("http://{}", service.local_addr()?);
    let status = |is_disabled| {
        let mut command = Command::new(programs::quorate()?);
        command.env_clear().envs([("AWS_ENDPOINT_URL", &url), ("AWS_METADATA_ENDPOINT", &url)]);
        command.env("AWS_EC2_METADATA_DISABLED", is_disabled).args([
            "snapshot",
            "status",
            "s3://backups/one",
        ]);
        Process::spawn(&mut command)
    };
    status("True")?.wait_failure(&["AWS_EC2_METADATA_DISABLED", "set AWS_ACCESS_KEY_ID"]).await?;
    assert!(service.accept().is_err(), "the command has connected");
    let _asking = status("false")?;
    eventually("the service is asked", async || Ok(service.accept().is_ok())).await
}

#[tokio::test]
async fn a_restore_waits_for_late_uploads_and_includes_them() -> Result<()> {
    let mut cluster = start_with_backup(1).await?;
    let mut successor = cluster.new_member("successor")?;
    // The same flags describe the same cluster.
    for flag in ["--name", "--initial-cluster", "--initial-advertise-peer-urls"] {
        successor.set(flag, cluster.members[0].option(flag).context(flag)?);
    }
    successor.set("--restore-from", &cluster.path("backup"));
    successor.spawn()?;
    successor.wait_logged(&["the backup is still growing"]).await?;
    cluster.set("k", "late").await?;
    cluster.members[0].stop().await?;
    successor.wait_ready().await?;
    assert_eq!(successor.client.value("k").await?, "late");
    Ok(())
}

#[tokio::test]
async fn a_moment_before_the_login_of_a_successor_is_restored_only_on_request() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[FAST_LOGINS]).await?;
    cluster.members[0].unset("--encryption-key-file");
    let backup = Backup::new(cluster.path("backup"));
    let save_once = |member: &Member, flags: &[&str]| {
        let once =
            ["--endpoints", &member.client.address, "backup", "--once", "--unencrypted", NO_VERIFICATION];
        let mut command = Command::new(&member.binary);
        command.env("XDG_STATE_HOME", cluster.path("state")).args(flags).args(once);
        programs::output(command.args(["--to", &backup.directory]))
    };
    cluster.set("k", "open").await?;
    save_once(&cluster.members[0], &[])?;
    let successor = backup.restore(&cluster, "2").await?;
    successor.client.compact(successor.client.set("k", "later").await?).await?;
    users::enable(&successor.client).await?;
    save_once(&successor, &["--user", &format!("root:{PASSWORD}")])?;
    let member = cluster.new_member("open")?;
    let refusal = programs::output(restore_command(&member.binary, &backup.directory, &member).arg("--at=2"));
    assert_contains(
        &refusal.expect_err("the successor has a login").to_string(),
        &["--restore-without-login"],
    );
    Ok(())
}
