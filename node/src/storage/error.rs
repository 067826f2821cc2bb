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
#[expect(missing_docs, reason = "the error texts describe the variants")]
pub enum StorageError {
    #[error("cannot {doing} {path}")]
    Io { doing: &'static str, path: PathBuf, source: io::Error },
    #[error("{0} is not a directory; use another --data-dir")]
    NotADataDirectory(PathBuf),
    #[error(
        "{0} contains only a part of the data of etcd; nothing was changed. Restore member/snap/db and the \
         write-ahead log (check --wal-dir), or use another --data-dir"
    )]
    Etcd(PathBuf),
    #[error(
        "{path} is in use by another process{}; stop that process, or use another --data-dir",
        .holder.map(|pid| format!(" (pid {pid})")).unwrap_or_default()
    )]
    Locked { path: PathBuf, holder: Option<i32> },
    #[error(
        "the write-ahead log in {0} is in use by another process; stop that process, or use another \
             --wal-dir"
    )]
    WalLocked(PathBuf),
    #[error("{0} is not a directory")]
    NotADirectory(PathBuf),
    #[error("cannot create a temporary directory")]
    TemporaryDirectory(#[source] io::Error),
    #[error("cannot copy the journals of {0} to {1}: {2}; TMPDIR selects another place")]
    Journals(PathBuf, PathBuf, io::Error),
    #[error("--wal-dir={given} is not possible: use {usual}, or a separate directory")]
    WalPlace { given: PathBuf, usual: PathBuf },
    #[error("{0} is not a file")]
    NotAFile(PathBuf),
    #[error("{0}")]
    Database(PathBuf, #[source] FileDamage),
    #[error("{0}: the file was changed or is incomplete")]
    Changed(DigestMismatch),
    #[error("cannot rename {0} to {1}")]
    Rename(PathBuf, PathBuf, #[source] io::Error),
    #[error(
        "{root} is incomplete, because `quorate snapshot restore` was interrupted: run \
         that command again, or delete {unfinished} to start without data"
    )]
    Interrupted { root: PathBuf, unfinished: PathBuf },
    #[error("cannot write {0}")]
    Rows(PathBuf, #[source] StateError),
    /// The reason that the importer of the core, or its source of bytes, has given.
    #[error("{0}")]
    Import(String),
    #[error("the log has nothing to write")]
    NothingToWrite,
    #[error("the thread of the write-ahead log has ended")]
    WalEnded,
    #[error(
        "the data key in {0} is damaged ({1}), so the data directory cannot be decrypted. Restore the file \
         from a copy, or replace this member: run `quorate member remove` and `quorate member add` (not with --auto-join), and \
         start it with an empty data directory (and an empty --wal-dir)"
    )]
    DamagedDataKey(PathBuf, io::Error),
    #[error(
        "--encryption-key-file is set, but the data directory has no data key ({0} is missing). If the data \
         is encrypted, restore this file. If not, start without --encryption-key-file; to encrypt the data, \
         replace this member: run `quorate member remove` and `quorate member add` (not with --auto-join), and start it with an \
         empty data directory (and an empty --wal-dir)"
    )]
    NoDataKey(PathBuf),
    #[error("{0} is missing")]
    Missing(PathBuf),
    #[error(
        "the directory is encrypted ({path}): set --encryption-key-file to a file that contains the master \
         key {master:?}"
    )]
    Encrypted { path: PathBuf, master: String },
    #[error(
        "--encryption-key-file={file} has no master key that decrypts {path}. Add the master key {master:?} \
         to the file again, below the first line and with a unique name"
    )]
    NoMasterKey { file: PathBuf, path: PathBuf, master: String },
    #[error("--encryption-key-file={0}")]
    MasterFile(PathBuf, #[source] MasterFileError),
    #[error(transparent)]
    Damage(#[from] FileDamage),
    #[error(transparent)]
    State(#[from] StateError),
    #[error(transparent)]
    Wal(#[from] WalError),
}

/// Adds the operation and its file to an error of the system.
pub fn failed(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> StorageError + Copy {
    move |source| StorageError::Io { doing, path: path.to_owned(), source }
}

/// The file with the master keys is invalid.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the variants")]
pub enum MasterFileError {
    #[error(transparent)]
    Io(io::Error),
    #[error("the file is longer than {0} bytes")]
    TooLong(u64),
    #[error("line {line} must be a name and {bytes} bytes in base64")]
    Malformed { line: usize, bytes: usize },
    #[error("the name in line {line} is longer than {limit} bytes")]
    LongName { line: usize, limit: usize },
    #[error("line {line} repeats the name {name:?}")]
    RepeatedName { line: usize, name: String },
    #[error("the file has no master key")]
    Empty,
}

/// The stored and the computed SHA-256 of a snapshot, in the notation of etcd.
#[derive(Debug, thiserror::Error)]
#[error("expected sha256 {0}, got {1}")]
pub struct DigestMismatch(pub(crate) String, pub(crate) String);
