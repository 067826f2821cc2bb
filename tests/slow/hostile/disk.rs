//! Damaged, missing and foreign files, and files that cannot be written.

use harness::{
    files::{self, content, segments},
    fixture::{Fixture, after_shell},
    prelude::*,
};
use std::{
    fs, io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

const FIRST_SEGMENT: &str = "0000000000000001.wal";
/// Offsets of the two preamble copies in a WAL segment, and of the version and the checksummed part in a
/// preamble (`quorate_core::wal`).
const PREAMBLE_COPIES: [u64; 2] = [0, 4096];
const VERSION_AT: usize = 8;
const PREAMBLE_CHECKED: usize = 32;
/// Limits files to 2 MiB, in blocks of 512 bytes.
const SMALL_FILES: &str = "ulimit -f 4096";

fn open(path: &Path) -> io::Result<fs::File> {
    fs::File::options().read(true).write(true).open(path)
}

/// A member that was killed after `writes` more writes, and its first WAL segment.
async fn killed_after(writes: usize, flags: &[&str]) -> Result<(Fixture, PathBuf)> {
    let mut fixture = Fixture::start(1, flags).await?;
    fixture.put_many(0, writes, 1_000).await?;
    fixture.member().kill()?;
    let segment = segments(&fixture.member().data_dir)?.remove(0);
    Ok((fixture, segment))
}

#[tokio::test]
async fn damage_after_the_last_wal_record_loses_no_acknowledged_write() -> Result<()> {
    let mut fixture = Fixture::start(1, &[]).await?;
    let garbage: Vec<u8> = (1..=255).cycle().take(5_000).collect();
    // One bit, half a sector, more than a block, and bytes after the preallocated length of the segment.
    for (bytes, is_appended) in [(1, false), (256, false), (5_000, false), (5_000, true)] {
        fixture.put_many(0, 5, 100).await?;
        fixture.member().kill()?;
        let newest = segments(&fixture.member().data_dir)?.pop().context("no segment")?;
        // A record may end with up to seven padding zeros.
        let behind = content(&newest)?.len().next_multiple_of(8) as u64 + 64;
        let at = if is_appended { newest.metadata()?.len() } else { behind };
        open(&newest)?.write_all_at(&garbage[..bytes], at)?;
        fixture.start_unharmed(0).await.with_context(|| format!("{bytes} bytes at {at}"))?;
    }
    // Writes after the damaged area must be recoverable, too.
    fixture.restart_unharmed(0).await
}

#[tokio::test]
async fn damaged_synced_wal_records_are_reported_with_file_and_offset() -> Result<()> {
    let mut fixture = Fixture::start_unencrypted(&[]).await?;
    fixture.put_many(0, 20, 1_000).await?;
    fixture.member().kill()?;
    let segment = segments(&fixture.member().data_dir)?.remove(0);
    let (key, length) = (b"key 000005", segment.metadata()?.len());
    let at = content(&segment)?.windows(key.len()).position(|bytes| bytes == key).context("no fifth put")?;
    files::flip(&segment, at as u64, 4)?;
    let log = fixture.member().start_failing(&[FIRST_SEGMENT, "quorate member remove"]).await?;
    let found = regex::Regex::new("corrupt at offset ([0-9]+)")?.captures(&log).context("no offset")?;
    let offset: usize = found[1].parse()?;
    assert!((offset..offset + 512).contains(&at), "the flipped byte is at {at}, the error has {offset}");
    assert_eq!(segment.metadata()?.len(), length, "the damaged segment was truncated");
    files::flip(&segment, at as u64, 4)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_newer_wal_format_is_rejected() -> Result<()> {
    let (mut fixture, segment) = killed_after(1, &[]).await?;
    let set_version = |version: u8| {
        let file = open(&segment)?;
        PREAMBLE_COPIES.into_iter().try_for_each(|copy| {
            let mut preamble = [0; PREAMBLE_CHECKED];
            file.read_exact_at(&mut preamble, copy)?;
            preamble[VERSION_AT] = version;
            file.write_all_at(&[&preamble[..], &crc32c::crc32c(&preamble).to_le_bytes()].concat(), copy)
        })
    };
    set_version(2)?;
    let parts = [FIRST_SEGMENT, "format version 2", "start the release that wrote the file"];
    fixture.member().start_failing(&parts).await?;
    set_version(1)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_newer_format_of_the_state_store_is_rejected() -> Result<()> {
    let (mut fixture, _) = killed_after(1, &[]).await?;
    let version = fixture.member().data_dir.join("member/state/version");
    let good = fs::read(&version)?;
    fs::write(&version, [&good[..good.len() - 1], &[200]].concat())?;
    fixture.member().start_failing(&["state", "unknown format"]).await?;
    fs::write(&version, good)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_state_store_without_its_wal_is_rejected() -> Result<()> {
    let (mut fixture, _) = killed_after(50, &["--snapshot-count=10"]).await?;
    let (wal, aside) = (fixture.member().data_dir.join("member/wal"), fixture.path("aside"));
    fs::rename(&wal, &aside)?;
    let parts = ["has no write-ahead log", "data that this member has acknowledged is lost"];
    fixture.member().start_failing(&parts).await?;
    fs::remove_dir_all(&wal)?;
    fs::rename(&aside, &wal)?;
    fixture.start_unharmed(0).await
}

/// A member with a damaged log must exit with an error, keep the log unchanged, and recover completely once
/// the log is restored.
async fn damaged_log_is_rejected_unchanged(damage: impl Fn(fs::File) -> io::Result<()>) -> Result<()> {
    let (mut fixture, segment) = killed_after(50, &[]).await?;
    let read = || io::Result::Ok((content(&segment)?, segment.metadata()?.len()));
    let (good, length) = read()?;
    damage(open(&segment)?)?;
    let damaged = read()?;
    for _ in 0..2 {
        fixture.member().start_failing(&[FIRST_SEGMENT, "this member", "remove"]).await?;
        assert!(read()? == damaged, "the damaged log was changed");
    }
    fs::write(&segment, good)?;
    open(&segment)?.set_len(length)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_wal_without_its_beginning_is_rejected_unchanged() -> Result<()> {
    damaged_log_is_rejected_unchanged(|file| file.write_all_at(&[0; 8 << 10], 0)).await
}

#[tokio::test]
async fn a_truncated_wal_segment_is_rejected_unchanged() -> Result<()> {
    for length in [0, 100, 5_000, 70_000] {
        damaged_log_is_rejected_unchanged(|file| file.set_len(length)).await.context(length)?;
    }
    Ok(())
}

#[tokio::test]
async fn a_wal_directory_may_contain_lost_and_found() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let wal = fixture.path("wal");
    fs::create_dir_all(format!("{wal}/lost+found"))?;
    fixture.member().set("--wal-dir", &wal);
    fixture.start_unharmed(0).await?;
    fixture.restart_unharmed(0).await
}

#[tokio::test]
async fn a_first_start_without_disk_space_names_the_data_directory() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let folder = fixture.path("m1");
    // A quarter of the first segment of the log.
    fixture.member().wrapper = after_shell("ulimit -f 512");
    fixture.member().start_failing(&[&folder, "File too large"]).await?;
    // An unfinished first start does not prevent a later one.
    fixture.member().wrapper.clear();
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_member_that_reaches_a_file_size_limit_exits_without_data_loss() -> Result<()> {
    let (mut fixture, segment) = killed_after(1, &[]).await?;
    fixture.member().wrapper = after_shell(SMALL_FILES);
    fixture.start_unharmed(0).await?;
    fixture.put_many(0, 100, 256 << 10).await.expect_err("the writes exceed the limit");
    let folder = segment.parent().context("no folder")?.display().to_string();
    let parts = ["cannot write the log any more", &folder, "File too large"];
    fixture.member().wait_failure(&parts).await?;
    fixture.member().wrapper.clear();
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn an_unwritable_audit_log_blocks_no_request_and_lost_lines_are_counted() -> Result<()> {
    let mut fixture = Fixture::start(1, &["--audit-log=/dev/full"]).await?;
    fixture.member().wait_logged(&["cannot write the audit log", "No space left on device"]).await?;
    fixture.check_unharmed(&[0]).await?;
    eventually("lost lines are counted", async || Ok(fixture.metric("quorate_audit_lines_lost_total")? > 0.0))
        .await
}
