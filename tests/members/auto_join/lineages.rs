//! A second cluster, or an older disk, costs no data.

use super::*;

/// Gives a stopped member another data directory, and returns the previous one.
fn mount(member: &mut Member, path: &str) -> String {
    member.set("--data-dir", path);
    std::mem::replace(&mut member.data_dir, path.into()).display().to_string()
}

#[tokio::test]
async fn the_default_token_is_refused() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &["--auto-join"])?;
    cluster.members[0].start_failing(&["needs an --initial-cluster-token"]).await.map(drop)
}

#[tokio::test]
async fn a_new_cluster_with_a_recycled_address_stays_apart_despite_equal_names_and_tokens() -> Result<()> {
    let mut old = Cluster::start(Server::Quorate, 3, &FLAGS).await?;
    set(&old, "owner", "old").await?;
    old.members[2].kill()?;
    let mut new = Cluster::prepare(Server::Quorate, 3, &FLAGS)?;
    new.members[2].peer = old.members[2].peer.clone();
    for option in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
        new.members[2].set(option, &old.members[2].peer_url());
    }
    scale(&mut new, 3).await?;
    set(&new, "owner", "new").await?;
    new.kill_all()?;
    assert_eq!(value(&old.members[0], "owner").await?, "old");
    old.members[2].start().await?;
    wait_whole(&old).await
}

#[tokio::test]
async fn an_empty_founder_stops_writing_when_the_grown_cluster_returns() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &FLAGS)?;
    scale(&mut cluster, 1).await?;
    scale(&mut cluster, 3).await?;
    set(&cluster, "k", "v").await?;
    cluster.kill_all()?;
    fs::remove_dir_all(&cluster.members[0].data_dir)?;
    scale(&mut cluster, 1).await?;
    cluster.members[1..].iter_mut().try_for_each(Member::spawn)?;
    let first = &mut cluster.members[0];
    let status = || programs::run_quorate(&["status", "--endpoints", &first.client.address]);
    eventually("the status has the cause", async || {
        Ok(format!("{:?}", status()).contains("gone back in time"))
    })
    .await?;
    assert!(first.client.set("k", "lost").await.is_err());
    wipe(first)?;
    first.start().await?;
    assert_eq!(value(first, "k").await?, "v");
    Ok(())
}

#[tokio::test]
async fn a_volume_that_is_mounted_late_keeps_its_data() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &FLAGS).await?;
    set(&cluster, "k", "real").await?;
    cluster.kill_all()?;
    let empty = [0, 1, 2].map(|index| cluster.path(&format!("empty{index}")));
    let volumes = [0, 1, 2].map(|index| mount(&mut cluster.members[index], &empty[index]));
    cluster.start_all().await?;
    set(&cluster, "k", "empty").await?;
    for index in [2, 1] {
        let member = &mut cluster.members[index];
        member.kill()?;
        mount(member, &volumes[index]);
        member.spawn()?;
        member.wait_logged(&["lineage mismatch", "volumes are mounted"]).await?;
    }
    assert_eq!(value(&cluster.members[2], "k").await?, "real");
    wipe(&mut cluster.members[0])?;
    cluster.members[0].start().await?;
    wait_whole(&cluster).await
}

#[tokio::test]
async fn an_old_copy_replaces_itself_with_an_audit_record() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &FLAGS)?;
    let audits = [0, 1, 2].map(|index| cluster.path(&format!("audit{index}")));
    cluster.members.iter_mut().zip(&audits).for_each(|(member, path)| member.set("--audit-log", path));
    cluster.start_all().await?;
    let (copy, old) = (cluster.path("copy"), cluster.members[2].id().await?);
    cluster.members[2].kill()?;
    files::copy(&cluster.members[2].data_dir, copy.as_ref())?;
    cluster.members[2].start().await?;
    set(&cluster, "k", "v").await?;
    // The others need a heartbeat to learn that the member has this write.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let member = &mut cluster.members[2];
    member.kill()?;
    mount(member, &copy);
    member.start().await?;
    assert_ne!(member.id().await?, old);
    assert!(std::path::Path::new(&copy).join("member/aside/1-replaced").exists());
    eventually("the audit logs have both steps", async || {
        let lines = audits.iter().map(fs::read_to_string).collect::<Result<String, _>>()?;
        Ok(lines.contains(&format!("replaced member {old:x}")) && lines.contains("auto-join/MemberPromote"))
    })
    .await
}

#[tokio::test]
async fn a_majority_on_old_disks_stops_writing_when_the_newest_disk_returns() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &FLAGS).await?;
    let copies = [0, 1].map(|index| cluster.path(&format!("copy{index}")));
    cluster.kill_all()?;
    for (member, copy) in cluster.members.iter().zip(&copies) {
        files::copy(&member.data_dir, copy.as_ref())?;
    }
    cluster.start_all().await?;
    set(&cluster, "k", "newest").await?;
    assert_eq!(value(&cluster.members[2], "k").await?, "newest");
    let newest = cluster.members[2].client.status().await?;
    cluster.members[2].stop().await?;
    cluster.kill_all()?;
    cluster.members.iter_mut().zip(&copies).for_each(|(member, copy)| drop(mount(member, copy)));
    cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
    eventually("the log of the copies is longer", async || {
        cluster.set("k", "old").await?;
        Ok(cluster.status().await?.raft_index > newest.raft_index + 5)
    })
    .await?;
    cluster.members[2].spawn()?;
    eventually("writes fail", async || {
        Ok(cluster.set("k", "old").await.is_err_and(|error| error.to_string().contains("corrupt")))
    })
    .await?;
    let read = cluster.get("k").await.expect_err("the cluster lacks acknowledged writes");
    assert_contains(&read.to_string(), &["corrupt cluster"]);
    let stale = cluster.range(RangeRequest { serializable: true, ..message::range("k", "") }).await?;
    assert_eq!(stale.kvs[0].value, "old");
    let id = newest.header.context("no header")?.member_id;
    let removal =
        cluster.members().member_remove(MemberRemoveRequest { id }).await.expect_err("the last copy");
    assert_contains(removal.message(), &["only copy"]);
    harness::backup::save(&cluster, &[]).map(drop)
}

#[tokio::test]
async fn a_cluster_with_tls_accepts_no_plain_address() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 2, &authority, &FLAGS)?;
    scale(&mut cluster, 1).await?;
    let [member, stranger] = &mut cluster.members[..] else { bail!("the cluster has two members") };
    let plain = stranger.peer_url().replace("https:", "http:");
    stranger.set("--listen-peer-urls", &plain);
    stranger.set("--initial-advertise-peer-urls", &plain);
    stranger.set(
        "--initial-cluster",
        &format!("{}={},{}={plain}", member.name, member.peer_url(), stranger.name),
    );
    stranger.spawn()?;
    stranger.wait_logged(&[WAITING, "accepts only https://"]).await.map(drop)
}

#[tokio::test]
async fn a_forced_cluster_takes_no_member_with_later_writes_and_is_forced_only_once() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &FLAGS).await?;
    cluster.members[0].kill()?;
    eventually("a write succeeds", async || Ok(cluster.members[1].client.set("k", "later").await? > 0))
        .await?;
    cluster.kill_all()?;
    cluster.members[0].arguments.push("--force-new-cluster".into());
    cluster.members[0].start().await?;
    for member in &mut cluster.members[1..] {
        member.start_failing(&["was left behind", "snapshot save"]).await?;
        let data = member.data_dir.display().to_string();
        let file = format!("{data}.db");
        let keys = member.key_flag();
        let save = ["snapshot", "save", &file, "--unencrypted", "--data-dir", &data];
        programs::run_quorate(&Vec::from_iter(save.into_iter().chain(keys.as_deref())))?;
        fs::remove_dir_all(&data)?;
    }
    scale(&mut cluster, 3).await?;
    cluster.members[0].restart().await?;
    cluster.members[0].wait_logged(&["ignoring --force-new-cluster"]).await?;
    wait_whole(&cluster).await
}

#[tokio::test]
async fn dead_learners_do_not_block_a_replacement() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &FLAGS)?;
    cluster.members.iter_mut().for_each(|member| member.set("--max-learners", "5"));
    cluster.start_all().await?;
    for _ in 0..5 {
        let peer_ur_ls = vec![format!("http://{}", free_address()?)];
        let request = MemberAddRequest { peer_ur_ls, is_learner: true };
        let add = async |leader: &Client| leader.members().member_add(request.clone()).await;
        cluster.change_members("Peer URLs already exists", add).await?;
    }
    cluster.kill_all()?;
    cluster.members.iter_mut().for_each(|member| member.unset("--max-learners"));
    fs::remove_dir_all(&cluster.members[2].data_dir)?;
    cluster.start_all().await
}
