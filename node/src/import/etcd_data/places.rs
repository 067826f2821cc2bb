//! The places of etcd's files, and the moves that replace them by those of Quorate. Only files are moved:
//! each directory may be a link or a mount point, and must stay where it is.
//!
//! ```text
//!  1. etcd's database and *.snap -> aside     from here on, a start only finishes the plan
//!  2. Quorate's log              -> WAL       without any log, etcd would start a new, empty cluster
//!  3. etcd's log                 -> aside
//!  4. Quorate's state and key    -> DATA/member
//! ```

use crate::{
    import::exists,
    storage::{
        aside::Reason,
        data_dir::{self, files},
        earlier_moves,
        error::StorageError,
        moves::{self, Plan},
        unfinished::Unfinished,
    },
};
use anyhow::{Context as _, Result, anyhow, bail};
use nix::fcntl::{Flock, FlockArg};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The directories in which an etcd member keeps its files.
#[derive(Clone, Debug)]
pub struct Places {
    root: PathBuf,
    /// The directory `member`.
    pub member: PathBuf,
    /// The directory of the database and of the files `*.snap`.
    pub snap: PathBuf,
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
    /// An earlier process was interrupted between two moves.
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
        Unfinished::of_start(&self.root, &self.log)
    }

    /// Looks for the files of etcd and of earlier imports, and changes nothing.
    ///
    /// # Errors
    /// The disk fails.
    pub fn find(&self) -> Result<Found> {
        let has_database = exists(&self.database())?;
        let has_log = data_dir::has_log_of_etcd(&self.log);
        let interrupted = match Plan::pending(&self.root, &self.log)? {
            Some(plan) => Some(plan.first_target().filter(|_| plan.reason() == Reason::Etcd)),
            None => earlier_moves::interrupted_import(&self.root, &self.log).map(|(_, moved)| Some(moved)),
        };
        match interrupted {
            Some(Some(moved)) if has_database && has_log => {
                return Ok(Found::Unusable(self.overtaken(&moved)));
            }
            Some(_) => return Ok(Found::Interrupted),
            None => {}
        }
        let has_own_data = data_dir::has_own_data(&self.root, &self.log);
        Ok(match (has_database, has_log) {
            (false, false) => Found::Nothing,
            // etcd creates its database before it fails to read the log of Quorate.
            (true, false) if has_own_data => Found::Nothing,
            (_, true) if has_own_data => Found::Unusable(format!(
                "{} has the log of an earlier member of Quorate, or its state, beside the data of etcd; \
                 nothing was changed. To continue with the data of Quorate, move the files named like \
                 0000000000000000-0000000000000000.wal out of {}. To import the data of etcd, move away the \
                 files named like 0000000000000001.wal, and the directories member/state*",
                self.root.display(),
                self.log.display()
            )),
            (true, true) => Found::Whole,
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

    /// Moves etcd's files aside, and gives those of Quorate their names.
    pub(super) fn switch(&self, new: &Unfinished) -> Result<()> {
        let is_snapshot = |name: &str| name.ends_with(".snap") || name.ends_with(".snap.db");
        let is_spare = |name: &str| matches!(name, "0.tmp" | "1.tmp") || name.ends_with(".wal.broken");
        let mut plan = Plan::new(&self.root, &self.log, Reason::Etcd);
        plan.put_aside([self.database()].into_iter().chain(files(&self.snap, is_snapshot)?));
        new.install_log(&mut plan)?;
        plan.put_aside(data_dir::logs_of_etcd(&self.log).into_iter().chain(files(&self.log, is_spare)?));
        new.install_state(&mut plan)?;
        plan.run()?;
        new.remove()?;
        tracing::warn!(target: "quorate", "imported the data of etcd, and moved its files aside");
        Ok(())
    }

    /// For [`Found::Interrupted`].
    pub(super) fn finish_moves(&self) -> Result<()> {
        moves::finish(&self.root, &self.log)?;
        earlier_moves::interrupted_import(&self.root, &self.log).map_or(Ok(()), |(new, _)| self.switch(&new))
    }

    /// The databases that imports have moved aside, the newest first.
    #[must_use]
    pub fn imported_databases(&self) -> Vec<PathBuf> {
        let folders = [&self.member, &self.snap].into_iter().flat_map(|home| Reason::Etcd.folders(home));
        let databases = folders.rev().map(|folder| folder.join("snap/db"));
        databases.chain(earlier_moves::imported_database(&self.root)).collect()
    }

    /// Whether a member of Quorate has taken these directories over, or is doing so.
    #[must_use]
    pub fn is_taken_over(&self) -> bool {
        // In this order, because the plan is deleted after the files have their names.
        matches!(self.find(), Ok(Found::Interrupted)) || data_dir::has_own_data(&self.root, &self.log)
    }
}
