//! Incomplete and damaged data directories of etcd. The tests of backups cover the import of complete ones.

use harness::{files, prelude::*};
use std::{fs, os::unix::fs::FileExt, path::PathBuf, process::Command};

/// Size of a page in the database of etcd.
const PAGE_BYTES: u64 = 4_096;

/// A stopped member of etcd with some data, and the path of its database.
async fn stopped_etcd() -> Result<(Cluster, PathBuf)> {
    let mut etcd = Cluster::start(Server::Etcd, 1, &[]).await?;
    load::fill(&etcd, 3_000, |number| load::numbered_put(number, 1_000, 1_000)).await?;
    etcd.compact(etcd.revision().await? / 2).await?;
    etcd.members[0].stop().await?;
    let database = etcd.members[0].data_dir.join("member/snap/db");
    Ok((etcd, database))
}

#[tokio::test]
async fn a_part_of_etcds_data_directory_is_rejected_unchanged() -> Result<()> {
    let (mut etcd, database) = stopped_etcd().await?;
    let (theirs, aside) = (etcd.path("m1"), etcd.path("aside"));
    fs::rename(&database, &aside)?;
    let before = files::fingerprint(theirs.as_ref())?;
    let mut quorate = etcd.members[0].twin();
    quorate.binary = programs::quorate()?;
    quorate.start_failing(&[&theirs, "only a part of the data of etcd", "nothing was changed"]).await?;
    assert_eq!(files::fingerprint(theirs.as_ref())?, before);
    fs::rename(&aside, &database)?;
    etcd.start_all().await
}

#[tokio::test]
async fn a_log_of_etcd_that_was_cut_between_two_records_is_rejected_unchanged() -> Result<()> {
    let (etcd, _) = stopped_etcd().await?;
    let theirs = etcd.path("m1");
    let logs = files::list(&etcd.members[0].data_dir.join("member/wal"))?;
    let log = logs.iter().find(|file| file.extension().is_some_and(|end| end == "wal")).context("no log")?;
    let (bytes, mut end) = (fs::read(log)?, 0);
    for _ in 0..20 {
        // A record begins with its length, and is padded to a multiple of 8 bytes.
        let length = u32::from_le_bytes(*bytes[end..].first_chunk().context("the log is too short")?);
        end += 8 + (length as usize).next_multiple_of(8);
    }
    fs::write(log, &bytes[..end])?;
    let before = files::fingerprint(theirs.as_ref())?;
    let mut quorate = etcd.members[0].twin();
    quorate.binary = programs::quorate()?;
    quorate.start_failing(&["the write-ahead log ends with entry", "nothing was changed"]).await?;
    assert_eq!(files::fingerprint(theirs.as_ref())?, before);
    Ok(())
}

#[tokio::test]
async fn check_reads_the_data_of_etcd() -> Result<()> {
    let (etcd, database) = stopped_etcd().await?;
    let mut check = Command::new(programs::quorate()?);
    check.args(["check", &etcd.path("m1")]);
    assert_contains(&programs::output(&mut check)?, &["etcd"]);
    // Damages every page except the first two, which only refer to other pages. A single damaged page might
    // be an unused one.
    let file = fs::File::options().write(true).open(database)?;
    for page in 2..file.metadata()?.len() / PAGE_BYTES {
        file.write_all_at(&[0xff; 64], page * PAGE_BYTES)?;
    }
    assert_eq!(check.output()?.status.code(), Some(1));
    Ok(())
}

#[tokio::test]
async fn check_counts_leases_and_rejects_a_later_release_of_etcd() -> Result<()> {
    let mut etcd = Cluster::start(Server::Etcd, 1, &[]).await?;
    etcd.grant(7, 3_600).await?;
    etcd.put(PutRequest { lease: 7, ..message::put("k", "v") }).await?;
    eventually("etcd has a storage version", async || Ok(etcd.status().await?.storage_version == "3.7.0"))
        .await?;
    etcd.members[0].stop().await?;
    let check = || programs::run_quorate(&["check", &etcd.path("m1")]);
    assert_contains(&check()?, &["1 leases"]);
    let database = etcd.members[0].data_dir.join("member/snap/db");
    let version = regex::bytes::Regex::new(r"storageVersion3\.7")?;
    fs::write(&database, version.replace_all(&fs::read(&database)?, b"storageVersion3.8"))?;
    assert_contains(&check().expect_err("3.8 is unknown").to_string(), &["storage version 3.8.0"]);
    Ok(())
}
