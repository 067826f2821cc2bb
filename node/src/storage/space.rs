//! Measures the free space for the state store and the WAL. `quorate_core::member` decides what follows.

use nix::sys::statvfs::statvfs;
use quorate_core::member::{DISK_INTERVAL, DiskSpace, FileSystem};
use std::{io, path::Path, thread};

/// The size of the file system of a path, and the free space that is available to this user.
///
/// # Errors
/// The error of statvfs(3), for example for a missing path.
pub fn file_system(path: &Path) -> io::Result<FileSystem> {
    let found = statvfs(path)?;
    // Some virtual file systems report no size.
    if found.blocks() == 0 {
        return Ok(FileSystem::UNLIMITED);
    }
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
    Ok(FileSystem { total_bytes: bytes(found.blocks()), free_bytes: bytes(found.blocks_available()) })
}

/// Reports the space of both directories at once, and then every [`DISK_INTERVAL`] until the process ends. A
/// measurement may block on a network disk, so it has a thread of its own.
///
/// # Errors
/// The thread cannot be started.
pub fn watch(state: &Path, wal: &Path, report: impl Fn(DiskSpace) + Send + 'static) -> io::Result<()> {
    let state = state.to_owned();
    let wal = wal.to_owned();
    // After a failed measurement, the previous one stays valid. A broken disk fails the next write.
    let measure = move || {
        if let (Ok(state), Ok(wal)) = (file_system(&state), file_system(&wal)) {
            report(DiskSpace { state, wal });
        }
    };
    measure();
    let repeat = move || {
        loop {
            thread::sleep(DISK_INTERVAL);
            measure();
        }
    };
    thread::Builder::new().name("disk-space".into()).spawn(repeat).map(drop)
}
