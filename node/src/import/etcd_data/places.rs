//! The places of etcd's files, and the moves that replace them by those of Quorate. Only files are moved:
//! each directory may be a link or a mount point, and must stay where it is.
//!
//! ```text
//!  DATA/member/quorate-importing, WAL/quorate-importing      Quorate's files in the making
//!  1. DATA/member/snap/db   -> DATA/member.etcd/snap         from here on, a start only finishes the moves
//!  2. etcd's other files    -> DATA/member.etcd/{snap,wal}   from a link, a mount or --wal-dir: ./aside-etcd
//!  3. Quorate's files       -> DATA/member, WAL
//! ```

use crate::{
    import::{Unfinished, exists, rename},
    storage::{data_dir, durable, error::StorageError, wal},
};
use anyhow::{Context as _, Result, anyhow, bail};
use nix::fcntl::{Flock, FlockArg};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
};

const IMPORTING: &str = "quorate-importing";
/// The directory that takes the place of `member` for etcd's files.
const ASIDE: &str = "member.etcd";

/// The directories in which an etcd member keeps its files.
#[derive(Clone, Debug)]
pub struct Places {
    root: PathBuf,
    pub(super) member: PathBuf,
    /// The directory of the database and of the files `*.snap`.
    pub(super) snap: PathBuf,
    /// The directory of the write-ahead log.
    pub log: PathBuf,
}

/// The data of etcd in a data directory.
#[derive(Debug)]
pub enum Found {
    /// The directory is new, or belongs to a member of Quorate.
    Nothing,
    /// A database and a log, ready for the import.
    Whole,
    /// An earlier start was interrupted between two moves.
    Interrupted,
    /// The reason, and the next step.
    Unusable(String),
}

impl Places {
    /// The arguments are the values of `--data-dir` and `--wal-dir`.
    pub fn of(root: &Path, wal_dir: Option<&Path>) -> Self {
        let member = root.join("member");
        let log = wal_dir.map_or_else(|| member.join("wal"), Path::to_path_buf);
        Self { root: root.to_owned(), snap: member.join("snap"), member, log }
    }

    /// The bbolt file, `member/snap/db`.
    pub fn database(&self) -> PathBuf {
        self.snap.join("db")
    }

    /// Locks the database, as a running etcd does.
    ///
    /// # Errors
    /// The file cannot be opened, or another process has locked it.
    pub fn lock(&self, how: FlockArg) -> Result<Flock<fs::File>> {
        let path = self.database();
        // Network file systems give an exclusive lock only for files that are open for writing.
        let opened =
            fs::OpenOptions::new().read(true).write(how == FlockArg::LockExclusiveNonblock).open(&path);
        let file = opened.with_context(|| format!("cannot open {}", path.display()))?;
        Flock::lock(file, how).map_err(|_| {
            anyhow!("{} is in use by a running etcd; stop etcd with SIGTERM, then try again", path.display())
        })
    }

    pub(super) fn unfinished(&self) -> Unfinished {
        Unfinished::within(&self.member, Some(&self.log), IMPORTING)
    }

    /// Looks for the files of etcd and of earlier imports, and changes nothing.
    ///
    /// # Errors
    /// The disk fails.
    pub fn find(&self) -> Result<Found> {
        let moved = self.moved_database();
        let has_database = exists(&self.database())?;
        let has_log = data_dir::has_log_of_etcd(&self.log);
        if let Some(moved) = &moved
            && self.unfinished().has_state()?
        {
            return Ok(if has_database && has_log {
                Found::Unusable(self.overtaken(moved))
            } else {
                Found::Interrupted
            });
        }
        let has_own_data = data_dir::has_own_data(&self.root, &self.log);
        Ok(match (has_database, has_log, moved) {
            (false, false, _) => Found::Nothing,
            // etcd creates its database before it fails to read the log of Quorate.
            (true, false, _) if has_own_data => Found::Nothing,
            (_, true, _) if has_own_data => Found::Unusable(format!(
                "{} has the log of an earlier member of Quorate, or its state, beside the data of etcd; \
                 nothing was changed. To continue with the data of Quorate, move the files named like \
                 0000000000000000-0000000000000000.wal out of {}. To import the data of etcd, move away the \
                 files named like 0000000000000001.wal, and the directories member/state*",
                self.root.display(),
                self.log.display()
            )),
            (true, true, None) => Found::Whole,
            (true, true, Some(moved)) => Found::Unusable(format!(
                "{} has data of etcd, but an earlier import has left {}: move one of them out of the data \
                 directory",
                self.member.display(),
                moved.display()
            )),
            _ => Found::Unusable(StorageError::Etcd(self.root.clone()).to_string()),
        })
    }

    /// Checks that [`Self::find`] returns [`Found::Whole`].
    ///
    /// # Errors
    /// The directories lack the data of an etcd that Quorate can import.
    pub fn require_whole(&self) -> Result<()> {
        match self.find()? {
            Found::Whole => Ok(()),
            Found::Unusable(reason) => bail!(reason),
            Found::Nothing | Found::Interrupted => bail!("{} has no data of etcd", self.root.display()),
        }
    }

    /// etcd can rebuild a missing database from its log, and may then have acknowledged more writes.
    fn overtaken(&self, moved: &Path) -> String {
        format!(
            "an import was interrupted, and etcd was started since; nothing was changed. If etcd has served clients, \
             move {} out of the data directory. If it has failed to start, move {} out instead. Then start this member again",
            moved.display(),
            self.database().display()
        )
    }

    /// Moves etcd's files aside, and gives those of Quorate their names. Repeating this does no harm.
    ///
    /// # Errors
    /// The disk fails.
    pub(super) fn switch(&self) -> Result<()> {
        let is_snapshot = |name: &str| name.ends_with(".snap") || name.ends_with(".snap.db");
        let states = [vec![self.database()], list(&self.snap, is_snapshot)?].concat();
        let states_aside = self.move_aside(&self.snap, "snap", &states)?;
        // Without any log, etcd would start a new, empty cluster.
        let unfinished = self.unfinished();
        unfinished.move_log()?;
        let is_spare = |name: &str| matches!(name, "0.tmp" | "1.tmp") || name.ends_with(".wal.broken");
        let logs = [data_dir::logs_of_etcd(&self.log), list(&self.log, is_spare)?].concat();
        let log_aside = self.move_aside(&self.log, "wal", &logs)?;
        for file in list(&self.member.join(IMPORTING).join("member"), |name| name != "snap")? {
            rename(&file, &self.member.join(file.file_name().unwrap_or_default()))?;
        }
        unfinished.remove()?;
        tracing::warn!(
            target: "quorate", etcd_database = %states_aside.display(), etcd_log = %log_aside.display(),
            "imported the data of etcd. Its files were moved aside; delete them when you no longer want to \
             return to etcd"
        );
        Ok(())
    }

    /// The places to which an earlier import may have moved the files of etcd.
    pub(super) fn asides(&self) -> [PathBuf; 3] {
        [self.root.join(ASIDE), self.snap.join(wal::ETCD_ASIDE), self.log.join(wal::ETCD_ASIDE)]
    }

    /// The database that an earlier import has moved aside.
    pub(super) fn moved_database(&self) -> Option<PathBuf> {
        let [whole, snap, _] = self.asides();
        [whole.join("snap/db"), snap.join("db")].into_iter().find(|path| path.exists())
    }

    /// Moves files out of a directory whose usual place is `member/NAME`. Returns their new place.
    fn move_aside(&self, directory: &Path, name: &str, files: &[PathBuf]) -> Result<PathBuf> {
        let usual = fs::canonicalize(&self.root).map(|root| root.join("member").join(name)).ok();
        // Linux compares the mounts before it looks for the file.
        let probe =
            fs::rename(directory.join("quorate-no-such-file"), self.root.join("quorate-no-such-file"));
        let is_mounted = probe.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices);
        let aside = if fs::canonicalize(directory).ok() == usual && !is_mounted {
            create_like(&self.root.join(ASIDE), &self.member)?;
            self.root.join(ASIDE).join(name)
        } else {
            directory.join(wal::ETCD_ASIDE)
        };
        create_like(&aside, directory)?;
        for file in files {
            let moved = aside.join(file.file_name().unwrap_or_default());
            // An etcd that was started after an interruption may have created an empty database.
            if *file != self.database() || !exists(&moved)? {
                rename(file, &moved)?;
            }
        }
        durable::sync_directory(directory).with_context(|| format!("cannot sync {}", directory.display()))?;
        Ok(aside)
    }
}

/// The entries of a directory that have a wanted name, in order.
pub fn list(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.with_context(|| format!("cannot read {}", directory.display()))?;
    let wanted = entries.iter().filter(|entry| entry.file_name().to_str().is_some_and(&is_wanted));
    let mut paths: Vec<_> = wanted.map(fs::DirEntry::path).collect();
    paths.sort_unstable();
    Ok(paths)
}

/// Creates a directory with the owner and the permissions of `model`, so that etcd can use it again.
fn create_like(path: &Path, model: &Path) -> Result<()> {
    let create = || {
        let model = fs::metadata(model)?;
        fs::create_dir_all(path)?;
        // Only root may give a directory away, and some file systems have no permissions.
        let _ = fs::set_permissions(path, model.permissions());
        let _ = chown(path, Some(model.uid()), Some(model.gid()));
        durable::sync_name(path)
    };
    create().with_context(|| format!("cannot create {}", path.display()))
}
