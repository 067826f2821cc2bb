//! The backups of builds before the first release.
//!
//! `tests/fixtures/earlier-backups.tar.xz` has one history in four forms. The program of the commit 7cbc5f71 wrote `first`,
//! and a script wrote the others after the sources of 15e51e4f. The snapshot has revision 2 with `k` = `2`. Revisions 3
//! and 4 write their numbers to `k`, and `FORM.time` has a time between them. Revision 5 writes `leased` with the lease 7
//! of 9,000 s. The record of revision 6 is cut, as after a crash.

use super::places::bucket::{Bucket, URL};
use harness::{backup::restore_command, files, history::sealed_log::MASTER_KEY_LINE, prelude::*};
use std::{fs, path::Path, process::Command};

fn unpack(cluster: &Cluster) -> Result<()> {
    let archive = programs::workspace().join("tests/fixtures/earlier-backups.tar.xz");
    programs::output(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(cluster.folder())).map(drop)
}

#[tokio::test]
async fn each_earlier_format_restores_its_moments() -> Result<()> {
    let (cluster, bucket) = (Cluster::prepare(Server::Quorate, 1, &[])?, Bucket::start()?);
    unpack(&cluster)?;
    let (pieces, keys) = (cluster.folder().join("bucket"), cluster.path("keys"));
    fs::write(&keys, MASTER_KEY_LINE)?;
    for file in files::list(&pieces)? {
        bucket
            .state()
            .objects
            .insert(format!("p/{}", file.strip_prefix(&pieces)?.display()), fs::read(file)?);
    }
    for form in ["first", "second", "encrypted", "bucket"] {
        let source = if form == "bucket" { URL.into() } else { cluster.path(form) };
        let before = files::fingerprint(Path::new(&cluster.path(form)))?;
        let time = fs::read_to_string(cluster.path(&format!("{form}.time")))?;
        for (at, value) in [(None, "4"), (Some("2"), "2"), (Some(time.as_str()), "3")] {
            let mut member = cluster.new_member(&format!("{form}-{value}"))?;
            member.set("--encryption-key-file", &keys);
            member.environment.extend(bucket.variables.clone());
            if let Some(at) = at {
                let mut restore = restore_command(&member.binary, &source, &member);
                programs::output(restore.args(["--at", at]).envs(bucket.variables.clone()))?;
            } else {
                member.set("--restore-from", &source);
            }
            member.start().await?;
            assert_eq!(member.client.value("k").await?, value, "{form}");
            let ttl_s = member.client.time_to_live(7).await?.granted_ttl;
            assert_eq!(ttl_s, if at.is_none() { 9_000 } else { 0 }, "{form}");
        }
        let mut status = Command::new(programs::quorate()?);
        status
            .args(["snapshot", "status", &source, "--encryption-key-file", &keys])
            .envs(bucket.variables.clone());
        assert_contains(&programs::output(&mut status)?, &["1 to 5"]);
        assert_eq!(files::fingerprint(Path::new(&cluster.path(form)))?, before);
    }
    Ok(())
}

#[tokio::test]
async fn damage_in_an_earlier_format_does_not_pass_for_its_end() -> Result<()> {
    let cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    unpack(&cluster)?;
    for form in ["first", "second"] {
        let changes = cluster.folder().join(form).join("history-0001/changes-0000000000000003");
        let at =
            fs::read(&changes)?.windows(6).position(|bytes| bytes == b"leased").context("no revision 5")?;
        files::flip(&changes, at as u64, 0)?;
        let member = cluster.new_member(&format!("from-{form}"))?;
        let restore = || restore_command(&member.binary, &cluster.path(form), &member);
        assert_contains(&programs::output(&mut restore()).expect_err("damage").to_string(), &["use --at 4"]);
        programs::output(restore().arg("--at=4"))?;
    }
    Ok(())
}

/// The archive is the data directory that commit 7cbc5f71 has kept in `tests/releases`.
#[tokio::test]
async fn an_early_data_directory_gets_the_steps_of_its_migration() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 1, &[])?;
    let member = &mut cluster.members[0];
    member.unset("--encryption-key-file");
    fs::create_dir_all(&member.data_dir)?;
    let archive = programs::workspace().join("tests/fixtures/earlier-data.tar.xz");
    programs::output(Command::new("tar").arg("-xJf").arg(archive).arg("-C").arg(&member.data_dir))?;
    let (state, directory) = (member.data_dir.join("member/state"), member.data_dir.display().to_string());
    let (steps, saved) =
        (["start the earlier program", "quorate snapshot restore"], format!("{directory}.db"));
    for is_young in [false, true] {
        if is_young {
            // A member that has synced its state only once has no mark in the first slot.
            let mut marks = fs::read(state.join("synced"))?;
            marks[..4096].fill(0);
            fs::write(state.join("synced"), marks)?;
        }
        let before = files::fingerprint(&state)?;
        let mut errors = vec![member.start_failing(&steps).await?];
        for command in [
            &["check", &directory][..],
            &["snapshot", "save", &saved, "--data-dir", &directory],
            &["migrate", "--back", &directory, "--etcd-version=3.7"],
        ] {
            errors.push(programs::run_quorate(command).expect_err("an early format").to_string());
        }
        for error in errors {
            assert_contains(&error, &steps);
            assert!(!error.contains("check the disk"), "{error}");
        }
        assert_eq!(files::fingerprint(&state)?, before);
    }
    Ok(())
}
