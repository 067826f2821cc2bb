//! Errors of the data directory, its keys and imports.

use super::{state::StateError, wal::WalError};
use quorate_etcd::FileDamage;
use std::{
    io,
    path::{Path, PathBuf},
};

/// The result of an operation on stored files.
pub type Result<T, E = StorageError> = std::result::Result<T, E>;

/// A data directory, a key or a file to import cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// An operation on a file or directory has failed.
    #[error("cannot {doing} {path}")]
    Io {
        /// The verb after "cannot", such as "read".
        doing: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The path of `--data-dir` exists, but is not a directory.
    #[error("{0} is not a directory; use another --data-dir")]
    NotADataDirectory(PathBuf),
    /// This directory has files of etcd, but not all that an import needs.
    #[error(
        "{0} contains only a part of the data of etcd; nothing was changed. Restore member/snap/db and the \
         write-ahead log (check --wal-dir), or use another --data-dir"
    )]
    Etcd(PathBuf),
    /// Another process holds the lock of the data directory.
    #[error(
        "{path} is in use by another process{}; stop that process, or use another --data-dir",
        .holder.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
    )]
    Locked {
        /// The path that is in use.
        path: PathBuf,
        /// The id of that process, if it is known.
        holder: Option<i32>,
    },
    /// Another process holds the lock of this WAL directory.
    #[error(
        "the write-ahead log in {0} is in use by another process; stop that process, or use another \
             --wal-dir"
    )]
    WalLocked(PathBuf),
    /// A tool needs a directory at this path.
    #[error("{0} is not a directory")]
    NotADirectory(PathBuf),
    /// A tool has no place for its temporary copy of a store.
    #[error("cannot create a temporary directory")]
    TemporaryDirectory(#[source] io::Error),
    /// A tool cannot copy the journals from the first directory to the second, temporary one.
    #[error("cannot copy the journals of {0} to {1}: {2}; TMPDIR selects another place")]
    Journals(PathBuf, PathBuf, io::Error),
    /// The WAL would lie among the member's other files.
    #[error("--wal-dir={given} is not possible: use {usual}, or a separate directory")]
    WalPlace {
        /// The value of `--wal-dir`.
        given: PathBuf,
        /// The place of the WAL without this flag.
        usual: PathBuf,
    },
    /// The database or snapshot to read is not a regular file.
    #[error("{0} is not a file")]
    NotAFile(PathBuf),
    /// This database or snapshot is damaged.
    #[error("{0}")]
    Database(PathBuf, #[source] FileDamage),
    /// A snapshot does not match the digest at its end.
    #[error("{0}: the file was changed or is incomplete")]
    Changed(DigestMismatch),
    /// Moving the first path to the second has failed.
    #[error("cannot rename {0} to {1}")]
    Rename(PathBuf, PathBuf, #[source] io::Error),
    /// A step of a saved plan has failed.
    #[error(
        "cannot move {0} to {1}; check the disk, --wal-dir, and that all volumes are mounted. The next start continues"
    )]
    Move(PathBuf, PathBuf, #[source] io::Error),
    /// This file should have a saved plan.
    #[error(
        "a move of files was interrupted, but its plan in {0} cannot be read; start the release that has written it"
    )]
    Plan(PathBuf, #[source] serde_json::Error),
    /// A restore into the data directory has not finished.
    #[error(
        "{root} is incomplete, because `quorate snapshot restore` was interrupted: run \
         that command again, or delete {unfinished} to start without data"
    )]
    Interrupted {
        /// The data directory.
        root: PathBuf,
        /// The files that the restore has left.
        unfinished: PathBuf,
    },
    /// Imported rows cannot be stored in this directory.
    #[error("cannot write {0}")]
    Rows(PathBuf, #[source] StateError),
    /// The reason that the importer of the core, or its source of bytes, has given.
    #[error("{0}")]
    Import(String),
    /// A tool has asked for a WAL write without any record.
    #[error("the log has nothing to write")]
    NothingToWrite,
    /// The WAL's thread has stopped before it reported a write.
    #[error("the thread of the write-ahead log has ended")]
    WalEnded,
    /// This file should have the data key, but is damaged.
    #[error(
        "the data key in {0} is damaged ({1}), so the data directory cannot be decrypted. Restore the file \
         from a copy, or replace this member: run `quorate member remove` and `quorate member add` (not with --auto-join), and \
         start it with an empty data directory (and an empty --wal-dir)"
    )]
    DamagedDataKey(PathBuf, io::Error),
    /// Encryption is requested, but the existing data lacks this file with its data key.
    #[error(
        "--encryption-key-file is set, but the data directory has no data key ({0} is missing). If the data \
         is encrypted, restore this file. If not, start without --encryption-key-file; to encrypt the data, \
         replace this member: run `quorate member remove` and `quorate member add` (not with --auto-join), and start it with an \
         empty data directory (and an empty --wal-dir)"
    )]
    NoDataKey(PathBuf),
    /// The file with the data key does not exist.
    #[error("{0} is missing")]
    Missing(PathBuf),
    /// The data is encrypted, but no master key was given.
    #[error(
        "the directory is encrypted ({path}): set --encryption-key-file to a file that contains the master \
         key {master:?}"
    )]
    Encrypted {
        /// The file with the encrypted data key.
        path: PathBuf,
        /// The name of the master key that has encrypted the data key.
        master: String,
    },
    /// None of the given master keys decrypts the data key.
    #[error(
        "--encryption-key-file={file} has no master key that decrypts {path}. Add the master key {master:?} \
         to the file again, below the first line and with a unique name"
    )]
    NoMasterKey {
        /// The value of `--encryption-key-file`.
        file: PathBuf,
        /// The file with the encrypted data key.
        path: PathBuf,
        /// The name of the master key that has encrypted the data key.
        master: String,
    },
    /// This file with master keys cannot be used.
    #[error("--encryption-key-file={0}")]
    MasterFile(PathBuf, #[source] MasterFileError),
    /// A file to import is damaged.
    #[error(transparent)]
    Damage(#[from] FileDamage),
    /// An operation of the state store has failed.
    #[error(transparent)]
    State(#[from] StateError),
    /// An operation of the WAL has failed.
    #[error(transparent)]
    Wal(#[from] WalError),
}

/// Adds the operation and its file to an error of the system.
pub fn failed(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> StorageError + Copy {
    move |source| StorageError::Io { doing, path: path.to_owned(), source }
}

/// The file with the master keys is invalid.
#[derive(Debug, thiserror::Error)]
pub enum MasterFileError {
    /// The system cannot read the file.
    #[error(transparent)]
    Io(io::Error),
    /// The file exceeds this limit in bytes.
    #[error("the file is longer than {0} bytes")]
    TooLong(u64),
    /// A line is not a name followed by a key.
    #[error("line {line} must be a name and {bytes} bytes in base64")]
    Malformed {
        /// The number of the line in the file.
        line: usize,
        /// The length that a key must have.
        bytes: usize,
    },
    /// The name of a key exceeds its limit.
    #[error("the name in line {line} is longer than {limit} bytes")]
    LongName {
        /// The number of the line in the file.
        line: usize,
        /// In bytes.
        limit: usize,
    },
    /// Two keys have the same name, so the name would not identify a key.
    #[error("line {line} repeats the name {name:?}")]
    RepeatedName {
        /// The number of the line in the file.
        line: usize,
        /// The name that an earlier line has, too.
        name: String,
    },
    /// At least one key is needed to encrypt the data key.
    #[error("the file has no master key")]
    Empty,
}

/// The stored and the computed SHA-256 of a snapshot, in the notation of etcd.
#[derive(Debug, thiserror::Error)]
#[error("expected sha256 {0}, got {1}")]
pub struct DigestMismatch(pub(crate) String, pub(crate) String);
