//! Reads the write-ahead log of an etcd member. The log has the member's ids and the entries that its
//! database lacks.
//!
//! ```text
//!  record  length u64 | protobuf {type 1, crc 2, data 3} | padding to a multiple of 8
//! ```
//!
//! The checksum of a record covers the data of all records so far. The first record of each file repeats the
//! last checksum of the previous file.

use super::reader::FileDamage;
use crate::protobuf::fields;
use crate::types::{ClusterId, LogId, LogIndex, MemberId, Term};
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;

const LENGTH_BYTES: usize = 8;
/// Disks write whole sectors, so a write interrupted by a crash leaves sectors of zeros.
const SECTOR_BYTES: usize = 512;

/// An entry of etcd's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdEntry {
    pub id: LogId,
    /// Whether the entry changes the members instead of the store.
    pub is_member_change: bool,
    pub data: Bytes,
}

/// etcd's `ConfChange`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberChange {
    /// 0 adds a voter or promotes a learner, 1 removes, 2 updates, 3 adds a learner.
    pub kind: i64,
    pub member: MemberId,
    /// The member as JSON.
    pub context: Vec<u8>,
}

/// Decodes an entry that changes the members. Returns `None` if it is malformed.
#[must_use]
pub fn member_change(data: &[u8]) -> Option<MemberChange> {
    let mut change = MemberChange { kind: 0, member: MemberId(0), context: Vec::new() };
    for (field, value) in fields(data)? {
        match field {
            2 => change.kind = value.number()?,
            3 => change.member = MemberId(value.number()?.cast_unsigned()),
            4 => change.context = value.bytes()?.to_vec(),
            _ => {}
        }
    }
    Some(change)
}

/// The log read so far. Its files must be read in order.
#[derive(Debug)]
pub struct EtcdLog {
    /// The last entry applied to the database.
    applied: LogIndex,
    checksum: Option<u32>,
    pub identity: Option<(ClusterId, MemberId)>,
    /// The entries that the database lacks, without gaps.
    pub entries: Vec<EtcdEntry>,
    /// Describes an interrupted write at the end of the log, for the operator.
    pub torn: Option<String>,
}

impl EtcdLog {
    #[must_use]
    pub const fn new(applied: LogIndex) -> Self {
        Self { applied, checksum: None, identity: None, entries: Vec::new(), torn: None }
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
            1 => self.identity = Some(identity(data).ok_or("malformed ids of the member")?),
            2 => self.add(entry(data).ok_or("malformed entry")?)?,
            // Other records are ignored. The commit index in the hard state can be older than acknowledged
            // entries, and the database already contains the data of the snapshots.
            _ => {}
        }
        Ok(())
    }

    /// Adds an entry. It replaces an earlier entry with the same index and all entries after that.
    fn add(&mut self, entry: EtcdEntry) -> Result<(), String> {
        if entry.id.index <= self.applied {
            self.entries.clear();
            return Ok(());
        }
        let position = usize::try_from(entry.id.index.0 - self.applied.0 - 1).unwrap_or(usize::MAX);
        if position > self.entries.len() {
            let next = self.applied.0 + self.entries.len() as u64 + 1;
            return Err(format!("entry {} follows, but entry {next} is missing", entry.id.index));
        }
        self.entries.truncate(position);
        self.entries.push(entry);
        Ok(())
    }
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

fn identity(data: &[u8]) -> Option<(ClusterId, MemberId)> {
    let (mut cluster, mut member) = (ClusterId(0), MemberId(0));
    for (field, value) in fields(data)? {
        match field {
            1 => member = MemberId(value.number()?.cast_unsigned()),
            2 => cluster = ClusterId(value.number()?.cast_unsigned()),
            _ => {}
        }
    }
    Some((cluster, member))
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
    use crate::protobuf::{bytes_tag, number_tag, put_bytes, put_number};
    use alloc::vec;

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
        assert_eq!(ids(&log), [(1, 3), (2, 4)]);
        assert!(read(&[&second.0], 2).unwrap_err().what.contains("entry 3 is missing"));
        assert!(read(&[&second.0, &first.0], 3).unwrap_err().what.contains("does not continue"));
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
