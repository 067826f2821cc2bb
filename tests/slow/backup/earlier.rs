//! The backups of builds before the first release.
//!
//! `tests/fixtures/earlier-backups.tar.xz` has one history in four forms. A script wrote them after the sources of the
//! commits 7cbc5f71 (`first`) and 15e51e4f (the others), around a snapshot of revision 2 with `k` = `2`. Revisions 3 and 4
//! write their numbers to `k`, a second apart. Revision 5 writes `leased` with the lease 7 of 9,000 s. A crash has cut
//! the record of revision 6.

use super::places::bucket::{Bucket, URL};
use harness::{backup::restore_command, files, history::sealed_log::MASTER_KEY_LINE, prelude::*};
use std::{fs, path::Path, process::Command};

const TIME_OF_REVISION_3: &str = "2027-01-01T00:00:01.500Z";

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
        for (at, value) in [(None, "4"), (Some("2"), "2"), (Some(TIME_OF_REVISION_3), "3")] {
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
    let before = files::fingerprint(&member.data_dir.join("member/state"))?;
    member.start_failing(&["start the earlier program", "quorate snapshot restore"]).await?;
    assert!(!member.log_text()?.contains("check the disk"));
    assert_eq!(files::fingerprint(&member.data_dir.join("member/state"))?, before);
    Ok(())
}
