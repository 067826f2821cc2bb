//! Clients that never retry do not notice a new leader.

use crate::SERVER;
use futures::future::try_join_all;
use harness::{
    authority::Authority,
    prelude::*,
    secured::{prepare_peers, start_with_tls},
    users::{self, FAST_LOGINS},
};
use std::cell::Cell;

const WRITERS_PER_MEMBER: usize = 4;
/// Acknowledged writes before and after each change.
const WRITES_AROUND: u64 = 40;

/// Runs `change` while clients write and read through `members`. Each client has its own key, so the version
/// of the key counts how often its writes were applied.
async fn unnoticed(members: &[Client], change: impl Future<Output = Result<()>>) -> Result<()> {
    let (writes, is_over) = (&Cell::new(0_u64), &Cell::new(false));
    let clients = members.iter().cycle().take(members.len() * WRITERS_PER_MEMBER);
    let writers = clients.enumerate().map(|(number, client)| async move {
        let key = format!("writer-{number}");
        let mut expected = version(client, &key).await?;
        while !is_over.get() {
            for _ in 0..4 {
                client.set(&key, "value").await.with_context(|| format!("a write at {client} failed"))?;
                expected += 1;
                writes.set(writes.get() + 1);
            }
            assert_eq!(version(client, &key).await?, expected, "a write was lost or applied twice");
        }
        anyhow::Ok(())
    });
    let operator = async {
        eventually("clients write", async || Ok(writes.get() >= WRITES_AROUND)).await?;
        change.await?;
        let goal = writes.get() + WRITES_AROUND;
        eventually("clients write again", async || Ok(writes.get() >= goal)).await?;
        is_over.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(try_join_all(writers), Box::pin(operator)).map(drop)
}

async fn version(client: &Client, key: &str) -> Result<i64> {
    let found = client.get(key).await.with_context(|| format!("a read at {client} failed"))?;
    Ok(found.map_or(0, |found| found.version))
}

fn reconnected(clients: &[Client]) -> Vec<Client> {
    clients.iter().map(Client::reconnected).collect()
}

/// The short form does not sync, so that no request times out on a busy disk.
fn prepare() -> Result<(Authority, Cluster)> {
    let (authority, mut flags) = (Authority::new()?, vec![FAST_LOGINS, "--auth-token-ttl=86400"]);
    flags.extend(sized(Some("--unsafe-no-fsync"), None));
    let cluster = prepare_peers(SERVER, 3, &authority, &flags)?;
    Ok((authority, cluster))
}

/// Returns a client of each member, with TLS and a login.
async fn start(cluster: &mut Cluster, authority: &Authority) -> Result<Vec<Client>> {
    let secure = start_with_tls(cluster, authority).await?;
    let root = users::enable(&cluster.members[0].client).await?;
    for member in &mut cluster.members {
        member.client = member.client.with_token(&root);
        eventually("root reads", async || Ok(Some(member.client.get("k").await?))).await?;
    }
    Ok(secure.iter().map(|client| client.with_token(&root)).collect())
}

#[tokio::test]
async fn killing_the_leader_fails_no_request_at_other_members() -> Result<()> {
    let (authority, mut cluster) = prepare()?;
    let clients = start(&mut cluster, &authority).await?;
    for _ in 0..sized(2, 50) {
        let (leader, mut others) = (cluster.leader().await?, reconnected(&clients));
        others.remove(leader);
        unnoticed(&others, async { cluster.members[leader].kill() }).await?;
        cluster.members[leader].start().await?;
    }
    Ok(())
}

#[tokio::test]
async fn moving_the_leader_fails_no_request() -> Result<()> {
    let (authority, mut cluster) = prepare()?;
    let clients = start(&mut cluster, &authority).await?;
    for _ in 0..sized(3, 50) {
        let next = (cluster.leader().await? + 1) % 3;
        unnoticed(&reconnected(&clients), Box::pin(cluster.move_leader(next))).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_running_member_with_the_highest_priority_leads() -> Result<()> {
    let (authority, mut cluster) = prepare()?;
    cluster.members[0].set("--leader-priority", "0");
    cluster.members[2].set("--leader-priority", "2");
    let clients = start(&mut cluster, &authority).await?;
    for _ in 0..sized(1, 3) {
        cluster.members[2].kill()?;
        eventually("m2 leads", async || Ok(cluster.leader().await? == 1)).await?;
        cluster.members[2].start().await?;
        let returns = Box::pin(eventually("m3 leads", async || Ok(cluster.leader().await? == 2)));
        unnoticed(&reconnected(&clients), returns).await?;
    }
    Ok(())
}
