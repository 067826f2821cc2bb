//! Reads the write-ahead log of an etcd member. The log has the member's ids, its vote, and the entries that
//! its database or its v2 store lacks.
//!
//! ```text
//!  record  length u64 | protobuf {type 1, crc 2, data 3} | padding to a multiple of 8
//! ```
//!
//! The checksum of a record covers the data of all records so far. The first record of each file repeats the
//! last checksum of the previous file.

use crate::reader::FileDamage;
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use quorate_core::storage::protobuf::fields;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Term};

/// Limits of the last applied entries that keep their data, for members that have stopped earlier.
const APPLIED_ENTRIES_MAX: u64 = 5_000;
const APPLIED_BYTES_MAX: usize = 32 << 20;

const LENGTH_BYTES: usize = 8;
/// Disks write whole sectors, so a write interrupted by a crash leaves sectors of zeros.
const SECTOR_BYTES: usize = 512;

/// An entry of etcd's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdEntry {
    /// Term and index in etcd's Raft.
    pub id: LogId,
    /// Whether the entry changes the members instead of the store.
    pub is_member_change: bool,
    /// Protobuf. It may have been dropped, see [`EtcdLog::emptied`].
    pub data: Bytes,
}

/// The log read so far. Its files must be read in order.
#[derive(Debug, Default)]
pub struct EtcdLog {
    /// The last entry applied to the database.
    applied: LogIndex,
    /// Entries up to here have lost their data, unless they change the members or the v2 store.
    pub emptied: LogIndex,
    /// At least the size of the later entries up to `applied`.
    kept_bytes: usize,
    checksum: Option<u32>,
    /// `None` until the record with the ids is read.
    pub identity: Option<(ClusterId, MemberId)>,
    /// The newest term that the member has seen, and its vote in this term.
    pub term: Term,
    /// `None` if the member has not voted in `term`.
    pub vote: Option<MemberId>,
    /// The entries up to the end of the log, without gaps. They include all that the database lacks.
    pub entries: Vec<EtcdEntry>,
    /// Describes an interrupted write at the end of the log, for the operator.
    pub torn: Option<String>,
}

impl EtcdLog {
    /// `applied` is the last entry that the member's database has applied.
    #[must_use]
    pub fn new(applied: LogIndex) -> Self {
        Self { applied, emptied: LogIndex(applied.0.saturating_sub(APPLIED_ENTRIES_MAX)), ..Self::default() }
    }

    /// Reads a whole file. Only the last file may end with an interrupted write.
    ///
    /// # Errors
    /// [`FileDamage`]
    pub fn read(&mut self, file: &[u8], is_last: bool) -> Result<(), FileDamage> {
        let mut at = 0;
        while let Some(length) =
            file.get(at..at + LENGTH_BYTES).and_then(|length| length.try_into().ok()).map(u64::from_le_bytes)
        {
            if length == 0 {
                break;
            }
            let [.., high] = length.to_le_bytes();
            let padding = if high & 0x80 == 0 { 0 } else { usize::from(high & 7) };
            let bytes = usize::try_from(length & ((1 << 56) - 1)).unwrap_or(usize::MAX);
            let start = at + LENGTH_BYTES;
            let record = start.checked_add(bytes).and_then(|end| file.get(start..end));
            let taken = record
                .ok_or_else(|| String::from("a record exceeds the file"))
                .and_then(|record| self.take(record));
            if let Err(what) = taken {
                let end = start.saturating_add(bytes).min(file.len());
                if is_last && has_empty_sector(file, start, end) {
                    self.torn = Some(format!("an incomplete write at offset {at}: {what}"));
                    break;
                }
                return Err(FileDamage { offset: at as u64, what });
            }
            at = start + bytes + padding;
        }
        Ok(())
    }

    fn take(&mut self, record: &[u8]) -> Result<(), String> {
        let (mut kind, mut checksum, mut data) = (0, 0, &[][..]);
        for (field, value) in fields(record).ok_or("malformed record")? {
            match field {
                1 => kind = value.number().unwrap_or(0),
                2 => {
                    checksum = u32::try_from(value.number().unwrap_or(0)).map_err(|_| "malformed checksum")?
                }
                3 => data = value.bytes().unwrap_or_default(),
                _ => {}
            }
        }
        if kind == 4 {
            if self.checksum.is_some_and(|running| running != checksum) {
                return Err("the file does not continue the previous one".into());
            }
            self.checksum = Some(checksum);
            return Ok(());
        }
        let running = crc32c::crc32c_append(self.checksum.ok_or("the file begins without a checksum")?, data);
        if running != checksum {
            return Err("checksum mismatch".into());
        }
        self.checksum = Some(running);
        match kind {
            1 => {
                let [member, cluster] = first_numbers(data).ok_or("malformed ids of the member")?;
                self.identity = Some((ClusterId(cluster), MemberId(member)));
            }
            2 => self.add(entry(data).ok_or("malformed entry")?)?,
            // The commit index in this record is ignored, because it can be older than acknowledged entries.
            3 => {
                let [term, vote] = first_numbers(data).ok_or("malformed vote")?;
                (self.term, self.vote) = (Term(term), (vote != 0).then_some(MemberId(vote)));
            }
            5 => {
                let [index, term] = first_numbers(data).ok_or("malformed record of a snapshot")?;
                self.discard_conflict(LogId { term: Term(term), index: LogIndex(index) });
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds an entry. It replaces an earlier entry with the same index and all entries after that.
    fn add(&mut self, mut entry: EtcdEntry) -> Result<(), String> {
        let index = entry.id.index;
        self.entries.truncate(self.entries.partition_point(|kept| kept.id.index < index));
        let last = self.entries.last().map_or(LogIndex(0), |last| last.id.index);
        let next = last.max(self.applied).0.saturating_add(1);
        if index.0 > next {
            return Err(format!("entry {index} follows, but entry {next} is missing"));
        }
        if last.0.saturating_add(1) != index.0 {
            // The member has received a snapshot in place of the missing entries.
            self.entries.clear();
        }
        let empty = |entry: &mut EtcdEntry| {
            if !entry.is_member_change && !is_for_v2_store(&entry.data) {
                entry.data = Bytes::new();
            }
        };
        if index <= self.emptied {
            empty(&mut entry);
        } else if index <= self.applied {
            self.kept_bytes += entry.data.len();
        }
        self.entries.push(entry);
        let first = self.entries.partition_point(|kept| kept.id.index <= self.emptied);
        for oldest in &mut self.entries[first..] {
            if self.kept_bytes <= APPLIED_BYTES_MAX || oldest.id.index > self.applied {
                break;
            }
            (self.emptied, self.kept_bytes) = (oldest.id.index, self.kept_bytes - oldest.data.len());
            empty(oldest);
        }
        Ok(())
    }

    /// Discards the entries if an applied snapshot has replaced them (Raft §7).
    fn discard_conflict(&mut self, snapshot: LogId) {
        let conflicts = |entry: &EtcdEntry| entry.id.index == snapshot.index && entry.id != snapshot;
        if snapshot.index <= self.applied && self.entries.iter().any(conflicts) {
            self.entries.clear();
        }
    }
}

/// Whether a request is one of the v2 API, or publishes the name of a member.
fn is_for_v2_store(request: &[u8]) -> bool {
    fields(request).is_some_and(|fields| fields.iter().any(|(field, _)| matches!(field, 2 | 1301)))
}

/// The fields 1 and 2 of a message.
fn first_numbers(message: &[u8]) -> Option<[u64; 2]> {
    let mut numbers = [0; 2];
    for (field, value) in fields(message)? {
        if let 1 | 2 = field {
            numbers[usize::from(field == 2)] = value.number()?.cast_unsigned();
        }
    }
    Some(numbers)
}

fn has_empty_sector(file: &[u8], start: usize, end: usize) -> bool {
    let mut at = start;
    while at < end {
        let next = ((at / SECTOR_BYTES + 1) * SECTOR_BYTES).min(end);
        if file[at..next].iter().all(|byte| *byte == 0) {
            return true;
        }
        at = next;
    }
    false
}

fn entry(data: &[u8]) -> Option<EtcdEntry> {
    let mut entry = EtcdEntry { id: LogId::default(), is_member_change: false, data: Bytes::new() };
    for (field, value) in fields(data)? {
        match field {
            1 => entry.is_member_change = value.number()? != 0,
            2 => entry.id.term = Term(value.number()?.cast_unsigned()),
            3 => entry.id.index = LogIndex(value.number()?.cast_unsigned()),
            4 => entry.data = Bytes::copy_from_slice(value.bytes()?),
            _ => {}
        }
    }
    Some(entry)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use quorate_core::storage::protobuf::{bytes_tag, number_tag, put_bytes, put_number};

    struct Writer(Vec<u8>, u32);

    impl Writer {
        fn new(checksum: u32) -> Self {
            let mut writer = Self(Vec::new(), checksum);
            writer.record(4, &[]);
            writer
        }

        fn record(&mut self, kind: i64, data: &[u8]) {
            self.1 = crc32c::crc32c_append(self.1, data);
            let mut record = Vec::new();
            put_number(number_tag(1), kind, &mut record);
            put_number(number_tag(2), i64::from(self.1), &mut record);
            put_bytes(bytes_tag(3), data, &mut record);
            let padding = (8 - record.len() % 8) % 8;
            let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
            self.0.extend((record.len() as u64 | flags).to_le_bytes());
            self.0.extend(record);
            self.0.resize(self.0.len() + padding, 0);
        }

        fn entry(&mut self, term: i64, index: i64, data: &[u8]) {
            let mut entry = Vec::new();
            put_number(number_tag(2), term, &mut entry);
            put_number(number_tag(3), index, &mut entry);
            put_bytes(bytes_tag(4), data, &mut entry);
            self.record(2, &entry);
        }
    }

    fn read(files: &[&[u8]], applied: u64) -> Result<EtcdLog, FileDamage> {
        let mut log = EtcdLog::new(LogIndex(applied));
        for (position, file) in files.iter().enumerate() {
            log.read(file, position + 1 == files.len())?;
        }
        Ok(log)
    }

    fn ids(log: &EtcdLog) -> Vec<(u64, u64)> {
        log.entries.iter().map(|entry| (entry.id.term.0, entry.id.index.0)).collect()
    }

    #[test]
    fn later_entries_replace_earlier_ones_across_files() {
        let mut first = Writer::new(0);
        first.record(1, &[8, 5, 16, 7]);
        (1..=5).for_each(|index| first.entry(1, index, b"old"));
        let mut second = Writer::new(first.1);
        second.entry(2, 4, b"new");
        second.0.resize(4_096, 0);
        let log = read(&[&first.0, &second.0], 2).unwrap();
        assert_eq!(log.identity, Some((ClusterId(7), MemberId(5))));
        assert_eq!(ids(&log), [(1, 1), (1, 2), (1, 3), (2, 4)]);
        assert!(read(&[&second.0], 2).unwrap_err().what.contains("entry 3 is missing"));
        assert!(read(&[&second.0, &first.0], 3).unwrap_err().what.contains("does not continue"));
    }

    #[test]
    fn only_the_last_applied_entries_keep_their_data() {
        for (applied, bytes) in [(APPLIED_ENTRIES_MAX + 2, 1), (6, APPLIED_BYTES_MAX / 4)] {
            let mut file = Writer::new(0);
            (1..=applied + 1).for_each(|index| file.entry(1, index.cast_signed(), &vec![b'o'; bytes]));
            let log = read(&[&file.0], applied).unwrap();
            assert_eq!(log.emptied, LogIndex(2));
            assert!(log.entries.iter().all(|entry| entry.data.is_empty() == (entry.id.index <= log.emptied)));
        }
    }

    #[test]
    fn a_snapshot_discards_conflicting_entries_but_not_the_vote() {
        let mut writer = Writer::new(0);
        (1..=5).for_each(|index| writer.entry(1, index, b"never committed"));
        writer.record(3, &[8, 3, 16, 9, 24, 4]);
        writer.record(5, &[8, 4, 16, 2]);
        let log = read(&[&writer.0], 4).unwrap();
        assert_eq!((ids(&log), log.term, log.vote), (vec![], Term(3), Some(MemberId(9))));
    }

    #[test]
    fn only_an_interrupted_write_ends_the_log_without_error() {
        let mut writer = Writer::new(0);
        writer.entry(1, 1, b"whole");
        let start = writer.0.len();
        writer.entry(1, 2, &[7; 2_000]);
        let whole = writer.0.clone();
        for cut in (start / SECTOR_BYTES + 1) * SECTOR_BYTES..whole.len() - SECTOR_BYTES {
            let mut torn = whole.clone();
            torn[cut..].fill(0);
            let log = read(&[&torn], 0).unwrap();
            assert_eq!((ids(&log), log.torn.is_some()), (vec![(1, 1)], true), "cut at {cut}");
        }
        let mut changed = whole;
        changed[start + 100] ^= 1;
        assert!(read(&[&changed], 0).is_err());
    }
}
