//! The data directory of a member: its layout, its lock, and checks that it belongs to Quorate.

mod copy;
mod states;

pub use states::{DELETED_EXTENSION, StateDirectories, is_being_deleted};

use crate::storage::{
    aside::Reason,
    durable, earlier_moves,
    encryption::{self, DataKey, Keeper},
    error::{Result, StorageError, failed},
    moves::{self, Plan},
    unfinished::{self, Unfinished},
    wal,
};
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use quorate_core::types::StateNumber;
use std::{
    collections::BTreeSet,
    fs,
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;

/// Restore scripts move `member` away, and then expect an empty data directory.
const LOCK: &str = "member/LOCK";
const STATE: &str = "member/state";
/// The data key, encrypted with a master key.
pub const KEY: &str = "member/key";
/// Only the owner may use the data directory.
const MODE: u32 = 0o700;

/// A locked data directory. Drop it only after the last file in it is closed, because that releases the lock.
#[derive(Debug)]
pub struct DataDir {
    root: PathBuf,
    wal: PathBuf,
    data_key: Option<Arc<DataKey>>,
    /// The locks of the data directory and of the log, see [`lock_to_read`] and [`lock_wal`].
    _locks: [Option<Flock<fs::File>>; 2],
    /// The directory is only read, through links and copies in a temporary one.
    copy: Option<TempDir>,
}

impl DataDir {
    /// Locks the data directory, and creates it if it is missing (mode 0700). Finishes an interrupted move. A directory
    /// with other data is not changed.
    ///
    /// # Errors
    /// [`StorageError`]. Its text contains the directory and the next step.
    pub fn open(root: &Path, wal: Option<&Path>) -> Result<Self> {
        make(root)?;
        reject_etcd(root, wal)?;
        make(&root.join("member"))?;
        // Launchers of etcd take a missing `snap` for lost data.
        make(&root.join("member/snap"))?;
        let lock = lock(root)?;
        warn_of_open_permissions(root);
        // The layout is that of etcd, so that tools and habits of operators remain valid.
        let wal = wal.map_or_else(|| root.join("member/wal"), Path::to_path_buf);
        make(&wal)?;
        let wal_lock = lock_wal(&wal, FlockArg::LockExclusiveNonblock)?;
        moves::finish(root, &wal)?;
        earlier_moves::finish(root, &wal)?;
        Unfinished::of_start(root, &wal).remove()?;
        restrict_permissions(&wal);
        let opened =
            Self { root: root.into(), wal, data_key: None, _locks: [Some(lock), wal_lock], copy: None };
        let states = opened.states();
        let has_no_state = states.numbers().map_err(failed("read", root))?.is_empty();
        if has_no_state {
            make(&states.path(StateNumber(0)))?;
        }
        // An earlier start may have ended between the creation of a directory and this sync. Then it has written no log.
        if has_no_state || wal::list(&opened.wal)?.segments.is_empty() {
            opened.sync_names()?;
        }
        Ok(opened)
    }

    /// Syncs `member`, the directory of the log, and all above them. No start can have created one on another file
    /// system, or in a directory that it may not open.
    fn sync_names(&self) -> Result<()> {
        let device =
            |path: &Path| fs::File::open(path).and_then(|open| open.metadata()).ok().map(|of| of.dev());
        let mut directories = BTreeSet::new();
        for path in [&self.root.join("member"), &self.wal] {
            let path = path.canonicalize().map_err(failed("read", path))?;
            let own = device(&path);
            let above = path.ancestors().take_while(|above| device(above) == own);
            directories.extend(above.map(Path::to_owned));
        }
        durable::sync_together(&Vec::from_iter(directories))
            .map_err(failed("sync the directories of", &self.root))
    }

    /// Locks the data directory of a stopped member, and changes nothing in it. fjall cannot open a store
    /// without writing to it, so the states are read in a temporary directory with links to the large files,
    /// which fjall never changes, and copies of the others.
    ///
    /// # Errors
    /// As [`Self::open`], a missing directory, a data key that cannot be read, or no space for the copies.
    pub fn open_copy(root: &Path, wal: Option<&Path>, encryption_key_file: Option<&Path>) -> Result<Self> {
        let stated = fs::metadata(root).map_err(failed("read", root))?;
        if !stated.is_dir() {
            return Err(StorageError::NotADirectory(root.into()));
        }
        let lock = lock_to_read(root)?;
        let wal = wal.map_or_else(|| root.join("member/wal"), Path::to_path_buf);
        let wal_lock = lock_wal(&wal, FlockArg::LockSharedNonblock)?;
        let data_key = encryption::read_data_key(&root.join(KEY), encryption_key_file)?;
        let copy = tempfile::Builder::new().prefix("quorate-check-").tempdir();
        let copy = copy.map_err(StorageError::TemporaryDirectory)?;
        let member = copy.path().join("member");
        let first = root.join(STATE);
        let copied = fs::create_dir(&member).and_then(|()| {
            let states = StateDirectories::beside(first, None);
            let numbers = if states.parent().is_dir() { states.numbers()? } else { BTreeSet::new() };
            let own = StateDirectories::beside(copy.path().join(STATE), None);
            numbers
                .into_iter()
                .try_for_each(|number| copy::link_files(&states.path(number), &own.path(number)))
        });
        copied.map_err(|error| StorageError::Journals(root.into(), copy.path().into(), error))?;
        Ok(Self { root: copy.path().into(), wal, data_key, _locks: [lock, wal_lock], copy: Some(copy) })
    }

    /// A state store as [`Self::open_copy`] has it. It is within `member`, because a container may have no other place.
    pub(crate) fn copy_state(&self, state: &Path) -> io::Result<(TempDir, PathBuf)> {
        let mut builder = tempfile::Builder::new();
        let folder =
            builder.prefix(unfinished::OF_START).rand_bytes(0).tempdir_in(self.root.join("member"))?;
        let path = folder.path().join("state");
        copy::link_files(state, &path)?;
        Ok((folder, path))
    }

    /// An empty directory with the same data key, for files that [`Self::replace_files`] installs.
    pub(crate) fn prepare(&self, unfinished: &Unfinished) -> Result<Self> {
        Ok(Self { data_key: self.data_key(), ..unfinished.create(None)? })
    }

    /// Moves the log and all states aside, and `new` into their place. All must be closed.
    pub(crate) fn replace_files(&self, reason: Reason, new: Option<&Unfinished>) -> Result<()> {
        let mut plan = Plan::new(&self.root, &self.wal, reason);
        plan.put_aside(wal::list(&self.wal)?.paths().chain(states_in(&self.root)?));
        let Some(new) = new else {
            plan.run()?;
            make(&self.root.join(STATE))?;
            return self.sync_names();
        };
        new.install_log(&mut plan)?;
        new.install_state(&mut plan)?;
        plan.run()?;
        new.remove()
    }

    /// Whether the directory must not be changed, see [`Self::open_copy`].
    #[must_use]
    pub const fn is_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// `--data-dir`, or the temporary directory of [`Self::open_copy`].
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// `--wal-dir`, or else `member/wal` in the data directory.
    #[must_use]
    pub fn wal(&self) -> &Path {
        &self.wal
    }

    /// The result has the data key only if the directory is already unlocked.
    #[must_use]
    pub fn states(&self) -> StateDirectories {
        StateDirectories::beside(self.root.join(STATE), self.data_key())
    }

    /// Opens or creates the data key if there are master keys. From then on, written data is encrypted, and
    /// read data is decrypted. The caller starts the returned keeper, which reloads the master keys.
    ///
    /// # Errors
    /// Data that cannot be read with these master keys, or without any. The text contains the next step.
    pub fn unlock(&mut self, master_file: Option<&Path>) -> Result<Option<Keeper>> {
        let keeper = Keeper::open(&self.root.join(KEY), master_file, self.holds_data()?)?;
        self.data_key = keeper.as_ref().map(|keeper| Arc::new(keeper.data_key()));
        Ok(keeper)
    }

    /// Encrypts all files of this directory.
    #[must_use]
    pub fn data_key(&self) -> Option<Arc<DataKey>> {
        self.data_key.clone()
    }

    fn holds_data(&self) -> Result<bool> {
        if !wal::list(&self.wal)?.segments.is_empty() {
            return Ok(true);
        }
        let states = self.states();
        let holds_files = |state: StateNumber| Ok(fs::read_dir(states.path(state))?.next().is_some());
        let found: io::Result<Vec<bool>> =
            states.numbers().and_then(|numbers| numbers.into_iter().map(holds_files).collect());
        found.map(|found| found.contains(&true)).map_err(failed("read", &self.root))
    }
}

/// Creates a directory and those above it. Their names are not durable yet.
fn make(path: &Path) -> Result<()> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => {
            fs::read_dir(path).map_err(failed("read", path))?;
            Ok(())
        }
        Ok(_) => Err(StorageError::NotADataDirectory(path.to_path_buf())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::DirBuilder::new().recursive(true).mode(MODE).create(path).map_err(failed("create", path))
        }
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            Err(StorageError::NotADataDirectory(path.to_path_buf()))
        }
        Err(error) => Err(failed("read", path)(error)),
    }
}

/// Restricts the permissions of existing log segments: the log directory may be readable for other users, and
/// files that an operator has copied may have lost their mode.
fn restrict_permissions(wal: &Path) {
    let segments = wal::list(wal).map(|found| found.segments).unwrap_or_default();
    for (_, path) in segments {
        let is_open = fs::metadata(&path).is_ok_and(|found| found.permissions().mode() & 0o077 != 0);
        if is_open && let Err(error) = fs::set_permissions(&path, fs::Permissions::from_mode(0o600)) {
            tracing::warn!(
                target: "quorate", path = %path.display(), %error,
                "cannot restrict the permissions of a log segment: other users can read it"
            );
        }
    }
}

/// The mode of the data directory is not changed, because the operator may have chosen it. The files in it
/// are always private.
fn warn_of_open_permissions(root: &Path) {
    let Ok(mode) = fs::metadata(root).map(|found| found.permissions().mode() & 0o777) else { return };
    if mode & 0o077 != 0 {
        tracing::warn!(
            target: "quorate", data_dir = %root.display(), mode = format!("{mode:o}"),
            recommended = format!("{MODE:o}"),
            "other users can read or change the data directory; restrict it with chmod 700"
        );
    }
}

/// The files of etcd's write-ahead log in their order: `<16 hex>-<16 hex>.wal`, the number of the file and
/// the index of its first entry.
#[must_use]
pub fn logs_of_etcd(directory: &Path) -> Vec<PathBuf> {
    let is_number = |part: &str| part.len() == 16 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_log = |path: &PathBuf| {
        let parts = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".wal")?.split_once('-'));
        parts.is_some_and(|(sequence, index)| is_number(sequence) && is_number(index))
    };
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|file| file.path());
    let mut logs: Vec<PathBuf> = files.filter(is_log).collect();
    logs.sort_unstable();
    logs
}

/// The entries of a directory that have a wanted name, in order.
///
/// # Errors
/// The directory cannot be read.
pub fn files(directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(failed("read", directory))?;
    let wanted = entries.iter().filter(|entry| entry.file_name().to_str().is_some_and(&is_wanted));
    let mut paths: Vec<_> = wanted.map(fs::DirEntry::path).collect();
    paths.sort_unstable();
    Ok(paths)
}

/// The directories of all state stores.
pub(crate) fn states_in(root: &Path) -> Result<Vec<PathBuf>> {
    let states = StateDirectories::beside(root.join(STATE), None);
    Ok(states
        .numbers()
        .map_err(failed("read", root))?
        .into_iter()
        .map(|number| states.path(number))
        .collect())
}

/// The separate directory of the log, if there is one. `--wal-dir` may name the default place.
///
/// # Errors
/// The log is elsewhere in `member`, or in the data directory itself. `member` is moved as a whole, so a
/// separate log needs a directory of its own.
pub fn separate_wal<'a>(root: &Path, wal: Option<&'a Path>) -> Result<Option<&'a Path>> {
    let Some(wal) = wal else { return Ok(None) };
    let member = resolve(&root.join("member"));
    // The last component of the path is not resolved: it may be a symbolic link, which moves with the
    // directory that contains it.
    let place = wal
        .file_name()
        .map_or_else(|| resolve(wal), |name| resolve(wal.parent().unwrap_or(Path::new(""))).join(name));
    if place == member.join("wal") {
        Ok(None)
    } else if place.starts_with(&member) || resolve(wal) == resolve(root) {
        Err(StorageError::WalPlace { given: wal.into(), usual: member.join("wal") })
    } else {
        Ok(Some(wal))
    }
}

/// An absolute path without symbolic links. Its end may be missing on the disk.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(if path.as_os_str().is_empty() { Path::new(".") } else { path })
        .unwrap_or_else(|_| path.to_path_buf());
    let known = path
        .ancestors()
        .find_map(|known| Some((fs::canonicalize(known).ok()?, path.strip_prefix(known).ok()?)));
    known.map_or_else(|| path.clone(), |(known, rest)| known.join(rest))
}

/// Whether a member of Quorate has written a state or a log. `wal` is the directory of the log.
#[must_use]
pub fn has_own_data(root: &Path, wal: &Path) -> bool {
    let states = StateDirectories::beside(root.join(STATE), None);
    let holds_files = |state| fs::read_dir(states.path(state)).is_ok_and(|mut files| files.next().is_some());
    wal::has_segments(wal) || states.numbers().is_ok_and(|numbers| numbers.into_iter().any(holds_files))
}

/// Whether [`logs_of_etcd`] finds a file. An unreadable directory has none.
#[must_use]
pub fn has_log_of_etcd(directory: &Path) -> bool {
    !logs_of_etcd(directory).is_empty()
}

/// Rejects data of etcd. The import runs before the directory is opened, so any such data that is still here
/// could not be imported.
fn reject_etcd(root: &Path, wal: Option<&Path>) -> Result<()> {
    let default = root.join("member/wal");
    let has_database = root.join("member/snap/db").exists() && !has_own_data(root, wal.unwrap_or(&default));
    if has_database || has_log_of_etcd(&default) {
        return Err(StorageError::Etcd(root.to_path_buf()));
    }
    match wal {
        Some(wal) if has_log_of_etcd(wal) => Err(StorageError::Etcd(wal.to_path_buf())),
        _ => Ok(()),
    }
}

/// Keeps members out while a stopped one is read. Several readers may have the lock.
///
/// # Errors
/// A member is running, or the lock cannot be taken. A missing lock file is no error, and gives `None`.
pub fn lock_to_read(root: &Path) -> Result<Option<Flock<fs::File>>> {
    let path = root.join(LOCK);
    let file = match fs::File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed("open", &path))?,
    };
    let locked = Flock::lock(file, FlockArg::LockSharedNonblock);
    locked.map(Some).map_err(|(_, errno)| not_locked(root, &path, errno))
}

/// Locks the directory of the log, because a process with another data directory may name it in `--wal-dir`.
/// `None`: the directory is missing, or its file system cannot lock directories.
fn lock_wal(wal: &Path, how: FlockArg) -> Result<Option<Flock<fs::File>>> {
    let directory = match fs::File::open(wal) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed("open", wal))?,
    };
    match Flock::lock(directory, how) {
        Err((_, Errno::EWOULDBLOCK)) => Err(StorageError::WalLocked(wal.to_path_buf())),
        locked => Ok(locked.ok()),
    }
}

fn not_locked(root: &Path, path: &Path, errno: Errno) -> StorageError {
    if errno != Errno::EWOULDBLOCK {
        return failed("lock", path)(errno.into());
    }
    // A process that only reads the directory does not write its id to the file. So the file may contain the
    // id of a process that has ended.
    let holder: Option<i32> = fs::read_to_string(path).ok().and_then(|text| text.trim().parse().ok());
    let holder = holder.filter(|pid| kill(Pid::from_raw(*pid), None::<Signal>) != Err(Errno::ESRCH));
    StorageError::Locked { path: root.to_path_buf(), holder }
}

fn lock(root: &Path) -> Result<Flock<fs::File>> {
    let path = root.join(LOCK);
    let file = fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let locked = Flock::lock(file.map_err(failed("open", &path))?, FlockArg::LockExclusiveNonblock);
    let mut lock = locked.map_err(|(_, errno)| not_locked(root, &path, errno))?;
    // The process id only helps the operator, so a full disk may reject it. The kernel holds the lock.
    let text = format!("{}\n", std::process::id());
    let _ = lock.set_len(0).and_then(|()| lock.write_all(text.as_bytes()));
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_data_directory_is_created_with_mode_0700() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("a/b");
        let opened = DataDir::open(&root, None).unwrap();
        assert_eq!(fs::metadata(&root).unwrap().permissions().mode() & 0o777, 0o700);
        assert!(opened.wal().is_dir() && opened.states().path(StateNumber(0)).is_dir());
    }

    #[test]
    fn readable_log_segments_are_made_private() {
        let root = tempfile::tempdir().unwrap();
        let wal = tempfile::tempdir().unwrap();
        let segment = wal.path().join("0000000000000001.wal");
        fs::write(&segment, []).unwrap();
        fs::set_permissions(&segment, fs::Permissions::from_mode(0o644)).unwrap();
        DataDir::open(root.path(), Some(wal.path())).unwrap();
        assert_eq!(fs::metadata(&segment).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn the_default_place_of_the_log_is_not_separate() {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().join("root");
        let other = temporary.path().join("other");
        let default = root.join("member/wal");
        for exists in [false, true] {
            assert_eq!(separate_wal(&root, None).unwrap(), None);
            assert_eq!(separate_wal(&root, Some(&default)).unwrap(), None, "exists: {exists}");
            assert_eq!(separate_wal(&root, Some(&other)).unwrap(), Some(&*other));
            assert_eq!(separate_wal(&root, Some(&root.join("wal"))).unwrap(), Some(&*root.join("wal")));
            assert!(separate_wal(&root, Some(&root.join("member/log"))).is_err());
            assert!(separate_wal(&root, Some(&root)).is_err());
            fs::create_dir_all(&default).unwrap();
        }
        // A link at the default place leads to a separate directory, which may also be named directly.
        fs::remove_dir(&default).unwrap();
        std::os::unix::fs::symlink(&other, &default).unwrap();
        fs::create_dir(&other).unwrap();
        assert_eq!(separate_wal(&root, Some(&default)).unwrap(), None);
        assert_eq!(separate_wal(&root, Some(&other)).unwrap(), Some(&*other));
    }

    #[test]
    fn the_layout_of_the_data_directory_is_that_of_etcd() {
        let temporary = tempfile::tempdir().unwrap();
        let opened = DataDir::open(temporary.path(), None).unwrap();
        assert_eq!(opened.wal(), temporary.path().join("member/wal"));
        assert_eq!(opened.states().path(StateNumber(0)), temporary.path().join("member/state"));
    }

    #[test]
    fn only_the_current_and_the_next_state_are_kept() {
        let temporary = tempfile::tempdir().unwrap();
        let states = DataDir::open(temporary.path(), None).unwrap().states();
        assert_eq!(states.oldest().unwrap(), StateNumber(0));
        for name in ["state-2", "state-3", "state-4", "state-0", "state-x", "state.damaged-1", "state-1.void"]
        {
            fs::create_dir(temporary.path().join("member").join(name)).unwrap();
        }
        assert_eq!(states.oldest().unwrap(), StateNumber(0));
        let interrupted = temporary.path().join("member/state-1.void");
        let names = [states.path(StateNumber(0)), states.path(StateNumber(4)), interrupted];
        assert_eq!(states.unused(StateNumber(2)).unwrap(), names);
        fs::remove_dir(&names[0]).unwrap();
        assert_eq!(states.oldest().unwrap(), StateNumber(2));
    }

    #[test]
    fn a_locked_data_directory_is_rejected_with_the_process_id() {
        let temporary = tempfile::tempdir().unwrap();
        let first = DataDir::open(temporary.path(), None).unwrap();
        let error = crate::full_text(&DataDir::open(temporary.path(), None).unwrap_err());
        assert!(
            error.contains("in use by another process")
                && error.contains(&format!("pid {}", std::process::id())),
            "{error}"
        );
        drop(first);
        DataDir::open(temporary.path(), None).unwrap();
    }

    #[test]
    fn two_data_directories_cannot_share_a_log() {
        let temporary = tempfile::tempdir().unwrap();
        let [first, second, wal] = ["first", "second", "wal"].map(|name| temporary.path().join(name));
        for (own, named) in [(Some(&*wal), &wal), (None, &first.join("member/wal"))] {
            let running = DataDir::open(&first, own).unwrap();
            let opened = DataDir::open(&second, Some(named)).unwrap_err().to_string();
            let checked = DataDir::open_copy(&second, Some(named), None).unwrap_err().to_string();
            for error in [opened, checked] {
                assert!(
                    error.contains("in use by another process") && error.contains("--wal-dir"),
                    "{error}"
                );
            }
            drop(running);
            DataDir::open(&second, Some(named)).unwrap();
        }
    }

    #[test]
    fn a_file_is_rejected_as_data_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(DataDir::open(file.path(), None).unwrap_err().to_string().contains("is not a directory"));
        assert!(
            DataDir::open(&file.path().join("below"), None)
                .unwrap_err()
                .to_string()
                .contains("is not a directory")
        );
    }

    #[test]
    fn incomplete_data_of_etcd_is_rejected_and_unchanged() {
        let temporary = tempfile::tempdir().unwrap();
        fs::create_dir_all(temporary.path().join("member/wal")).unwrap();
        fs::write(temporary.path().join("member/wal/0000000000000000-0000000000000000.wal"), b"x").unwrap();
        let error = crate::full_text(&DataDir::open(temporary.path(), None).unwrap_err());
        assert!(
            error.contains("only a part of the data of etcd") && error.contains("nothing was changed"),
            "{error}"
        );
        let names: Vec<_> =
            fs::read_dir(temporary.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["member"]);
    }

    #[test]
    fn a_wal_dir_with_a_log_of_etcd_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let wal = tempfile::tempdir().unwrap();
        fs::write(wal.path().join("0000000000000001-00000000000000af.wal"), b"x").unwrap();
        assert!(matches!(DataDir::open(root.path(), Some(wal.path())), Err(StorageError::Etcd(_))));
    }

    #[test]
    fn an_unwritable_data_directory_is_named_in_the_error() {
        if nix::unistd::geteuid().is_root() {
            // Permissions do not apply to root, so this uses a path through a broken link instead.
            let temporary = tempfile::tempdir().unwrap();
            let link = temporary.path().join("link");
            std::os::unix::fs::symlink("/proc/nonexistent/x", &link).unwrap();
            assert!(
                DataDir::open(&link, None).unwrap_err().to_string().contains(&link.display().to_string())
            );
            return;
        }
        let temporary = tempfile::tempdir().unwrap();
        fs::set_permissions(temporary.path(), fs::Permissions::from_mode(0o500)).unwrap();
        let error = crate::full_text(&DataDir::open(temporary.path(), None).unwrap_err());
        assert!(error.contains("cannot create") && error.contains("Permission denied"), "{error}");
    }
}
