//! Checks the journals of fjall before fjall opens them. fjall truncates a journal at the first invalid byte,
//! even if the data was synced.
//!
//! The pages of unsynced batches reach the disk in any order. So after a power failure, the end of a batch
//! may be on disk while its middle is not. Such a tail is truncated here: no other data depends on it,
//! because the log still contains its entries. Synced data is never truncated, because it may exist nowhere
//! else.
//!
//! The format is that of the pinned release of fjall: `Start(1) count u32 seqno u64`, items, `End(3)
//! xxh3-of-items u64 "FJL\x03"`. Zeros may follow the last batch, because fjall creates a journal with its
//! full size.

use super::{engine::FULL_JOURNAL_BYTES, mark::Mark};
use nix::{
    errno::Errno,
    unistd::{Whence, lseek},
};
use std::{
    fs::{self, File},
    io::{self, BufReader, Read, Seek, SeekFrom},
    ops::Range,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};
use xxhash_rust::xxh3::Xxh3;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const TRAILER: &[u8] = b"FJL\x03";
/// Size of a read.
const BUFFER_BYTES: usize = 256 << 10;

/// The result of the check.
#[derive(Debug)]
pub(super) enum JournalCheck {
    Intact,
    /// The newest journal ends with an incomplete write that was not synced.
    Incomplete(IncompleteWrite),
    /// Synced data is damaged or missing.
    Damaged(String),
}

/// An incomplete write at the end of a journal.
#[derive(Debug)]
pub(super) struct IncompleteWrite {
    path: PathBuf,
    at: u64,
    length: u64,
    /// The newest known batch before it.
    pub seqno: u64,
}

impl IncompleteWrite {
    /// Truncates the journal, and returns a description.
    pub fn truncate(&self) -> io::Result<String> {
        let file = fs::OpenOptions::new().write(true).open(&self.path)?;
        file.set_len(self.at)?;
        file.sync_all()?;
        Ok(format!(
            "journal {} truncated at byte {} of {}: a write was interrupted before its sync",
            self.path.display(),
            self.at,
            self.length
        ))
    }
}

/// Reads and checks all journals.
///
/// # Errors
/// A journal that cannot be read.
pub(super) fn inspect(store: &Path, mark: &Mark) -> io::Result<JournalCheck> {
    let journals = list(store)?;
    let Some((newest, _)) = journals.last() else {
        // fjall creates a journal before its version file.
        return Ok(JournalCheck::Damaged(format!("{} has no journal", store.display())));
    };
    if *newest < mark.journal {
        return Ok(JournalCheck::Damaged(format!("{} is missing", path_of(store, mark.journal).display())));
    }
    if let Some(pair) = journals.windows(2).find(|pair| pair[0].0 + 1 != pair[1].0) {
        return Ok(JournalCheck::Damaged(format!(
            "{} is missing between other journals",
            path_of(store, pair[0].0 + 1).display()
        )));
    }
    let mut previous = None;
    for (id, path) in &journals {
        let mut batches = Batches::open(path, 0)?;
        // The mark is at the end of a batch. The batches of another store's journal end elsewhere.
        let mut fits_mark = *id != mark.journal || mark.offset == 0;
        while let Some(batch) = batches.next(Reading::Checksums)? {
            // The head of a batch has no checksum, but sequence numbers always increase.
            if previous.is_some_and(|previous| batch <= previous) {
                break;
            }
            previous = Some(batch);
            batches.at = batches.position()?;
            fits_mark |= batches.at == mark.offset;
        }
        let at = batches.at;
        let length = batches.length;
        if !fits_mark {
            let what = format!(
                "{} is damaged at byte {}, although the file was synced up to byte {}",
                path.display(),
                at.min(mark.offset),
                mark.offset
            );
            return Ok(JournalCheck::Damaged(what));
        }
        // A cut between two batches leaves no invalid byte.
        let is_cut = *id < mark.journal && at <= FULL_JOURNAL_BYTES;
        if !is_cut && only_zeros(path, at)? {
            continue;
        }
        if id != newest {
            return Ok(JournalCheck::Damaged(format!(
                "{} is damaged at byte {at}, although the file was synced completely",
                path.display()
            )));
        }
        // The mark may have a later batch: its offset stops at damage, but its sequence number does not.
        let mut seqno = previous.unwrap_or(mark.seqno);
        if previous.is_none() {
            // fjall has deleted the earlier journals, so their batches are in tables. The tables therefore
            // contain all batches before the incomplete one.
            let torn = Batches::open(path, at)?.start()?;
            seqno = seqno.max(torn.map_or(0, |(number, _)| number.saturating_sub(1)));
        }
        return Ok(JournalCheck::Incomplete(IncompleteWrite { path: path.clone(), at, length, seqno }));
    }
    Ok(JournalCheck::Intact)
}

/// The number of the newest journal, and the end of its last batch. Starts at the position `from`.
///
/// # Errors
/// A journal that cannot be read.
pub(super) fn end(store: &Path, from: (u64, u64)) -> io::Result<(u64, u64)> {
    // Older journals may be deleted, because all their batches are in tables.
    let newest = list(store)?.last().map_or(from.0, |(newest, _)| *newest);
    let begin = if newest == from.0 { from.1 } else { 0 };
    let mut batches = Batches::open(&path_of(store, newest), begin)?;
    while batches.next(Reading::Lengths)?.is_some() {
        batches.at = batches.position()?;
    }
    Ok((newest, batches.at))
}

pub(super) fn path_of(store: &Path, journal: u64) -> PathBuf {
    store.join(format!("{journal}.jnl"))
}

/// Takes the number of a row's keyspace, and its key.
type VisitKey<'a> = dyn FnMut(u64, &[u8]) + 'a;

/// Visits each change in the journals, oldest first. No batch may be written meanwhile.
///
/// # Errors
/// A journal that cannot be read.
pub(super) fn visit_keys(store: &Path, visit: &mut VisitKey<'_>) -> io::Result<()> {
    for (_, path) in list(store)? {
        let mut batches = match Batches::open(&path, 0) {
            // fjall has just deleted it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        while batches.next(Reading::Keys(visit))?.is_some() {}
    }
    Ok(())
}

/// Writes the unsynced batches of the newest journal again, and syncs them. Older journals were synced when
/// the next one began.
///
/// The batches were read from the page cache. After a failed sync, the cache may contain data that is not on
/// disk but is marked as written. A sync alone would then not write it. Returns the range of bytes that were
/// written.
///
/// # Errors
/// A journal that cannot be read or written.
pub(super) fn write_again(store: &Path, mark: &Mark) -> io::Result<Range<u64>> {
    let (newest, end) = end(store, (mark.journal, mark.offset))?;
    let from = if newest == mark.journal { mark.offset } else { 0 };
    let file = fs::OpenOptions::new().read(true).write(true).open(path_of(store, newest))?;
    let mut buffer = vec![0; BUFFER_BYTES];
    for at in (from..end).step_by(BUFFER_BYTES) {
        let count = usize::try_from(end - at).unwrap_or(usize::MAX).min(BUFFER_BYTES);
        file.read_exact_at(&mut buffer[..count], at)?;
        file.write_all_at(&buffer[..count], at)?;
    }
    if from < end {
        file.sync_all()?;
    }
    Ok(from..end)
}

fn list(store: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(store)? {
        let path = entry?.path();
        let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".jnl")?.parse().ok());
        found.extend(number.map(|number| (number, path)));
    }
    found.sort();
    Ok(found)
}

fn only_zeros(path: &Path, mut from: u64) -> io::Result<bool> {
    let file = File::open(path)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let zeros = vec![0; BUFFER_BYTES];
    loop {
        // Most of a new journal is a hole, which need not be read.
        from = match lseek(&file, i64::try_from(from).map_err(io::Error::other)?, Whence::SeekData) {
            Ok(data) => data.cast_unsigned(),
            Err(Errno::ENXIO) => return Ok(true),
            Err(_) => from,
        };
        match file.read_at(&mut buffer, from)? {
            0 => return Ok(true),
            count if buffer[..count] != zeros[..count] => return Ok(false),
            count => from += count as u64,
        }
    }
}

fn word(bytes: &[u8]) -> u32 {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

/// The parts of a batch that are read.
enum Reading<'a, 'v> {
    Lengths,
    Keys(&'a mut VisitKey<'v>),
    Checksums,
}

/// Iterates over the batches of a journal.
struct Batches {
    file: BufReader<File>,
    /// The end of the last batch that the caller has accepted.
    at: u64,
    length: u64,
    buffer: Vec<u8>,
}

impl Batches {
    fn open(path: &Path, at: u64) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
        file.seek(SeekFrom::Start(at))?;
        Ok(Self { file, at, length, buffer: Vec::new() })
    }

    fn position(&mut self) -> io::Result<u64> {
        self.file.stream_position()
    }

    /// The sequence number of the next batch, if it is complete.
    fn next(&mut self, reading: Reading<'_, '_>) -> io::Result<Option<u64>> {
        match self.read_batch(reading) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            other => other,
        }
    }

    /// The sequence number of a batch, and its number of items.
    fn start(&mut self) -> io::Result<Option<(u64, u32)>> {
        let mut start = [0; 13];
        match self.file.read_exact(&mut start) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            read => read?,
        }
        let [tag, _, _, _, _, number @ ..] = start;
        Ok((tag == START).then(|| (u64::from_le_bytes(number), word(&start[1..5]))))
    }

    fn read_batch(&mut self, mut reading: Reading<'_, '_>) -> io::Result<Option<u64>> {
        let Some((number, count)) = self.start()? else { return Ok(None) };
        let mut hash = matches!(reading, Reading::Checksums).then(Xxh3::new);
        for _ in 0..count {
            let [tag] = self.array()?;
            if let Some(hash) = &mut hash {
                hash.update(&[tag]);
            }
            let length = match tag {
                ITEM => {
                    // Type, compression, keyspace, and the lengths of the key, the value and the stored
                    // value.
                    let head: [u8; 20] = self.array()?;
                    if let Some(hash) = &mut hash {
                        hash.update(&head);
                    }
                    let mut key_bytes = u16::from_le_bytes([head[10], head[11]]);
                    if let Reading::Keys(visit) = &mut reading {
                        self.buffer.resize(std::mem::take(&mut key_bytes).into(), 0);
                        self.file.read_exact(&mut self.buffer)?;
                        visit(u64::from(word(&head[2..])) | u64::from(word(&head[6..])) << 32, &self.buffer);
                    }
                    u64::from(key_bytes) + u64::from(word(&head[16..]))
                }
                CLEAR => 8,
                _ => return Ok(None),
            };
            self.skip(length, hash.as_mut())?;
        }
        let end: [u8; 13] = self.array()?;
        let sound = hash.is_none_or(|hash| end[1..9] == hash.digest().to_le_bytes());
        Ok((end[0] == END && sound && end[9..] == *TRAILER).then_some(number))
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    /// Skips `length` bytes. A damaged length may point beyond the end of the file.
    fn skip(&mut self, length: u64, hash: Option<&mut Xxh3>) -> io::Result<()> {
        let Some(hash) = hash else {
            return self.file.seek_relative(i64::try_from(length).map_err(io::Error::other)?);
        };
        let mut left = length;
        while left > 0 {
            let count = usize::try_from(left).unwrap_or(usize::MAX).min(BUFFER_BYTES);
            self.buffer.resize(count, 0);
            self.file.read_exact(&mut self.buffer)?;
            hash.update(&self.buffer);
            left -= count as u64;
        }
        Ok(())
    }
}
