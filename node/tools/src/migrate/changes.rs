//! The temporary file with the changes that arrive during a migration. It is read while it grows.

use anyhow::{Result, anyhow};
use quorate_core::{storage::codec::FrameError, wal::Cipher as _};
use quorate_etcd::HistoryRecord;
use quorate_node::storage::{encryption::FileKey, error::failed};
use std::{
    fs::File,
    io::{BufReader, Read as _, Seek as _, SeekFrom},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// Reads the records of a file. It holds one record at a time.
#[derive(Debug)]
pub struct ChangeReader {
    file: BufReader<File>,
    path: PathBuf,
    key: FileKey,
    offset: u64,
    buffer: Vec<u8>,
}

impl ChangeReader {
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: &Path, key: FileKey) -> Result<Self> {
        let file = File::open(path).map_err(failed("open", path))?;
        let file = BufReader::with_capacity(1 << 20, file);
        Ok(Self { file, path: path.to_owned(), key, offset: 0, buffer: Vec::new() })
    }

    /// The next record; `None` at the end of the file, and at a last record that is incomplete. A later call
    /// finds the records that were appended since.
    ///
    /// # Errors
    /// The record is damaged, or the disk fails. The file cannot be read further.
    pub fn read(&mut self) -> Result<Option<HistoryRecord>> {
        self.buffer.clear();
        let mut needed = HistoryRecord::HEADER_BYTES;
        loop {
            self.fill(needed)?;
            match HistoryRecord::decode(&self.buffer) {
                Ok((record, length)) => {
                    let record =
                        self.unseal(record).ok_or_else(|| self.damage("the record cannot be decrypted"))?;
                    self.offset += length as u64;
                    return Ok(Some(record));
                }
                Err(FrameError::Short { needed: more }) if self.buffer.len() == needed && more > needed => {
                    needed = more;
                }
                Err(error) if self.is_cut(error)? => {
                    self.file.seek(SeekFrom::Start(self.offset)).map_err(failed("read", &self.path))?;
                    return Ok(None);
                }
                Err(error) => return Err(self.damage(error)),
            }
        }
    }

    fn damage(&self, what: impl std::fmt::Display) -> anyhow::Error {
        anyhow!("{} at offset {}: {what}", self.path.display(), self.offset)
    }

    fn unseal(&self, record: HistoryRecord) -> Option<HistoryRecord> {
        match (record, &self.key) {
            (HistoryRecord::Sealed(sealed), Some(key)) => {
                Some(HistoryRecord::decode(&key.open(&place(&self.path, self.offset), &sealed)?).ok()?.0)
            }
            (HistoryRecord::Sealed(_), None) | (_, Some(_)) => None,
            (record, None) => Some(record),
        }
    }

    /// Whether the rest of the file is an interrupted write. After a power failure, it may end with zeros.
    fn is_cut(&mut self, error: FrameError) -> Result<bool> {
        // A short record means that the end of the file was reached. Reading further could find records that
        // the writer has appended since.
        if !matches!(error, FrameError::Short { .. }) {
            self.fill(usize::MAX)?;
        }
        let written = self.buffer.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        Ok(HistoryRecord::is_cut(&self.buffer[..written]))
    }

    /// Reads up to `bytes` bytes of the record, or to the end of the file.
    fn fill(&mut self, bytes: usize) -> Result<()> {
        let missing = (bytes - self.buffer.len()) as u64;
        let read = self.file.by_ref().take(missing).read_to_end(&mut self.buffer);
        Ok(read.map(drop).map_err(failed("read", &self.path))?)
    }
}

/// An encrypted record is valid only in its file and at its offset.
fn place(path: &Path, offset: u64) -> Vec<u8> {
    [path.file_name().unwrap_or_default().as_encoded_bytes(), &offset.to_le_bytes()].concat()
}

/// Collects records, and writes them on demand.
#[derive(Debug)]
pub struct ChangeWriter {
    file: File,
    path: PathBuf,
    key: FileKey,
    /// Length of the file without a partial write.
    length: u64,
    waiting: Vec<u8>,
}

impl ChangeWriter {
    /// Creates or replaces the file.
    ///
    /// # Errors
    /// The disk fails.
    pub fn create(path: &Path, key: FileKey) -> Result<Self> {
        let file = File::create(path).map_err(failed("create", path))?;
        Ok(Self { file, path: path.to_owned(), key, length: 0, waiting: Vec::new() })
    }

    pub fn push(&mut self, record: &HistoryRecord) {
        let Some(key) = &self.key else { return record.encode(&mut self.waiting) };
        let mut sealed = Vec::new();
        record.encode(&mut sealed);
        key.seal(&place(&self.path, self.length + self.waiting.len() as u64), &mut sealed, 0);
        HistoryRecord::Sealed(sealed.into()).encode(&mut self.waiting);
    }

    /// Length of the file.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.length
    }

    /// Writes all records, for a file that need not survive a crash.
    ///
    /// # Errors
    /// The disk fails.
    pub fn write(&mut self) -> Result<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let written = self.file.write_all_at(&self.waiting, self.length);
        written.map_err(failed("write", &self.path))?;
        self.length += self.waiting.len() as u64;
        self.waiting.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::{Revision, WallMs};
    use quorate_etcd::Confirmation;
    use std::fs;

    #[test]
    fn zeros_are_damage_only_before_another_record() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut record = Vec::new();
        HistoryRecord::Current(Confirmation { time: WallMs(7), revision: Revision(7) }).encode(&mut record);
        let read = |parts: &[&[u8]]| {
            fs::write(file.path(), parts.concat()).unwrap();
            ChangeReader::open(file.path(), None).unwrap().read()
        };
        for written in 0..record.len() {
            assert_eq!(read(&[&record[..written], &[0; 64]]).unwrap(), None);
        }
        assert!(read(&[&[0; 64], &record]).is_err());
    }

    #[test]
    fn an_encrypted_record_is_valid_only_whole_and_in_its_place() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = || Some(quorate_node::storage::encryption::DataKey::new(&[7; 32]).into());
        let record = HistoryRecord::Current(Confirmation::default());
        let mut writer = ChangeWriter::create(file.path(), key()).unwrap();
        writer.push(&record);
        writer.write().unwrap();
        assert!(ChangeReader::open(file.path(), None).unwrap().read().is_err());
        let (sealed, mut reader) =
            (fs::read(&file).unwrap(), ChangeReader::open(file.path(), key()).unwrap());
        for written in 0..sealed.len() {
            fs::write(&file, &sealed[..written]).unwrap();
            assert_eq!(reader.read().unwrap(), None);
        }
        fs::write(&file, sealed.repeat(2)).unwrap();
        assert_eq!(reader.read().unwrap(), Some(record));
        assert!(reader.read().is_err());
    }
}
