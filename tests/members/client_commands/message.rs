//! `quorate publish` and `quorate subscribe`.

use super::shell::{Shell, WATCHES, start, wait_for_watches};
use harness::prelude::*;
use std::fs;

/// A part of the warnings about lost messages.
const LOSS: &str = "may be missing";

/// Publishes some messages, and compacts them.
async fn publish_and_compact(cluster: &Cluster, shell: &Shell, topic: &str) -> Result<()> {
    for message in 0..3 {
        shell.run(&format!("publish {topic} {message}")).await?;
    }
    let revision =
        eventually("a key is written", async || Ok(Some(cluster.set("newest", "").await?))).await?;
    cluster.compact(revision).await?;
    // A linearizable read shows that a member has applied the compaction.
    for member in &cluster.members {
        eventually("a member has compacted", async || Ok(Some(member.client.revision().await?))).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_restarted_subscriber_prints_every_message_once_and_in_order() -> Result<()> {
    let ((starts, each), (mut cluster, shell)) = ((3, sized(4, 10)), start(3).await?);
    let options = format!("--count {each}");
    let mut first = shell.subscribe("news", &options).await?;
    for message in 0..starts * each {
        if message == each / 2 {
            cluster.kill_leader().await?;
        }
        shell.run(&format!("publish news {message}")).await?;
    }
    first.wait_success().await?;
    for _ in 1..starts {
        shell.subscribe("news", &options).await?.wait_success().await?;
    }
    assert_eq!(
        shell.read("news"),
        (0..starts * each).map(|message| format!("{message}\n")).collect::<String>()
    );
    Ok(())
}

#[tokio::test]
async fn a_subscriber_continues_after_a_compaction_of_other_topics() -> Result<()> {
    let (mut cluster, shell) = start(3).await?;
    let mut subscriber = shell.subscribe("quiet", "--count 2").await?;
    wait_for_watches(&cluster, 1).await?;
    publish_and_compact(&cluster, &shell, "other").await?;
    // The subscriber notices the compaction only if it has to open its watch again.
    let find = async || {
        Ok(cluster
            .members
            .iter()
            .position(|member| member.client.metric(WATCHES).is_ok_and(|count| count > 0.0)))
    };
    let used = eventually("a member has the watch", find).await?;
    cluster.members[used].kill()?;
    wait_for_watches(&cluster, 1).await?;
    shell.repeat(2, "publish quiet heard").await?;
    let warnings = subscriber.wait_success().await?;
    assert!(!warnings.contains(LOSS), "{warnings}");
    assert_eq!(shell.read("quiet"), "heard\nheard\n");
    Ok(())
}

#[tokio::test]
async fn a_late_subscriber_reports_the_loss_and_prints_the_last_message() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    shell.subscribe("news", "").await?.kill()?;
    publish_and_compact(&cluster, &shell, "news").await?;
    assert_contains(&shell.subscribe("news", "--count 1").await?.wait_success().await?, &["compacted", LOSS]);
    assert_eq!(shell.read("news"), "2\n");
    Ok(())
}

#[tokio::test]
async fn a_subscriber_continues_after_a_restore() -> Result<()> {
    // After a restore from a backup, the last read revision may be in the future.
    const AHEAD: &str = "1000000";
    let (_cluster, shell) = start(1).await?;
    fs::write(shell.folder.join("news.read"), AHEAD)?;
    let mut subscriber = shell.subscribe("news", "--count 1").await?;
    eventually("the subscriber goes back", async || Ok(shell.read("news.read") != AHEAD)).await?;
    shell.run("publish news heard").await?;
    assert_contains(&subscriber.wait_success().await?, &["restored", LOSS]);
    assert_eq!(shell.read("news"), "heard\n");
    Ok(())
}

#[tokio::test]
async fn a_late_subscriber_prints_all_messages_after_the_compaction() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    shell.subscribe("news", "").await?.kill()?;
    publish_and_compact(&cluster, &shell, "other").await?;
    for message in 0..3 {
        shell.run(&format!("publish news {message}")).await?;
    }
    let warnings = shell.subscribe("news", "--count 3").await?.wait_success().await?;
    assert!(!warnings.contains(LOSS), "{warnings}");
    assert_eq!(shell.read("news"), "0\n1\n2\n");
    Ok(())
}
