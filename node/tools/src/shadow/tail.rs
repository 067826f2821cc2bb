//! Reads the committed entries of a running etcd from its log files. It takes no lock, and keeps no file open:
//! either would keep etcd from freeing space.

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::{
    types::{LogId, LogIndex, Term},
    wal::Identity,
};
use quorate_etcd::{EtcdEntry, EtcdFrame, EtcdRecord, EtcdRecords};
use quorate_node::{import::etcd_data::first_index, storage::data_dir};
use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

/// Bytes of one read, unless a record is larger.
const READ_BYTES: usize = 64 << 10;
/// The largest record, and the most bytes of entries that wait for their commit.
const PENDING_BYTES_MAX: usize = 256 << 20;
/// This many bytes are read again, to notice that the file was replaced.
const OVERLAP_BYTES: usize = 64;

/// The log does not continue the entries so far. A new snapshot of etcd ends this.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Gap(pub(super) String);

#[derive(Debug)]
pub struct Tail {
    directory: PathBuf,
    file: PathBuf,
    /// The end of the last complete record.
    offset: u64,
    overlap: Vec<u8>,
    records: EtcdRecords,
    /// The entries up to here are not wanted.
    skipped: LogIndex,
    /// The last entry that [`Self::next`] has returned, or `skipped`.
    taken: LogIndex,
    commit: LogIndex,
    /// The entries after `taken`. Those after `commit` may still be replaced.
    pending: VecDeque<EtcdEntry>,
    pending_bytes: usize,
}

impl Tail {
    /// Begins with the entry that follows `after`.
    pub fn open(directory: &Path, after: LogIndex) -> Result<Self, Gap> {
        let file =
            data_dir::logs_of_etcd(directory).into_iter().rfind(|file| first_index(file) <= after.next());
        Ok(Self {
            directory: directory.into(),
            file: file
                .ok_or_else(|| Gap(format!("etcd has deleted the log file with entry {}", after.next())))?,
            offset: 0,
            overlap: Vec::new(),
            records: EtcdRecords::default(),
            skipped: after,
            taken: after,
            commit: LogIndex(0),
            pending: VecDeque::new(),
            pending_bytes: 0,
        })
    }

    /// The next committed entry, if there is one. etcd writes its commit index only together with a later entry, so
    /// `applied` names an entry that etcd is known to have applied. Its term is 0 if etcd does not tell it.
    ///
    /// # Errors
    /// A [`Gap`], or a file cannot be read.
    pub fn next(&mut self, applied: LogId) -> Result<Option<EtcdEntry>> {
        while self.taken >= self.commit || self.pending.is_empty() {
            if self.read()? {
                continue;
            }
            // A later record could replace an entry with this index, so this needs the end of the log.
            let is_applied = |entry: &EtcdEntry| {
                entry.id.index == applied.index && [entry.id.term, Term(0)].contains(&applied.term)
            };
            if !self.pending.iter().any(is_applied) {
                return Ok(None);
            }
            self.commit = applied.index;
        }
        let entry = self.pending.pop_front();
        self.pending_bytes -= entry.as_ref().map_or(0, |entry| entry.data.len());
        self.taken = self.taken.next();
        Ok(entry)
    }

    /// Fails if the current file was replaced or deleted.
    pub fn check(&self) -> Result<()> {
        self.read_bytes(0).map(drop)
    }

    /// Returns `false` at the end of the log.
    fn read(&mut self) -> Result<bool> {
        if self.read_records()? {
            return Ok(true);
        }
        let next = data_dir::logs_of_etcd(&self.directory).into_iter().find(|file| *file > self.file);
        let Some(next) = next else { return Ok(false) };
        // etcd completes a file before it creates the next one, but it may have done both since the read above.
        if !self.read_records()? {
            self.file = next;
            self.offset = 0;
            self.overlap = Vec::new();
        }
        Ok(true)
    }

    fn read_records(&mut self) -> Result<bool> {
        let mut bytes = self.read_bytes(READ_BYTES)?;
        if let Some(large) =
            EtcdFrame::first(&bytes).filter(|frame| (READ_BYTES..PENDING_BYTES_MAX).contains(&frame.end))
        {
            bytes = self.read_bytes(large.end)?;
        }
        let mut at = 0;
        while let Some(frame) = EtcdFrame::first(&bytes[at..]).filter(|frame| frame.end <= bytes.len() - at) {
            match self.records.decode(&bytes[at..][frame.content]) {
                Ok(record) => self.take(record)?,
                // A file appears with its first record.
                Err(what) if self.offset == 0 && at == 0 => {
                    bail!(Gap(format!("{}: {what}", self.file.display())))
                }
                // etcd still writes the record, or will replace it after a crash.
                Err(_) => break,
            }
            at += frame.end;
        }
        if at > 0 {
            self.overlap = bytes[at.saturating_sub(OVERLAP_BYTES)..at].to_vec();
            self.offset += at as u64;
        }
        Ok(at > 0)
    }

    fn read_bytes(&self, bytes: usize) -> Result<Vec<u8>> {
        let path = self.file.display();
        let overlap = self.overlap.len();
        let mut found = match read_at(&self.file, self.offset - overlap as u64, overlap + bytes) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                bail!(Gap(format!("{path} was deleted")))
            }
            found => found.with_context(|| format!("cannot read {path}"))?,
        };
        ensure!(found.starts_with(&self.overlap), Gap(format!("{path} was replaced")));
        found.drain(..overlap);
        Ok(found)
    }

    fn take(&mut self, record: EtcdRecord) -> Result<(), Gap> {
        match record {
            EtcdRecord::Entry(entry) => return self.add(entry),
            EtcdRecord::HardState { commit, .. } => self.commit = self.commit.max(commit),
            EtcdRecord::Snapshot(last)
                if last.index > self.taken && self.pending.iter().all(|entry| entry.id != last) =>
            {
                return Err(Gap(format!(
                    "etcd has received a snapshot in place of the entries up to {}",
                    last.index
                )));
            }
            EtcdRecord::Snapshot(_) | EtcdRecord::Identity(..) | EtcdRecord::Other => {}
        }
        Ok(())
    }

    fn add(&mut self, entry: EtcdEntry) -> Result<(), Gap> {
        let index = entry.id.index;
        while let Some(replaced) = self.pending.back().filter(|last| last.id.index >= index) {
            self.pending_bytes -= replaced.data.len();
            self.pending.pop_back();
        }
        if index <= self.skipped && self.taken == self.skipped {
            return Ok(());
        }
        let expected = self.pending.back().map_or(self.taken, |last| last.id.index).next();
        if index != expected {
            return Err(Gap(format!("the log of etcd has entry {index} in place of entry {expected}")));
        }
        self.pending_bytes += entry.data.len();
        self.pending.push_back(entry);
        if self.pending_bytes > PENDING_BYTES_MAX {
            return Err(Gap(format!(
                "more than {} MiB of etcd's log are not committed",
                PENDING_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }
}

fn read_at(path: &Path, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut found = Vec::with_capacity(bytes);
    file.seek(SeekFrom::Start(offset))?;
    file.take(bytes as u64).read_to_end(&mut found)?;
    Ok(found)
}

/// The IDs in the newest file of a log. They follow its first checksum.
pub fn identity(directory: &Path) -> Result<Identity> {
    let file = data_dir::logs_of_etcd(directory).pop();
    let file = file.with_context(|| format!("{} has no log of etcd", directory.display()))?;
    let bytes = read_at(&file, 0, READ_BYTES).with_context(|| format!("cannot read {}", file.display()))?;
    let mut records = EtcdRecords::default();
    let mut rest = &bytes[..];
    while let Some(frame) = EtcdFrame::first(rest).filter(|frame| frame.end <= rest.len()) {
        if let Ok(EtcdRecord::Identity(cluster, member)) = records.decode(&rest[frame.content]) {
            return Ok(Identity { cluster, member });
        }
        rest = &rest[frame.end..];
    }
    bail!("{} does not name its member", file.display())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_etcd::{EtcdLogFile, EtcdSnapshot};
    use std::fs;

    const UNKNOWN: LogId = id(0, 0);

    const fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: LogIndex(index) }
    }

    fn write(directory: &Path, (number, first): (u64, u64), bytes: &[u8]) {
        fs::write(directory.join(format!("{number:016x}-{first:016x}.wal")), [bytes, &[0; 100]].concat())
            .unwrap();
    }

    fn committed(tail: &mut Tail, applied: LogId) -> Vec<LogId> {
        std::iter::from_fn(|| tail.next(applied).unwrap()).map(|entry| entry.id).collect()
    }

    /// The entries 1 to 3 of term 1, of which the first two are committed.
    fn three_entries(data: &[u8]) -> EtcdLogFile {
        let mut file = EtcdLogFile::new(0);
        (1..=3).for_each(|index| file.entry(id(1, index), data));
        file.hard_state(Term(1), None, LogIndex(2));
        file
    }

    #[test]
    fn an_entry_waits_for_its_commit_and_may_be_replaced_until_then() {
        let folder = tempfile::tempdir().unwrap();
        let first = three_entries(&[7; READ_BYTES]);
        write(folder.path(), (0, 0), &first.bytes);
        let mut tail = Tail::open(folder.path(), LogIndex(1)).unwrap();
        assert_eq!(committed(&mut tail, id(2, 3)), [id(1, 2)]);
        let mut second = EtcdLogFile::new(first.checksum);
        let begun = second.bytes.len();
        second.entry(id(2, 3), b"new");
        for written in begun..second.bytes.len() - 8 {
            write(folder.path(), (1, 4), &second.bytes[..written]);
            assert_eq!(committed(&mut tail, id(2, 3)), []);
        }
        write(folder.path(), (1, 4), &second.bytes);
        assert_eq!(committed(&mut tail, UNKNOWN), []);
        assert_eq!(committed(&mut tail, id(2, 3)), [id(2, 3)]);
    }

    #[test]
    fn a_log_that_does_not_continue_is_a_gap() {
        let after = |change: &dyn Fn(&mut EtcdLogFile)| {
            let folder = tempfile::tempdir().unwrap();
            let mut file = three_entries(b"old");
            write(folder.path(), (0, 0), &file.bytes);
            let mut tail = Tail::open(folder.path(), LogIndex(0)).unwrap();
            assert_eq!(committed(&mut tail, UNKNOWN).len(), 2);
            change(&mut file);
            write(folder.path(), (0, 0), &file.bytes);
            tail.next(UNKNOWN).unwrap_err().downcast::<Gap>().unwrap().0
        };
        let received = EtcdSnapshot { last: id(2, 3), ..EtcdSnapshot::default() };
        assert!(after(&|file| file.snapshot(&received)).contains("has received a snapshot"));
        assert!(after(&|file| file.entry(id(1, 5), b"")).contains("entry 5 in place of entry 4"));
        assert!(after(&|file| file.entry(id(2, 2), b"")).contains("entry 2 in place of entry 3"));
        assert!(after(&|file| *file = three_entries(b"new")).contains("was replaced"));
    }
}
