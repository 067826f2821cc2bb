//! Switches clusters of etcd to Quorate in place, and back. `heavy/switch.rs` has all combinations.

mod cell;
mod rehearsal;
mod shadowed;
mod way_back;

use cell::{Security, Stop, rehearse, switch};
use harness::{backup, content, namespace::Namespace, prelude::*};
use std::{fs, os::unix::fs::symlink};

#[tokio::test]
async fn an_idle_etcd_3_4_with_users_continues_as_quorate() -> Result<()> {
    switch("3.4", Security::Users, Stop::Idle).await
}

#[tokio::test]
async fn etcd_3_7_stopped_one_by_one_continues_as_quorate() -> Result<()> {
    switch("3.7.5", Security::Plain, Stop::OneByOne).await
}

#[tokio::test]
async fn a_killed_etcd_3_7_with_client_certificates_continues_as_quorate() -> Result<()> {
    switch("3.7.5", Security::Certificates, Stop::Killed).await
}

#[tokio::test]
async fn a_member_that_cannot_join_the_others_leaves_the_files_of_etcd_in_place() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 3, &[]).await?;
    cluster.set("k", "v").await?;
    let moved = format!("http://{}", free_address()?);
    // The first is swapped alone, as in a rolling update. The second has also lost its address.
    for (url, reason) in [(None, "etcd still runs as the member"), (Some(moved), "is not reachable there")] {
        let member = &mut cluster.members[2];
        member.stop().await?;
        let arguments = member.arguments.clone();
        for (flag, url) in
            ["--listen-peer-urls", "--initial-advertise-peer-urls"].into_iter().zip(url.iter().cycle())
        {
            member.set(flag, url);
        }
        member.binary = programs::quorate()?;
        member.spawn()?;
        assert!(!member.wait_end().await?.success());
        assert_contains(&member.log_text()?, &[reason, "nothing was changed"]);
        (member.binary, member.arguments) = (Server::Etcd.binary()?, arguments);
        member.start().await?;
        assert_eq!(member.client.value("k").await?, "v");
    }
    Ok(())
}

#[tokio::test]
async fn a_start_of_etcd_on_the_data_of_quorate_does_no_harm() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("k", "from Quorate").await?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    member.binary = Server::Etcd.binary()?;
    member.spawn()?;
    member.wait_end().await?;
    assert!(member.data_dir.join("member/snap/db").exists());
    member.binary = programs::quorate()?;
    member.check_data()?;
    member.start().await?;
    assert_eq!(member.client.value("k").await?, "from Quorate");
    Ok(())
}

#[tokio::test]
async fn links_and_mounts_stay_where_they_are() -> Result<()> {
    for (directory, is_mount) in
        [("member", false), ("member/wal", false), ("member", true), ("member/wal", true)]
    {
        let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
        let (expected, disk) = (content::fill(&cluster).await?, cluster.folder().join("disk"));
        let member = &mut cluster.members[0];
        member.stop().await?;
        let place = member.data_dir.join(directory);
        fs::rename(&place, &disk)?;
        let script = format!("mkdir '{0}' && mount --bind '{1}' '{0}'", place.display(), disk.display());
        let mount = is_mount.then(|| Namespace::create("mount", &script)).transpose()?;
        match &mount {
            Some(mount) => member.wrapper = mount.enter(),
            None => symlink(&disk, &place)?,
        }
        crate::backup::assert_starts_with(member, Server::Quorate, &expected).await?;
        let log = if directory == "member" { disk.join("wal") } else { disk.clone() };
        let home = if directory == "member" || is_mount { disk } else { member.data_dir.join("member") };
        let moved = home.join("aside/1-etcd/wal/0000000000000000-0000000000000000.wal");
        assert!(moved.exists(), "{}", moved.display());
        let is_segment = |file: fs::DirEntry| file.path().extension().is_some_and(|found| found == "wal");
        assert!(fs::read_dir(&log)?.flatten().any(is_segment), "{directory}, mounted: {is_mount}");
    }
    Ok(())
}

#[tokio::test]
async fn a_diverged_minority_does_not_overwrite_a_member_that_stopped_earlier() -> Result<()> {
    let (source, mut cluster) =
        (Cluster::start(Server::Etcd, 1, &[]).await?, Cluster::prepare(Server::Etcd, 3, &[])?);
    for (value, members) in [("wrong", 0..1), ("right", 1..3)] {
        source.set("k", value).await?;
        for member in &cluster.members[members] {
            backup::restore(&programs::etcd_tool("etcdutl")?, &backup::save(&source, &[])?, member)?;
        }
    }
    cluster.start_all().await?;
    cluster.move_leader(0).await?;
    for member in &cluster.members[..2] {
        assert_contains(
            &rehearse(member, &[]).expect_err("the members differ").to_string(),
            &["different keys"],
        );
    }
    cluster.members[2].stop().await?;
    cluster.set("late", "1").await?;
    for at in [0, 1] {
        cluster.members[at].stop().await?;
    }
    for at in [0, 2, 1] {
        cluster.members[at].binary = programs::quorate()?;
        cluster.members[at].spawn()?;
        if at == 2 {
            cluster.members[0].wait_logged(&["Start the other members"]).await?;
        }
    }
    cluster.members[0].wait_failure(&["other data than a majority"]).await?;
    cluster.members[2].wait_ready().await?;
    let client = &cluster.members[2].client;
    eventually("the majority serves", async || {
        Ok(client.value("k").await? + &client.value("late").await? == "right1")
    })
    .await
}

#[tokio::test]
async fn writes_of_etcd_after_an_interrupted_import_are_not_lost() -> Result<()> {
    let mut cluster = Cluster::start(Server::Etcd, 1, &[]).await?;
    let member = &mut cluster.members[0];
    member.stop().await?;
    let moved = member.data_dir.join("member.etcd/snap/db");
    fs::create_dir_all(member.data_dir.join("member/quorate-importing/member"))?;
    fs::create_dir_all(moved.with_file_name(""))?;
    fs::rename(member.data_dir.join("member/snap/db"), &moved)?;
    member.start().await?;
    member.client.set("k", "late").await?;
    member.stop().await?;
    member.binary = programs::quorate()?;
    member.start_failing(&["etcd was started since", &moved.display().to_string()]).await?;
    fs::remove_file(moved)?;
    member.start().await?;
    assert_eq!(member.client.value("k").await?, "late");
    Ok(())
}
