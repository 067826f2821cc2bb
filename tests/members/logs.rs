//! The log of running members: slow requests with the phases in which they waited, a limit for their lines,
//! and a log level that changes while a member runs.

use harness::prelude::*;
use serde_json::{Value, json};

/// The message of etcd, which tools search for.
const SLOW: &str = "apply request took too long";
/// Time for which a majority does not answer: longer than the limit for a slow request, shorter than an
/// election timeout.
const PAUSE: Duration = Duration::from_millis(450);

/// The lines about slow requests, as JSON.
fn slow_lines(member: &Member) -> Result<Vec<Value>> {
    let text = member.log_text()?;
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    Ok(lines.filter(|line| line["msg"] == SLOW).collect())
}

/// Writes a key while the followers are paused for a moment. Returns its revision and the leader's line.
async fn write_slowly(cluster: &Cluster, key: &str) -> Result<(i64, Value)> {
    let leader = &cluster.members[cluster.leader().await?];
    let followers = || cluster.members.iter().filter(|member| member.name != leader.name);
    followers().try_for_each(|member| member.pause())?;
    let resume = async {
        let is_pending = async || Ok(leader.client.metric("etcd_server_proposals_pending")? > 0.0);
        let pending = eventually_within(PATIENCE / 10, "the write is pending", is_pending).await;
        tokio::time::sleep(PAUSE).await;
        followers().try_for_each(|member| member.resume()).and(pending)
    };
    let (revision, resumed) = tokio::join!(leader.client.set(key, "secret"), resume);
    let revision = resumed.and(revision.map_err(Into::into))?;
    let line = leader.wait_logged(&[SLOW, &key[..20]]).await?;
    Ok((revision, serde_json::from_str(&line)?))
}

#[tokio::test]
async fn slow_requests_are_logged_with_their_phases() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 3, &["--log-level=warn"]).await?;
    let mut attempt = 0;
    // On a busy machine, the leader may lose its leadership during the pause, or other phases may be slow.
    eventually("a write waits mostly for its replication", async || {
        attempt += 1;
        let key = format!("/slow/{attempt}/{}", "k".repeat(100));
        let (revision, line) = write_slowly(&cluster, &key).await?;
        assert!(line["request"] == "Put" && line["outcome"] == "Succeeded", "{line}");
        assert!(line["key-bytes"] == key.len() && line["revision"] == revision, "{line}");
        assert!(line["remote-addr"].as_str().is_some_and(|from| from.starts_with("127.0.0.1:")), "{line}");
        assert!(!line.to_string().contains("secret"), "{line}");
        let waited = |phase: &str| line[phase].as_u64().with_context(|| format!("no {phase} in {line}"));
        ensure!(waited("replicate-ms")? > waited("queue-ms")? + waited("apply-ms")?, "{line}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn lines_about_slow_requests_have_a_limit() -> Result<()> {
    /// More slow requests than the rate limit of the process log allows in one burst.
    const WRITES: usize = 300;
    /// The member itself makes a few requests at its start.
    const OWN_REQUESTS: usize = 10;
    let cluster = Cluster::start(Server::Quorate, 1, &["--warning-unary-request-duration=0s"]).await?;
    let write = async |_, _| Ok(cluster.set("a", "1").await.map(drop)?);
    load::run(8, load::Until::Operations(WRITES), write).await?;
    let (logged, left_out) = eventually("a line counts the lines that were left out", async || {
        write(0, 0).await?;
        let lines = slow_lines(&cluster.members[0])?;
        let left_out: u64 = lines.iter().filter_map(|line| line["suppressed"].as_u64()).sum();
        Ok((left_out > 0).then_some((lines.len(), usize::try_from(left_out)?)))
    })
    .await?;
    let writes = usize::try_from(cluster.revision().await?)?;
    assert!(logged < WRITES / 2, "{logged} lines");
    assert!(
        logged + left_out <= writes + OWN_REQUESTS,
        "{writes} writes, {logged} lines, {left_out} left out"
    );
    Ok(())
}

#[tokio::test]
async fn a_finished_compaction_is_logged() -> Result<()> {
    let cluster = Cluster::start(Server::Quorate, 1, &[]).await?;
    cluster.set("a", "1").await?;
    cluster.compact(cluster.set("a", "2").await?).await?;
    cluster.members[0].wait_logged(&["finished scheduled compaction"]).await.map(drop)
}

#[tokio::test]
async fn the_log_level_changes_while_a_member_runs() -> Result<()> {
    const PATH: &str = "/config/local/log";
    let cluster = Cluster::start(Server::Quorate, 1, &["--log-level=error"]).await?;
    let level = || anyhow::Ok(serde_json::from_str::<Value>(&cluster.get_page(PATH)?.1)?);
    let url = format!("http://{}{PATH}", cluster.address);
    let set = |level: &str| cluster.agent.put(&url).send(json!({ "Level": level }).to_string());
    assert_eq!(level()?, json!({ "Level": "error" }));
    assert_eq!(cluster.members[0].log_text()?, "", "lines below the level");
    assert_eq!(set("DEBUG")?.status(), 204);
    assert_eq!(level()?, json!({ "Level": "debug" }));
    cluster.members[0].wait_logged(&["changed the log level"]).await?;
    cluster.compact(cluster.set("a", "1").await?).await?;
    cluster.members[0].wait_logged(&[r#""level":"info""#, "finished scheduled compaction"]).await?;
    let mut rejected = set("loud")?;
    assert_eq!(rejected.status(), 400);
    assert_contains(&rejected.body_mut().read_to_string()?, &["takes debug, info, warn"]);
    assert_eq!(set("error")?.status(), 204);
    assert_eq!(level()?, json!({ "Level": "error" }));
    Ok(())
}
