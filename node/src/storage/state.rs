//! The state store, in the embedded database fjall. One thread writes the changes of applied entries to it in
//! the background; readers use snapshots.
//!
//! The tables `Meta` and `CurrentVersions` are one keyspace each. `Revisions` is split into *parts*:
//! keyspaces that each hold a range of revisions. So a compaction deletes whole keyspaces, without tombstones
//! and without rewriting rows. A part remains while some of its rows are still needed. So a part may also
//! have rows that are already compacted: those below the *retired* revision. Readers skip these rows.

mod journal;
mod long_key;
mod mark;
mod metrics;
mod persister;
mod reader;
mod receiving;
mod reclaimer;
mod retired;
mod tables;
#[cfg(test)]
mod tests;

pub use mark::is_damaged as has_damaged_mark;
pub use metrics::StoreMetrics;
pub use persister::{Persister, StateEvent};
pub use reader::FjallReader;
pub use receiving::Receiver;
pub use tables::check as check_files;

use crate::{
    limits::{
        descriptors::Descriptors,
        memory::{BLOCK_CACHE, MEMTABLE, MemoryBudget},
    },
    storage::{
        durable,
        encryption::{DataKey, OVERHEAD_BYTES},
    },
};
use bytes::Bytes;
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode,
    compaction::Leveled,
};
use journal::JournalCheck;
use mark::{Mark, MarkFile};
use quorate_core::{
    storage::{ReadFailed, Table},
    types::RevisionId,
    wal::Cipher,
};
use std::{
    collections::BTreeMap,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

/// Size of a part of `Revisions`, after which the next part begins.
const PART_BYTES: u64 = 64 << 20;
/// When rows are retired, a part of at least this size is closed, so that it can be deleted as a whole later.
const PART_CLOSED_AT_RETIRE_BYTES: u64 = 1 << 20;
/// Maximum size of all journals of fjall. Opening the store replays them, including rows that are already in
/// tables. This is the minimum that fjall allows.
const JOURNAL_BYTES: u64 = 64 << 20;
/// Size of the tables that fjall merges others into. It syncs each as a whole, and the log waits for the disk
/// meanwhile: about 2 ms for each MiB on a disk of a cloud machine.
const TABLE_BYTES: u64 = 16 << 20;
/// The name of a part is this prefix and its first main revision in 16 hexadecimal digits.
const PART_PREFIX: &str = "recent-";

/// Background threads of fjall. It must be one. Before a flush, fjall syncs the journal and then writes a
/// table. With a second thread, a memtable could be sealed in between, and a table could contain batches that
/// are not in the synced journal. A power failure would then tear these batches apart.
const WORKERS: usize = 1;
/// For a store that is only read. Without a thread, fjall neither flushes nor merges tables.
const NO_WORKERS: usize = 0;
/// Content of fjall's version file. It is the last file that is written when a store is created.
const FORMAT: &[u8] = b"FJL\x03";
/// Prefix of fjall's version file. The next byte is the format number, which differs in other releases of
/// fjall.
const FORMAT_NAME: &[u8] = b"FJL";

/// An error that prevents the store from opening or from continuing.
#[derive(Debug)]
pub enum StateError {
    Failed(String),
    /// Stored data is missing or damaged.
    Lost(String),
    /// A write on a background thread of fjall has failed. fjall does not report the reason.
    Poisoned,
}

impl fmt::Display for StateError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(what) | Self::Lost(what) => write!(f, "state store: {what}"),
            Self::Poisoned => write!(f, "state store: a background write failed"),
        }
    }
}

impl std::error::Error for StateError {}

impl From<fjall::Error> for StateError {
    fn from(error: fjall::Error) -> Self {
        match error {
            fjall::Error::Poisoned => Self::Poisoned,
            error if is_damage(&error) => Self::Lost(describe(&error)),
            error => Self::Failed(describe(&error)),
        }
    }
}

impl From<StateError> for ReadFailed {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Lost(what) => Self::Damaged(what),
            error => Self::Refused(error.to_string()),
        }
    }
}

fn failed(doing: &str, path: &Path) -> impl FnOnce(io::Error) -> StateError {
    move |error| StateError::Failed(format!("cannot {doing} {}: {error}", path.display()))
}

/// Makes the name of a file or directory durable.
fn sync_name(path: &Path) -> Result<(), StateError> {
    durable::sync_name(path).map_err(failed("sync the directory of", path))
}

/// Size of the stored rows, without compression and encryption, for the quota check.
#[derive(Debug, Default)]
pub struct Usage {
    revisions: AtomicU64,
    current_versions: AtomicU64,
    /// Rows that are queued for the persister.
    queued: AtomicU64,
}

impl Usage {
    /// Size of the rows of all uncompacted revisions, and of the current versions that a compaction has kept.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.stored_bytes() + self.queued.load(Ordering::Relaxed)
    }

    /// As [`Self::bytes`], without queued rows.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.revisions.load(Ordering::Relaxed) + self.current_versions.load(Ordering::Relaxed)
    }
}

/// All keyspaces at one moment. A new value replaces this when a part is added or deleted.
#[derive(Clone)]
struct Keyspaces {
    meta: Keyspace,
    current_versions: Keyspace,
    /// By the first main revision that a part can contain.
    revisions: BTreeMap<i64, Keyspace>,
    /// Rows of `Revisions` below this revision are deleted.
    retired: RevisionId,
    /// Encrypts values. Keys are not encrypted, because fjall sorts by them.
    data_key: Option<Arc<DataKey>>,
}

impl Keyspaces {
    fn all(&self) -> impl Iterator<Item = &Keyspace> {
        [&self.meta, &self.current_versions].into_iter().chain(self.revisions.values())
    }

    /// Encrypts a value. The encryption binds it to the key of its row.
    fn seal(&self, table: Table, key: &[u8], value: Bytes) -> Bytes {
        let Some(data_key) = &self.data_key else { return value };
        let mut sealed = Vec::with_capacity(value.len() + OVERHEAD_BYTES);
        sealed.extend_from_slice(&value);
        data_key.seal(&place(table, key), &mut sealed, 0);
        sealed.into()
    }

    /// Size of a value without encryption, so that the quota is the same on members with and without
    /// encryption.
    fn value_bytes(&self, stored: u64) -> u64 {
        if self.data_key.is_some() { stored.saturating_sub(OVERHEAD_BYTES as u64) } else { stored }
    }

    /// Decrypts a value. `None`: it is not the value that was stored in this row.
    fn open(&self, table: Table, key: &[u8], stored: Bytes) -> Option<Bytes> {
        match &self.data_key {
            Some(data_key) => data_key.open(&place(table, key), &stored).map(Bytes::from),
            None => Some(stored),
        }
    }
}

fn place(table: Table, key: &[u8]) -> Vec<u8> {
    [&[table as u8], key].concat()
}

impl fmt::Debug for Keyspaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keyspaces")
            .field("parts", &self.revisions.keys())
            .field("retired", &self.retired)
            .finish_non_exhaustive()
    }
}

/// The open store. Only the persister writes to it.
pub struct StateStore {
    database: Database,
    path: PathBuf,
    /// Data of this layer: the retired revision, and the sizes of `CurrentVersions` and of each closed part.
    host: Keyspace,
    marks: MarkFile,
    memory: MemoryBudget,
    keyspaces: Arc<Keyspaces>,
    usage: Arc<Usage>,
    /// Each reader has a clone, so that the number of readers is known.
    readers: Arc<()>,
    /// A description of the repairs when the store was opened.
    pub repaired: Option<String>,
}

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore")
            .field("keyspaces", &self.keyspaces)
            .field("repaired", &self.repaired)
            .finish_non_exhaustive()
    }
}

const RETIRED_KEY: &[u8] = b"retired";
const CURRENT_VERSION_BYTES_KEY: &[u8] = b"settled-bytes";

/// These apply only to new keyspaces.
fn options(memory: MemoryBudget) -> KeyspaceCreateOptions {
    KeyspaceCreateOptions::default()
        .max_memtable_size(memory.of(MEMTABLE) as u64)
        .compaction_strategy(leveled())
}

fn leveled() -> Arc<Leveled> {
    Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES))
}

fn part_name(first: i64) -> String {
    format!("{PART_PREFIX}{first:016x}")
}

fn part_first(name: &str) -> Option<i64> {
    i64::from_str_radix(name.strip_prefix(PART_PREFIX)?, 16).ok()
}

fn open_database(path: &Path, memory: MemoryBudget, workers: usize) -> fjall::Result<Database> {
    Database::builder(path)
        .cache_size(memory.of(BLOCK_CACHE) as u64)
        .max_journaling_size(JOURNAL_BYTES)
        .journal_compression(CompressionType::None)
        .worker_threads_unchecked(workers)
        .max_cached_files(Some(Descriptors::of_process().for_tables()))
        .open()
}

impl StateStore {
    /// Opens the store. An incomplete, unsynced write at the end of a journal is truncated; synced data never
    /// is.
    ///
    /// # Errors
    /// The disk fails, a newer release has written the store, or stored data is lost. In the last case,
    /// [`Self::replace_lost`] creates an empty store, if the data can be restored from elsewhere.
    pub fn open(
        path: &Path,
        memory: MemoryBudget,
        data_key: Option<Arc<DataKey>>,
    ) -> Result<Self, StateError> {
        Self::open_with(path, memory, data_key, WORKERS)
    }

    /// As [`Self::open`], for a copy that is only read.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_copy(
        path: &Path,
        memory: MemoryBudget,
        data_key: Option<Arc<DataKey>>,
    ) -> Result<Self, StateError> {
        Self::open_with(path, memory, data_key, NO_WORKERS)
    }

    fn open_with(
        path: &Path,
        memory: MemoryBudget,
        data_key: Option<Arc<DataKey>>,
        workers: usize,
    ) -> Result<Self, StateError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        let mut marks = MarkFile::open(path).map_err(failed("open the sync mark in", path))?;
        let mut repaired = None;
        let found = version(path)?;
        // fjall reports a newer format like damage. Zero remains after a power failure during the first
        // start.
        if let Some(&[number]) = found.as_deref().and_then(|version| version.strip_prefix(FORMAT_NAME))
            && found.as_deref() != Some(FORMAT)
            && number != 0
        {
            return Err(StateError::Failed(format!(
                "{} has the unknown format {number}; start the release that wrote the data, or a newer \
                 release",
                path.display()
            )));
        }
        if marks.mark().number > 0 {
            require_created(path, found.as_deref())?;
        }
        if found.as_deref() == Some(FORMAT) {
            create_lock_file(path)?;
            if let Some(file) =
                tables::changed_files(path).map_err(failed("read the keyspaces of", path))?.pop()
            {
                return Err(StateError::Lost(file));
            }
            match journal::inspect(path, &marks.mark()).map_err(failed("read the journals of", path))? {
                JournalCheck::Intact => {}
                JournalCheck::Damaged(what) => return Err(StateError::Lost(what)),
                JournalCheck::Incomplete(incomplete) => {
                    let mark = Mark { truncated_after: Some(incomplete.seqno), ..marks.mark() };
                    marks.set(mark).map_err(failed("write the sync mark in", path))?;
                    repaired = Some(incomplete.truncate().map_err(failed("truncate a journal of", path))?);
                }
            }
            journal::write_again(path, &marks.mark())
                .map_err(failed("rewrite the newest journal in", path))?;
        }
        let database = match open_database(path, memory, workers) {
            Ok(database) => database,
            Err(error) if is_interrupted_creation(version(path)?.as_deref(), &error) => {
                return Self::replace_lost(
                    path,
                    memory,
                    data_key,
                    &format!("an earlier start was interrupted while it created the state store ({error})"),
                );
            }
            Err(fjall::Error::Locked) => {
                return Err(StateError::Failed(format!("{} is in use by another process", path.display())));
            }
            Err(error) if is_damage(&error) => {
                return Err(StateError::Lost(format!("cannot open {}: {error}", path.display())));
            }
            Err(error) => {
                return Err(StateError::Failed(format!(
                    "cannot open {}: {}",
                    path.display(),
                    describe(&error)
                )));
            }
        };
        if let Some(cut) = marks.mark().truncated_after {
            check_tables(&database, memory, cut)?;
        }
        Self::with_database(path, database, marks, memory, data_key, repaired)
    }

    /// Moves a damaged store aside, and creates an empty one.
    ///
    /// # Errors
    /// The disk fails.
    pub fn replace_lost(
        path: &Path,
        memory: MemoryBudget,
        data_key: Option<Arc<DataKey>>,
        what: &str,
    ) -> Result<Self, StateError> {
        let aside = (1..)
            .map(|number| PathBuf::from(format!("{}.damaged-{number}", path.display())))
            .find(|aside| !aside.exists())
            .expect("numbers do not end");
        let moved = match fs::rename(path, &aside) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => "no file was left".to_owned(),
            moved => moved
                .map(|()| format!("its files were moved to {}", aside.display()))
                .map_err(failed("move aside", path))?,
        };
        fs::create_dir(path).map_err(failed("create", path))?;
        sync_name(path)?;
        let mut store = Self::open(path, memory, data_key)?;
        store.repaired = Some(format!("{what}; {moved}, and an empty state store was created"));
        Ok(store)
    }

    fn with_database(
        path: &Path,
        database: Database,
        marks: MarkFile,
        memory: MemoryBudget,
        data_key: Option<Arc<DataKey>>,
        repaired: Option<String>,
    ) -> Result<Self, StateError> {
        let options = || options(memory);
        let host = database.keyspace("host", options)?;
        let retired = match host.get(RETIRED_KEY)? {
            Some(key) => quorate_core::storage::parse_revision_key(&key)
                .ok_or_else(|| StateError::Lost("malformed retired mark".into()))?,
            None => RevisionId::default(),
        };
        let mut revisions = BTreeMap::new();
        for name in database.list_keyspace_names() {
            if let Some(first) = part_first(&name) {
                revisions.insert(first, database.keyspace(&name, options)?);
            }
        }
        let meta = database.keyspace("meta", options)?;
        let current_versions = database.keyspace("settled", options)?;
        // fjall syncs the content of a keyspace's directory, but not its entry in the parent directory.
        sync_name(current_versions.path())?;
        let usage = Arc::new(Usage::default());
        let current_version_bytes = host
            .get(CURRENT_VERSION_BYTES_KEY)?
            .and_then(|bytes| Some(u64::from_le_bytes(bytes.as_ref().try_into().ok()?)));
        if current_version_bytes.is_some_and(|bytes| bytes > 0) && current_versions.is_empty()? {
            return Err(StateError::Lost("rows that a compaction must keep are missing".into()));
        }
        usage.current_versions.store(current_version_bytes.unwrap_or(0), Ordering::Relaxed);
        let keyspaces = Arc::new(Keyspaces { meta, current_versions, revisions, retired, data_key });
        let mut store = Self {
            database,
            path: path.to_path_buf(),
            host,
            marks,
            memory,
            keyspaces,
            usage,
            readers: Arc::default(),
            repaired,
        };
        // All data that was found is now on stable storage.
        store.mark_synced()?;
        Ok(store)
    }

    /// Deletes the directory of an unused state.
    ///
    /// # Errors
    /// The disk fails.
    pub fn delete(path: &Path) -> Result<(), StateError> {
        receiving::delete_state(path)
    }

    /// Syncs all written data, and moves the sync mark, so that later damage to this data is detected.
    fn sync(&mut self) -> Result<(), StateError> {
        self.database.persist(PersistMode::SyncAll)?;
        self.mark_synced()
    }

    /// Describes an error after which the store cannot continue, for the operator.
    fn explain(&self, error: &StateError) -> String {
        explain(&self.path, error, crate::storage::wal::free_bytes(&self.path).ok())
    }

    fn mark_synced(&mut self) -> Result<(), StateError> {
        let last = self.marks.mark();
        let end = journal::end(&self.path, (last.journal, last.offset))
            .map_err(failed("read the journals of", &self.path))?;
        let mark = Mark {
            journal: end.0,
            offset: end.1,
            seqno: self.database.seqno().saturating_sub(1),
            truncated_after: None,
            ..last
        };
        if mark == last {
            return Ok(());
        }
        self.marks.set(mark).map_err(failed("write the sync mark in", &self.path))
    }

    /// A snapshot of the stored data.
    #[must_use]
    pub fn reader(&self) -> FjallReader {
        FjallReader::new(self.database.snapshot(), Arc::clone(&self.keyspaces), Arc::clone(&self.readers))
    }

    #[must_use]
    pub fn usage(&self) -> Arc<Usage> {
        Arc::clone(&self.usage)
    }
}

/// `free_bytes`: the free space on the disk, if known. An error on a background thread has no description,
/// and a full disk is its most likely cause.
fn explain(path: &Path, error: &StateError, free_bytes: Option<u64>) -> String {
    let what = format!("{}: {error}", path.display());
    match (error, free_bytes) {
        (StateError::Poisoned, Some(free)) if free < PART_BYTES => {
            format!(
                "{what}: No space left on device, only {free} bytes are free; free disk space and \
                 start this member again"
            )
        }
        (StateError::Poisoned, _) => format!("{what}; earlier log lines have the reason"),
        (StateError::Failed(_) | StateError::Lost(_), _) => what,
    }
}

/// fjall prints errors of the disk as Rust code.
fn describe(error: &fjall::Error) -> String {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => error.to_string(),
        error => error.to_string(),
    }
}

/// Whether an error proves that stored data is missing or damaged. Other errors, such as too few file
/// descriptors, too little memory or a failing device, do not.
fn is_damage(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(fjall::LsmError::Io(error)) => {
            matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
            )
        }
        fjall::Error::Poisoned | fjall::Error::KeyspaceDeleted | fjall::Error::Locked => false,
        _ => true,
    }
}

/// Checks the files that every store has from its first sync mark on. Without the version, fjall would create
/// a new store over the old one. Without the names of the keyspaces, it would delete all keyspaces.
fn require_created(path: &Path, version: Option<&[u8]>) -> Result<(), StateError> {
    if version != Some(FORMAT) {
        return Err(StateError::Lost(format!("{} is missing or damaged", path.join("version").display())));
    }
    let names = path.join("keyspaces/0/current");
    if names.try_exists().map_err(failed("read", &names))? {
        Ok(())
    } else {
        Err(StateError::Lost(format!("{} is missing", names.display())))
    }
}

/// fjall reports a missing lock file like missing data. The file is empty, and operators and backup tools
/// take it for a leftover.
fn create_lock_file(path: &Path) -> Result<(), StateError> {
    let lock = path.join("lock");
    fs::OpenOptions::new().append(true).create(true).open(&lock).map(drop).map_err(failed("create", &lock))
}

/// Checks the tables after a journal was truncated. A table that contains a truncated batch proves that the
/// batch had been synced, and that its rows in other tables are lost.
fn check_tables(database: &Database, memory: MemoryBudget, truncated_after: u64) -> Result<(), StateError> {
    for name in database.list_keyspace_names() {
        let keyspace = database.keyspace(&name, || options(memory))?;
        if let Some(seqno) =
            keyspace.tree.get_highest_persisted_seqno().filter(|seqno| *seqno > truncated_after)
        {
            let what = format!(
                "{} contains batch {seqno}, but the journals end at batch {truncated_after}",
                keyspace.path().display()
            );
            return Err(StateError::Lost(what));
        }
    }
    Ok(())
}

/// The content of fjall's version file; `None` if it is missing.
fn version(path: &Path) -> Result<Option<Vec<u8>>, StateError> {
    match fs::read(path.join("version")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        version => version.map(Some).map_err(failed("read the version of", path)),
    }
}

/// Whether the first start was interrupted while it created the store. fjall writes its version file last, so
/// a store without a complete version file never contained data.
fn is_interrupted_creation(version: Option<&[u8]>, error: &fjall::Error) -> bool {
    match (error, version) {
        (fjall::Error::Io(error), None) => error.kind() == io::ErrorKind::AlreadyExists,
        (fjall::Error::InvalidVersion(None), Some(found)) => {
            found.len() <= FORMAT.len()
                && found.iter().zip(FORMAT).all(|(found, whole)| found == whole || *found == 0)
        }
        _ => false,
    }
}
