//! Loses a majority of the members for good under writes, and continues with the best survivor by exactly the
//! steps that `quorate recover` prints.

use harness::{
    fixture::REMOVED,
    history::{WHOLE_LOG, witness},
    message::OPEN,
    prelude::*,
};
use quorate_core::{
    command::{Command, decode_command},
    consensus::Payload,
};
use std::{collections::BTreeMap, fs, process};

const WRITERS: usize = 8;
/// Keys of all writers.
const KEYS: usize = 800;
/// Acknowledged writes before each fault.
const WRITES: u64 = 400;
/// The amount by which the printed recovery command raises the revision. After a recovery, the revision must
/// be above this number.
const BUMP: i64 = 1_000_000_000;

type Content = BTreeMap<Vec<u8>, Vec<u8>>;

#[tokio::test]
async fn a_majority_of_3_members_is_lost_and_recovered_by_the_printed_steps() -> Result<()> {
    recover(3).await
}

#[tokio::test]
async fn a_majority_of_5_members_is_lost_and_recovered_by_the_printed_steps() -> Result<()> {
    recover(5).await
}

/// Runs a command line in a shell that finds only `quorate`. It must end with this exit code. Returns
/// everything that it has printed.
async fn shell(line: &str, code: i32) -> Result<String> {
    let path = programs::quorate()?.with_file_name("");
    let mut shell =
        Process::spawn(process::Command::new("/bin/sh").args(["-c", line]).env_clear().env("PATH", path))?;
    let (status, text) = (shell.wait_end().await?, shell.log_text()?);
    ensure!(status.code() == Some(code), "`{line}` ended with {status} instead of {code}: {text}");
    Ok(text)
}

/// The command line of `quorate recover` for the data directories of these members.
fn recover_from(members: &[Member]) -> String {
    let folders: Vec<_> = members.iter().map(|member| member.data_dir.display().to_string()).collect();
    let keys = members[0].key_flag();
    format!("quorate recover {} {}", folders.join(" "), keys.unwrap_or_default())
}

async fn recover(size: usize) -> Result<()> {
    let mut cluster = Cluster::start(Server::Quorate, size, &[WHOLE_LOG]).await?;
    let best = lose_all(&mut cluster).await?;
    let expected = content_of_log(&cluster.members[best])?;
    assert!(expected.len() as u64 >= WRITES / 2, "the survivor has only {} keys", expected.len());

    // The command refuses if a majority still exists, or if another survivor has newer writes.
    let (majority, survivors) =
        (recover_from(&cluster.members[..=size / 2]), recover_from(&cluster.members[..=best]));
    assert_contains(&shell(&format!("{majority} --yes"), 1).await?, &["--accept majority-alive"]);
    if best > 0 {
        assert_contains(&shell(&format!("{survivors} --member m1 --yes"), 1).await?, &["--accept older-log"]);
    }

    let printed = shell(&survivors, 0).await?;
    let steps: Vec<_> = printed.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    assert_eq!(steps.len(), size, "{printed}");
    assert_contains(steps[0], &[&cluster.members[best].data_dir.display().to_string()]);
    shell(steps[0], 0).await?;
    cluster.members[best].start().await?;
    check_content(&cluster.members[best], &expected).await?;

    let others = || (0..size).filter(|index| *index != best);
    others().try_for_each(|index| cluster.members[index].spawn())?;
    for index in others() {
        // A member with a longer log than the survivor fails, so that an operator can save its data.
        let text =
            if cluster.members[index].wait_end().await?.success() { REMOVED } else { "was left behind" };
        assert_contains(&cluster.members[index].log_text()?, &[text]);
    }
    check_content(&cluster.members[best], &expected).await?;

    for index in others() {
        let member = &mut cluster.members[index];
        let step = steps.iter().find(|step| step.contains(&format!("member add {} ", member.name)));
        add_again(member, step.with_context(|| format!("no step adds {}: {printed}", member.name))?).await?;
        check_content(member, &expected).await?;
    }
    Ok(())
}

/// Writes until all members are killed. If there is more than one survivor, the first one misses the last
/// writes. Returns the index of the best survivor; members with higher indexes are lost.
async fn lose_all(cluster: &mut Cluster) -> Result<usize> {
    let best = (cluster.members.len() - 1) / 2 - 1;
    let clients: Vec<_> = cluster.members.iter().map(|member| member.client.reconnected()).collect();
    let load = Load::start(Pace::Clients(WRITERS, Duration::ZERO), async move |writer, number| {
        Ok(clients[writer % clients.len()].put(load::numbered_put(number, KEYS, 16)).await.map(drop)?)
    });
    load.progress(WRITES).await?;
    if best > 0 {
        cluster.members[0].pause()?;
        load.progress(WRITES).await?;
    }
    // A quorum may have written without the best survivor so far.
    eventually("the survivor has caught up", async || Ok(cluster.members[best].client.revision().await? > 0))
        .await?;
    cluster.kill_all().map(|()| best)
}

/// The content after all writes in the log of a stopped member, committed or not.
fn content_of_log(member: &Member) -> Result<Content> {
    let mut content = Content::new();
    for entry in witness::read_log(&member.data_dir)?.entries {
        let Payload::Command { command, .. } = &entry.payload else { continue };
        if let Command::Put(put) = decode_command(command)? {
            content.insert(put.key.to_vec(), put.value.to_vec());
        }
    }
    Ok(content)
}

/// Runs `quorate member add`, and starts the member without data, with the variables that this prints.
async fn add_again(member: &mut Member, step: &str) -> Result<()> {
    // The cluster rejects the step until the member added before is connected.
    let add = async || match shell(step, 0).await {
        Err(error) if error.to_string().contains("unhealthy cluster") => Err(error),
        printed => Ok(Some(printed)),
    };
    let printed = eventually("the cluster accepts a member", add).await??;
    let variables =
        printed.lines().filter(|line| line.starts_with("ETCD_")).filter_map(|line| line.split_once('='));
    member.environment =
        variables.map(|(name, value)| (name.into(), value.trim_matches('"').into())).collect();
    for option in ["--name", "--initial-advertise-peer-urls", "--initial-cluster"] {
        member.unset(option);
    }
    fs::remove_dir_all(&member.data_dir)?;
    member.start().await
}

/// Every write in the log of the survivor must be there, and the revision must be above all that clients have
/// seen.
async fn check_content(member: &Member, expected: &Content) -> Result<()> {
    let found = member.client.range(message::range(OPEN, OPEN)).await?;
    let content: Content = found.kvs.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).collect();
    assert!(content == *expected, "the content of {} differs from the survivor's log", member.name);
    assert!(found.header.unwrap_or_default().revision > BUMP, "{}: {:?}", member.name, found.header);
    Ok(())
}
