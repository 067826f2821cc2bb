//! `quorate top`, and the login for diagnosis that it uses.

use super::shell::Shell;
use harness::{authority::Authority, prelude::*, secured::Secured, users};
use serde_json::Value;

#[tokio::test]
async fn top_adds_up_all_members_and_works_without_a_leader() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[users::FAST_LOGINS]).await?;
    let (shell, token) = (Shell::new(&cluster), users::enable(&cluster).await?);
    let mut attempt = 0;
    eventually("top shows one put to each member", async || {
        attempt += 1;
        let prefix = format!("/load/a{attempt:03}/");
        for member in &cluster.members {
            member.client.with_token(&token).set(&format!("{prefix}k"), "12345678").await?;
        }
        shell.run("top --user root:secret --by written -w json >top").await?;
        let top: Value = serde_json::from_str(&shell.read("top"))?;
        let is_ours =
            |row: &Value| row["name"] == prefix && row["requests"] == 3 && row["written_bytes"] == 60;
        ensure!(top["prefixes"].as_array().is_some_and(|rows| rows.iter().any(is_ours)), "{top}");
        ensure!(top["clients"][0]["name"] == "user root at 127.0.0.1", "{top}");
        Ok(())
    })
    .await?;
    // With this write, the log of the survivor records that the users are committed.
    eventually("a key is written", async || Ok(Some(cluster.with_token(&token).set("k", "v").await?)))
        .await?;
    cluster.members[1].kill()?;
    cluster.members[2].kill()?;
    let range = |client: &Client, token: &str| {
        client.post_with("/v3/kv/range", ("Authorization", token), r#"{"key":"aw==","serializable":true}"#)
    };
    assert_eq!(range(&cluster.members[0].client, &diagnose(&cluster, &shell).await?)?.0, 401);

    cluster.members[0].stop().await?;
    cluster.members[0].spawn()?;
    diagnose(&cluster, &shell).await?;
    assert_eq!(cluster.post_with("/console/api/keys", ("Authorization", &token), "")?.0, 503);
    cluster.members[1].start().await?;
    cluster.members[0].wait_ready().await?;
    assert_eq!(range(&cluster.members[0].client, &token)?.0, 200);
    Ok(())
}

#[tokio::test]
async fn top_counts_a_watch_once_and_its_events_as_read_bytes() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    let mut attempt = 0;
    eventually("top shows one watch and one put", async || {
        attempt += 1;
        let key = format!("/watched/a{attempt:03}/");
        let (mut watcher, _) = cluster.watch(message::watch(&key, "")).await?;
        cluster.set(&key, &"x".repeat(5_000)).await?;
        watcher.next().await?;
        let (_, top) = cluster.post("/console/api/top", r#"{"by":"read"}"#)?;
        let is_ours = |row: &Value| {
            row["name"] == key
                && row["requests"] == 2
                && matches!(row["read_bytes"].as_u64(), Some(5_000..5_100))
        };
        ensure!(top["prefixes"].as_array().is_some_and(|rows| rows.iter().any(is_ours)), "{top}");
        Ok(())
    })
    .await
}

/// Checks that only a user can look at the first member. Returns a token for diagnosis.
async fn diagnose(cluster: &Cluster, shell: &Shell) -> Result<String> {
    let top = async || shell.run("top --user root:secret").await.map(Some);
    let page = eventually("top reaches the survivor", top).await?;
    assert!(page.contains("The load of m2 is missing") && page.contains("PREFIX"), "{page}");
    let log_in = |password: &str| {
        cluster.post("/console/api/login", &format!(r#"{{"name":"root","password":"{password}"}}"#))
    };
    assert_eq!([log_in("guess")?.0, cluster.post("/console/api/cluster", "")?.0], [400, 400]);
    let token = log_in(users::PASSWORD)?.1["token"].as_str().context("a token")?.to_owned();
    assert_eq!(cluster.post_with("/console/api/cluster", ("Authorization", &token), "")?.0, 200);
    Ok(token)
}

#[tokio::test]
async fn top_logs_in_as_the_user_of_its_certificate() -> Result<()> {
    let secured = Secured::mutual(Server::Quorate, Authority::new()?, &[users::FAST_LOGINS]).await?;
    users::enable(&secured.cluster).await?;
    let (shell, address, ca) = (Shell::new(&secured.cluster), &secured.address, secured.authority.ca());
    let top = |name: &str| {
        let flags = secured.authority.issue(name)?.flags("cert", "key").join(" ");
        let mut command = std::process::Command::new(programs::quorate()?);
        let line = format!("top --endpoints {address} --cacert {ca} {flags}");
        Process::spawn(command.args(line.split(' ')))
    };
    top("root")?.wait_success().await?;
    top("stranger")?.wait_failure(&["authentication failed"]).await?;
    shell.spawn("top")?.wait_failure(&["log in with --user"]).await.map(drop)
}
