//! Runs the same etcdctl commands and JSON requests against etcd 3.7.5 and Quorate. Output, errors and exit
//! codes must be equal.

mod cases;
mod command_line;
mod normalise;
mod subject;

use cases::Case;
use harness::prelude::*;
use normalise::{normalise, sort_members};
use subject::Subject;
use tokio::try_join;

/// Runs a list of cases on a single member, and on the leader and the followers of a cluster of three.
macro_rules! on_every_member {
    ($($topic:ident: $alone:expr, $together:expr;)*) => {$(
        mod $topic {
            use super::{cases::*, *};

            #[tokio::test]
            async fn single_member_responds_like_etcd() -> Result<()> {
                compare(&$alone, 1, 0).await
            }

            #[tokio::test]
            async fn leader_responds_like_etcd() -> Result<()> {
                compare(&$together, 3, 0).await
            }

            #[tokio::test]
            async fn follower_responds_like_etcd() -> Result<()> {
                for follower in 1..=sized(1, 2) {
                    compare(&$together, 3, follower).await?;
                }
                Ok(())
            }
        }
    )*};
}

on_every_member! {
    keys: [KEYS], [KEYS];
    leases: [LEASES], [LEASES];
    locks: [LOCKS], [LOCKS];
    maintenance: [MAINTENANCE], [MAINTENANCE];
    users: [USERS], [USERS];
    members: [MEMBERS, LAST_MEMBER], [MEMBERS, VOTERS];
}

/// Sends the cases to the member `target` of both clusters. Then checks the hashes and a snapshot.
async fn compare(lists: &[&[Case]], size: usize, target: usize) -> Result<()> {
    let (etcd, quorate) =
        try_join!(Subject::start(Server::Etcd, size, target), Subject::start(Server::Quorate, size, target))?;
    let adds_members = matches!(lists[0][0], Case::AwaitHealth);
    let mut differences = Vec::new();
    for case in lists.iter().copied().flatten() {
        let outputs: [String; 2] = try_join!(etcd.run(case), quorate.run(case))?.into();
        let [theirs, ours] = outputs.map(|output| {
            let output = normalise(&output, size);
            if adds_members { sort_members(&output) } else { output }
        });
        println!("{case:?}: {theirs}");
        if theirs != ours {
            differences.push(format!("{case:?}\netcd: {theirs}\nquorate: {ours}"));
        }
    }
    assert!(differences.is_empty(), "the servers differ:\n{}", differences.join("\n"));
    // The comparison above cannot detect different hashes, because it replaces them by placeholders.
    let (_, revision) = try_join!(etcd.check_hashes(), quorate.check_hashes())?;
    quorate.check_snapshot(revision).await
}

/// This command writes 10,000 keys and reads the used memory from the server's metrics.
#[tokio::test]
async fn check_datascale_prints_the_same_verdict() -> Result<()> {
    let run = async |server| {
        let cluster = Cluster::start(server, 1, &[]).await?;
        let output = cluster.members[0].etcdctl(&["check", "datascale", "--auto-compact"])?;
        anyhow::Ok(normalise(&output, 1))
    };
    let etcd = run(Server::Etcd).await?;
    assert_contains(&etcd, &["PASS"]);
    assert_eq!(etcd, run(Server::Quorate).await?);
    Ok(())
}
