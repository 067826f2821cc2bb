//! A disk that goes back by one second is noticed, and the newest data stays.

use harness::{
    backup::{restore, save},
    files,
    load::{Load, Pace},
    prelude::*,
};
use std::fs;
use tokio::time::sleep;

const AGE: Duration = Duration::from_secs(1);
const OLD_COPY: &str = "runs on an old copy of its data directory";

/// A cluster under load that the member 0 leads.
async fn busy() -> Result<(Cluster, Load)> {
    let cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    cluster.move_leader(0).await?;
    let client = cluster.members[0].client.reconnected().with_limit(AGE);
    let put = async move |_, number: usize| Ok(client.set("load", &number.to_string()).await.map(drop)?);
    let load = Load::start(Pace::Clients(2, Duration::from_millis(10)), put);
    load.progress(10).await?;
    Ok((cluster, load))
}

/// Copies the disks of running members, and then lets all members apply the key `late`.
async fn copy_and_continue(cluster: &Cluster, copied: &[usize]) -> Result<()> {
    for member in copied.iter().map(|at| &cluster.members[*at]) {
        member.pause()?;
        files::copy(&member.data_dir, &member.data_dir.with_extension("old"))?;
        member.resume()?;
    }
    eventually("a write succeeds", async || Ok(cluster.set("late", "newest").await? > 0)).await?;
    for member in &cluster.members {
        eventually("each member has the write", async || Ok(member.client.value("late").await? == "newest"))
            .await?;
    }
    sleep(AGE).await;
    Ok(())
}

fn roll_back(member: &mut Member) -> Result<()> {
    if member.is_started() {
        member.kill()?;
    }
    files::copy(&member.data_dir.with_extension("old"), &member.data_dir)
}

#[tokio::test]
async fn one_old_copy_exits_with_and_without_a_living_leader() -> Result<()> {
    for has_leader in [true, false] {
        let (mut cluster, _load) = busy().await?;
        copy_and_continue(&cluster, &[2]).await?;
        if !has_leader {
            cluster.kill_all()?;
            cluster.members[1].spawn()?;
        }
        roll_back(&mut cluster.members[2])?;
        cluster.members[2].start_failing(&[OLD_COPY, "may be the last copy"]).await?;
    }
    Ok(())
}

/// The copies may elect each other before they hear from the witness. Then they do not exit, but raise the alarm.
#[tokio::test]
async fn a_majority_of_old_copies_stops_with_and_without_a_living_leader() -> Result<()> {
    for has_leader in [true, false] {
        let (mut cluster, _load) = busy().await?;
        copy_and_continue(&cluster, &[1, 2]).await?;
        if !has_leader {
            cluster.kill_all()?;
            cluster.members[0].spawn()?;
        }
        cluster.members[1..].iter_mut().try_for_each(roll_back)?;
        cluster.members[1..].iter_mut().try_for_each(Member::spawn)?;
        for member in &cluster.members[1..] {
            let has_stopped = |log: String| log.contains(OLD_COPY) || log.contains("has gone back in time");
            eventually("the copy stops", async || Ok(has_stopped(member.log_text()?))).await?;
        }
        continue_with(&mut cluster, 0).await?;
    }
    Ok(())
}

/// Follows the guide: one member continues alone, and must have the newest write.
async fn continue_with(cluster: &mut Cluster, at: usize) -> Result<()> {
    cluster.kill_all()?;
    let member = &mut cluster.members[at];
    run_with_keys(member, &["recover", &member.data_dir.display().to_string(), "--yes"])?;
    member.start().await?;
    assert_eq!(member.client.reconnected().value("late").await?, "newest");
    Ok(())
}

fn run_with_keys(member: &Member, arguments: &[&str]) -> Result<String> {
    programs::run_quorate(&Vec::from_iter(arguments.iter().copied().chain(member.key_flag().as_deref())))
}

#[tokio::test]
async fn a_fork_names_the_member_with_the_newer_data_and_the_revisions() -> Result<()> {
    let (mut cluster, load) = busy().await?;
    copy_and_continue(&cluster, &[1, 2]).await?;
    drop(load);
    let id = cluster.members[0].id().await?;
    cluster.kill_all()?;
    cluster.members[1..].iter_mut().try_for_each(roll_back)?;
    cluster.members[1..].iter_mut().try_for_each(Member::spawn)?;
    let old = cluster.members[1].client.reconnected();
    let forked = eventually("the copies write", async || Ok(Some(old.set("late", "forked").await?))).await?;
    cluster.members[0].spawn()?;

    let lacks = format!("lacks revision {forked} of the cluster");
    let words =
        [&format!("member {id:x} has the newer data"), &format!("has revisions {forked} to"), lacks.as_str()];
    cluster.members[1].wait_logged(&words).await?;
    cluster.members[0].wait_logged(&["this member has the newer data"]).await?;
    eventually("the alarm is published", async || Ok(old.get_page("/health")?.0 == 503)).await?;
    assert_contains(&old.get_page("/health")?.1, &[&words[..], &["ALARM CORRUPT"]].concat());
    let status = format!("{:?}", programs::run_quorate(&["status", "--endpoints", &old.address]));
    assert_contains(&status, &["m1 has the newer data", &lacks]);
    assert!(!status.contains("Lagging"), "{status}");

    for member in &mut cluster.members {
        member.stop().await?;
    }
    let [newest, other, third] = [0, 1, 2].map(|at| cluster.members[at].data_dir.display().to_string());
    let compared =
        run_with_keys(&cluster.members[0], &["recover", &newest, &other]).expect_err("a person must choose");
    assert_contains(&compared.to_string(), &["have different writes", "--member"]);
    let choose =
        |name| run_with_keys(&cluster.members[0], &["recover", &newest, &other, &third, "--member", name]);
    assert_contains(&choose("m1")?, &["Chosen survivor: m1", "The other side of the fork is m"]);
    let refused = choose("m2").expect_err("the copies are a majority").to_string();
    assert!(refused.contains("lacks writes of m1") && !refused.contains("without any loss"), "{refused}");
    continue_with(&mut cluster, 0).await
}

/// Without the state, nothing on the disk shows that the log was longer.
#[tokio::test]
async fn a_lost_newest_log_file_is_noticed() -> Result<()> {
    let (mut cluster, _load) = busy().await?;
    for _ in 0..3 {
        cluster.put(PutRequest { value: load::value(7, 600_000), ..message::put("large", "") }).await?;
    }
    copy_and_continue(&cluster, &[]).await?;
    cluster.kill_all()?;
    let data = &cluster.members[2].data_dir;
    files::segments(data)?[1..].iter().try_for_each(fs::remove_file)?;
    fs::remove_dir_all(data.join("member/state"))?;
    cluster.members[1].spawn()?;
    cluster.members[2].start_failing(&[OLD_COPY]).await.map(drop)
}

#[tokio::test]
async fn a_disk_from_before_a_restore_exits_with_advice() -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    cluster.set("k", "saved").await?;
    let snapshot = save(&cluster, &[])?;
    cluster.kill_all()?;
    for member in &mut cluster.members[..2] {
        fs::remove_dir_all(&member.data_dir)?;
        restore(&programs::quorate()?, &snapshot, member)?;
        member.spawn()?;
    }
    cluster.members[2].start_failing(&["has data from before a restore", "snapshot save"]).await?;
    eventually("the restored cluster serves", async || {
        Ok(cluster.members[0].client.set("k", "later").await? > 0)
    })
    .await
}
