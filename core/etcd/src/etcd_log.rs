//! Reads the write-ahead log of an etcd member. The log has the member's ids, its vote, and the entries that
//! its database or its v2 store lacks.

use crate::etcd_record::{EtcdEntry, EtcdFrame, EtcdRecord, EtcdRecords};
use crate::reader::FileDamage;
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use quorate_core::storage::protobuf::fields;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Term};

/// Limits of the last applied entries that keep their data, for members that have stopped earlier.
const APPLIED_ENTRIES_MAX: u64 = 5_000;
const APPLIED_BYTES_MAX: usize = 32 << 20;

/// Disks write whole sectors, so a write interrupted by a crash leaves sectors of zeros.
const SECTOR_BYTES: usize = 512;

/// The log read so far. Its files must be read in order.
#[derive(Debug, Default)]
pub struct EtcdLog {
    /// The last entry applied to the database.
    applied: LogIndex,
    /// Entries up to here have lost their data, unless they change the members or the v2 store.
    pub emptied: LogIndex,
    /// At least the size of the later entries up to `applied`.
    kept_bytes: usize,
    records: EtcdRecords,
    /// `None` until the record with the ids is read.
    pub identity: Option<(ClusterId, MemberId)>,
    /// The newest term that the member has seen, and its vote in this term.
    pub term: Term,
    /// `None` if the member has not voted in `term`.
    pub vote: Option<MemberId>,
    /// The entries up to the end of the log, without gaps. They include all that the database lacks.
    pub entries: Vec<EtcdEntry>,
    /// The last entry in a snapshot that the log names.
    snapshot: LogIndex,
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
        while let Some(EtcdFrame { content, end }) = file.get(at..).and_then(EtcdFrame::first) {
            let rest = &file[at..];
            let taken = rest
                .get(content.clone())
                .ok_or_else(|| String::from("a record exceeds the file"))
                .and_then(|record| self.take(record));
            if let Err(what) = taken {
                // A write beyond the preallocated part of the file leaves no zeros. etcd repairs this, too.
                let is_cut = content.end > rest.len();
                if is_last && (is_cut || has_empty_sector(file, at + content.start, at + content.end)) {
                    self.torn = Some(format!("an incomplete write at offset {at}: {what}"));
                    break;
                }
                return Err(FileDamage { offset: at as u64, what });
            }
            at += end;
        }
        Ok(())
    }

    /// The last entry that the log has, or has replaced by a snapshot.
    #[must_use]
    pub fn end(&self) -> LogIndex {
        self.entries.last().map_or(self.snapshot, |last| last.id.index.max(self.snapshot))
    }

    fn take(&mut self, record: &[u8]) -> Result<(), String> {
        match self.records.decode(record)? {
            EtcdRecord::Identity(cluster, member) => self.identity = Some((cluster, member)),
            EtcdRecord::Entry(entry) => self.add(entry)?,
            EtcdRecord::HardState { term, vote, .. } => (self.term, self.vote) = (term, vote),
            EtcdRecord::Snapshot(last) => {
                self.snapshot = self.snapshot.max(last.index);
                self.discard_conflict(last);
            }
            EtcdRecord::Other => {}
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
            self.emptied = oldest.id.index;
            self.kept_bytes -= oldest.data.len();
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EtcdLogFile, EtcdSnapshot};
    use alloc::vec;

    const fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: LogIndex(index) }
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
        let mut first = EtcdLogFile::new(0);
        first.identity(ClusterId(7), MemberId(5));
        (1..=5).for_each(|index| first.entry(id(1, index), b"old"));
        let mut second = EtcdLogFile::new(first.checksum);
        second.entry(id(2, 4), b"new");
        second.bytes.resize(4_096, 0);
        let log = read(&[&first.bytes, &second.bytes], 2).unwrap();
        assert_eq!(log.identity, Some((ClusterId(7), MemberId(5))));
        assert_eq!(ids(&log), [(1, 1), (1, 2), (1, 3), (2, 4)]);
        assert!(read(&[&second.bytes], 2).unwrap_err().what.contains("entry 3 is missing"));
        assert!(read(&[&second.bytes, &first.bytes], 3).unwrap_err().what.contains("does not continue"));
    }

    #[test]
    fn only_the_last_applied_entries_keep_their_data() {
        for (applied, bytes) in [(APPLIED_ENTRIES_MAX + 2, 1), (6, APPLIED_BYTES_MAX / 4)] {
            let mut file = EtcdLogFile::new(0);
            (1..=applied + 1).for_each(|index| file.entry(id(1, index), &vec![b'o'; bytes]));
            let log = read(&[&file.bytes], applied).unwrap();
            assert_eq!(log.emptied, LogIndex(2));
            assert!(log.entries.iter().all(|entry| entry.data.is_empty() == (entry.id.index <= log.emptied)));
        }
    }

    #[test]
    fn a_snapshot_discards_conflicting_entries_but_not_the_vote() {
        let mut writer = EtcdLogFile::new(0);
        (1..=5).for_each(|index| writer.entry(id(1, index), b"never committed"));
        writer.hard_state(Term(3), Some(MemberId(9)), LogIndex(4));
        writer.snapshot(&EtcdSnapshot { last: id(2, 4), ..EtcdSnapshot::default() });
        let log = read(&[&writer.bytes], 4).unwrap();
        assert_eq!((ids(&log), log.term, log.vote), (vec![], Term(3), Some(MemberId(9))));
    }

    #[test]
    fn only_an_interrupted_write_ends_the_log_without_error() {
        let mut writer = EtcdLogFile::new(0);
        writer.entry(id(1, 1), b"whole");
        let start = writer.bytes.len();
        writer.entry(id(1, 2), &[7; 2_000]);
        let whole = writer.bytes.clone();
        for cut in (start / SECTOR_BYTES + 1) * SECTOR_BYTES..whole.len() - SECTOR_BYTES {
            let mut torn = whole.clone();
            torn[cut..].fill(0);
            let log = read(&[&torn], 0).unwrap();
            assert_eq!((ids(&log), log.torn.is_some()), (vec![(1, 1)], true), "cut at {cut}");
        }
        for cut in start + 8..whole.len() - 8 {
            assert_eq!(ids(&read(&[&whole[..cut]], 0).unwrap()), [(1, 1)], "the file ends at {cut}");
            assert!(read(&[&whole[..cut], &[]], 0).is_err());
        }
        let mut changed = whole;
        changed[start + 100] ^= 1;
        assert!(read(&[&changed], 0).is_err());
    }
}
