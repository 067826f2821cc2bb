//! Files with changes. After a crash, the last record may be incomplete. The next process then starts a new
//! file, which begins with the revision after the last complete record.

use super::failed;
use crate::storage::durable;
use quorate_core::{backup::HistoryRecord, codec::FrameError, types::Revision};
use std::{
    fs::{self, File},
    io::{self, BufReader, Read as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

/// Reads the records of a file. It holds one record at a time.
#[derive(Debug)]
pub struct ChangeReader {
    file: BufReader<File>,
    path: PathBuf,
    offset: u64,
    buffer: Vec<u8>,
}

impl ChangeReader {
    /// # Errors
    /// The file cannot be opened.
    pub fn open(path: &Path) -> Result<Self, String> {
        let file = File::open(path).map_err(failed("open", path))?;
        let file = BufReader::with_capacity(1 << 20, file);
        Ok(Self { file, path: path.to_owned(), offset: 0, buffer: Vec::new() })
    }

    /// The next record; `None` at the end of the file, and at a last record that is incomplete.
    ///
    /// # Errors
    /// The record is damaged, or the disk fails. The file cannot be read further.
    pub fn read(&mut self) -> Result<Option<HistoryRecord>, String> {
        self.buffer.clear();
        let mut needed = HistoryRecord::HEADER_BYTES;
        loop {
            self.fill(needed)?;
            match HistoryRecord::decode(&self.buffer) {
                Ok((record, length)) => {
                    self.offset += length as u64;
                    return Ok(Some(record));
                }
                Err(FrameError::Short { needed: more }) if self.buffer.len() == needed && more > needed => {
                    needed = more;
                }
                Err(error) if self.is_cut(error)? => return Ok(None),
                Err(error) => {
                    return Err(format!("{} at offset {}: {error}", self.path.display(), self.offset));
                }
            }
        }
    }

    /// Whether the rest of the file is an interrupted write. After a power failure, it may end with zeros.
    fn is_cut(&mut self, error: FrameError) -> Result<bool, String> {
        // A short record means that the end of the file was reached. Reading further could find records that
        // a running backup has appended since.
        if !matches!(error, FrameError::Short { .. }) {
            self.fill(usize::MAX)?;
        }
        let written = self.buffer.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        Ok(HistoryRecord::is_cut(&self.buffer[..written]))
    }

    /// Reads up to `bytes` bytes of the record, or to the end of the file.
    fn fill(&mut self, bytes: usize) -> Result<(), String> {
        let missing = (bytes - self.buffer.len()) as u64;
        let read = self.file.by_ref().take(missing).read_to_end(&mut self.buffer);
        read.map(drop).map_err(failed("read", &self.path))
    }
}

/// Collects records, and writes them on demand.
#[derive(Debug)]
pub struct ChangeWriter {
    file: File,
    path: PathBuf,
    /// Length of the file without a partial write.
    length: u64,
    waiting: Vec<u8>,
}

impl ChangeWriter {
    /// Creates the file for changes from a revision on. A file without complete records is replaced.
    ///
    /// # Errors
    /// The disk fails.
    pub fn create(path: &Path) -> Result<Self, String> {
        let file = File::create(path).map_err(failed("create", path))?;
        durable::sync_name(path).map_err(failed("sync the directory of", path))?;
        Ok(Self { file, path: path.to_owned(), length: 0, waiting: Vec::new() })
    }

    pub fn push(&mut self, record: &HistoryRecord) {
        record.encode(&mut self.waiting);
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Bytes that are not on stable storage yet.
    #[must_use]
    pub const fn waiting_bytes(&self) -> usize {
        self.waiting.len()
    }

    /// Length of the file.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.length
    }

    /// Writes and syncs all records. After an error they are kept, and the next call writes them again.
    ///
    /// # Errors
    /// The disk fails.
    pub fn sync(&mut self) -> Result<(), String> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let written = self.file.write_all_at(&self.waiting, self.length).and_then(|()| self.file.sync_data());
        written.map_err(failed("write", &self.path))?;
        self.length += self.waiting.len() as u64;
        self.waiting.clear();
        Ok(())
    }
}

/// The bytes of all files with changes after a revision.
pub(super) fn bytes_after(changes: &[(Revision, PathBuf)], revision: Revision) -> io::Result<u64> {
    let first = changes.iter().rposition(|(first, _)| *first <= revision.next()).unwrap_or(0);
    changes[first..].iter().map(|(_, path)| Ok(fs::metadata(path)?.len())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::{backup::Confirmation, types::WallMs};

    #[test]
    fn zeros_are_damage_only_before_another_record() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut record = Vec::new();
        HistoryRecord::Current(Confirmation { time: WallMs(7), revision: Revision(7) }).encode(&mut record);
        let read = |parts: &[&[u8]]| {
            fs::write(file.path(), parts.concat()).unwrap();
            ChangeReader::open(file.path()).unwrap().read()
        };
        for written in 0..record.len() {
            assert_eq!(read(&[&record[..written], &[0; 64]]), Ok(None));
        }
        assert!(read(&[&[0; 64], &record]).is_err());
    }
}
