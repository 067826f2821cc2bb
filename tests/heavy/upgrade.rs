//! Upgrades three members to another release under load, one after the other, and returns some of them to the
//! earlier release. Each restarted member must lead and return all keys. Clients that retry must not see any
//! failure, and the history is checked.
//!
//! The variable `QUORATE_EARLIER` names the program of an earlier release. Without it, this release is
//! upgraded to a build with the patch `later-release.yaml`: the next feature level, and a new field in a put.

use Release::{Earlier, Later};
use harness::{backup, prelude::*};
use quorate_core::cluster::feature_level::FeatureLevel;
use std::{path::PathBuf, process::Command, sync::LazyLock};

const EARLIER: &str = "QUORATE_EARLIER";
const LEVEL: &str = "quorate_feature_level";
/// The error of a release that is too old for the cluster.
const TOO_OLD: &str = "the cluster belongs to a newer release";
/// The patched build sets its new field in a put of this key: an existing key then keeps its value.
const NEW_FIELD_KEY: &str = "later-release/key";
const REMINDER: &str = "The upgrade is not final";

/// The patched build.
static PATCHED: LazyLock<PathBuf> = LazyLock::new(|| {
    let arguments = ["run", "--quiet", "-p", "mutate", "--", "later-release"];
    let built = programs::output(programs::cargo().args(arguments).current_dir(programs::workspace()));
    programs::workspace().join(built.expect("the later release builds").trim_end())
});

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
    let earlier_level = cluster.metric(LEVEL)?;
    let is_rehearsal = std::env::var_os(EARLIER).is_none();
    let has_new_level = is_rehearsal || earlier_level < f64::from(FeatureLevel::NEWEST.0);
    for (member, release) in [(0, Later), (1, Later), (1, Earlier), (2, Later)] {
        restart(&mut cluster, &history, member, release).await?;
    }
    if has_new_level {
        assert_not_finalized(&cluster, "runs an earlier release");
    }
    if is_rehearsal {
        assert_new_field_rejected(&cluster.members[0]).await;
    }

    // Even a complete upgrade can be undone.
    restart(&mut cluster, &history, 1, Later).await?;
    assert_eq!(cluster.metric(LEVEL)?, earlier_level);
    assert_eq!(status(&cluster)?.contains(REMINDER), has_new_level);
    if is_rehearsal {
        assert_new_field_rejected(&cluster.members[1]).await;
    }
    for release in [Earlier, Later] {
        for member in 0..3 {
            restart(&mut cluster, &history, member, release).await?;
        }
    }

    if has_new_level {
        // The operator may be returning this member to the earlier release.
        history.stop(&mut cluster, 2).await?;
        assert_not_finalized(&cluster, "does not answer");
        cluster.members[2].start().await?;
        eventually("the upgrade is finalized", async || finalize(&cluster).map(Some)).await?;
        for member in &cluster.members {
            eventually("the level rises", async || Ok(member.client.metric(LEVEL)? > earlier_level)).await?;
        }
        assert!(!status(&cluster)?.contains(REMINDER));

        // Now the earlier release must refuse the data and leave it intact.
        history.stop(&mut cluster, 0).await?;
        let member = &mut cluster.members[0];
        install(member, Earlier)?;
        member.start_failing(&[TOO_OLD]).await?;
        install(member, Later)?;
        member.start().await?;
    }
    assert!(finalize(&cluster)?.starts_with("There is no upgrade to finalize"));
    history.check(&mut cluster).await.map(drop)
}

#[tokio::test]
async fn a_single_member_returns_until_its_upgrade_is_finalized() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    for release in [Earlier, Later, Earlier, Later] {
        start_alone(&mut cluster.members[0], release).await?;
        cluster.set("key", &format!("{release:?}")).await?;
    }
    assert_new_field_rejected(&cluster.members[0]).await;
    eventually("the upgrade is finalized", async || finalize(&cluster).map(Some)).await?;
    assert_new_field_works(&cluster).await?;

    // After a kill, only the log has the new level and the new field.
    let member = &mut cluster.members[0];
    member.kill()?;
    rehearse(member, Earlier)?;
    member.start_failing(&[TOO_OLD]).await?;
    start_alone(member, Later).await?;
    assert_eq!(cluster.value(NEW_FIELD_KEY).await?, "first");
    Ok(())
}

#[tokio::test]
async fn a_new_cluster_has_no_upgrade_to_finalize() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    cluster.members.iter_mut().try_for_each(|member| rehearse(member, Later))?;
    cluster.start_all().await?;
    for member in &cluster.members {
        let has_risen = async || Ok(member.client.metric(LEVEL)? > f64::from(FeatureLevel::NEWEST.0));
        eventually("the level rises", has_risen).await?;
    }
    assert!(!status(&cluster)?.contains(REMINDER));
    assert_new_field_works(&cluster).await?;

    // A restore is the way back after a final upgrade, so the later release must not finalize it.
    let snapshot = backup::save(&cluster, &[])?;
    let mut restored = Cluster::prepare(Server::Quorate, 1, &[])?;
    backup::restore(&PATCHED, &snapshot, &restored.members[0])?;
    start_alone(&mut restored.members[0], Later).await?;
    assert!(status(&restored)?.contains(REMINDER));
    start_alone(&mut restored.members[0], Earlier).await?;
    assert_eq!(restored.value(NEW_FIELD_KEY).await?, "first");
    Ok(())
}

fn finalize(cluster: &Cluster) -> Result<String> {
    programs::run_quorate(&["upgrade", "finalize", "--endpoints", &cluster.address])
}

/// The output for any verdict.
fn status(cluster: &Cluster) -> Result<String> {
    let output =
        Command::new(programs::quorate()?).args(["status", "--endpoints", &cluster.address]).output()?;
    ensure!(!output.stdout.is_empty(), "status has printed nothing");
    Ok(String::from_utf8(output.stdout)?)
}

fn assert_not_finalized(cluster: &Cluster, reason: &str) {
    let error = finalize(cluster).expect_err("the upgrade was finalized").to_string();
    assert!(error.contains(reason), "{error}");
}

async fn assert_new_field_rejected(member: &Member) {
    let nested = message::all([message::op(message::all([message::op(message::put(NEW_FIELD_KEY, "v"))]))]);
    let responses =
        [member.client.set(NEW_FIELD_KEY, "v").await.map(drop), member.client.txn(nested).await.map(drop)];
    for response in responses {
        let error = response.expect_err("a member of the earlier release could not read this entry");
        assert!(error.message().contains("quorate upgrade finalize"), "{error}");
    }
}

/// Each member applies the field, also to only one put of a txn.
async fn assert_new_field_works(cluster: &Cluster) -> Result<()> {
    for value in ["first", "second"] {
        let puts = ["ordinary", NEW_FIELD_KEY].map(|key| message::op(message::put(key, value)));
        cluster.txn(message::all(puts)).await?;
    }
    cluster.set(NEW_FIELD_KEY, "third").await?;
    for Member { client, .. } in &cluster.members {
        assert_eq!(
            [client.value("ordinary").await?, client.value(NEW_FIELD_KEY).await?],
            ["second", "first"]
        );
    }
    Ok(())
}

async fn start_alone(member: &mut Member, release: Release) -> Result<()> {
    if member.is_started() && !member.has_ended()? {
        member.kill()?;
    }
    rehearse(member, release)?;
    member.start().await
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
    let Some(earlier) = std::env::var_os(EARLIER) else { return rehearse(member, release) };
    member.binary = match release {
        Earlier => programs::workspace().join(earlier),
        Later => programs::quorate()?,
    };
    Ok(())
}

/// As [`install`], with this release as the earlier one.
fn rehearse(member: &mut Member, release: Release) -> Result<()> {
    // The first call comes before any load, which would stall during the build.
    let patched = LazyLock::force(&PATCHED);
    member.binary = match release {
        Earlier => programs::quorate()?,
        Later => patched.clone(),
    };
    Ok(())
}
