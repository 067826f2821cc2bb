//! No start with default flags loses data, or lets revisions repeat.

use harness::{
    authority::Authority,
    backup::{restore, save, skipping_restore, wait_saved_by, wipe},
    files,
    prelude::*,
    secured::prepare_peers,
};
use std::{fs, process::Command};

const FAST: [&str; 2] = ["--heartbeat-interval=50", "--election-timeout=500"];
const NO_TRIALS: &str = "--backup-verify-interval=0";
const BOOTSTRAPPED: &[&str] = &["has already been bootstrapped", "volumes are mounted"];
const FORCE: &str = "--force-new-cluster";

async fn write(client: &Client, value: &str) -> Result<i64> {
    eventually("a write succeeds", async || Ok(Some(client.set("k", value).await?))).await
}

async fn read(client: &Client) -> Result<String> {
    eventually("a read succeeds", async || Ok(Some(client.value("k").await?))).await
}

/// Kills a member and takes its volume away.
fn unmount(member: &mut Member) -> Result<()> {
    member.kill()?;
    Ok(fs::rename(&member.data_dir, member.data_dir.with_extension("volume"))?)
}

/// Kills a member, and returns the volume of [`unmount`] to it.
fn mount(member: &mut Member) -> Result<()> {
    if member.is_started() {
        member.kill()?;
    }
    fs::remove_dir_all(&member.data_dir)?;
    Ok(fs::rename(member.data_dir.with_extension("volume"), &member.data_dir)?)
}

/// A cluster of three whose first member was founded alone, and still lists only itself.
async fn grown() -> Result<Cluster> {
    let mut cluster = Cluster::start(Server::Quorate, 1, &FAST).await?;
    for at in 1..3 {
        cluster.members.push(cluster.new_member(&format!("m{}", at + 1))?);
        cluster.add(at, false).await?;
        cluster.start_all().await?;
    }
    write(&cluster, "kept").await?;
    assert_eq!(read(&cluster.members[2].client).await?, "kept");
    Ok(cluster)
}

#[tokio::test]
async fn empty_members_found_no_cluster_beside_a_member_with_data() -> Result<()> {
    let mut cluster = grown().await?;
    let all = cluster.members[2].option("--initial-cluster").context("no list")?.to_owned();
    unmount(&mut cluster.members[0])?;
    // The others are not in its flags, so it must notice their calls. On a busy machine, they may call too late.
    let first = &mut cluster.members[0];
    eventually("the sole founder refuses", async || {
        first.spawn()?;
        let is_refused = !first.wait_ready_or_end().await?;
        let log = first.log_text()?;
        first.kill()?;
        fs::remove_dir_all(&first.data_dir)?;
        Ok(is_refused && log.contains(BOOTSTRAPPED[0]))
    })
    .await?;
    unmount(&mut cluster.members[1])?;
    for member in &mut cluster.members[..2] {
        member.set("--initial-cluster", &all);
        member.set("--initial-cluster-state", "new");
        member.start_failing(BOOTSTRAPPED).await?;
        assert!(files::segments(&member.data_dir)?.is_empty(), "a refused founder has written a log");
        mount(member)?;
    }
    cluster.start_all().await?;
    assert_eq!(read(&cluster).await?, "kept");
    Ok(())
}

#[tokio::test]
async fn an_empty_cluster_ends_when_the_member_with_the_data_returns() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &FAST)?;
    cluster.start_all().await?;
    write(&cluster, "kept").await?;
    assert_eq!(read(&cluster.members[2].client).await?, "kept");
    cluster.members[2].kill()?;
    cluster.members[..2].iter_mut().try_for_each(unmount)?;
    cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
    write(&cluster, "mistaken").await?;
    cluster.members[2].spawn()?;
    let parts = ["has founded an empty cluster", "Keep that member"];
    for member in &mut cluster.members[..2] {
        member.wait_failure(&parts).await?;
    }
    // A supervisor must not bring the empty cluster back.
    cluster.members[2].kill()?;
    cluster.members[0].start_failing(&parts).await?;
    cluster.members[..2].iter_mut().try_for_each(mount)?;
    cluster.start_all().await?;
    assert_eq!(read(&cluster).await?, "kept");
    Ok(())
}

#[tokio::test]
async fn a_forced_start_needs_the_other_members_stopped_and_repeats_no_revision() -> Result<()> {
    let authority = Authority::new()?;
    let mut cluster = prepare_peers(Server::Quorate, 3, &authority, &FAST)?;
    cluster.start_all().await?;
    write(&cluster, "early").await?;
    cluster.members[0].kill()?;
    let mut seen = write(&cluster.members[1].client, "late").await?;
    cluster.members[0].arguments.push(FORCE.into());
    cluster.members[0].start_failing(&["has a leader", "Nothing was changed"]).await?;
    assert_eq!(read(&cluster.members[2].client).await?, "late");
    cluster.members[2].kill()?;
    cluster.members[0].start_failing(&[FORCE, "stop them first"]).await?;

    cluster.kill_all()?;
    let member = &mut cluster.members[0];
    files::copy(&member.data_dir, &member.data_dir.with_extension("volume"))?;
    for is_second in [false, true] {
        if is_second {
            mount(member)?;
        }
        member.start().await?;
        assert!(member.client.revision().await? > seen);
        seen = write(&member.client, "alone").await?;
    }
    Ok(())
}

#[tokio::test]
async fn no_restore_repeats_a_revision_and_watchers_learn_of_the_gap() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &FAST).await?;
    let saved = write(&cluster, "saved").await?;
    let snapshot = save(&cluster, &[])?;
    let mut seen = write(&cluster, "lost").await?;
    for flags in [&[][..], &["--bump-revision=1000000000", "--mark-compacted"], &[]] {
        wipe(&mut cluster)?;
        for member in &cluster.members {
            programs::output(skipping_restore(&member.binary, &snapshot, member).args(flags))?;
        }
        cluster.start_all().await?;
        for member in &cluster.members {
            assert_eq!(read(&member.client).await?, "saved");
            let resumed = RangeRequest { revision: seen + 1, ..message::range("k", "") };
            assert_contains(member.client.range(resumed).await.expect_err("a gap").message(), &["compacted"]);
        }
        seen = write(&cluster, "lost").await?;
    }
    // Launchers of etcd force the first start after a restore.
    let mut forced = cluster.new_member("forced")?;
    programs::output(&mut skipping_restore(&forced.binary, &snapshot, &forced))?;
    forced.set("--initial-advertise-peer-urls", &format!("http://{}", free_address()?));
    forced.arguments.push(FORCE.into());
    forced.start().await?;
    assert!(forced.client.revision().await? > seen);

    wipe(&mut cluster)?;
    cluster.members.iter().try_for_each(|member| restore(&member.binary, &snapshot, member))?;
    cluster.start_all().await?;
    assert_eq!(cluster.revision().await?, saved, "--bump-revision=0 keeps the revision");
    Ok(())
}

#[tokio::test]
async fn a_single_member_never_replaces_its_state_by_an_older_backup() -> Result<()> {
    let flags =
        ["--auto-join", "--initial-cluster-token=own", "--snapshot-count=10", NO_TRIALS, FAST[0], FAST[1]];
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &flags)?;
    let [backup, log, late] = ["backup", "log", "late"].map(|name| cluster.path(name));
    cluster.members[0].set("--wal-dir", &log);
    cluster.members[0].set("--backup-to", &backup);
    cluster.start_all().await?;
    wait_saved_by(&cluster).await?;
    cluster.members[0].unset("--backup-to");
    cluster.members[0].set("--restore-from", &backup);
    cluster.members[0].restart().await?;
    for _ in 0..100 {
        write(&cluster, "unsaved").await?;
    }
    let member = &mut cluster.members[0];
    member.stop().await?;

    member.set("--wal-dir", &late);
    member.start_failing(&["has no write-ahead log", "volumes are mounted"]).await?;
    files::copy(log.as_ref(), late.as_ref())?;
    files::list(late.as_ref())?.iter().try_for_each(|segment| fs::write(segment, [7; 32_768]))?;
    member.start_failing(&["the backup only revision 1", "snapshot save"]).await?;
    let mut rescue = Command::new(&member.binary);
    rescue.args([
        "snapshot",
        "save",
        &format!("{late}.db"),
        "--wal-dir",
        &late,
        "--unencrypted",
        "--data-dir",
    ]);
    programs::output(rescue.arg(&member.data_dir).args(member.key_flag()))?;

    member.set("--wal-dir", &log);
    member.start().await?;
    assert_eq!(read(&member.client).await?, "unsaved");
    Ok(())
}

#[tokio::test]
async fn a_cluster_on_old_disks_accepts_no_write_before_the_verdict_of_its_backup() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[NO_TRIALS, FAST[0], FAST[1]])?;
    let backup = cluster.path("backup");
    cluster.members.iter_mut().for_each(|member| member.set("--backup-to", &backup));
    cluster.start_all().await?;
    cluster.kill_all()?;
    for member in &cluster.members {
        files::copy(&member.data_dir.join("member"), &member.data_dir.with_extension("old"))?;
    }
    cluster.start_all().await?;
    write(&cluster, "newer").await?;
    wait_saved_by(&cluster).await?;
    cluster.kill_all()?;
    for member in &cluster.members {
        files::copy(&member.data_dir.with_extension("old"), &member.data_dir.join("member"))?;
    }

    let clients = Vec::from_iter(cluster.members.iter().map(|member| member.client.reconnected()));
    let writers = Load::start(Pace::Clients(3, Duration::from_millis(5)), async move |at, _| {
        clients[at].set("k", "old").await?;
        Ok(())
    });
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    for member in &cluster.members {
        let put = async || member.client.set("k", "old").await;
        let is_stopped = async || Ok(put().await.is_err_and(|error| error.message().contains("corrupt")));
        eventually("the alarm stops writes", is_stopped).await?;
    }
    assert_eq!(writers.stop().await?.succeeded().count(), 0);
    Ok(())
}

/// Gives a stopped member a new address for its peers.
fn relocate(member: &mut Member) -> Result<()> {
    member.peer = free_address()?;
    for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
        member.set(flag, &member.peer_url());
    }
    Ok(())
}

/// Runs the `member update` that the log of a member advises.
async fn update_as_advised(member: &Member, endpoint: &str) -> Result<()> {
    let log = member.wait_logged(&["quorate member update"]).await?;
    let advice =
        log.split("`quorate ").nth(1).and_then(|rest| rest.split('`').next()).context("no command")?;
    let words = Vec::from_iter(["--endpoints", endpoint].into_iter().chain(advice.split(' ')));
    eventually("the address is updated", async || programs::run_quorate(&words).map(Some)).await.map(drop)
}

#[tokio::test]
async fn members_that_have_all_moved_serve_again_by_either_advice() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &FAST).await?;
    write(&cluster, "kept").await?;
    cluster.kill_all()?;
    // One member has its old address.
    cluster.members[1..].iter_mut().try_for_each(relocate)?;
    cluster.members.iter_mut().try_for_each(Member::spawn)?;
    for member in &cluster.members[1..] {
        update_as_advised(member, &cluster.address).await?;
    }
    cluster.start_all().await?;
    assert!(!cluster.members[0].log_text()?.contains("member update"));

    cluster.kill_all()?;
    cluster.members.iter_mut().try_for_each(relocate)?;
    let recover = |flags: &[&str]| {
        let mut command = Command::new(programs::quorate()?);
        command.arg("recover").args(cluster.members.iter().map(|member| &member.data_dir));
        programs::output(command.args(cluster.members[0].key_flag()).args(flags))
    };
    let refusal = recover(&[]).expect_err("a majority has its data").to_string();
    assert_contains(&refusal, &["member update", "--initial-advertise-peer-urls"]);
    let is_best = |member: &Member| refusal.contains(&format!("Best survivor: {}", member.name));
    let best = cluster.members.iter().position(is_best).context("no survivor")?;
    let url = cluster.members[best].peer_url();
    let steps = recover(&["--yes", "--accept=majority-alive", "--initial-advertise-peer-urls", &url])?;
    assert_contains(&steps, &["use their new addresses"]);
    cluster.members[best].start().await?;
    let other = (best + 1) % 3;
    fs::remove_dir_all(&cluster.members[other].data_dir)?;
    cluster.add(other, false).await?;
    cluster.members[other].start().await?;
    assert_eq!(read(&cluster.members[other].client).await?, "kept");
    Ok(())
}
