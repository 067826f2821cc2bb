//! The one place for files that a member no longer uses: `member/aside/N-reason`. A directory on another file system,
//! such as that of the log, has an `aside` of its own, because no rename leaves a file system.

use crate::storage::durable;
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

/// The name of the place within its directory.
pub const FOLDER: &str = "aside";

/// Why files were put aside.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reason {
    /// A new member or a backup has taken the place of this log and state.
    Replaced,
    /// A first start or a restore was interrupted, so no member has run with these files.
    Unfinished,
    /// The state store could not be used, and was rebuilt.
    Damaged,
    /// The state differed from that of the majority, which may be wrong.
    Diverged,
    /// Another program has put a file into the state store.
    Stray,
    /// The files of etcd, after their import.
    Etcd,
    /// The files of Quorate, after the way back to etcd.
    Quorate,
}

impl Reason {
    const fn name(self) -> &'static str {
        match self {
            Self::Replaced => "replaced",
            Self::Unfinished => "unfinished",
            Self::Damaged => "damaged",
            Self::Diverged => "diverged",
            Self::Stray => "stray",
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        }
    }

    /// The folders with this reason in the `aside` of a directory, oldest first.
    #[must_use]
    pub fn folders(self, directory: &Path) -> Vec<PathBuf> {
        let own = numbered(directory).into_iter().filter(|(_, reason)| reason == self.name());
        own.map(|(number, _)| directory.join(self.folder(number))).collect()
    }

    /// A relative path that is free in each of the directories, so that the parts of one change have one name.
    pub(super) fn next_folder(self, directories: &[&Path]) -> PathBuf {
        let used = directories.iter().flat_map(|directory| numbered(directory));
        self.folder(used.map(|(number, _)| u64::from(number)).max().unwrap_or(0) + 1)
    }

    fn folder(self, number: impl Into<u64>) -> PathBuf {
        Path::new(FOLDER).join(format!("{}-{}", number.into(), self.name()))
    }
}

fn numbered(directory: &Path) -> Vec<(u32, String)> {
    let parse = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (number, reason) = name.split_once('-')?;
        Some((number.parse().ok()?, reason.to_owned()))
    };
    let entries = fs::read_dir(directory.join(FOLDER)).into_iter().flatten().flatten();
    let mut found: Vec<(u32, String)> = entries.filter_map(parse).collect();
    found.sort_unstable();
    found
}

/// Moves one file or directory into a new folder in the `aside` of `directory`. Returns its new path.
pub(super) fn put(path: &Path, directory: &Path, reason: Reason) -> io::Result<PathBuf> {
    let folder = directory.join(reason.next_folder(&[directory]));
    let target = folder.join(path.file_name().unwrap_or_default());
    create_folder(&folder)?;
    durable::rename(path, &target).inspect_err(|_| drop(fs::remove_dir(&folder)))?;
    durable::sync_name(path)?;
    Ok(target)
}

/// Creates a folder and its parents. Each gets the owner and the permissions of its parent, so that the user of the
/// member can move the files back after root has put them there.
pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = durable::parent(path);
    create_folder(parent)?;
    let model = fs::metadata(parent)?;
    fs::create_dir(path)?;
    // Only root may give a directory away, and some file systems have no permissions.
    let _ = fs::set_permissions(path, model.permissions());
    let _ = chown(path, Some(model.uid()), Some(model.gid()));
    durable::sync_name(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_reasons_share_one_row_of_numbers() {
        let member = tempfile::tempdir().unwrap();
        let file = member.path().join("state");
        for reason in [[Reason::Damaged; 9].as_slice(), &[Reason::Stray, Reason::Damaged]].concat() {
            fs::write(&file, "").unwrap();
            assert!(put(&file, member.path(), reason).unwrap().exists() && !file.exists());
        }
        assert_eq!(Reason::Stray.folders(member.path()), [member.path().join("aside/10-stray")]);
        assert_eq!(
            Reason::Damaged.folders(member.path()).pop(),
            Some(member.path().join("aside/11-damaged"))
        );
        assert!(put(&file, member.path(), Reason::Diverged).is_err());
        assert!(Reason::Diverged.folders(member.path()).is_empty());
    }
}
