//! Writes the files of a member that starts from a snapshot or from etcd's data: a state store, and a log
//! that continues it.
//!
//! A starting member imports the data directory of etcd with [`etcd_data`]. A restore fills an
//! [`Import`] itself.

pub mod etcd_data;

use crate::{
    random,
    storage::{
        data_dir::DataDir,
        durable,
        encryption::{FileKey, sealed_file},
        error::{DigestMismatch, Result, StorageError, failed},
        state::{FjallReader, Receiver, StateStore},
        wal::{Wal, WalError, WalListener},
    },
};
use aws_lc_rs::digest::{self, SHA256};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    consensus::Entry,
    storage::WriteBatch,
    types::{LeaseId, LogId, MemberId, Revision, StateNumber, Term, WriteNumber},
    wal::{Cipher, Identity, Planner, Record, WalSettings},
};
use quorate_etcd::{
    BLOCK_BYTES, DIGEST_BYTES, Database, Destination, EtcdState, FileBytes, ImportedKeys, Importer,
};
use std::{
    collections::BTreeSet,
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
};

/// The number of the imported state. Number 0 belongs to the state of a new log.
pub const IMPORTED_STATE: StateNumber = StateNumber(1);
/// Bytes that are read at a time to compute the digest.
const READ_BYTES: usize = 1 << 20;

/// A snapshot, or the database of an etcd member.
#[derive(Debug)]
pub struct DatabaseFile {
    file: File,
    file_bytes: u64,
    key: FileKey,
}

impl DatabaseFile {
    /// Opens a file that is not encrypted.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: &Path) -> Result<Self> {
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
        let (found, file) = opened.map_err(failed("open", path))?;
        if !found.is_file() {
            return Err(StorageError::NotAFile(path.into()));
        }
        Ok(Self { file, file_bytes: found.len(), key: None })
    }

    /// Opens the database in a file that may be encrypted, without a check of its digest.
    ///
    /// # Errors
    /// The file cannot be read, or is no database. The text names the file.
    pub fn database(path: &Path, key: FileKey) -> Result<Database<Self>> {
        Database::open(Self { key, ..Self::open(path)? })
            .map_err(|damage| StorageError::Database(path.into(), damage))
    }

    /// Whether the file ends with a digest, as a snapshot does.
    #[must_use]
    pub fn has_digest(&self) -> bool {
        self.bytes() % BLOCK_BYTES as u64 == DIGEST_BYTES as u64
    }

    /// Compares the digest at the end with the content.
    ///
    /// # Errors
    /// The digest differs, or the file cannot be read.
    pub fn check_digest(&self) -> Result<()> {
        let end = self.bytes() - DIGEST_BYTES as u64;
        let mut digest = digest::Context::new(&SHA256);
        for offset in (0..end).step_by(READ_BYTES) {
            let bytes = READ_BYTES.min(usize::try_from(end - offset).unwrap_or(usize::MAX));
            digest.update(&self.read(offset, bytes).map_err(StorageError::Import)?);
        }
        let stored = self.read(end, DIGEST_BYTES).map_err(StorageError::Import)?;
        compare_digests(&stored, digest.finish().as_ref()).map_err(StorageError::Changed)
    }
}

/// Compares the SHA-256 at the end of a snapshot with that of its content.
///
/// # Errors
/// The digests differ. The text begins as that of `etcdutl`.
pub fn compare_digests(stored: &[u8], computed: &[u8]) -> Result<(), DigestMismatch> {
    let show = |digest: &[u8]| format!("{digest:?}").replace(',', "");
    if stored == computed { Ok(()) } else { Err(DigestMismatch(show(stored), show(computed))) }
}

impl FileBytes for DatabaseFile {
    fn read(&self, offset: u64, bytes: usize) -> Result<Vec<u8>, String> {
        let read = if let Some(key) = &self.key {
            let fill = |buffer: &mut [u8], at: u64| self.file.read_exact_at(buffer, at);
            sealed_file::read(key, fill, self.file_bytes, offset, bytes)
        } else {
            let mut read = vec![0; bytes];
            self.file.read_exact_at(&mut read, offset).map(|()| read)
        };
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => "the file is too short".into(),
            _ => error.to_string(),
        })
    }

    fn bytes(&self) -> u64 {
        if self.key.is_some() { sealed_file::plain_bytes(self.file_bytes) } else { self.file_bytes }
    }
}

/// The log of the new member.
#[derive(Debug)]
pub struct LogToContinue {
    /// The IDs of etcd, or new ones after a restore.
    pub identity: Identity,
    /// The newest term that the member has seen, and its vote in this term. Without them, the members could
    /// elect a second leader in a term of etcd.
    pub term: Term,
    /// `None` if the member has not voted in `term`.
    pub vote: Option<MemberId>,
    /// The entry before `entries`, if they begin with some that the state holds already.
    pub after: Option<LogId>,
    /// Consecutive entries. The last ones may be uncommitted.
    pub entries: Vec<Entry>,
}

impl LogToContinue {
    /// The log of a member of a new cluster.
    #[must_use]
    pub const fn empty(identity: Identity) -> Self {
        Self { identity, term: Term(0), vote: None, after: None, entries: Vec::new() }
    }
}

/// Whether a file or directory exists.
///
/// # Errors
/// The disk fails.
pub fn exists(path: &Path) -> Result<bool> {
    match path.try_exists() {
        // The data directory is a file. Opening the directory reports that.
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => Ok(false),
        found => found.map_err(failed("read", path)),
    }
}

/// Renames a file or directory durably. An earlier attempt may have done so already.
///
/// # Errors
/// The disk fails, or neither path exists.
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    durable::rename(from, to).map_err(|error| StorageError::Rename(from.into(), to.into(), error))
}

/// The data directory of a new member whose rows arrive step by step. Without [`Import::finish`], no member
/// starts on it: the log comes last, and a member rejects a state without a log.
#[derive(Debug)]
pub struct Import<'a> {
    directory: &'a DataDir,
    importer: Importer,
    store: Store,
}

#[derive(Debug)]
struct Store {
    receiver: Receiver,
    root: PathBuf,
    /// Bytes of rows written so far.
    written: u64,
    /// The error of a failed write. It is kept so that a full disk is not reported as damage of the imported
    /// file.
    error: Option<StorageError>,
}

impl Store {
    fn write(&mut self, batch: WriteBatch) -> Result<(), String> {
        let bytes = batch.bytes as u64;
        let stored = self.receiver.store(IMPORTED_STATE, batch);
        let stored = stored.map_err(|error| StorageError::Rows(self.root.clone(), error));
        stored.map_err(|error| crate::full_text(self.error.insert(error)))?;
        self.written += bytes;
        Ok(())
    }
}

impl<'a> Import<'a> {
    /// Creates an empty state store. `newest` is as in [`Importer::begin`].
    ///
    /// # Errors
    /// The disk fails.
    pub fn begin(
        directory: &'a DataDir,
        state: &EtcdState,
        to: &Destination,
        newest: Revision,
    ) -> Result<Self> {
        let mut receiver = Receiver::new(directory.states(), MemoryBudget::of_process(None));
        receiver.begin(IMPORTED_STATE, true)?;
        // A member that finds no log reads the oldest state. If the empty state 0 remained, the member would
        // start without data.
        StateStore::delete(&directory.states().path(StateNumber(0)))?;
        let root = directory.root().to_owned();
        let store = Store { receiver, root, written: 0, error: None };
        Ok(Self { directory, importer: Importer::begin(state, to, newest), store })
    }

    /// Takes a row of the bucket `key` of a database, or a later change in the same form. Rows must come in
    /// order of revisions.
    ///
    /// # Errors
    /// The row is malformed, or the disk fails.
    pub fn take(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        let Self { importer, store, .. } = self;
        importer.take(key, value, &mut |batch| store.write(batch)).map_err(StorageError::Import)
    }

    /// Takes all keys of a database. `progress` is called with the bytes of rows written so far.
    ///
    /// # Errors
    /// The file is damaged, or the disk fails.
    pub fn take_all(&mut self, database: &Database<impl FileBytes>, progress: &dyn Fn(u64)) -> Result<()> {
        let Self { importer, store, .. } = self;
        let taken = importer.take_all(database, &mut |batch| {
            store.write(batch)?;
            progress(store.written);
            Ok(())
        });
        taken.map_err(|damage| store.error.take().unwrap_or_else(|| damage.into()))
    }

    /// As [`Importer::new_leases`].
    #[must_use]
    pub fn new_leases(&self) -> BTreeSet<LeaseId> {
        self.importer.new_leases()
    }

    /// Bytes of rows written so far.
    #[must_use]
    pub const fn written_bytes(&self) -> u64 {
        self.store.written
    }

    /// Writes everything except keys as it is at the end, and then the log.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish(self, log: LogToContinue, state: &EtcdState, to: &Destination) -> Result<ImportedKeys> {
        let directory = self.directory;
        let imported = self.finish_state(state, to)?;
        write_log(directory, log, to)?;
        Ok(imported)
    }

    /// As [`Self::finish`], for a state that no member runs on.
    ///
    /// # Errors
    /// The disk fails.
    pub fn finish_state(self, state: &EtcdState, to: &Destination) -> Result<ImportedKeys> {
        let Self { importer, mut store, .. } = self;
        let imported =
            importer.finish(state, to, &mut |batch| store.write(batch)).map_err(StorageError::Import)?;
        store.receiver.sync(IMPORTED_STATE)?;
        Ok(imported)
    }
}

/// Opens the state of a finished import. The receiver must outlive the reader.
///
/// # Errors
/// The state cannot be read.
pub fn open_state(directory: &DataDir) -> Result<(Receiver, FjallReader)> {
    let mut receiver = Receiver::new(directory.states(), MemoryBudget::of_process(None));
    let reader = receiver.begin(IMPORTED_STATE, false)?;
    Ok((receiver, reader))
}

/// Writes a log that begins behind the imported state.
fn write_log(
    directory: &DataDir,
    LogToContinue { identity, term, vote, after, entries }: LogToContinue,
    to: &Destination,
) -> Result<()> {
    let cipher = directory.data_key().map(|key| key as Arc<dyn Cipher>);
    let mut log =
        Planner::bootstrap_encrypted(identity, Vec::new(), WalSettings::default(), random(), cipher);
    log.planner.install_imported(after.unwrap_or(to.applied), IMPORTED_STATE);
    let last = entries.last().map_or(to.applied, |entry| entry.id);
    log.planner
        .append(&Record::HardState { term: term.max(last.term), vote: vote.filter(|_| term >= last.term) });
    for entry in entries {
        log.planner.append(&Record::Entry(entry));
    }
    write_and_stop(directory, &mut log.planner)
}

/// Writes the next records of a log and ends its threads, for a process that does not serve.
///
/// # Errors
/// The disk fails.
pub fn write_and_stop(directory: &DataDir, planner: &mut Planner) -> Result<()> {
    let (number, ops) = planner.seal().ok_or(StorageError::NothingToWrite)?;
    let (done, outcome) = mpsc::channel();
    let (wal, threads) = Wal::start(directory.wal(), FirstWrite(done))?;
    wal.write(number, ops).map_err(|_| StorageError::WalEnded)?;
    let outcome = outcome.recv().map_err(|_| StorageError::WalEnded)?;
    drop(wal);
    threads.join();
    Ok(outcome?)
}

/// Waits for the only write.
struct FirstWrite(mpsc::Sender<Result<(), WalError>>);

impl WalListener for FirstWrite {
    fn durable(&mut self, _: WriteNumber) {
        let _ = self.0.send(Ok(()));
    }

    fn failed(&mut self, error: WalError) {
        let _ = self.0.send(Err(error));
    }
}
