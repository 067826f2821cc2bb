//! Mistakes while adding and removing members. Members must report the mistake, and the cluster must
//! continue.

use super::{Claim, Fixture, Outcome, rejected, require, require_parts, wait_logged};
use crate::harness::process::Member;
use std::{error::Error, fs};

pub const CLAIMS: &[Claim] = &[
    ("joining without a running cluster returns a clear error", no_cluster_to_join),
    ("members with a wrong member list are rejected with the right one", not_as_added),
    ("an added member that starts a new cluster is told the right flag", added_but_founding),
    ("a removed member exits successfully on every start", removed_member),
    ("a joined member without its data is rejected", joined_and_wiped),
    ("a member removed while stopped exits on its next start", removed_while_down),
    ("a single survivor can continue alone and accept new members", survivor),
];

const REMOVED: &str = "the member has been permanently removed from the cluster";

/// Adds a member with etcdctl and configures its process, without starting it. `through`: the member that
/// etcdctl asks.
fn add(fixture: &Fixture, name: &str, through: usize) -> Result<Member, Box<dyn Error>> {
    let mut member = fixture.cluster.single_member(name)?;
    let printed = fixture.cluster.members[through].change_members(&[
        "member",
        "add",
        name,
        "--peer-urls",
        &format!("http://{}", member.peer),
    ])?;
    member.join(&printed)?;
    Ok(member)
}

/// Removes a member, then adds and starts a new one, by asking `through`. Returns the index of the new
/// member, once it has accepted a write.
pub(super) fn replace(fixture: &mut Fixture, old: usize, through: usize) -> Result<usize, Box<dyn Error>> {
    let id = fixture.cluster.members[old].id()?;
    fixture.cluster.members[through].change_members(&["member", "remove", &id])?;
    exits_after_removal(&mut fixture.cluster.members[old])?;
    let new = fixture.cluster.members.len();
    let added = add(fixture, &format!("new{new}"), through)?;
    fixture.cluster.members.push(added);
    fixture.start_unharmed(new)?;
    Ok(new)
}

/// A removed member must exit successfully and log its removal.
fn exits_after_removal(member: &mut Member) -> Outcome {
    let status = member.wait_end()?;
    let text = member.log_text()?;
    require(status.success(), || format!("it ended with {status}: {text}"))?;
    require_parts(&text, &[REMOVED])
}

fn no_cluster_to_join() -> Outcome {
    let fixture = Fixture::new(1, &[])?;
    let mut single = fixture.cluster.single_member("single")?;
    single.set("--initial-cluster-state", "existing");
    rejected(
        &mut single,
        &["cannot fetch cluster info from peer urls", "lists no other member", "--initial-cluster-state=new"],
    )?;
    let own = format!("{}=http://{}", single.name, single.peer);
    single.set("--initial-cluster", &format!("{own},nobody=http://127.0.0.1:1"));
    let parts = [
        "failed to get cluster response",
        "cannot fetch cluster info from peer urls",
        "could not retrieve cluster information",
    ];
    rejected(&mut single, &parts)?;
    require(!single.data_dir.join("member/wal/0000000000000001.wal").exists(), || "a WAL was created".into())
}

fn not_as_added() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let mut stranger = fixture.cluster.single_member("stranger")?;
    let members = fixture
        .cluster
        .members
        .iter()
        .map(|member| format!("{}=http://{}", member.name, member.peer))
        .collect::<Vec<_>>();
    stranger.set("--initial-cluster-state", "existing");
    stranger.set("--name", "stranger");
    stranger.set("--initial-cluster", &format!("{},stranger=http://{}", members.join(","), stranger.peer));
    rejected(&mut stranger, &["member count is unequal", &fixture.cluster.members[0].peer, "member add"])?;
    stranger
        .set("--initial-cluster", &format!("{},stranger=http://{}", members[..2].join(","), stranger.peer));
    rejected(
        &mut stranger,
        &["PeerURLs: no match found for existing member", &fixture.cluster.members[2].peer],
    )?;
    fixture.check_unharmed(&[0, 1, 2])
}

fn added_but_founding() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let mut added = add(&fixture, "fourth", 0)?;
    for (name, value) in &mut added.environment {
        if name == "ETCD_INITIAL_CLUSTER_STATE" {
            "new".clone_into(value);
        }
    }
    rejected(&mut added, &["is member", "of the running cluster", "--initial-cluster-state=existing"])?;
    fixture.check_unharmed(&[0, 1, 2])?;
    fs::remove_dir_all(&added.data_dir)?;
    for (name, value) in &mut added.environment {
        if name == "ETCD_INITIAL_CLUSTER_STATE" {
            "existing".clone_into(value);
        }
    }
    added.start()?;
    fixture.cluster.members.push(added);
    fixture.cluster.members[3].wait_ready()?;
    fixture.check_unharmed(&[0, 1, 2, 3])
}

fn removed_member() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    fixture.cluster.members[0].change_members(&["member", "remove", &fixture.cluster.members[2].id()?])?;
    for _ in 0..3 {
        exits_after_removal(&mut fixture.cluster.members[2])?;
        fixture.check_unharmed(&[0, 1])?;
        require(fixture.cluster.members[2].data_dir.join("member/wal").is_dir(), || {
            "the data of the removed member was deleted".into()
        })?;
        fixture.cluster.members[2].start()?;
    }
    exits_after_removal(&mut fixture.cluster.members[2])
}

fn removed_while_down() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let id = fixture.cluster.members[2].id()?;
    fixture.cluster.members[2].kill()?;
    fixture.cluster.members[0].change_members(&["member", "remove", &id])?;
    for _ in 0..2 {
        fixture.cluster.members[2].start()?;
        exits_after_removal(&mut fixture.cluster.members[2])?;
        fixture.check_unharmed(&[0, 1])?;
    }
    wait_logged(&fixture.cluster.members[0], &[REMOVED])
}

fn joined_and_wiped() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    let mut added = add(&fixture, "fourth", 0)?;
    added.start()?;
    fixture.cluster.members.push(added);
    fixture.cluster.members[3].wait_ready()?;
    fixture.check_unharmed(&[3])?;
    fixture.cluster.members[3].kill()?;
    fixture.start_unharmed(3)?;
    fixture.cluster.members[3].kill()?;
    fs::remove_dir_all(&fixture.cluster.members[3].data_dir)?;
    for _ in 0..2 {
        rejected(
            &mut fixture.cluster.members[3],
            &["has run before", "data directory is empty", "member remove"],
        )?;
        fixture.check_unharmed(&[0, 1, 2])?;
    }
    Ok(())
}

fn survivor() -> Outcome {
    let mut fixture = Fixture::new(3, &[])?;
    // This read waits until the member has applied all acknowledged writes.
    fixture.check_kept(0)?;
    for member in 0..3 {
        fixture.cluster.members[member].kill()?;
    }
    fixture.cluster.members[0].environment.push(("ETCD_FORCE_NEW_CLUSTER".into(), "true".into()));
    fixture.start_unharmed(0)?;
    fixture.cluster.members[0].kill()?;
    fixture.cluster.members[0].environment.clear();
    fixture.start_unharmed(0)?;
    // The other members no longer belong to the cluster.
    fixture.cluster.members[1].start()?;
    exits_after_removal(&mut fixture.cluster.members[1])?;
    let mut added = add(&fixture, "fourth", 0)?;
    added.start()?;
    fixture.cluster.members.push(added);
    fixture.cluster.members[3].wait_ready()?;
    fixture.check_unharmed(&[0, 3])
}
