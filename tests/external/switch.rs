//! Switches clusters of etcd to Quorate in place. `nightly/switch.rs` has all combinations.

mod cell;
mod rehearsal;

use cell::{Security, Stop, switch};
use harness::{content, namespace::Namespace, prelude::*};
use std::{fs, os::unix::fs::symlink};

#[tokio::test]
async fn an_idle_etcd_3_4_with_users_continues_as_quorate() -> Result<()> {
    switch("3.4", Security::Users, Stop::Idle).await
}

/// The database of this release lists promoted learners as learners.
#[tokio::test]
async fn etcd_3_5_16_stopped_one_by_one_continues_as_quorate() -> Result<()> {
    switch("3.5.16", Security::Plain, Stop::OneByOne).await
}

#[tokio::test]
async fn a_killed_etcd_3_7_with_client_certificates_continues_as_quorate() -> Result<()> {
    switch("3.7.5", Security::Certificates, Stop::Killed).await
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
        let log = if directory == "member" { disk.join("wal") } else { disk };
        assert!(log.join("aside-etcd/0000000000000000-0000000000000000.wal").exists(), "{}", log.display());
        let is_segment = |file: fs::DirEntry| file.path().extension().is_some_and(|found| found == "wal");
        assert!(fs::read_dir(&log)?.flatten().any(is_segment), "{directory}, mounted: {is_mount}");
    }
    Ok(())
}
