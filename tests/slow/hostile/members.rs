//! Mistakes while adding and removing members. Members must report the mistake, and the cluster must
//! continue.

use super::impostors::WIPED;
use harness::{
    fixture::{Fixture, REMOVED},
    prelude::*,
};
use std::fs;

#[tokio::test]
async fn joining_without_a_running_cluster_returns_a_clear_error() -> Result<()> {
    let mut fixture = Fixture::prepare(2, &["--initial-cluster-state=existing"])?;
    let parts = [
        "failed to get cluster response",
        "cannot fetch cluster info from peer urls",
        "could not retrieve cluster information",
    ];
    fixture.member().start_failing(&parts).await?;
    assert!(!fixture.member().data_dir.join("member/wal/0000000000000001.wal").exists());
    Ok(())
}

#[tokio::test]
async fn members_with_a_wrong_member_list_are_rejected_with_the_right_one() -> Result<()> {
    let fixture = Fixture::start(3, &[]).await?;
    let mut stranger = fixture.new_member("stranger")?;
    stranger.set("--initial-cluster-state", "existing");
    let entry = |member: &Member| format!("{}={}", member.name, member.peer_url());
    for (listed, parts) in [
        (3, &["member count is unequal", &fixture.members[0].peer, "member add"][..]),
        (2, &["PeerURLs: no match found for existing member", &fixture.members[2].peer]),
    ] {
        let list: Vec<_> = fixture.members[..listed].iter().chain([&stranger]).map(entry).collect();
        stranger.set("--initial-cluster", &list.join(","));
        stranger.start_failing(parts).await?;
    }
    fixture.check_unharmed(&[0, 1, 2]).await
}

#[tokio::test]
async fn an_added_member_that_starts_a_new_cluster_is_told_the_right_flag() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    let added = fixture.add_voter().await?;
    fixture.members[added].set("--initial-cluster-state", "new");
    let parts = ["is member", "of the running cluster", "--initial-cluster-state=existing"];
    fixture.members[added].start_failing(&parts).await?;
    fixture.check_unharmed(&[0, 1, 2]).await?;
    fs::remove_dir_all(&fixture.members[added].data_dir)?;
    fixture.members[added].set("--initial-cluster-state", "existing");
    fixture.members[added].start().await?;
    fixture.check_unharmed(&[0, 1, 2, added]).await
}

#[tokio::test]
async fn a_removed_member_exits_successfully_on_every_start() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    fixture.remove(fixture.members[2].id().await?).await?;
    for _ in 0..3 {
        fixture.wait_removed(2).await?;
        fixture.check_unharmed(&[0, 1]).await?;
        assert!(fixture.members[2].data_dir.join("member/wal").is_dir(), "the data was deleted");
        fixture.members[2].spawn()?;
    }
    fixture.wait_removed(2).await
}

#[tokio::test]
async fn a_member_removed_while_stopped_exits_on_its_next_start() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    let id = fixture.members[2].id().await?;
    fixture.members[2].kill()?;
    fixture.remove(id).await?;
    for _ in 0..2 {
        fixture.members[2].spawn()?;
        fixture.wait_removed(2).await?;
        fixture.check_unharmed(&[0, 1]).await?;
    }
    let logs = fixture.members[0].log_text()? + &fixture.members[1].log_text()?;
    assert_contains(&logs, &[REMOVED]);
    Ok(())
}

#[tokio::test]
async fn a_joined_member_without_its_data_is_rejected() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    let added = fixture.add_voter().await?;
    fixture.start_unharmed(added).await?;
    fixture.restart_unharmed(added).await?;
    fixture.members[added].kill()?;
    fs::remove_dir_all(&fixture.members[added].data_dir)?;
    for _ in 0..2 {
        fixture.members[added].start_failing(WIPED).await?;
        fixture.check_unharmed(&[0, 1, 2]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_single_survivor_can_continue_alone_and_accept_new_members() -> Result<()> {
    let mut fixture = Fixture::start(3, &[]).await?;
    // After these writes, the survivor has a newer log than the killed member.
    fixture.members[1].kill()?;
    fixture.check_unharmed(&[0, 2]).await?;
    fixture.kill_all()?;
    fixture.member().environment.push(("ETCD_FORCE_NEW_CLUSTER".into(), "true".into()));
    fixture.start_unharmed(0).await?;
    fixture.member().environment.clear();
    fixture.restart_unharmed(0).await?;
    // The other members no longer belong to the cluster.
    fixture.members[1].spawn()?;
    fixture.wait_removed(1).await?;
    let added = fixture.add_voter().await?;
    fixture.members[added].start().await?;
    fixture.check_unharmed(&[0, added]).await
}
