//! Switches each supported release of etcd to Quorate in place, with each kind of security and of stop.

#[path = "../external/switch/cell.rs"]
mod cell;

use cell::{Security, Stop, switch};
use harness::{
    backup::restore,
    content,
    prelude::*,
    users::{self, Access},
};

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

/// The database of this release lists promoted learners as learners.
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

/// Only etcd's log has the transaction, because its database is written once an hour.
#[tokio::test]
async fn a_transaction_that_only_an_old_etcd_permits_is_not_lost() -> Result<()> {
    let put = |lease, prev_kv| message::op(PutRequest { lease, prev_kv, ..message::put("w", "v") });
    for (op, is_doubted) in [(put(0, true), true), (put(1, false), true), (put(2, false), false)] {
        let mut cluster =
            Cluster::prepare(Server::Etcd, 1, &[users::FAST_LOGINS, "--backend-batch-interval=1h"])?;
        let member = &mut cluster.members[0];
        member.binary = programs::etcd_release("3.5.16")?;
        member.start().await?;
        let client = &member.client;
        futures::try_join!(client.grant(1, 3_600), client.grant(2, 3_600))?;
        client.put(PutRequest { lease: 1, ..message::put("secret", "") }).await?;
        users::add_role(client, "writer", Access::Write, "w", "").await?;
        users::add(client, "writer", &["writer"]).await?;
        users::enable(client).await?;
        client.login("writer", users::PASSWORD).await?.txn(message::all([op])).await?;
        member.kill()?;
        let mut quorate = member.twin();
        quorate.binary = programs::quorate()?;
        if is_doubted {
            quorate.start_failing(&["only some releases", "Start etcd once more"]).await?;
            // etcd is ready a moment before it handles signals. Until then, SIGTERM kills it.
            eventually("etcd has stopped cleanly", async || {
                member.start().await?;
                member.stop().await?;
                Ok(member.log_text()?.contains("received signal"))
            })
            .await?;
        }
        quorate.start().await?;
        assert_eq!(quorate.client.login("root", users::PASSWORD).await?.value("w").await?, "v");
    }
    Ok(())
}
