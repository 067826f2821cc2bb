//! The sync mark: the position up to which the journals are synced. A journal alone cannot show whether its
//! invalid end is an interrupted write or damage.
//!
//! The file has two slots, which are written in turn. If a write of one slot is interrupted, the other is
//! still valid.

use quorate_core::storage::codec;
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
};

const NAME: &str = "synced";
const VERSION: u8 = 2;
/// Each slot has its own sector.
const SLOT_BYTES: u64 = 4096;
const SLOTS: u64 = 2;

/// All journal data before this position is on stable storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Mark {
    /// Counts the marks. The mark with the highest number is the current one.
    pub number: u64,
    pub journal: u64,
    /// Offset in that journal.
    pub offset: u64,
    /// The highest sequence number of a batch.
    pub seqno: u64,
    /// The sequence number of the batch after which the journals are truncated; set before the truncation. No
    /// table may contain a later batch. Reset to `None` once the tables have been checked for that.
    pub truncated_after: Option<u64>,
    /// The numbers of the lists of tables that are never merged. An older list would lack rows.
    pub lists: [u64; 3],
}

/// The open file.
#[derive(Debug)]
pub(super) struct MarkFile {
    file: File,
    mark: Mark,
}

impl MarkFile {
    /// Opens the file. If it is missing, creates it with a mark before all data; the caller syncs its name.
    ///
    /// # Errors
    /// A file that cannot be read or created, or that a newer release has written.
    pub fn open(store: &Path) -> io::Result<Self> {
        let path = store.join(NAME);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path)?;
        let mut bytes = fs::read(&path)?;
        bytes.resize((SLOTS * SLOT_BYTES) as usize, 0);
        let mut mark = Mark::default();
        for slot in bytes.chunks(SLOT_BYTES as usize) {
            match codec::decode::<Mark>(VERSION, slot, slot.len()) {
                Ok((found, _)) if found.number >= mark.number => mark = found,
                Err(error @ codec::FrameError::Version { .. }) => {
                    return Err(io::Error::other(format!("{}: {error}", path.display())));
                }
                _ => {}
            }
        }
        // No later mark would replace damage behind the slots.
        if file.metadata()?.len() != SLOTS * SLOT_BYTES {
            file.set_len(SLOTS * SLOT_BYTES)?;
        }
        Ok(Self { file, mark })
    }

    pub fn mark(&self) -> Mark {
        self.mark
    }

    /// Replaces the mark and syncs the file. Assigns the next number.
    ///
    /// # Errors
    /// A file that cannot be written.
    pub fn set(&mut self, mark: Mark) -> io::Result<()> {
        let mark = Mark { number: self.mark.number + 1, ..mark };
        self.file.write_all_at(&codec::encoded(VERSION, &mark), mark.number % SLOTS * SLOT_BYTES)?;
        self.file.sync_data()?;
        self.mark = mark;
        Ok(())
    }
}

/// Whether one of the two marks is intact and has this version. The first slot is empty until the second sync.
pub fn has_version(store: &Path, version: u8) -> bool {
    let bytes = fs::read(store.join(NAME)).unwrap_or_default();
    bytes
        .chunks(SLOT_BYTES as usize)
        .any(|slot| codec::split(slot, slot.len()).is_ok_and(|frame| frame.0 == version))
}

/// Whether one of the two marks is damaged. The next sync replaces it.
///
/// # Errors
/// A file that cannot be read.
pub fn is_damaged(store: &Path) -> io::Result<bool> {
    let bytes = match fs::read(store.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        read => read?,
    };
    let is_damaged = |slot: &[u8]| {
        slot.iter().any(|byte| *byte != 0) && codec::decode::<Mark>(VERSION, slot, slot.len()).is_err()
    };
    Ok(bytes.chunks(SLOT_BYTES as usize).any(is_damaged))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARK: Mark =
        Mark { number: 1, journal: 3, offset: 70_000, seqno: 900, truncated_after: None, lists: [4, 5, 6] };

    #[test]
    fn the_encoding_of_a_mark_is_stable() {
        let mut bytes = Vec::new();
        codec::encode(VERSION, &MARK, &mut bytes);
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(text, "0c0000003b601783020103f0a204840700040506");
    }

    #[test]
    fn two_new_marks_repair_a_file_that_was_replaced_by_a_longer_one() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(NAME), vec![0xff; 5 * SLOT_BYTES as usize]).unwrap();
        assert!(is_damaged(directory.path()).unwrap());
        let mut marks = MarkFile::open(directory.path()).unwrap();
        marks.set(MARK).and_then(|()| marks.set(MARK)).unwrap();
        assert!(!is_damaged(directory.path()).unwrap());
    }

    #[test]
    fn a_damaged_mark_falls_back_to_the_previous_one() {
        let directory = tempfile::tempdir().unwrap();
        let mut marks = MarkFile::open(directory.path()).unwrap();
        assert_eq!(marks.mark(), Mark::default());
        marks.set(MARK).unwrap();
        marks.set(Mark { offset: 80_000, truncated_after: Some(901), ..MARK }).unwrap();
        let newest = Mark { number: 2, offset: 80_000, truncated_after: Some(901), ..MARK };
        assert_eq!(MarkFile::open(directory.path()).unwrap().mark(), newest);
        // Marks with an even number are in the first slot.
        let path = directory.path().join(NAME);
        let mut bytes = fs::read(&path).unwrap();
        bytes[10] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert_eq!(MarkFile::open(directory.path()).unwrap().mark(), MARK);
    }
}
