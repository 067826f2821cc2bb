//! The records of the write-ahead log of an etcd member.
//!
//! ```text
//!  record  length u64 | protobuf {type 1, crc 2, data 3} | padding to a multiple of 8
//! ```
//!
//! The checksum of a record covers the data of all records so far. The first record of each file repeats the
//! last checksum of the previous file.

use crate::etcd_snapshot::{EtcdSnapshot, numbers};
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use quorate_core::storage::protobuf::{bytes_tag, fields, put_bytes};
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Term};

const LENGTH_BYTES: usize = 8;

const IDENTITY: u64 = 1;
const ENTRY: u64 = 2;
const HARD_STATE: u64 = 3;
const CHECKSUM: u64 = 4;
const SNAPSHOT: u64 = 5;

/// An entry of etcd's log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EtcdEntry {
    /// Term and index in etcd's Raft.
    pub id: LogId,
    /// Whether the entry changes the members instead of the store.
    pub is_member_change: bool,
    /// Protobuf. It may have been dropped, see [`crate::EtcdLog::emptied`].
    pub data: Bytes,
    /// The checksum of this member's log up to here. It tells two logs with the same IDs apart.
    pub checksum: u32,
}

/// The content of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EtcdRecord {
    /// The owner of the log, from etcd's metadata record.
    Identity(ClusterId, MemberId),
    /// It replaces an earlier entry with the same index, and all entries after that.
    Entry(EtcdEntry),
    /// The persistent state of Raft.
    HardState {
        /// The newest term that the member has seen.
        term: Term,
        /// `None` if the member has not voted in this term.
        vote: Option<MemberId>,
        /// It can be older than acknowledged entries, because etcd does not sync it.
        commit: LogIndex,
    },
    /// The member has taken or received a snapshot that ends with this entry.
    Snapshot(LogId),
    /// A checksum, or a record of an unknown kind.
    Other,
}

/// The place of a record, relative to its first byte.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtcdFrame {
    /// The argument of [`EtcdRecords::decode`].
    pub content: core::ops::Range<usize>,
    /// The beginning of the next record.
    pub end: usize,
}

impl EtcdFrame {
    /// The record with which `bytes` begin. It may exceed them. `None` at the end of the log.
    #[must_use]
    pub fn first(bytes: &[u8]) -> Option<Self> {
        let length = u64::from_le_bytes(*bytes.first_chunk()?);
        let [.., high] = length.to_le_bytes();
        let padding = if high & 0x80 == 0 { 0 } else { usize::from(high & 7) };
        let end =
            usize::try_from(length & ((1 << 56) - 1)).unwrap_or(usize::MAX).saturating_add(LENGTH_BYTES);
        (length != 0).then(|| Self { content: LENGTH_BYTES..end, end: end.saturating_add(padding) })
    }
}

/// Decodes the records of a log in order, from the beginning of any of its files.
#[derive(Clone, Debug, Default)]
pub struct EtcdRecords {
    checksum: Option<u32>,
}

impl EtcdRecords {
    /// Decodes the next record. After an error, the same record may be tried again: etcd may still write it.
    ///
    /// # Errors
    /// The record is incomplete or damaged.
    pub fn decode(&mut self, record: &[u8]) -> Result<EtcdRecord, String> {
        let mut kind = 0;
        let mut checksum = 0;
        let mut data = &[][..];
        for (field, value) in fields(record).ok_or("malformed record")? {
            match field {
                1 => kind = value.number().unwrap_or(0).cast_unsigned(),
                2 => {
                    checksum = u32::try_from(value.number().unwrap_or(0)).map_err(|_| "malformed checksum")?
                }
                3 => data = value.bytes().unwrap_or_default(),
                _ => {}
            }
        }
        if kind == CHECKSUM {
            if self.checksum.is_some_and(|running| running != checksum) {
                return Err("the file does not continue the previous one".into());
            }
        } else if checksum
            != crc32c::crc32c_append(self.checksum.ok_or("the file begins without a checksum")?, data)
        {
            return Err("checksum mismatch".into());
        }
        let decoded = match kind {
            IDENTITY => {
                let [member, cluster] = first_numbers(data).ok_or("malformed ids of the member")?;
                EtcdRecord::Identity(ClusterId(cluster), MemberId(member))
            }
            ENTRY => EtcdRecord::Entry(entry(data, checksum).ok_or("malformed entry")?),
            HARD_STATE => {
                let [term, vote, commit] = first_numbers(data).ok_or("malformed vote")?;
                let vote = (vote != 0).then_some(MemberId(vote));
                EtcdRecord::HardState { term: Term(term), vote, commit: LogIndex(commit) }
            }
            SNAPSHOT => {
                let [index, term] = first_numbers(data).ok_or("malformed record of a snapshot")?;
                EtcdRecord::Snapshot(LogId { term: Term(term), index: LogIndex(index) })
            }
            _ => EtcdRecord::Other,
        };
        self.checksum = Some(checksum);
        Ok(decoded)
    }
}

/// The fields 1 to `N` of a message.
fn first_numbers<const N: usize>(message: &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    for (field, value) in fields(message)? {
        if let Some(number) = numbers.get_mut(usize::try_from(field).ok()?.checked_sub(1)?) {
            *number = value.number()?.cast_unsigned();
        }
    }
    Some(numbers)
}

fn entry(data: &[u8], checksum: u32) -> Option<EtcdEntry> {
    let mut entry = EtcdEntry { checksum, ..EtcdEntry::default() };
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

/// Encodes one file of a log.
#[derive(Debug)]
pub struct EtcdLogFile {
    /// The file so far.
    pub bytes: Vec<u8>,
    /// The checksum with which the next file begins.
    pub checksum: u32,
}

impl EtcdLogFile {
    /// `checksum` is the last one of the previous file, or 0.
    #[must_use]
    pub fn new(checksum: u32) -> Self {
        let mut file = Self { bytes: Vec::new(), checksum };
        file.record(CHECKSUM, &[]);
        file
    }

    /// Appends [`EtcdRecord::Identity`].
    pub fn identity(&mut self, cluster: ClusterId, member: MemberId) {
        self.record(IDENTITY, &numbers([(1, member.0), (2, cluster.0)]));
    }

    /// Appends an entry that does not change the members.
    pub fn entry(&mut self, id: LogId, data: &[u8]) {
        let mut entry = numbers([(1, 0), (2, id.term.0), (3, id.index.0)]);
        put_bytes(bytes_tag(4), data, &mut entry);
        self.record(ENTRY, &entry);
    }

    /// Appends [`EtcdRecord::HardState`].
    pub fn hard_state(&mut self, term: Term, vote: Option<MemberId>, commit: LogIndex) {
        self.record(HARD_STATE, &numbers([(1, term.0), (2, vote.map_or(0, |vote| vote.0)), (3, commit.0)]));
    }

    /// Appends [`EtcdRecord::Snapshot`].
    pub fn snapshot(&mut self, snapshot: &EtcdSnapshot) {
        let mut record = numbers([(1, snapshot.last.index.0), (2, snapshot.last.term.0)]);
        put_bytes(bytes_tag(3), &snapshot.members(), &mut record);
        self.record(SNAPSHOT, &record);
    }

    fn record(&mut self, kind: u64, data: &[u8]) {
        self.checksum = crc32c::crc32c_append(self.checksum, data);
        let mut record = numbers([(1, kind), (2, self.checksum.into())]);
        put_bytes(bytes_tag(3), data, &mut record);
        let padding = record.len().next_multiple_of(LENGTH_BYTES) - record.len();
        let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        self.bytes.extend((record.len() as u64 | flags).to_le_bytes());
        self.bytes.extend(record);
        self.bytes.resize(self.bytes.len() + padding, 0);
    }
}
