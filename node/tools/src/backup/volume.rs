//! Remembers across restarts that the directory of `--to` has had a backup. If it is empty later, its volume is
//! probably not mounted, and a new backup there would be lost with the machine. The note cannot be on that volume, so
//! it is among the state files of the user. A member keeps such a note in its data directory.

use anyhow::{Context as _, Result};
use quorate_node::storage::{durable, error::failed};
use std::{
    env, fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf, absolute},
};
use xxhash_rust::xxh3::xxh3_64;

pub struct Note {
    directory: PathBuf,
    /// `None` if the user has no home directory.
    file: Option<PathBuf>,
}

impl Note {
    pub fn of(directory: &Path) -> Result<Self> {
        // A slash at the end must not change the name.
        let directory: PathBuf = absolute(directory)?.components().collect();
        let given = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        let state = given.or_else(|| Some(env::home_dir()?.join(".local/state")));
        let name = format!("quorate/backup-{:016x}", xxh3_64(directory.as_os_str().as_bytes()));
        Ok(Self { directory, file: state.map(|state| state.join(name)) })
    }

    /// Whether the directory must have a backup. If it was deleted or renamed, the note is dropped: its parent is then
    /// still the same directory on the same file system, which is not so without the volume.
    pub fn expects_backup(&self) -> bool {
        let Some(file) = &self.file else { return false };
        let Ok(noted) = fs::read_to_string(file) else { return false };
        let is_deleted =
            !self.directory.exists() && self.describe(self.parent()).is_ok_and(|now| now == noted);
        !(is_deleted && fs::remove_file(file).is_ok())
    }

    pub fn write(&self) -> Result<()> {
        let write = || {
            let file = self.file.as_ref().context("the user has no home directory")?;
            let text = self.describe(&self.directory)?;
            let written = fs::create_dir_all(durable::parent(file))
                .and_then(|()| durable::replace(file, text.as_bytes()));
            anyhow::Ok(written.map_err(failed("write", file))?)
        };
        write().with_context(|| {
            format!(
                "the next start cannot notice if the volume of {} is not mounted; set XDG_STATE_HOME to a writable \
                 directory on another volume",
                self.directory.display()
            )
        })
    }

    fn parent(&self) -> &Path {
        durable::parent(&self.directory)
    }

    /// The content of the note, if the backup is on the file system of `path`.
    fn describe(&self, path: &Path) -> Result<String> {
        let (device, parent) = (path.metadata()?.dev(), self.parent().metadata()?.ino());
        Ok(format!("{} is on the device {device}, below the inode {parent}\n", self.directory.display()))
    }
}
