//! The state store, in the embedded database fjall. One thread writes the changes of applied entries to it in
//! the background; each reader sees the store at one moment.
//!
//! There are always the same four keyspaces. `meta` is an ordinary LSM tree. `index-log` and `revisions` are
//! only appended to, so fjall writes each of their rows into one file and never merges it. Space is freed by
//! deleting whole files: the [`cleaner`] first copies the rows that are still needed into the keyspace `parts`.

mod backlog;
mod cleaner;
mod creation;
mod defragmentation;
mod engine;
mod filler;
mod ingestion;
mod journal;
mod journal_end;
mod mark;
mod mending;
mod metrics;
mod parts;
mod persister;
mod reader;
mod receiving;
mod strays;
mod tables;
mod task;
#[cfg(test)]
mod tests;
mod writer;

pub(crate) use backlog::HELD_WRITE_BYTES;
pub use backlog::unpersisted_bytes;
pub(crate) use defragmentation::{Defragmented, Unfinished};
pub(super) use mark::has_version as has_mark_of_version;
pub use mark::is_damaged as has_damaged_mark;
pub use metrics::StoreMetrics;
pub use persister::Persister;
pub use reader::FjallReader;
pub(crate) use receiving::Receiver;
pub use tables::check as check_files;

use crate::{
    limits::descriptors::Descriptors,
    storage::{
        aside::{self, Reason},
        durable,
        encryption::{FileKey, OVERHEAD_BYTES},
    },
};
use bytes::Bytes;
use engine::{Inside, LsmError};
use fjall::{
    CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode,
    compaction::Leveled,
    config::{CompressionPolicy, FilterPolicy, PartitioningPolicy, PinningPolicy},
};
use journal::JournalCheck;
use mark::{Mark, MarkFile};
use parts::FileLists;
use quorate_config::memory::{BLOCK_CACHE, MEMTABLE, MemoryBudget, Share, VALUE_MEMTABLE};
use quorate_core::{
    storage::{ReadFailed, Table},
    wal::Cipher,
};
use std::{
    cell::RefCell,
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64},
};
use tables::Unchecked;

/// Each memtable becomes a file, which fjall syncs as a whole. The log waits for the disk meanwhile. The last batch
/// may exceed this size.
const MEMTABLE_BYTES_MAX: u64 = 8 << 20;
/// Writes wait while a keyspace has this many full memtables. fjall's own limit is higher, and does not count
/// the growth of a full memtable while its thread is busy.
const FULL_MEMTABLES_MAX: usize = 2;
/// A keyspace of values with more than this size is compared with its checksums only after the start.
const CHECKED_AT_START_BYTES: u64 = 64 << 20;
/// An empty file. It exists if the state half has stopped the member; the next start then checks everything.
const SUSPECT: &str = "suspect";
/// An empty file. It exists if the state differs from that of a majority.
const DIVERGED: &str = "diverged";
/// Maximum size of all journals of fjall. Opening the store replays them, including rows that are already in
/// tables. This is the minimum that fjall allows.
const JOURNAL_BYTES: u64 = 64 << 20;
/// Size of the tables that fjall merges others into. It syncs each as a whole, and the log waits for the disk
/// meanwhile: about 2 ms for each MiB on a disk of a cloud machine.
const TABLE_BYTES: u64 = 16 << 20;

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
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// An operation has failed, but the stored data may be intact.
    #[error("state store: {0}")]
    Failed(String),
    /// Stored data is missing or damaged.
    #[error("state store: {0}")]
    Lost(String),
    /// A write on a background thread of fjall has failed. fjall does not report the reason.
    #[error("state store: a background write failed")]
    Poisoned,
}

impl From<fjall::Error> for StateError {
    fn from(error: fjall::Error) -> Self {
        match error {
            fjall::Error::Poisoned => Self::Poisoned,
            error if is_damage(&error) => Self::Lost(describe(&error)),
            error => Self::Failed(describe(&error)),
        }
    }
}

impl From<io::Error> for StateError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<StateError> for ReadFailed {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Lost(what) => Self::Damaged(what),
            error => Self::Rejected(error.to_string()),
        }
    }
}

fn failed(doing: &str, path: &Path) -> impl FnOnce(io::Error) -> StateError {
    move |error| StateError::Failed(format!("cannot {doing} {}: {error}", path.display()))
}

fn no_thread(error: io::Error) -> StateError {
    StateError::Failed(format!("cannot start a thread: {error}; check the limit of processes (ulimit -u)"))
}

/// Makes the name of a file or directory durable.
fn sync_name(path: &Path) -> Result<(), StateError> {
    durable::sync_name(path).map_err(failed("sync the directory of", path))
}

/// Makes the names in an existing store durable. A killed process may have left one unsynced, such as that of its
/// newest list of tables. The next sync mark covers all that this start finds, and fjall deletes the earlier list.
/// fjall syncs the name of a table before any list has it.
fn sync_names(store: &Path) -> io::Result<()> {
    let keyspaces = store.join("keyspaces");
    let each = (0..=KEYSPACES.len()).map(|number| keyspaces.join(number.to_string()));
    let others =
        [durable::parent(store).to_owned(), store.to_owned(), store.join("version"), keyspaces.clone()];
    durable::sync_together(&Vec::from_iter(each.chain(others).filter(|name| name.exists())))
}

/// The keyspaces, in the order of their creation.
struct Keyspaces {
    meta: Keyspace,
    index_log: Keyspace,
    revisions: Keyspace,
    /// Rows that the cleaner has copied from `revisions`, see [`parts`].
    parts: Keyspace,
    /// Encrypts values. Keys are not encrypted, because fjall sorts by them.
    data_key: FileKey,
    /// Rises whenever a batch arrives, so that the cleaner notices writers. Their rows may be written much later.
    arrivals: AtomicU64,
}

/// fjall numbers its keyspaces, and names their directories by these numbers. These hold the values.
const VALUE_KEYSPACES: [u64; 2] = [3, 4];

/// Their names and the memory for their memtables, in the order of their numbers.
const KEYSPACES: [(&str, Share, Kind); 4] = [
    ("meta", MEMTABLE, Kind::Merged),
    ("index-log", MEMTABLE, Kind::Appended),
    ("revisions", VALUE_MEMTABLE, Kind::Appended),
    ("parts", VALUE_MEMTABLE, Kind::Appended),
];

#[derive(Clone, Copy)]
enum Kind {
    Merged,
    Appended,
}

impl Kind {
    fn options(self) -> KeyspaceCreateOptions {
        let options = KeyspaceCreateOptions::default();
        match self {
            Self::Merged => {
                options.compaction_strategy(Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES)))
            }
            // The index knows which rows exist, so these need no filter, and nothing of a file stays in memory but
            // the top of its own index.
            Self::Appended => options
                .compaction_strategy(engine::never_merged())
                .data_block_compression_policy(CompressionPolicy::disabled())
                .filter_policy(FilterPolicy::disabled())
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .index_block_pinning_policy(PinningPolicy::disabled()),
        }
    }
}

impl Keyspaces {
    /// Creates those that are missing. The checks of the caller show whether they had rows.
    fn open(database: &Database, memory: MemoryBudget, data_key: FileKey) -> Result<Self, StateError> {
        let is_complete = database.keyspace_count() == KEYSPACES.len();
        let open = |at: usize| {
            let (name, share, kind) = KEYSPACES[at];
            open_keyspace(database, name, memtable_bytes(memory, share), kind.options())
        };
        let keyspaces = Self {
            meta: open(0)?,
            index_log: open(1)?,
            revisions: open(2)?,
            parts: open(3)?,
            data_key,
            arrivals: AtomicU64::new(0),
        };
        if !is_complete {
            // fjall syncs the content of a keyspace's directory, but not its entry in the parent directory.
            sync_name(Inside(&keyspaces.parts).path())?;
        }
        Ok(keyspaces)
    }

    /// The keyspace to which the rows of a table are written.
    const fn of(&self, table: Table) -> &Keyspace {
        match table {
            Table::Meta => &self.meta,
            Table::Revisions => &self.revisions,
            Table::IndexLog => &self.index_log,
        }
    }

    /// The keyspaces that fjall never merges.
    const fn appended(&self) -> [&Keyspace; 3] {
        [&self.index_log, &self.revisions, &self.parts]
    }

    /// The numbers of the current lists of files of [`Self::appended`]. Each change increments a number.
    fn list_numbers(&self) -> [u64; 3] {
        self.appended().map(|keyspace| Inside(keyspace).list_number())
    }

    /// The bytes that encryption adds to a value.
    const fn sealing_bytes(&self) -> usize {
        if self.data_key.is_some() { OVERHEAD_BYTES } else { 0 }
    }

    /// Encrypts a value. The encryption binds it to the key of its row.
    fn seal(&self, table: Table, key: &[u8], value: Bytes) -> Bytes {
        let Some(data_key) = &self.data_key else { return value };
        let mut sealed = Vec::with_capacity(value.len() + OVERHEAD_BYTES);
        sealed.extend_from_slice(&value);
        data_key.seal(&place(table, key), &mut sealed, 0);
        sealed.into()
    }

    /// Decrypts a value. `None`: it is not the value that was stored in this row.
    fn unseal(&self, table: Table, key: &[u8], stored: Bytes) -> Option<Bytes> {
        match &self.data_key {
            Some(data_key) => data_key.open(&place(table, key), &stored).map(Bytes::from),
            None => Some(stored),
        }
    }
}

fn place(table: Table, key: &[u8]) -> Vec<u8> {
    [&[table as u8], key].concat()
}

/// The size at which a memtable with this share of the budget becomes a file.
#[must_use]
pub fn memtable_bytes(memory: MemoryBudget, share: Share) -> u64 {
    (memory.of(share) as u64).min(MEMTABLE_BYTES_MAX)
}

/// Opens a keyspace. The size of its memtables and the options apply only if it is created.
fn open_keyspace(
    database: &Database,
    name: &str,
    memtable_bytes: u64,
    options: KeyspaceCreateOptions,
) -> fjall::Result<Keyspace> {
    let found =
        database.list_keyspace_names().into_iter().find(|found| found.split('/').next() == Some(name));
    let name = found.map_or_else(|| keyspace_name(name, memtable_bytes), |found| found.to_string());
    database.keyspace(&name, || options.max_memtable_size(memtable_bytes))
}

/// fjall does not tell the size of a keyspace's memtables, so it is part of the name, unless it is the largest.
fn keyspace_name(name: &str, memtable_bytes: u64) -> String {
    if memtable_bytes < MEMTABLE_BYTES_MAX { format!("{name}/{memtable_bytes}") } else { name.to_owned() }
}

/// See [`keyspace_name`].
fn created_memtable_bytes(keyspace: &Keyspace) -> u64 {
    keyspace.name().split_once('/').and_then(|(_, bytes)| bytes.parse().ok()).unwrap_or(MEMTABLE_BYTES_MAX)
}

/// Whether the next write must wait for fjall's thread. Each write to a full memtable queues a request for that
/// thread, which also sends requests to itself. With 1,000 requests in the queue, it would wait forever.
fn awaits_flush(keyspace: &Keyspace) -> bool {
    let inside = Inside(keyspace);
    inside.full_memtables() >= FULL_MEMTABLES_MAX
        || inside.memtable_bytes() > created_memtable_bytes(keyspace)
}

/// The open store. Only the persister writes to it.
pub struct StateStore {
    database: Database,
    path: PathBuf,
    marks: MarkFile,
    memory: MemoryBudget,
    keyspaces: Arc<Keyspaces>,
    files: RefCell<FileLists>,
    /// Files that were not compared with their checksums yet.
    unchecked: Vec<Unchecked>,
    /// Whether the state half has stopped the previous process, so that all rows should be checked.
    pub is_suspect: bool,
    /// Each reader has a clone, so that the number of readers is known.
    readers: Arc<()>,
    /// A description of the repairs when the store was opened.
    pub repaired: Option<String>,
    /// Whether damaged files of values were replaced. A copy may lack rows then.
    pub is_mended: bool,
}

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore")
            .field("path", &self.path)
            .field("repaired", &self.repaired)
            .finish_non_exhaustive()
    }
}

fn open_database(path: &Path, memory: MemoryBudget, workers: usize) -> fjall::Result<Database> {
    engine::with_workers(Database::builder(path), workers)
        .cache_size(memory.of(BLOCK_CACHE) as u64)
        .max_journaling_size(JOURNAL_BYTES)
        .journal_compression(CompressionType::None)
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
    pub fn open(path: &Path, memory: MemoryBudget, data_key: FileKey) -> Result<Self, StateError> {
        Self::open_with(path, memory, data_key, WORKERS)
    }

    /// As [`Self::open`], for a copy that is only read.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_copy(path: &Path, memory: MemoryBudget, data_key: FileKey) -> Result<Self, StateError> {
        Self::open_with(path, memory, data_key, NO_WORKERS)
    }

    fn open_with(
        path: &Path,
        memory: MemoryBudget,
        data_key: FileKey,
        workers: usize,
    ) -> Result<Self, StateError> {
        fs::create_dir_all(path).map_err(failed("create", path))?;
        strays::move_aside(path)?;
        let mut marks = MarkFile::open(path).map_err(failed("open the sync mark in", path))?;
        let mut repaired = None;
        let mut unchecked = Vec::new();
        let mut damaged = Vec::new();
        let is_suspect = path.join(SUSPECT).exists();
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
            if workers != NO_WORKERS {
                sync_names(path).map_err(failed("sync", path))?;
            }
            let checked_bytes =
                if is_suspect || workers == NO_WORKERS { u64::MAX } else { CHECKED_AT_START_BYTES };
            (unchecked, damaged) = tables::check_at_start(path, checked_bytes)?;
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
        let created = if found.is_none() { creation::create(path, memory) } else { Ok(()) };
        let database = match created.and_then(|()| open_database(path, memory, workers)) {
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
                let path = damaged.first().map_or(path, PathBuf::as_path);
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
        let keyspaces = Arc::new(Keyspaces::open(&database, memory, data_key)?);
        ingestion::delete_unfinished(&keyspaces, &marks.mark())?;
        check_tables(&keyspaces, &marks.mark())?;
        let mut store = Self {
            database,
            path: path.to_path_buf(),
            marks,
            memory,
            keyspaces,
            files: RefCell::default(),
            unchecked,
            is_suspect,
            readers: Arc::default(),
            repaired,
            is_mended: !damaged.is_empty(),
        };
        // All data that was found is now on stable storage.
        store.mark_synced()?;
        if let Some(first) = damaged.first() {
            store.mend(&damaged, workers == NO_WORKERS)?;
            store.mark_synced()?;
            // The file may have been that of another store, and rows outside its range may be missing.
            store.is_suspect = true;
            let what = format!("replaced {} by its intact rows, because it was damaged", first.display());
            store.repaired = Some(store.repaired.into_iter().chain([what]).collect::<Vec<_>>().join("; "));
        }
        Ok(store)
    }

    /// Moves a damaged store aside, and creates an empty one.
    ///
    /// # Errors
    /// The disk fails.
    pub fn replace_lost(
        path: &Path,
        memory: MemoryBudget,
        data_key: FileKey,
        what: &str,
    ) -> Result<Self, StateError> {
        let moved = match aside::put(path, durable::parent(path), Reason::Damaged) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => "no file was left".to_owned(),
            moved => {
                format!("its files were moved to {}", moved.map_err(failed("move aside", path))?.display())
            }
        };
        fs::create_dir(path).map_err(failed("create", path))?;
        sync_name(path)?;
        let mut store = Self::open(path, memory, data_key)?;
        store.repaired = Some(format!("{what}; {moved}, and an empty state store was created"));
        Ok(store)
    }

    /// Syncs all written data, and moves the sync mark, so that later damage to this data is detected.
    fn sync(&mut self) -> Result<(), StateError> {
        self.database.persist(PersistMode::SyncAll)?;
        let last = self.marks.mark();
        self.mark_synced()?;
        // The log is released after two syncs, because then both slots of the mark cover its entries.
        if self.marks.mark() == last {
            self.marks.set(last).map_err(failed("write the sync mark in", &self.path))?;
        }
        Ok(())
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
            seqno: engine::next_seqno(&self.database).saturating_sub(1),
            truncated_after: None,
            lists: self.keyspaces.list_numbers(),
            ..last
        };
        if mark == last && mark.number > 0 {
            return Ok(());
        }
        self.marks.set(mark).map_err(failed("write the sync mark in", &self.path))
    }

    /// A reader of the data that is stored now.
    #[must_use]
    pub fn reader(&self) -> FjallReader {
        FjallReader::new(self)
    }
}

/// `free_bytes`: the free space on the disk, if known. An error on a background thread has no description,
/// and a full disk is its most likely cause.
fn explain(path: &Path, error: &StateError, free_bytes: Option<u64>) -> String {
    let what = format!("{}: {error}", path.display());
    match (error, free_bytes) {
        (StateError::Poisoned, Some(free)) if free < JOURNAL_BYTES => {
            format!(
                "{what}: No space left on device, only {free} bytes are free; free disk space and \
                 start this member again"
            )
        }
        (StateError::Poisoned, _) => format!("{what}; earlier log lines have the reason"),
        (StateError::Failed(_) | StateError::Lost(_), _) => what,
    }
}

/// fjall prints its errors as Rust code.
fn describe(error: &fjall::Error) -> String {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => error.to_string(),
        fjall::Error::Storage(LsmError::ChecksumMismatch { .. }) => {
            "a block is damaged (checksum mismatch)".to_owned()
        }
        fjall::Error::Storage(LsmError::InvalidHeader(_) | LsmError::InvalidTag(_)) => {
            "a block is damaged (invalid format)".to_owned()
        }
        error => error.to_string(),
    }
}

/// Whether an error proves that stored data is missing or damaged. Other errors, such as too few file
/// descriptors, too little memory or a failing device, do not.
fn is_damage(error: &fjall::Error) -> bool {
    match error {
        fjall::Error::Io(error) | fjall::Error::Storage(LsmError::Io(error)) => {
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

/// Checks that the tables fit the sync mark.
fn check_tables(keyspaces: &Keyspaces, mark: &Mark) -> Result<(), StateError> {
    for ((keyspace, found), synced) in
        keyspaces.appended().into_iter().zip(keyspaces.list_numbers()).zip(mark.lists)
    {
        if found < synced {
            let path = Inside(keyspace).path().display();
            return Err(StateError::Lost(format!(
                "{path} has the list of tables {found}, but list {synced} was synced"
            )));
        }
    }
    // A table that contains a truncated batch proves that the batch had been synced, and that its rows in other
    // tables are lost.
    let Some(truncated_after) = mark.truncated_after else { return Ok(()) };
    for keyspace in [&keyspaces.meta, &keyspaces.index_log, &keyspaces.revisions].map(Inside) {
        if let Some(seqno) = keyspace.stored_seqno().filter(|seqno| *seqno > truncated_after) {
            let path = keyspace.path().display();
            return Err(StateError::Lost(format!(
                "{path} contains batch {seqno}, but the journals end at batch {truncated_after}"
            )));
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

/// Whether the first start was interrupted while it created the store. The version file is written last, so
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
