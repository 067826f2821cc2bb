//! Measures the disk that holds the members' data: its space by the file system, and its writes by the device.
//!
//! The file system also counts files that are deleted but still open, which `du` misses. Both figures include
//! other programs that use the same disk.

use crate::session::Session;
use harness::prelude::*;
use nix::sys::{
    stat::{major, minor},
    statvfs::fstatvfs,
};
use std::{
    fs::{self, File},
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::Path,
};
use tokio::time::sleep;

/// The kernel counts in units of this size on every device.
const SECTOR_BYTES: u64 = 512;

/// The file system of the temporary directory, in which each cluster has its folder.
#[derive(Debug)]
pub struct Disk {
    folder: File,
    free_before: u64,
    is_smoke: bool,
}

impl Disk {
    /// Must be called before the members start.
    pub fn open(is_smoke: bool) -> Result<Self> {
        let mut disk = Self { folder: File::open(std::env::temp_dir())?, free_before: 0, is_smoke };
        // Some file systems free the space of the last cluster only at a sync.
        disk.sync()?;
        disk.free_before = disk.free_bytes()?;
        Ok(disk)
    }

    /// A smoke run needs no exact figures, and a sync would wait for the files of all other tests.
    fn sync(&self) -> Result<()> {
        if !self.is_smoke {
            nix::unistd::syncfs(&self.folder)?;
        }
        Ok(())
    }

    pub fn free_bytes(&self) -> Result<u64> {
        let space = fstatvfs(&self.folder)?;
        Ok(space.blocks_available() * space.fragment_size())
    }

    /// The space that was taken since [`Self::open`].
    pub fn used_bytes(&self) -> Result<u64> {
        Ok(self.free_before.saturating_sub(self.free_bytes()?))
    }

    /// Syncs the file system, and returns the bytes that its device has written since the boot. `None` for a
    /// file system without a block device of its own, such as tmpfs or overlayfs.
    pub fn written_bytes(&self) -> Result<Option<u64>> {
        /// The position of "write sectors" in the kernel's `Documentation/block/stat.rst`.
        const FIELD: usize = 6;
        self.sync()?;
        let device = self.folder.metadata()?.dev();
        let counters = fs::read_to_string(format!("/sys/dev/block/{}:{}/stat", major(device), minor(device)));
        let sectors = counters.ok().and_then(|text| text.split_whitespace().nth(FIELD)?.parse::<u64>().ok());
        Ok(sectors.map(|sectors| sectors * SECTOR_BYTES))
    }
}

/// Waits until small syncs have been quick for `QUIET`, and warns after `LIMIT`. A smoke run does not wait.
///
/// A machine can pause for many seconds after the files of one server are deleted. Without this wait, these
/// pauses would count against the next server.
pub async fn wait_until_quiet(session: &Session<'_>) -> Result<()> {
    const PAUSE: Duration = Duration::from_millis(50);
    const QUIET: Duration = Duration::from_secs(10);
    const LIMIT: Duration = Duration::from_secs(120);
    if session.options.smoke {
        return Ok(());
    }
    let file = tempfile::tempfile()?;
    let probe = async || {
        let start = Instant::now();
        while start.elapsed() < QUIET {
            sleep(PAUSE).await;
            let before = Instant::now();
            file.write_all_at(&[0], 0)?;
            file.sync_data()?;
            ensure!(before.elapsed() <= PAUSE, "a small sync took {:.0?}", before.elapsed());
        }
        Ok(true)
    };
    if let Err(error) = eventually_within(LIMIT, "the disk is quiet", probe).await {
        session.progress.suspend(|| eprintln!("The next run may look slow: {error:#}"));
    }
    Ok(())
}

/// Allocated blocks below a path, as `du` counts them. The member may delete files meanwhile.
pub fn listed_bytes(path: &Path) -> u64 {
    let below = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| listed_bytes(&entry.path()));
    path.metadata().map_or(0, |file| file.blocks() * SECTOR_BYTES) + below.sum::<u64>()
}
