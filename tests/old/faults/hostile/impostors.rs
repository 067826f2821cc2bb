//! Members that do not belong to the cluster: members of other clusters, clones, and members that lost their
//! data.

use super::{Claim, Fixture, Outcome, rejected, require, wait_logged};
use crate::harness::{
    files::copy,
    process::{Member, free_port},
};
use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
};

pub const CLAIMS: &[Claim] = &[
    ("restarting a follower does not affect a cluster's first leader", first_leader_stays),
    ("members of different clusters reject each other", peer_of_another_cluster),
    (
        "a member with the data of another cluster warns and harms neither cluster",
        data_dir_of_another_cluster,
    ),
    ("a clone of a running member is rejected", clone_of_a_member),
    ("a member with an old copy of its data is rejected at every start", old_copy),
    ("a member without its data is rejected under its old ID", wiped_member),
    ("a member without its data does not vote", wiped_member_does_not_vote),
];

/// A new leader has a new data directory. A restarted follower must not mistake that leader for a wiped
/// member.
fn first_leader_stays() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let mut leader = None;
    for (number, member) in fixture.cluster.members.iter().enumerate() {
        if member.log_text()?.contains("\"role\":\"Leader\"") {
            leader = Some(number);
        }
    }
    let leader = leader.ok_or("no member has logged that it is leader")?;
    let follower = (leader + 1) % 3;
    fixture.cluster.members[follower].kill()?;
    fixture.start_unharmed(follower)?;
    wait_logged(&fixture.cluster.members[leader], &["established a connection with remote peer"])?;
    fixture.check_unharmed(&[0, 1, 2])
}

/// Replaces the third member by one with another cluster token.
fn peer_of_another_cluster() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    fixture.cluster.members[2].kill()?;
    let mut stranger = fixture.cluster.members[2].clone_configuration("stranger");
    stranger.data_dir = fixture.cluster.folder().join("stranger");
    stranger.set("--data-dir", stranger.data_dir.clone().to_str().ok_or("not UTF-8")?);
    stranger.set("--initial-cluster-token", "another");
    stranger.start()?;
    wait_logged(&stranger, &["rejected by the peer"])?;
    wait_logged(&fixture.cluster.members[0], &["rejected connection on peer endpoint"])?;
    fixture.check_unharmed(&[0, 1])?;
    stranger.kill()?;
    fixture.start_unharmed(2)?;
    fixture.check_unharmed(&[0, 1, 2])
}

/// Cluster ID from the log line about recovery.
fn cluster_id(log: &str) -> Option<&str> {
    log.split_once("\"cluster-id\":\"")?.1.split('"').next()
}

fn data_dir_of_another_cluster() -> Outcome {
    let mut other = Fixture::new(3, &["--initial-cluster-token", "another"])?;
    let mut fixture = Fixture::new(3, &[])?;
    for member in &mut other.cluster.members {
        member.kill()?;
    }
    fixture.cluster.members[2].kill()?;
    let mut wrong = fixture.cluster.members[2].clone_configuration("wrong");
    let theirs = other.cluster.members[2].data_dir.clone();
    let named = theirs.to_str().ok_or("not UTF-8")?;
    wrong.set("--data-dir", named);
    wrong.start()?;
    wait_logged(&wrong, &["--initial-cluster-token", "they differ from the data directory"])?;
    let text = wrong.log_text()?;
    let log = other.cluster.members[2].log_text()?;
    let cluster = cluster_id(&log).ok_or("a member did not log its cluster ID")?;
    require(text.contains(cluster), || format!("cluster {cluster} is not named in: {text}"))?;
    wrong.kill()?;
    fixture.check_unharmed(&[0, 1])?;
    fixture.start_unharmed(2)?;
    for member in &mut other.cluster.members {
        member.start()?;
    }
    for member in &other.cluster.members {
        member.wait_ready()?;
    }
    other.check_unharmed(&[0, 1, 2])?;
    fixture.check_unharmed(&[0, 1, 2])
}

/// Starts a second process with the ID and a copy of the data of a running member, on other ports.
fn clone_of_a_member() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    fixture.cluster.members[2].kill()?;
    let copied = fixture.cluster.folder().join("clone");
    copy(&fixture.cluster.members[2].data_dir, &copied)?;
    fixture.start_unharmed(2)?;
    let mut clone = fixture.cluster.members[2].clone_configuration("clone log");
    clone.client = format!("127.0.0.1:{}", free_port()?);
    clone.set("--data-dir", copied.to_str().ok_or("not UTF-8")?);
    let address = format!("http://{}", clone.client);
    clone.set("--listen-client-urls", &address);
    clone.set("--listen-peer-urls", &format!("http://127.0.0.1:{}", free_port()?));
    clone.start()?;
    wait_logged(&clone, &["rejected by the peer: another process is already connected as member"])?;
    fixture.check_unharmed(&[0, 1, 2])?;
    clone.kill()?;
    fixture.check_unharmed(&[0, 1, 2])
}

/// Restarts a member with an old copy of its data, which lacks later votes and acknowledged entries, again
/// and again, also after restarts of the other members.
fn old_copy() -> Outcome {
    let mut fixture = Fixture::new(3, &["--log-level", "debug"])?;
    fixture.cluster.members[2].kill()?;
    let old = fixture.cluster.folder().join("old");
    copy(&fixture.cluster.members[2].data_dir, &old)?;
    fixture.start_unharmed(2)?;
    fixture.put_many(0, 50, 100)?;
    wait_logged(&fixture.cluster.members[2], &["confirmed the end of the log"])?;
    fixture.cluster.members[2].kill()?;
    let mut returned = fixture.cluster.members[2].clone_configuration("returned");
    returned.set("--data-dir", old.to_str().ok_or("not UTF-8")?);
    for restarted in [None, None, Some(0), Some(1)] {
        if let Some(restarted) = restarted {
            fixture.cluster.members[restarted].kill()?;
            fixture.start_unharmed(restarted)?;
        }
        returned.start()?;
        wait_logged(&returned, &["runs on an old copy of its data directory", "`etcdctl member remove"])?;
        fixture.check_unharmed(&[0, 1])?;
        returned.kill()?;
    }
    fixture.start_unharmed(2)?;
    fixture.check_unharmed(&[0, 1, 2])
}

/// Parts of the error for a member that lost its data.
const WIPED: &[&str] = &["has run before", "data directory is empty", "member remove", "member add"];

/// Waits until the third member's name is in the Raft log: from then on, the cluster knows that this member
/// has run.
fn third_is_known(fixture: &mut Fixture) -> Outcome {
    wait_logged(&fixture.cluster.members[2], &["published local member to cluster"])?;
    fixture.put_many(0, 1, 100)
}

/// Moves the third member's data aside, and returns a copy of its configuration for a start without data.
fn wipe_third(fixture: &Fixture) -> Result<(Member, PathBuf), Box<dyn Error>> {
    let aside = fixture.cluster.folder().join("aside");
    fs::rename(&fixture.cluster.members[2].data_dir, &aside)?;
    let mut wiped = fixture.cluster.members[2].clone_configuration("wiped");
    wiped.set("--initial-cluster-state", "new");
    Ok((wiped, aside))
}

/// Restores the third member's data, and checks that the member serves again.
fn restore_third(fixture: &mut Fixture, aside: &Path) -> Outcome {
    fs::remove_dir_all(&fixture.cluster.members[2].data_dir)?;
    fs::rename(aside, &fixture.cluster.members[2].data_dir)?;
    fixture.start_unharmed(2)?;
    fixture.check_unharmed(&[0, 1, 2])
}

fn wiped_member() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    third_is_known(&mut fixture)?;
    fixture.cluster.members[2].kill()?;
    let (mut wiped, aside) = wipe_third(&fixture)?;
    // The second start finds the directory that the first one created.
    for _ in 0..2 {
        rejected(&mut wiped, WIPED)?;
        fixture.check_unharmed(&[0, 1])?;
    }
    // Healthy members log the rejection, too, if the wiped member has contacted them.
    let said =
        |member: &Member| member.log_text().is_ok_and(|text| WIPED.iter().all(|part| text.contains(part)));
    require(fixture.cluster.members[..2].iter().any(said), || {
        "no healthy member logged the rejection".into()
    })?;
    for restarted in [0, 1] {
        fixture.cluster.members[restarted].kill()?;
        fixture.start_unharmed(restarted)?;
        rejected(&mut wiped, WIPED)?;
        fixture.check_unharmed(&[0, 1])?;
    }
    restore_third(&mut fixture, &aside)
}

/// Only two members run: one has its log but lost its state, the other is wiped. If the wiped member voted,
/// the new leader could lack entries that the other two members have acknowledged.
fn wiped_member_does_not_vote() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    third_is_known(&mut fixture)?;
    for member in &mut fixture.cluster.members {
        member.kill()?;
    }
    let (mut wiped, aside) = wipe_third(&fixture)?;
    fs::remove_dir_all(fixture.cluster.members[0].data_dir.join("member/state"))?;
    fixture.cluster.members[0].start()?;
    wait_logged(&fixture.cluster.members[0], &["\"applied\":0", "serving peer traffic"])?;
    for _ in 0..3 {
        rejected(&mut wiped, WIPED)?;
    }
    let log = fixture.cluster.members[0].log_text()?;
    require(!log.contains("\"role\":\"Leader\""), || {
        format!("a leader was elected by a member without its data: {log}")
    })?;
    fixture.start_unharmed(1)?;
    fixture.check_unharmed(&[0, 1])?;
    restore_third(&mut fixture, &aside)
}
