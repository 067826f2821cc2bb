//! Removes, and then damages, each object of a backup in turn.

use harness::{
    backup::{Backup, NO_VERIFICATION},
    files,
    prelude::*,
};
use std::{fs, path::Path, process::Command};

/// The revision of the second snapshot, which lacks all earlier revisions.
const SECOND: u64 = 3;
const LAST: u64 = 5;

/// The kind of an object, and the numbers in its name.
fn describe(object: &Path) -> (&str, Vec<u64>) {
    let mut words = object.file_name().and_then(|name| name.to_str()).unwrap_or_default().split('-');
    (words.next().unwrap_or_default(), words.filter_map(|word| word.parse().ok()).collect())
}

fn may_need(revision: u64, object: &Path, second_time: u64) -> bool {
    let (kind, numbers) = describe(object);
    let base = if revision < SECOND { 1 } else { SECOND };
    match (kind, &numbers[..]) {
        ("snapshot", &[time, ..]) => time < second_time && revision < SECOND,
        ("changes", &[_, _, _, after, last, _]) => after.max(base) < last.min(revision),
        ("samples", &[time, ..]) => {
            if time < second_time {
                revision < SECOND
            } else {
                revision > SECOND
            }
        }
        _ => false,
    }
}

/// An encrypted backup with two snapshots, each followed by changes and samples.
async fn record(cluster: &Cluster) -> Result<Backup> {
    let key_flag = cluster.members[0].key_flag();
    let mut backup = Backup { key_flag, ..Backup::new(cluster.path("backup")) };
    for revisions in [2..=SECOND, SECOND + 1..=LAST] {
        backup.start(cluster, &[NO_VERIFICATION, "--once"])?;
        backup.process.wait_success().await?;
        backup.start(cluster, &[NO_VERIFICATION])?;
        for revision in revisions {
            cluster.grant(revision.cast_signed(), 3_600).await?;
            cluster.set("k", &revision.to_string()).await?;
            backup.wait_current().await?;
        }
        // Only a later object can reveal that one is missing.
        backup.wait_current().await?;
        backup.process.kill()?;
        cluster.compact(cluster.revision().await?).await?;
    }
    Ok(backup)
}

#[tokio::test]
async fn a_lost_object_costs_only_the_moments_that_need_it() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    cluster.encrypt()?;
    cluster.start_all().await?;
    let backup = record(&cluster).await?;
    let restore = |at: Option<String>| {
        let (folder, mut command) =
            (tempfile::tempdir_in(cluster.folder())?, Command::new(programs::quorate()?));
        command.args(["snapshot", "restore", &backup.directory, "--data-dir"]).arg(folder.path());
        let output = command.args(&backup.key_flag).args(at.map(|at| format!("--at={at}"))).output()?;
        anyhow::Ok((output.status.success(), String::from_utf8(output.stderr)?))
    };
    let second_time = describe(&backup.objects("snapshot")?[1]).1[0];
    for object in backup.objects("")?.into_iter().filter(|object| describe(object).0 != "unfinished") {
        let intact = fs::read(&object)?;
        for is_removed in [true, false] {
            if is_removed {
                fs::remove_file(&object)?;
            } else {
                files::flip(&object, intact.len() as u64 / 2, 0)?;
                assert!(backup.status().is_err(), "{} passes the check", object.display());
            }
            for at in (2..=LAST).map(Some).chain([None]) {
                let (revision, (is_restored, text)) =
                    (at.unwrap_or(LAST), restore(at.map(|at| at.to_string()))?);
                let case = format!("{} (removed: {is_removed}) at {at:?}: {text}", object.display());
                if is_restored {
                    assert!(text.contains(&format!("restored revision {revision} ")), "{case}");
                    continue;
                }
                assert!(may_need(revision, &object, second_time), "{case}");
                match text.rsplit_once("use --at ") {
                    Some((_, point)) => assert!(restore(Some(point.trim().into()))?.0, "{case}"),
                    None => assert_eq!(describe(&object).0, "snapshot", "{case}"),
                }
            }
            fs::write(&object, &intact)?;
        }
    }
    Ok(())
}
