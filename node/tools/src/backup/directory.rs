//! A backup directory: snapshots of a cluster, and the changes after them.
//!
//! ```text
//!  DIR/lock                                       held by the process that writes
//!  DIR/history-0001/made-by-quorate               without this file, a directory is ignored
//!                   data-key                      if the history is encrypted
//!                   snapshot-REVISION-TIME        etcd's format, with a digest
//!                   snapshot-REVISION-TIME.json   its revisions, its time, and its last trial restore
//!                   snapshot-REVISION-TIME.samples   later changes of leases and v2 keys
//!                   changes-REVISION              all changes from this revision on, to the next file
//!  DIR/history-0002/..                            begins after a gap
//! ```
//!
//! Within a history, no revision is missing. Several snapshots may have the same revision, because changes
//! of users, roles and v2 keys do not raise it.

mod changes;
mod samples;
mod source;

pub use changes::{ChangeReader, ChangeWriter};
pub use samples::{SampleWriter, Unversioned};
pub use source::{ENDED_LEASE_TTL_S, RestoredFrom, Source};

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use nix::fcntl::{Flock, FlockArg};
use quorate_config::flags::parse_duration;
use quorate_core::types::{Revision, WallMs};
use quorate_etcd::{Base, Confirmation, HistoryRecord, first_kept};
use quorate_node::{
    clock::Clock,
    import,
    storage::{
        durable,
        encryption::{self, FileKey, Keeper},
        error::{StorageError, failed},
    },
};
use std::{
    collections::BTreeSet,
    fmt,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use time::{OffsetDateTime, format_description::well_known::Rfc3339, macros::format_description};

const HISTORY: &str = "history-";
const MARKER: &str = "made-by-quorate";
pub const KEY: &str = "data-key";
const UNFINISHED: &str = "unfinished";
/// The directory for trial restores.
const TRIAL: &str = "trial";
const SNAPSHOT: &str = "snapshot-";
const CHANGES: &str = "changes-";
/// The description of a snapshot is beside it, with this extension.
pub const DESCRIPTION: &str = "json";
const SAMPLES: &str = "samples";

/// A backup directory that this process writes to.
#[derive(Debug)]
pub struct BackupDir {
    root: PathBuf,
    /// The file with the master keys.
    key_file: Option<PathBuf>,
    _lock: Flock<File>,
}

/// An unbroken sequence of revisions.
#[derive(Clone, Debug)]
pub struct History {
    pub path: PathBuf,
    pub number: u64,
    /// Ordered by revision and time.
    pub bases: Vec<Base>,
    /// Files with changes, by the first revision that each may contain.
    pub changes: Vec<(Revision, PathBuf)>,
    /// An error matters only when the data is read. So an old history with a lost key can still be deleted.
    pub key: Result<FileKey, Arc<StorageError>>,
}

/// The moment to restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Moment {
    Newest,
    Revision(Revision),
    Time(WallMs),
    Point(Point),
}

/// A restore point: a revision, and the time of the snapshot or sample that has the rest of the content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Point {
    pub revision: Revision,
    pub snapshot: WallMs,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.revision, self.snapshot.0)
    }
}

impl Moment {
    /// Parses a revision, a restore point, a time in the format of RFC 3339, or a duration before now such as
    /// `5m ago`.
    ///
    /// # Errors
    /// The text has none of these forms.
    pub fn parse(text: &str) -> Result<Self> {
        if let Ok(revision) = text.parse::<i64>()
            && revision > 0
        {
            return Ok(Self::Revision(Revision(revision)));
        }
        if let Some((Ok(revision), Ok(time))) =
            text.split_once('@').map(|(at, time)| (at.parse(), time.parse()))
        {
            return Ok(Self::Point(Point { revision: Revision(revision), snapshot: WallMs(time) }));
        }
        let ago = text.strip_suffix("ago").and_then(|text| parse_duration(text.trim()));
        let time = match ago {
            Some(ago) => Clock.now().wall.0.checked_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
            None => OffsetDateTime::parse(text, &Rfc3339)
                .ok()
                .and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()),
        };
        time.map(|time| Self::Time(WallMs(time)))
            .context(r#"expected a revision, a restore point, a time like 2026-12-24T14:30:00Z, or "5m ago""#)
    }
}

/// Formats a time for people, in UTC.
#[must_use]
pub fn show_time(time: WallMs) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(time.0) * 1_000_000).ok();
    time.and_then(|time| time.format(format).ok()).unwrap_or_default()
}

impl BackupDir {
    /// Creates the directory if it does not exist.
    ///
    /// # Errors
    /// The disk fails, another process writes to the directory, or the key of the newest history is missing.
    pub fn open(root: &Path, key_file: Option<&Path>) -> Result<Self> {
        fs::create_dir_all(root).map_err(failed("create", root))?;
        let path = root.join("lock");
        let file = fs::OpenOptions::new().create(true).append(true).open(&path);
        let lock = Flock::lock(file.map_err(failed("open", &path))?, FlockArg::LockExclusiveNonblock);
        let lock = lock.map_err(|_| {
            anyhow!(
                "another `quorate backup` writes to {}: stop it, or choose another directory with --to",
                root.display()
            )
        })?;
        let directory = Self { root: root.to_owned(), key_file: key_file.map(Path::to_owned), _lock: lock };
        directory.follow_master_keys()?;
        Ok(directory)
    }

    /// Fails if a backup writes to the directory.
    pub fn require_unused(root: &Path) -> Result<()> {
        if File::open(root.join("lock"))
            .is_ok_and(|file| Flock::lock(file, FlockArg::LockSharedNonblock).is_err())
        {
            bail!("`quorate backup` or a member writes to {}: stop it", root.display());
        }
        Ok(())
    }

    /// Encrypts the data keys of all histories with the first master key.
    ///
    /// # Errors
    /// The disk fails, or the key of the newest history is missing.
    pub fn follow_master_keys(&self) -> Result<()> {
        let key_file = self.key_file.as_deref();
        key_file.map(encryption::master_keys::check).transpose()?;
        let histories = History::all(&self.root, key_file)?;
        histories.last().map(|history| history.key.clone()).transpose()?;
        for history in histories.iter().filter(|history| history.is_encrypted() && history.key.is_ok()) {
            Keeper::open(&history.path.join(KEY), key_file, true)?.map(Keeper::check).transpose()?;
        }
        Ok(())
    }

    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Starts a history without data.
    ///
    /// # Errors
    /// The disk fails.
    pub fn begin_history(&self) -> Result<History> {
        let first = History::all(&self.root, None)?.last().map_or(1, |last| last.number + 1);
        let mut places = (first..).map(|number| (number, self.root.join(format!("{HISTORY}{number:04}"))));
        let (number, path) =
            places.find(|(_, path)| !path.is_symlink() && !path.exists()).expect("numbers do not end");
        fs::create_dir(&path).map_err(failed("create", &path))?;
        let marker = path.join(MARKER);
        if let Err(error) = File::create(&marker).and_then(|_| durable::sync_name(&marker)) {
            // Each attempt would leave another directory.
            let _ = fs::remove_dir(&path);
            bail!(failed("create", &marker)(error));
        }
        durable::sync_directory(&self.root).map_err(failed("sync", &self.root))?;
        let keeper = Keeper::open(&path.join(KEY), self.key_file.as_deref(), false);
        let key = keeper.map(|keeper| keeper.map(|keeper| keeper.data_key().into()));
        let history =
            History { path, number, bases: Vec::new(), changes: Vec::new(), key: key.map_err(Arc::new) };
        history.key.clone().inspect_err(|_| drop(history.delete()))?;
        Ok(history)
    }

    /// Deletes snapshots and changes that no restore to a time since `cutoff` needs. The newest verified
    /// snapshot stays, and so does the newest history. Unless the backup `verifies`, all snapshots count as
    /// verified.
    ///
    /// # Errors
    /// The disk fails.
    pub fn prune(&self, cutoff: WallMs, verifies: bool) -> Result<()> {
        let mut histories = History::all(&self.root, None)?;
        if !verifies {
            for base in histories.iter_mut().flat_map(|history| &mut history.bases) {
                base.verified = Some(base.time);
            }
        }
        let verified =
            histories.iter().rposition(|history| history.bases.iter().any(|base| base.verified.is_some()));
        for (place, history) in histories.iter().enumerate() {
            let next = histories.get(place + 1);
            // This history had ended by the time of the first snapshot of the next history.
            let ended = next.and_then(|next| next.bases.first()).map(|base| base.time);
            let is_old =
                ended.is_some_and(|ended| ended <= cutoff) && verified.is_some_and(|kept| place < kept);
            // Changes without a snapshot cannot be restored.
            if is_old || (next.is_some() && history.bases.is_empty()) {
                history.delete()?;
            } else {
                history.prune(cutoff)?;
            }
        }
        Ok(())
    }
}

impl History {
    /// All histories of a backup directory, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn all(root: &Path, key_file: Option<&Path>) -> Result<Vec<Self>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(root).map_err(failed("read", root))? {
            let path = entry.map_err(failed("read", root))?.path();
            if let Some(number) = number_in(&path, HISTORY).filter(|_| path.join(MARKER).is_file()) {
                found.push(Self::read(path, number.unsigned_abs(), key_file)?);
            }
        }
        found.sort_unstable_by_key(|history| history.number);
        Ok(found)
    }

    fn read(path: PathBuf, number: u64, key_file: Option<&Path>) -> Result<Self> {
        let key_file = import::exists(&path.join(KEY))?.then_some(key_file);
        let key = key_file.map_or(Ok(None), |file| encryption::read_data_key(&path.join(KEY), file));
        let mut history =
            Self { path, number, bases: Vec::new(), changes: Vec::new(), key: key.map_err(Arc::new) };
        for entry in fs::read_dir(&history.path).map_err(failed("read", &history.path))? {
            let path = entry.map_err(failed("read", &history.path))?.path();
            if let Some(first) = number_in(&path, CHANGES) {
                history.changes.push((Revision(first), path));
            } else if Self::is_database(&path) {
                let description = path.with_extension(DESCRIPTION);
                let text = fs::read(&description).map_err(failed("read", &description))?;
                let base = serde_json::from_slice(&text);
                history.bases.push(base.map_err(|error| {
                    anyhow!("{}: {error}: move this file and its snapshot away", description.display())
                })?);
            }
        }
        history.bases.sort_unstable_by_key(|base| (base.revision, base.time));
        history.changes.sort_unstable();
        Ok(history)
    }

    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        !matches!(self.key, Ok(None))
    }

    /// All files that a copy of this history needs.
    pub fn files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.path.join(MARKER)];
        files.extend(self.is_encrypted().then(|| self.path.join(KEY)));
        files.extend(self.changes.iter().map(|(_, path)| path.clone()));
        for base in &self.bases {
            files.extend(
                ["", SAMPLES, DESCRIPTION].map(|extension| self.snapshot(base).with_extension(extension)),
            );
        }
        files
    }

    /// The files with the newest samples and the last change. `None` without a snapshot.
    pub fn last_files(&self) -> Option<Vec<PathBuf>> {
        let samples = self.snapshot(self.bases.last()?).with_extension(SAMPLES);
        // The last file may have no change yet.
        Some(self.changes.iter().rev().take(2).map(|(_, path)| path.clone()).chain([samples]).collect())
    }

    /// The snapshots, samples and changes before the snapshot with the time `first`, and the others.
    pub fn split(histories: &[Self], first: Option<WallMs>) -> (Vec<PathBuf>, Vec<PathBuf>) {
        let (mut before, mut rest) = (Vec::new(), Vec::new());
        for history in histories {
            let mut skipped = 0;
            for base in &history.bases {
                if Some(base.time) == first && before.is_empty() {
                    skipped =
                        history.changes.len() - changes::files_after(&history.changes, base.revision).len();
                    before.append(&mut rest);
                }
                rest.extend(["", SAMPLES].map(|extension| history.snapshot(base).with_extension(extension)));
            }
            let mut paths = history.changes.iter().map(|(_, path)| path.clone());
            before.extend(paths.by_ref().take(skipped));
            rest.extend(paths);
        }
        (before, rest)
    }

    /// Whether the file is a snapshot itself.
    pub fn is_database(path: &Path) -> bool {
        is_snapshot(path) && path.extension().is_none()
    }

    /// Opens a file of this history with changes or samples.
    ///
    /// # Errors
    /// The file or its key cannot be read.
    pub fn reader(&self, path: &Path) -> Result<ChangeReader> {
        ChangeReader::open(path, self.key.clone()?)
    }

    /// Creates the file for the changes from a revision on.
    ///
    /// # Errors
    /// The disk fails.
    pub fn writer(&self, first: Revision) -> Result<ChangeWriter> {
        ChangeWriter::create(&self.changes_from(first), self.key.clone()?)
    }

    #[must_use]
    pub fn snapshot(&self, base: &Base) -> PathBuf {
        self.path.join(format!("{SNAPSHOT}{:016}-{}", base.revision.0, base.time.0))
    }

    /// The file for a snapshot that is being received.
    #[must_use]
    pub fn unfinished_snapshot(&self) -> PathBuf {
        self.path.join(UNFINISHED)
    }

    /// The directory for a trial restore.
    #[must_use]
    pub fn trial(&self) -> import::Unfinished {
        import::Unfinished::within(&self.path, None, TRIAL)
    }

    /// Deletes the files of this history, and then its directory unless it has other files.
    ///
    /// # Errors
    /// The disk fails.
    pub fn delete(&self) -> Result<()> {
        self.trial().remove()?;
        let files =
            fs::read_dir(&self.path).map_err(failed("read", &self.path))?.flatten().map(|file| file.path());
        let is_own = |path: &PathBuf| {
            is_snapshot(path) || number_in(path, CHANGES).is_some() || path.ends_with(UNFINISHED)
        };
        // In this order, each snapshot is deleted before its description.
        let last = [KEY, MARKER].map(|name| self.path.join(name));
        delete_files(files.filter(is_own).collect::<BTreeSet<_>>().into_iter().chain(last))?;
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }

    #[must_use]
    pub fn changes_from(&self, first: Revision) -> PathBuf {
        self.path.join(format!("{CHANGES}{:016}", first.0))
    }

    /// Adds the received snapshot, which was synced.
    ///
    /// # Errors
    /// The disk fails.
    pub fn add(&self, base: &Base) -> Result<()> {
        self.describe(base)?;
        ChangeWriter::create(&self.snapshot(base).with_extension(SAMPLES), None)?;
        Ok(import::rename(&self.unfinished_snapshot(), &self.snapshot(base))?)
    }

    /// Writes the description of a snapshot.
    ///
    /// # Errors
    /// The disk fails.
    pub fn describe(&self, base: &Base) -> Result<()> {
        let path = self.snapshot(base).with_extension(DESCRIPTION);
        let text = serde_json::to_vec(base)?;
        Ok(durable::replace(&path, &text).map_err(failed("write", &path))?)
    }

    fn prune(&self, cutoff: WallMs) -> Result<()> {
        let Some(kept) = self.bases.get(first_kept(&self.bases, cutoff)) else { return Ok(()) };
        for base in self.bases.iter().take_while(|base| *base != kept) {
            // The snapshot first: a description without a snapshot is ignored.
            delete_files(
                ["", SAMPLES, DESCRIPTION].map(|extension| self.snapshot(base).with_extension(extension)),
            )?;
        }
        let needed = kept.revision.next();
        delete_files(self.changes.windows(2).filter(|pair| pair[1].0 <= needed).map(|pair| pair[0].1.clone()))
    }

    /// The last revision of this history. `None` without data.
    ///
    /// # Errors
    /// A file cannot be opened. A damaged record is no error: see [`End::damage`].
    pub fn end(&self) -> Result<Option<End>> {
        let base = self.bases.last();
        let mut end = End::default();
        for (place, (_, path)) in self.changes.iter().enumerate().rev() {
            let next = self.changes.get(place + 1).zip(base);
            let is_in_snapshot = next.is_some_and(|((next, _), base)| *next <= base.revision.next());
            let mut reader = self.reader(path)?;
            let mut time = WallMs(0);
            loop {
                let record = match reader.read() {
                    Ok(Some(record)) => record,
                    Ok(None) => break,
                    Err(damage) => {
                        end.damage = end.damage.or((!is_in_snapshot).then(|| format!("{damage:#}")));
                        break;
                    }
                };
                match record {
                    HistoryRecord::Changes { revision, time: at, rows } => {
                        time = at;
                        (end.revision, end.changed, end.rows) = (revision, revision, rows);
                    }
                    HistoryRecord::Current(confirmed) => end.confirmed = end.confirmed.max(confirmed),
                    HistoryRecord::Sample(_) | HistoryRecord::Sealed(_) => {}
                }
            }
            end.time = end.time.max(time).max(end.confirmed.time);
            if !end.rows.is_empty() {
                break;
            }
        }
        if let Some(base) = base {
            end.time = end.time.max(base.time);
            end.revision = end.revision.max(base.revision);
        }
        if let Some((first, path)) = self.changes.last()
            && !end.rows.is_empty()
            && *first > end.revision.next()
        {
            end.damage.get_or_insert_with(|| format!("the changes before {} are incomplete", path.display()));
        }
        Ok((end.revision > Revision(0)).then_some(end))
    }
}

/// The end of a history.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct End {
    pub revision: Revision,
    /// The revision was the newest at this time.
    pub time: WallMs,
    /// The last confirmation in the files that were read.
    pub confirmed: Confirmation,
    /// The last revision with saved changes, which may be older than a snapshot.
    pub changed: Revision,
    /// The rows of these changes. Empty if there are only snapshots.
    pub rows: Vec<(Bytes, Bytes)>,
    /// A damaged record that may hide later revisions.
    pub damage: Option<String>,
}

/// Deletes those of the files that exist, in this order.
fn delete_files(paths: impl IntoIterator<Item = PathBuf>) -> Result<()> {
    paths.into_iter().try_for_each(|path| match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => bail!(failed("delete", &path)(error)),
        _ => Ok(()),
    })
}

/// The number in a file's name after a prefix.
fn number_in(path: &Path, prefix: &str) -> Option<i64> {
    after_prefix(path, prefix)?.parse().ok()
}

/// Whether the file is a snapshot, its description or its samples.
fn is_snapshot(path: &Path) -> bool {
    let numbers = after_prefix(path, SNAPSHOT).and_then(|rest| rest.split('.').next()?.split_once('-'));
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    numbers.is_some_and(|(revision, time)| is_number(revision) && is_number(time))
        && path
            .extension()
            .is_none_or(|extension| extension == DESCRIPTION || extension == SAMPLES || extension == "tmp")
}

fn after_prefix<'a>(path: &'a Path, prefix: &str) -> Option<&'a str> {
    path.file_name()?.to_str()?.strip_prefix(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_snapshots_wait_for_a_verified_one_only_with_verification() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDir::open(root.path(), None).unwrap();
        let history = directory.begin_history().unwrap();
        for revision in [Revision(2), Revision(3)] {
            fs::write(history.unfinished_snapshot(), []).unwrap();
            history.add(&Base { revision, time: WallMs(1), ..Base::default() }).unwrap();
        }
        for (verifies, kept) in [(true, 2), (false, 1)] {
            directory.prune(WallMs(9), verifies).unwrap();
            assert_eq!(History::all(root.path(), None).unwrap()[0].bases.len(), kept);
        }
    }

    #[test]
    fn files_of_others_are_never_deleted() {
        let root = tempfile::tempdir().unwrap();
        let directory = BackupDir::open(root.path(), None).unwrap();
        let first = directory.begin_history().unwrap();
        let foreign = ["history-0001/snapshot-notes", "history-0002/changes-7", "history-2024/ledger"];
        for file in foreign.map(|name| root.path().join(name)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, []).unwrap();
        }
        fs::write(first.changes_from(Revision(7)), []).unwrap();
        assert_eq!(directory.begin_history().unwrap().number, 3);
        directory.prune(WallMs(9), false).unwrap();
        assert!(foreign.iter().all(|name| root.path().join(name).exists()));
        assert!(!first.changes_from(Revision(7)).exists());
    }

    #[test]
    fn a_moment_is_a_revision_a_time_or_a_duration() {
        assert_eq!(Moment::parse("4711").unwrap(), Moment::Revision(Revision(4711)));
        assert_eq!(Moment::parse("1970-01-01T01:00:01.5+01:00").unwrap(), Moment::Time(WallMs(1_500)));
        assert!(matches!(Moment::parse("1h30m ago"), Ok(Moment::Time(_))));
        for text in ["", "0", "-1", "yesterday", "ago", "2026-12-24"] {
            assert!(Moment::parse(text).is_err(), "{text}");
        }
    }
}
