//! Sorts the files of a data directory into classes. Every file with content belongs to exactly one class.

use harness::files;
use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// Offset of the segment's id in the preamble of a WAL segment (`quorate_core::wal`).
const SEGMENT_ID_AT: u64 = 16;
/// The state store creates its keyspaces in a fixed order.
const PARTS: &str = "keyspaces/4/tables";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Class {
    /// The WAL segment that the member writes to.
    NewestSegment,
    /// A WAL segment before the newest one.
    OlderSegment,
    /// A journal of the state store.
    Journal,
    /// A file that the cleaner has written, with keys that a compaction has kept.
    KeptTable,
    /// Any other table of the state store: revisions, the index log, metadata, and names of keyspaces.
    Table,
    /// The current list of tables of a keyspace in the state store.
    List,
    /// The file that names the current list of tables.
    Current,
    /// The sync mark of the state store.
    SyncMark,
    /// The format version of the state store.
    Version,
    /// The data key of an encrypted member.
    Key,
    /// Files of no other class: the lock, spare segments, and old lists of tables.
    Other,
    /// The file that names the member to which the data directory belongs.
    Owner,
}

impl Class {
    pub const ALL: [Self; 12] = [
        Self::NewestSegment,
        Self::OlderSegment,
        Self::Journal,
        Self::KeptTable,
        Self::Table,
        Self::List,
        Self::Current,
        Self::SyncMark,
        Self::Version,
        Self::Key,
        Self::Other,
        Self::Owner,
    ];

    /// The files of this class in a data directory.
    pub fn files(self, data_dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut found = files::list(data_dir)?;
        let newest = found.iter().rfind(|path| is_segment(path)).cloned();
        found.retain(|path| Self::of(path, newest.as_deref()) == self);
        Ok(found)
    }

    fn of(path: &Path, newest_segment: Option<&Path>) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let current_list = || number_at(&path.with_file_name("current"), 0).map(|list| format!("v{list}"));
        let is_in = |folder| path.parent().is_some_and(|parent| parent.ends_with(folder));
        match &*name {
            _ if newest_segment == Some(path) => Self::NewestSegment,
            _ if is_segment(path) => Self::OlderSegment,
            _ if name.ends_with(".jnl") => Self::Journal,
            _ if is_in(PARTS) => Self::KeptTable,
            _ if is_in("tables") => Self::Table,
            _ if current_list().is_some_and(|list| list == name) => Self::List,
            "current" => Self::Current,
            "synced" => Self::SyncMark,
            "version" => Self::Version,
            "key" => Self::Key,
            "owner" => Self::Owner,
            _ => Self::Other,
        }
    }
}

/// A spare segment has a name of the same form, but not the preamble for this name.
fn is_segment(path: &Path) -> bool {
    number_at(path, SEGMENT_ID_AT).is_some_and(|id| path.ends_with(format!("{id:016x}.wal")))
}

fn number_at(path: &Path, offset: u64) -> Option<u64> {
    let mut bytes = [0; 8];
    File::open(path).ok()?.read_exact_at(&mut bytes, offset).ok()?;
    Some(u64::from_le_bytes(bytes))
}
