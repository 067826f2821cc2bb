//! Changes of several files. Each is a [`Plan`] of renames, which is saved in `member/moves` before the first one.
//! The next process that opens the data directory finishes it, so nobody reads a mixture of old and new files.

#[cfg(test)]
mod tests;

use crate::storage::{
    aside::{self, Reason},
    durable,
    error::{Result, StorageError, failed},
};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

/// The name of the saved plan in `member`.
pub const PLAN: &str = "moves";

/// The renames of one change, in their order.
#[derive(Debug)]
pub struct Plan {
    member: PathBuf,
    log: PathBuf,
    saved: Saved,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Saved {
    reason: Reason,
    steps: Vec<Step>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    kind: Kind,
    from: Spot,
    to: Spot,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    /// Never overwrites: once the target exists, the source is a newer file with the same name.
    Aside,
    /// Gives a finished file its name.
    Install,
}

/// A relative path, because the next process may have the volumes at other mount points.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Spot {
    Member(PathBuf),
    Log(PathBuf),
}

impl Plan {
    /// A plan without steps. `log` is the directory of the write-ahead log.
    #[must_use]
    pub fn new(root: &Path, log: &Path, reason: Reason) -> Self {
        Self { member: root.join("member"), log: log.into(), saved: Saved { reason, steps: Vec::new() } }
    }

    /// The plan that an interrupted process has left, unless it has lapsed.
    ///
    /// # Errors
    /// The file cannot be read, or is no plan of this release.
    pub fn pending(root: &Path, log: &Path) -> Result<Option<Self>> {
        Ok(Self::read(root, log)?.filter(|plan| !plan.has_lapsed()))
    }

    fn read(root: &Path, log: &Path) -> Result<Option<Self>> {
        let member = root.join("member");
        let path = member.join(PLAN);
        let file = match fs::File::open(&path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            opened => opened.map_err(failed("read", &path))?,
        };
        let saved = serde_json::from_reader(io::BufReader::new(file));
        Ok(Some(Self {
            member,
            log: log.into(),
            saved: saved.map_err(|error| StorageError::Plan(path, error))?,
        }))
    }

    /// etcd knows no plans. Until the first step of a switch, the earlier program may have run on, and have made the
    /// prepared files stale.
    fn has_lapsed(&self) -> bool {
        let is_open = |step: &Step| self.path(&step.from).exists() && !self.path(&step.to).exists();
        matches!(self.saved.reason, Reason::Etcd | Reason::Quorate)
            && self.saved.steps.first().is_some_and(is_open)
    }

    /// Names the files that go aside.
    #[must_use]
    pub const fn reason(&self) -> Reason {
        self.saved.reason
    }

    /// The place to which the first step moves its file.
    #[must_use]
    pub fn first_target(&self) -> Option<PathBuf> {
        self.saved.steps.first().map(|step| self.path(&step.to))
    }

    /// Adds steps that move files of `member`, `member/snap` or the log aside. They keep the layout of `member` there.
    pub fn put_aside(&mut self, files: impl IntoIterator<Item = PathBuf>) {
        let folder = self.saved.reason.next_folder(&[&self.member, &self.member.join("snap"), &self.log]);
        for file in files {
            let from = self.spot(&file);
            let name = match &from {
                Spot::Member(name) => name.clone(),
                Spot::Log(name) => Path::new("wal").join(name),
            };
            let directory = durable::parent(&file);
            let home = if can_rename(directory, &self.member) { &self.member } else { directory };
            let to = self.spot(&home.join(&folder).join(name));
            self.saved.steps.push(Step { kind: Kind::Aside, from, to });
        }
    }

    /// Adds a step that gives a complete and synced file or directory its name.
    pub fn install(&mut self, from: &Path, to: &Path) {
        self.saved.steps.push(Step { kind: Kind::Install, from: self.spot(from), to: self.spot(to) });
    }

    /// Saves the plan, and carries it out. The caller keeps other processes away from the files, and has closed them.
    ///
    /// # Errors
    /// The disk fails. The next start continues.
    pub fn run(self) -> Result<()> {
        if self.saved.steps.is_empty() {
            return Ok(());
        }
        self.save_in(&self.member)?;
        self.carry_out()
    }

    /// Saves the plan in a directory that is, or will become, `member`.
    pub(super) fn save_in(&self, member: &Path) -> Result<()> {
        let path = member.join(PLAN);
        let text = serde_json::to_vec_pretty(&self.saved).map_err(io::Error::from);
        text.and_then(|text| durable::replace(&path, &text)).map_err(failed("write", &path))
    }

    fn carry_out(&self) -> Result<()> {
        let path = self.member.join(PLAN);
        // A switch moves the files that have the other locks.
        let file = fs::File::options().read(true).write(true).open(&path).map_err(failed("open", &path))?;
        let _lock = Flock::lock(file, FlockArg::LockExclusiveNonblock)
            .map_err(|_| StorageError::Locked { path: self.member.clone(), holder: None })?;
        let (first, rest) = self.saved.steps.split_at(self.saved.steps.len().min(1));
        // A file system may lose any rename that is not synced, and a step relies on the earlier ones of another kind.
        for steps in [first].into_iter().chain(rest.chunk_by(|one, next| one.kind == next.kind)) {
            self.take(steps)?;
        }
        self.delete()?;
        let targets =
            self.saved.steps.iter().filter(|step| step.kind == Kind::Aside).map(|step| self.path(&step.to));
        for folder in targets.filter_map(|target| aside_folder(&target)).collect::<BTreeSet<PathBuf>>() {
            tracing::warn!(
                target: "quorate", moved_to = %folder.display(),
                "moved files aside; delete them when you no longer need them"
            );
        }
        Ok(())
    }

    fn take(&self, steps: &[Step]) -> Result<()> {
        let mut changed = BTreeSet::new();
        for step in steps {
            let (from, to) = (self.path(&step.from), self.path(&step.to));
            let directories = [durable::parent(&from).to_owned(), durable::parent(&to).to_owned()];
            let is_due = match step.kind {
                // etcd deletes files of its log directory by their names.
                Kind::Aside => exists(&from)? && !exists(&to)?,
                Kind::Install => exists(&from)? || !exists(&to)?,
            };
            if is_due {
                let renamed = aside::create_folder(&directories[1]).and_then(|()| fs::rename(&from, &to));
                renamed.map_err(|error| StorageError::Move(from, to, error))?;
            }
            // An interrupted process may not have synced its rename.
            changed.extend(directories.into_iter().filter(|directory| directory.exists()));
        }
        durable::sync_together(&Vec::from_iter(changed))
            .map_err(failed("sync the directories of", &self.member))
    }

    fn delete(&self) -> Result<()> {
        let path = self.member.join(PLAN);
        fs::remove_file(&path).and_then(|()| durable::sync_name(&path)).map_err(failed("delete", &path))
    }

    fn spot(&self, path: &Path) -> Spot {
        // The log may be within `member`.
        match (path.strip_prefix(&self.log), path.strip_prefix(&self.member)) {
            (Ok(name), Err(_)) => Spot::Log(name.into()),
            (Ok(name), Ok(_)) if self.log.starts_with(&self.member) => Spot::Log(name.into()),
            (_, name) => Spot::Member(name.expect("a plan moves only files of its member").into()),
        }
    }

    fn path(&self, spot: &Spot) -> PathBuf {
        match spot {
            Spot::Member(name) => self.member.join(name),
            Spot::Log(name) => self.log.join(name),
        }
    }
}

/// Completes the plan that an interrupted process has left, if there is one.
///
/// # Errors
/// The plan cannot be read, another process carries it out, a volume is missing, or the disk fails.
pub fn finish(root: &Path, log: &Path) -> Result<()> {
    match Plan::read(root, log)? {
        Some(plan) if plan.has_lapsed() => plan.delete(),
        Some(plan) => plan.carry_out(),
        None => Ok(()),
    }
}

/// The `aside/N-reason` that has this file.
fn aside_folder(file: &Path) -> Option<PathBuf> {
    file.ancestors().find(|folder| durable::parent(folder).ends_with(aside::FOLDER)).map(Path::to_path_buf)
}

/// Linux compares the mounts before it looks for the file.
fn can_rename(from: &Path, to: &Path) -> bool {
    let probe = fs::rename(from.join("quorate-no-such-file"), to.join("quorate-no-such-file"));
    !probe.is_err_and(|error| error.kind() == io::ErrorKind::CrossesDevices)
}

/// A link counts, even if it leads nowhere.
fn exists(path: &Path) -> Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true).map_err(failed("read", path)),
    }
}
