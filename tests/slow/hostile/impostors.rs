//! Members that do not belong to the cluster: members of other clusters, clones, and members that lost their
//! data.

use harness::{files::copy, fixture::Fixture, prelude::*};
use std::fs;

const ALL: &[usize] = &[0, 1, 2];
/// Parts of the error for a member that lost its data.
pub const WIPED: &[&str] = &["has run before", "data directory is empty", "member remove", "member add"];
const LEADS: &str = r#""role":"Leader""#;

/// The configuration of the third member with another data directory, in the folder of the cluster.
fn third_with_data(fixture: &Fixture, name: &str) -> Member {
    let mut impostor = fixture.members[2].twin();
    impostor.set("--data-dir", &fixture.path(name));
    impostor
}

/// Copies the data of the third member, which runs on afterwards. Returns a member that uses the copy.
async fn copy_third(fixture: &mut Fixture) -> Result<Member> {
    fixture.members[2].kill()?;
    copy(&fixture.members[2].data_dir, &fixture.folder().join("copy"))?;
    fixture.start_unharmed(2).await?;
    Ok(third_with_data(fixture, "copy"))
}

/// Starts an empty third member while the others are down, so that none can stop its founding. Then they return.
async fn found_unnoticed(fixture: &mut Fixture, third: &mut Member) -> Result<()> {
    third.spawn()?;
    third.wait_logged(&["serving peer traffic"]).await?;
    fixture.members[..2].iter_mut().try_for_each(Member::spawn)?;
    fixture.members[0].wait_ready().await?;
    fixture.members[1].wait_ready().await
}

/// Lets the real third member return, and checks all members.
async fn restore_third(fixture: &mut Fixture) -> Result<()> {
    fixture.start_unharmed(2).await?;
    fixture.check_unharmed(ALL).await
}

/// A new leader has a new data directory. A restarted follower must not mistake that leader for a wiped
/// member.
#[tokio::test]
async fn restarting_a_follower_does_not_affect_a_clusters_first_leader() -> Result<()> {
    /// On a busy machine, an election may have another cause.
    const ATTEMPTS: usize = 3;
    for _ in 0..ATTEMPTS {
        let mut fixture = Fixture::start(3, &[]).await?;
        let (leader, follower) = fixture.roles().await?;
        let term = fixture.members[leader].client.status().await?.raft_term;
        fixture.restart_unharmed(follower).await?;
        fixture.members[follower]
            .wait_logged(&["established TCP streaming connection with remote peer"])
            .await?;
        fixture.check_unharmed(ALL).await?;
        assert!(!fixture.members[follower].log_text()?.contains(WIPED[0]), "the leader counts as wiped");
        if fixture.members[leader].client.status().await?.raft_term == term {
            return Ok(());
        }
    }
    bail!("each of {ATTEMPTS} restarts caused an election")
}

#[tokio::test]
async fn members_of_different_clusters_reject_each_other() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    fixture.kill_all()?;
    let mut stranger = third_with_data(&fixture, "stranger");
    stranger.set("--initial-cluster-token", "another");
    found_unnoticed(&mut fixture, &mut stranger).await?;
    stranger.wait_logged(&["rejected by the peer"]).await?;
    fixture.members[0].wait_logged(&["rejected connection on peer endpoint"]).await?;
    fixture.check_unharmed(&[0, 1]).await?;
    stranger.kill()?;
    restore_third(&mut fixture).await
}

#[tokio::test]
async fn a_member_with_the_data_of_another_cluster_warns_and_harms_neither_cluster() -> Result<()> {
    let mut other = Fixture::start(3, &["--initial-cluster-token=another"]).await?;
    let other_id = other.status().await?.header.context("no header")?.cluster_id;
    other.kill_all()?;
    let mut fixture = Fixture::start(3, &[]).await?;
    fixture.members[2].kill()?;
    let mut wrong = fixture.members[2].twin();
    wrong.set("--data-dir", &other.path("m3"));
    wrong.spawn()?;
    wrong.wait_logged(&["--initial-cluster-token", "they differ from the data directory"]).await?;
    wrong.wait_logged(&[&format!("{other_id:x}")]).await?;
    fixture.check_unharmed(&[0, 1]).await?;
    wrong.kill()?;
    other.start_all().await?;
    other.check_unharmed(ALL).await?;
    restore_third(&mut fixture).await
}

/// Starts a second process with the ID and a copy of the data of a running member, on other ports.
#[tokio::test]
async fn a_clone_of_a_running_member_is_rejected() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    let mut clone = copy_third(&mut fixture).await?;
    for option in ["--listen-client-urls", "--listen-peer-urls"] {
        clone.set(option, &format!("http://{}", free_address()?));
    }
    clone.start_failing(&["copy of", "do not remove this ID", "`quorate member add`"]).await?;
    fixture.restart_unharmed(2).await?;
    fixture.check_unharmed(ALL).await
}

/// The copy lacks later votes and acknowledged entries. Other members must know that after restarts, too.
#[tokio::test]
async fn a_member_with_an_old_copy_of_its_data_is_rejected_at_every_start() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    let mut old = copy_third(&mut fixture).await?;
    fixture.put_many(0, 50, 100).await?;
    // The others need a heartbeat to learn that the member has these writes.
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.members[2].kill()?;
    for restarted in [None, None, Some(0), Some(1)] {
        if let Some(restarted) = restarted {
            fixture.restart_unharmed(restarted).await?;
        }
        old.start_failing(&["runs on an old copy of its data directory", "`quorate member remove"]).await?;
        // The directory remembers the verdict. Without that, the next start depends on the others again.
        old.start_failing(&["If this is now the newest data"]).await?;
        let directory = old.option("--data-dir").context("no directory")?;
        let checked = programs::run_quorate(&["check", directory]).expect_err("an old copy is no survivor");
        assert_contains(&checked.to_string(), &["runs on an old copy"]);
        std::fs::remove_file(format!(
            "{}/member/outdated",
            old.option("--data-dir").context("no directory")?
        ))?;
        fixture.check_unharmed(&[0, 1]).await?;
    }
    restore_third(&mut fixture).await
}

/// Starts a cluster whose Raft log has the third member's name: the cluster knows that this member has run.
/// Also returns this member without its data.
async fn with_wiped_third() -> Result<(Fixture, Member)> {
    let fixture = Fixture::start(3, &[]).await?;
    fixture.members[2].wait_logged(&["published local member to cluster"]).await?;
    fixture.check_unharmed(&[0, 1]).await?;
    let wiped = third_with_data(&fixture, "empty");
    Ok((fixture, wiped))
}

#[tokio::test]
async fn a_member_without_its_data_is_rejected_under_its_old_id() -> Result<()> {
    let (mut fixture, mut wiped) = with_wiped_third().await?;
    fixture.members[2].kill()?;
    wiped.start_failing(WIPED).await?;
    fixture.kill_all()?;
    found_unnoticed(&mut fixture, &mut wiped).await?;
    wiped.wait_failure(WIPED).await?;
    // This start finds the log that the previous one created.
    wiped.start_failing(WIPED).await?;
    fixture.check_unharmed(&[0, 1]).await?;
    let logs = fixture.members[0].log_text()? + &fixture.members[1].log_text()?;
    assert_contains(&logs, WIPED);
    for restarted in [0, 1] {
        fixture.restart_unharmed(restarted).await?;
        wiped.start_failing(WIPED).await?;
        fixture.check_unharmed(&[0, 1]).await?;
    }
    restore_third(&mut fixture).await
}

/// Only two members run: one has its log but lost its state, the other is wiped. If the wiped member voted,
/// the new leader could lack entries that the other two members have acknowledged.
#[tokio::test]
async fn a_member_without_its_data_does_not_vote() -> Result<()> {
    let (mut fixture, mut wiped) = with_wiped_third().await?;
    fixture.kill_all()?;
    // With the log of a founder, it asks no member before it runs.
    wiped.spawn()?;
    wiped.wait_logged(&["lost or could not establish the connection"]).await?;
    wiped.kill()?;
    let first = fixture.member();
    fs::remove_dir_all(first.data_dir.join("member/state"))?;
    first.spawn()?;
    first.wait_logged(&[r#""applied":0"#]).await?;
    first.wait_logged(&["serving peer traffic"]).await?;
    for _ in 0..3 {
        wiped.start_failing(WIPED).await?;
    }
    assert!(!first.log_text()?.contains(LEADS), "a member without its data has elected a leader");
    fixture.start_unharmed(1).await?;
    // A real election shows that the search above can find something.
    fixture.members[fixture.leader().await?].wait_logged(&[LEADS]).await?;
    restore_third(&mut fixture).await
}
