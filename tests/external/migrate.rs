//! Moves running etcd clusters to Quorate with `quorate migrate`. Under load, no acknowledged write may be
//! lost. Prints how long clients cannot write. An aborted migration must leave the source unharmed.

mod aborts;
mod writers;

use crate::backup::{etcdutl, hashes, save};
use futures::future::try_join_all;
use harness::{
    backup::{member_flags, restore},
    content,
    prelude::*,
    users::{self, Access},
};
use nix::sys::signal::Signal;
use std::process::Command;
use writers::Writers;

/// The command prints this when it waits for the confirmation of the switch-over.
pub const READY: &str = "ready.";

/// Starts `quorate migrate` for one new member, with the flags of that member.
pub fn migrate(source: &Cluster, member: &Member, flags: &[&str]) -> Result<Process> {
    let mut command = Command::new(programs::quorate()?);
    Process::spawn(
        command.args(["migrate", "--from", &source.endpoints()]).args(flags).args(member_flags(member)),
    )
}

async fn fill(cluster: &Cluster, keys: usize) -> Result<()> {
    load::fill(cluster, keys, |number| load::numbered_put(number, keys, 100)).await
}

/// Grants a lease with a key.
async fn lease_key(client: &Client, lease: i64) -> Result<()> {
    client.grant(lease, 3_600).await?;
    client.put(PutRequest { lease, ..message::put(&format!("leased/{lease}"), "") }).await?;
    Ok(())
}

#[tokio::test]
async fn a_cluster_moves_under_load_and_back() -> Result<()> {
    // Number of acknowledged writes before and after the migration.
    let writes = sized(1_000, 4_000);
    let old = Cluster::start(Server::Etcd, 3, &[]).await?;
    let mut new = Cluster::prepare(Server::Quorate, 3, &[])?;
    fill(&old, sized(5_000, 20_000)).await?;
    users::add(&old, "someone", &[]).await?;
    lease_key(&old, 1).await?;
    let writers = Writers::start(&old, &new);
    writers.load.progress(writes).await?;

    let mut migrations =
        new.members.iter().map(|member| migrate(&old, member, &[])).collect::<Result<Vec<_>>>()?;
    let compacted = old.revision().await?;
    old.compact(compacted).await?;
    try_join_all(migrations.iter().map(|migration| migration.wait_logged(&[READY]))).await?;
    // These are not in the base snapshot.
    users::add_role(&old, "late", Access::Read, "a", "").await?;
    lease_key(&old, 2).await?;
    migrations[0].signal(Signal::SIGUSR1)?;
    // Acts like an operator who runs `quorate migrate .. && systemctl start quorate` on each machine.
    try_join_all(migrations.iter_mut().zip(&mut new.members).map(async |(migration, member)| {
        ensure!(migration.wait_end().await?.success(), "the migration failed; {}", migration.last_lines());
        member.start().await
    }))
    .await?;
    let pause = eventually("the new cluster acknowledges a write", async || Ok(writers.pause())).await?;
    println!("clients could not write for {pause:.2?}");
    writers.load.progress(writes).await?;
    writers.check(&new, compacted).await?;

    let last = [old.revision().await?];
    let expected = (hashes(&old.members[0], &last)?, content::leases_and_users(&old).await?);
    for member in &new.members {
        let found = (hashes(member, &last)?, content::leases_and_users(&member.client).await?);
        assert_eq!(found, expected, "{}", member.name);
    }

    // etcd starts from a snapshot of the new cluster, with all later writes.
    new.set("written-to-quorate", "1").await?;
    let mut back = Cluster::prepare(Server::Etcd, 1, &[])?;
    restore(&etcdutl()?, &save(&new.members[0], "back")?, &back.members[0])?;
    back.start_all().await?;
    assert_eq!(back.value("written-to-quorate").await?, "1");
    back.set("written-to-etcd", "1").await?;
    Ok(())
}

#[tokio::test]
async fn etcd_3_4_is_copied_with_late_users_but_not_silently_without_v2_keys() -> Result<()> {
    let old = Cluster::start(Server::EtcdV2, 1, &["--enable-v2=true", users::FAST_LOGINS]).await?;
    let mut new = Cluster::prepare(Server::Quorate, 1, &[])?;
    content::fill(&old).await?;
    users::add(&old, "root", &["root"]).await?;
    old.agent.put(format!("http://{}/v2/keys/_hidden", old.address)).send_form([("value", "v")])?;
    migrate(&old, &new.members[0], &[])?.wait_failure(&["v2 keys", "--without-v2"]).await?;
    let mut migration = migrate(&old, &new.members[0], &["--without-v2", "--user=root:secret"])?;
    migration.wait_logged(&[READY]).await?;
    let expected = content::read(&old).await?;
    old.auth().auth_enable(AuthEnableRequest {}).await?;
    migration.signal(Signal::SIGUSR1)?;
    migration.wait_success().await?;
    new.start_all().await?;
    assert_eq!(content::read(&new.login("root", users::PASSWORD).await?).await?, expected);
    Ok(())
}
