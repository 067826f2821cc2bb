//! Switches each supported release of etcd to Quorate in place, with each kind of security and of stop.

#[path = "../external/switch/cell.rs"]
mod cell;

use cell::{Security, Stop, switch};
use harness::{backup::restore, content, prelude::*};

async fn switch_in_every_way(release: &str) -> Result<()> {
    for security in [Security::Plain, Security::Certificates, Security::Users] {
        for stop in [Stop::Idle, Stop::OneByOne, Stop::Killed] {
            println!("etcd {release}, {security:?}, {stop:?}");
            switch(release, security, stop).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn etcd_3_4_continues_as_quorate() -> Result<()> {
    switch_in_every_way("3.4").await
}

#[tokio::test]
async fn an_old_etcd_3_5_continues_as_quorate() -> Result<()> {
    switch_in_every_way("3.5.16").await
}

#[tokio::test]
async fn a_new_etcd_3_5_continues_as_quorate() -> Result<()> {
    switch_in_every_way("3.5.37").await
}

#[tokio::test]
async fn etcd_3_6_continues_as_quorate() -> Result<()> {
    switch_in_every_way("3.6.18").await
}

#[tokio::test]
async fn etcd_3_7_continues_as_quorate() -> Result<()> {
    switch_in_every_way("3.7.5").await
}

#[tokio::test]
async fn older_releases_of_etcd_start_from_a_snapshot_for_them() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let (expected, snapshot) = (content::fill(&cluster).await?, cluster.path("snapshot"));
    for release in ["3.4", "3.5.37", "3.6.18"] {
        let save = ["--endpoints", &cluster.address, "snapshot", "save", &snapshot];
        programs::run_quorate(&[&save[..], &["--etcd-version", &release[..3]]].concat())?;
        let mut etcd = cluster.new_member(release)?;
        etcd.binary = programs::etcd_release(release)?;
        restore(
            &etcd.binary.with_file_name(if release == "3.4" { "etcdctl" } else { "etcdutl" }),
            &snapshot,
            &etcd,
        )?;
        etcd.start().await?;
        assert_eq!(content::read(&etcd.client).await?, expected, "etcd {release}");
    }
    Ok(())
}
