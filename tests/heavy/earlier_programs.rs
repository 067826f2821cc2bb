//! The data of each stored format reaches this program. The programs of earlier commits write it, so the first run
//! builds them.

use harness::{
    backup::{restore, save, wait_saved_by, wipe},
    content, files,
    load::{Load, Pace},
    prelude::*,
};
use std::{
    fs,
    path::PathBuf,
    process::Command,
    sync::{Arc, Mutex},
};

/// Commits with the versions 3 and 4 of the state. The error names the second one as the way out for both.
const REFUSED: [&str; 2] = ["5ea35753", "7cbc5f71"];
/// A commit with the version 5. `tests/releases` has the data of the releases.
const OPENED: &str = "15e51e4f";
/// 0.1.0-rc.1. Its log has no chains.
const FIRST_CANDIDATE: &str = "00cf3068";

fn program(commit: &str) -> Result<PathBuf> {
    programs::output(Command::new(programs::workspace().join("tests/releases/build")).arg(commit))?;
    Ok(programs::workspace().join("target/earlier").join(commit).join("quorate"))
}

async fn start_with(cluster: &mut Cluster, binary: PathBuf) -> Result<()> {
    cluster.members.iter_mut().for_each(|member| member.binary.clone_from(&binary));
    cluster.start_all().await
}

/// A cluster that was killed, and its content.
async fn written_by(commit: &str, is_encrypted: bool) -> Result<(Cluster, Vec<String>)> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &[])?;
    if is_encrypted {
        cluster.encrypt()?;
    }
    start_with(&mut cluster, program(commit)?).await?;
    let written = content::fill(&cluster).await?;
    cluster.kill_all()?;
    Ok((cluster, written))
}

#[tokio::test]
async fn the_steps_in_the_error_migrate_an_early_cluster() -> Result<()> {
    for (commit, is_encrypted) in REFUSED.into_iter().flat_map(|commit| [(commit, false), (commit, true)]) {
        let (mut cluster, written) = written_by(commit, is_encrypted).await?;
        for member in &mut cluster.members {
            let before = files::fingerprint(&member.data_dir.join("member/state"))?;
            member.binary = programs::quorate()?;
            member.start_failing(&[REFUSED[1], "quorate snapshot save", "quorate snapshot restore"]).await?;
            assert_eq!(files::fingerprint(&member.data_dir.join("member/state"))?, before, "{commit}");
        }
        start_with(&mut cluster, program(REFUSED[1])?).await?;
        let snapshot = save(&cluster, &[])?;
        cluster.kill_all()?;
        for member in &cluster.members {
            fs::rename(&member.data_dir, member.data_dir.with_extension("before"))?;
            restore(&programs::quorate()?, &snapshot, member)?;
        }
        start_with(&mut cluster, programs::quorate()?).await?;
        assert_eq!(content::read(&cluster).await?, written, "{commit}");
    }
    Ok(())
}

#[tokio::test]
async fn a_later_cluster_starts_on_its_data() -> Result<()> {
    for is_encrypted in [false, true] {
        let (mut cluster, written) = written_by(OPENED, is_encrypted).await?;
        start_with(&mut cluster, programs::quorate()?).await?;
        assert_eq!(content::read(&cluster).await?, written);
        cluster.set("after", "the upgrade").await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_first_candidate_is_killed_under_writes_and_loses_nothing() -> Result<()> {
    for is_encrypted in [false, true] {
        let mut cluster = Cluster::prepare(Server::Quorate, 3, &["--initial-cluster-token=own"])?;
        let backup = cluster.path("backup");
        cluster.members.iter_mut().for_each(|member| member.set("--backup-to", &backup));
        if is_encrypted {
            cluster.encrypt()?;
        }
        start_with(&mut cluster, program(FIRST_CANDIDATE)?).await?;
        let (client, acknowledged) = (cluster.reconnected(), Arc::new(Mutex::new(Vec::new())));
        let noted = Arc::clone(&acknowledged);
        let load = Load::start(Pace::Clients(4, Duration::ZERO), async move |writer, number| {
            let key = format!("{writer}/{number}");
            client.set(&key, "v").await?;
            noted.lock().expect("no writer panics").push(key);
            Ok(())
        });
        wait_saved_by(&cluster).await?;
        load.progress(500).await?;
        cluster.kill_all()?;
        drop(load);

        // One member is still of the earlier release.
        cluster.members[0].binary = programs::quorate()?;
        cluster.members[..2].iter_mut().try_for_each(Member::spawn)?;
        for member in &cluster.members[..2] {
            member.wait_logged(&["0.1.0-rc.1 cannot form a cluster", "stop all members"]).await?;
        }
        cluster.kill_all()?;
        start_with(&mut cluster, programs::quorate()?).await?;
        cluster.reconnected().set("after", "the upgrade").await?;
        wait_saved_by(&cluster).await?;
        let mut keys = acknowledged.lock().expect("no writer panics").clone();
        keys.push("after".into());
        assert_has_all(&cluster, &keys).await?;

        cluster.kill_all()?;
        let mut earlier = cluster.members[0].twin();
        earlier.binary = program(FIRST_CANDIDATE)?;
        earlier.start_failing(&["start the release that wrote the file"]).await?;
        wipe(&mut cluster)?;
        cluster.members.iter_mut().for_each(|member| member.set("--restore-from", &backup));
        cluster.start_all().await?;
        assert_has_all(&cluster, &keys).await?;
    }
    Ok(())
}

async fn assert_has_all(cluster: &Cluster, keys: &[String]) -> Result<()> {
    for member in &cluster.members {
        let found = member.client.reconnected().range(message::range("\0", "\0")).await?.kvs;
        let lost = keys.iter().find(|key| !found.iter().any(|kv| kv.key == key.as_bytes()));
        assert_eq!(lost, None, "at {}", member.name);
    }
    Ok(())
}
