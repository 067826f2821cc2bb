//! Members on small disks, which only root can mount.

use harness::{fixture::Fixture, namespace::Namespace, prelude::*};
use std::path::Path;

const MIB: usize = 1 << 20;
const NO_SPACE: &str = "No space left on device";
/// Size of a disk in MiB that no test fills.
const ROOMY: u64 = 1_024;

/// Mounts a disk, and lets the next start of a member use a data directory on it. Also returns the mount point.
fn small_disk(fixture: &mut Fixture, member: usize, mebibytes: u64) -> Result<(Namespace, String)> {
    let folder = fixture.path("small");
    let disk = Namespace::small_disk(folder.as_ref(), mebibytes)?;
    fixture.members[member].set("--data-dir", &format!("{folder}/data"));
    fixture.members[member].wrapper = disk.enter();
    Ok((disk, folder))
}

/// Writes until the member exits. It must keep every acknowledged value, with and without new space.
async fn fill_disk(mut fixture: Fixture, mebibytes: u64) -> Result<()> {
    let (disk, folder) = small_disk(&mut fixture, 0, mebibytes)?;
    fixture.start_unharmed(0).await?;
    fixture.put_many(0, 1_000, MIB / 2).await.expect_err("the writes exceed the disk");
    assert!(fixture.keys() > 1, "the first large write filled the disk");
    fixture.member().wait_failure(&[&folder, NO_SPACE, "this member stops"]).await?;
    // The disk is still full: the member serves every value, unless it exits with an error again.
    fixture.member().spawn()?;
    fixture.member().wait_ready_or_end().await?;
    match fixture.check_kept(0).await {
        Ok(()) => fixture.member().kill()?,
        Err(error) if error.is::<Status>() => drop(fixture.member().wait_failure(&["this member"]).await?),
        Err(lost) => return Err(lost),
    }
    disk.resize(Path::new(&folder), ROOMY)?;
    fixture.start_unharmed(0).await
}

#[tokio::test]
async fn a_member_on_a_full_disk_exits_without_data_loss() -> Result<()> {
    fill_disk(Fixture::prepare(1, &[])?, 160).await
}

#[tokio::test]
async fn a_full_disk_of_the_state_store_is_reported_by_name() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let wal = fixture.path("roomy");
    fixture.member().set("--wal-dir", &wal);
    fill_disk(fixture, 96).await
}

#[tokio::test]
async fn a_disk_too_small_for_the_first_wal_segment_is_reported_by_name() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let (_disk, folder) = small_disk(&mut fixture, 0, 16)?;
    fixture.member().start_failing(&[&folder, NO_SPACE]).await.map(drop)
}

#[tokio::test]
async fn a_member_starts_and_serves_on_a_disk_of_96_mib() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    let _disk = small_disk(&mut fixture, 0, 96)?;
    for _ in 0..2 {
        fixture.start_unharmed(0).await?;
        fixture.put_many(0, 50, 10_000).await?;
        fixture.member().kill()?;
    }
    Ok(())
}

#[tokio::test]
async fn a_snapshot_that_fills_the_disk_is_retried_once_there_is_space() -> Result<()> {
    /// Longer than a leader keeps log entries for an unreachable member.
    const ABSENT: Duration = Duration::from_secs(12);
    /// Copies the state and the key from `$0` to the disk `$1`, and leaves room for a part of the snapshot.
    const MOVE: &str = r#"mkdir -p "$1/data/member" && cp -a "$0"/member/[ks]* "$1/data/member" &&
        mount -o remount,size=$(($(du -sm "$1" | cut -f1) + 12))m "$1""#;
    let mut fixture = Fixture::start(3, &["--snapshot-count=10", "--snapshot-catchup-entries=5"]).await?;
    fixture.put_many(0, 30, MIB).await?;
    fixture.members[2].kill()?;
    let ((disk, folder), old) = (small_disk(&mut fixture, 2, ROOMY)?, fixture.path("m3"));
    disk.run(&["sh", "-c", MOVE, &old, &folder])?;
    fixture.members[2].set("--wal-dir", &format!("{old}/member/wal"));
    fixture.put_many(0, 50, 1_000).await?;
    tokio::time::sleep(ABSENT).await;
    fixture.put_many(0, 50, 1_000).await?;
    fixture.members[2].spawn()?;
    fixture.members[2].wait_logged(&["could not store a database snapshot", NO_SPACE]).await?;
    disk.resize(Path::new(&folder), ROOMY)?;
    fixture.members[2].wait_logged(&["applied database snapshot"]).await?;
    fixture.members[2].wait_ready().await?;
    fixture.check_unharmed(&[0, 1, 2]).await
}
