//! Upgrades three members to another release under load, one after the other, and returns some of them to the
//! earlier release. Each restarted member must lead and return all keys. Clients that retry must not see any
//! failure, and the history is checked.
//!
//! The variable `QUORATE_EARLIER` names the program of an earlier release. Without it, this release is
//! upgraded to a test build that only claims to be newer.

use Release::{Earlier, Later};
use harness::prelude::*;
use quorate_core::cluster::feature_level::FeatureLevel;

const EARLIER: &str = "QUORATE_EARLIER";
/// Makes the test build claim the next feature level. A released program has no such switch.
const CLAIM: &str = "QUORATE_TEST_LATER_RELEASE";
const LEVEL: &str = "quorate_feature_level";
/// The error of a release that is too old for the cluster.
const TOO_OLD: &str = "all members were upgraded to a newer release";

#[derive(Clone, Copy, Debug)]
enum Release {
    Earlier,
    Later,
}

#[tokio::test]
async fn members_upgrade_and_roll_back_without_a_failed_request() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    cluster.members.iter_mut().try_for_each(|member| install(member, Earlier))?;
    cluster.start_all().await?;
    let history = History::record(&cluster, Mix { retriers: 4, ..Mix::sized() });
    history.progress(sized(200, 20_000)).await?;
    let (earlier_level, newest_level) = (cluster.metric(LEVEL)?, f64::from(FeatureLevel::NEWEST.0));
    // A rollback is possible as long as at least one member still runs the earlier release.
    for (member, release) in
        [(0, Later), (1, Later), (1, Earlier), (0, Earlier), (2, Later), (1, Later), (0, Later)]
    {
        restart(&mut cluster, &history, member, release).await?;
    }
    if std::env::var_os(EARLIER).is_none() {
        // A member serves clients before its announcement of the new feature level is committed.
        for member in &cluster.members {
            eventually("the feature level rises", async || Ok(member.client.metric(LEVEL)? > newest_level))
                .await?;
        }
        // Now the earlier release must refuse the data and leave it intact.
        history.stop(&mut cluster, 0).await?;
        let member = &mut cluster.members[0];
        install(member, Earlier)?;
        member.start_failing(&[TOO_OLD]).await?;
        install(member, Later)?;
        member.start().await?;
    } else if earlier_level == newest_level {
        // Both releases have the same feature level, so even a complete upgrade can be rolled back.
        for release in [Earlier, Later] {
            for member in 0..3 {
                restart(&mut cluster, &history, member, release).await?;
            }
        }
    }
    history.check(&mut cluster).await.map(drop)
}

async fn restart(cluster: &mut Cluster, history: &History, member: usize, release: Release) -> Result<()> {
    history.recorder.measure_gap();
    history.stop(cluster, member).await?;
    install(&mut cluster.members[member], release)?;
    cluster.members[member].start().await?;
    eventually("the restarted member leads", async || Ok(history.read_as_leader(cluster, member).await))
        .await?;
    history.progress(sized(200, 20_000)).await?;
    println!(
        "member {member}, {release:?}: longest time without a write {:?}",
        history.recorder.longest_gap()
    );
    Ok(())
}

/// Selects the release for the next start of a member.
fn install(member: &mut Member, release: Release) -> Result<()> {
    (member.binary, member.environment) = (programs::quorate()?, Vec::new());
    match (release, std::env::var_os(EARLIER)) {
        (Earlier, Some(program)) => member.binary = programs::workspace().join(program),
        (Later, None) => {
            member.binary = programs::test_build()?;
            member.environment.push((CLAIM.to_owned(), "1".to_owned()));
        }
        (Earlier, None) | (Later, Some(_)) => {}
    }
    Ok(())
}
