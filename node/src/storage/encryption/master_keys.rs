//! `--encryption-key-file`: one master key per line, as a name and 32 bytes in base64. The first master key
//! encrypts data keys. Each listed master key can decrypt the data keys that were encrypted with it. Empty
//! lines and lines that begin with `#` are ignored.

use super::data_key::KEY_BYTES;
use crate::storage::error::{MasterFileError, Result, StorageError};
use base64::{Engine, engine::general_purpose::STANDARD};
use quorate_config::text_file;
use std::{fmt, io::ErrorKind, path::Path};

/// Maximum size of the file.
pub(crate) const FILE_BYTES_MAX: u64 = 64 << 10;
/// Limited, because the name is stored with the encrypted data key.
const NAME_BYTES_MAX: usize = 256;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct MasterKey {
    pub name: String,
    pub key: [u8; KEY_BYTES],
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MasterKey").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Reads at least one key. Errors never contain a key.
pub(crate) fn read(path: &Path) -> Result<Vec<MasterKey>> {
    let failed = |error| StorageError::MasterFile(path.into(), error);
    let text = text_file::read(path, FILE_BYTES_MAX).map_err(|error| match error.kind() {
        ErrorKind::FileTooLarge => failed(MasterFileError::TooLong(FILE_BYTES_MAX)),
        _ => failed(MasterFileError::Io(error)),
    })?;
    let mut keys: Vec<MasterKey> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let mut words = line.split_whitespace();
        let Some(name) = words.next().filter(|name| !name.starts_with('#')) else { continue };
        let key = words
            .next()
            .filter(|_| words.next().is_none())
            .and_then(|key| STANDARD.decode(key).ok()?.try_into().ok());
        let key = key.ok_or_else(|| failed(MasterFileError::Malformed { line: number, bytes: KEY_BYTES }))?;
        if name.len() > NAME_BYTES_MAX {
            return Err(failed(MasterFileError::LongName { line: number, limit: NAME_BYTES_MAX }));
        }
        if keys.iter().any(|known| known.name == name) {
            return Err(failed(MasterFileError::RepeatedName { line: number, name: name.into() }));
        }
        keys.push(MasterKey { name: name.to_owned(), key });
    }
    if keys.is_empty() { Err(failed(MasterFileError::Empty)) } else { Ok(keys) }
}

/// Checks that a file has master keys.
///
/// # Errors
/// The file cannot be read, or is malformed.
pub fn check(path: &Path) -> Result<()> {
    read(path).map(drop)
}
