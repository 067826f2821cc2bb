//! Files of the data directory: the write-ahead log (WAL), the state store, and their encryption.

pub mod aside;
mod budget;
pub mod data_dir;
pub mod durable;
pub(crate) mod earlier;
pub mod earlier_moves;
pub mod encryption;
pub mod error;
pub mod moves;
pub mod owner;
pub mod space;
pub mod state;
pub mod unfinished;
pub mod wal;

use nix::sys::stat::{Mode, umask};
use std::{fs, os::unix::fs::MetadataExt, path::Path};

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;

/// Lets only the owner read the files that this process creates from now on. Snapshots and data directories
/// contain all values and password hashes.
pub fn keep_files_private() {
    umask(Mode::from_bits_truncate(0o077));
}

/// The space that a file or directory takes on the disk. Unreadable parts do not count.
pub fn disk_bytes(path: &Path) -> u64 {
    let Ok(found) = fs::symlink_metadata(path) else { return 0 };
    let inside = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_bytes(&entry.path()));
    found.blocks() * BLOCK_BYTES + inside.sum::<u64>()
}
