//! The encoding of records. A segment starts with two copies of its preamble, in different blocks of the
//! disk. Records follow on 8-byte boundaries. After the last record comes the previous content of the file:
//! zeros, or old records of a reused segment.
//!
//! ```text
//! preamble   magic [8]  version u8  zero [3]  file length u32  segment u64  seed u64  crc32c u32  zeros
//! header     header crc32c u32  body crc32c u32  length u32  version u8  zero [3]
//!            segment u64  seed u64  synced_through: segment u64, offset u64
//! body       postcard of a `Record`, then zeros to the next boundary; the body's checksum covers them
//! ```
//! A record of version 3 is plain, and one of version 4 is encrypted. Versions 1 and 2 are the same, but their logs have no
//! chains and no receipts. The length in the header is the encrypted one. The
//! encryption also authenticates the record's offset, and all header fields from the version on. So no record
//! can be moved to another position.
//!
//! All numbers are little-endian. The header has its own checksum, so its synced position can be used even if
//! the body is torn. Both checksums start from the segment's random seed. No client knows the seed, so no
//! stored value can be taken for a header.

use super::{Cipher, Record, WalDamage};
use crate::types::SegmentId;
use alloc::{format, string::String, vec::Vec};
use crc32c::crc32c_append;

/// The newest version that this release reads. It is written if the log is encrypted.
pub const WAL_VERSION: u8 = ENCRYPTED;
const PLAIN: u8 = 3;
const ENCRYPTED: u8 = 4;
const ENCRYPTED_WITHOUT_CHAINS: u8 = 2;
const PREAMBLE_VERSION: u8 = 1;

/// The unit that a disk writes completely or not at all.
pub(super) const SECTOR: usize = 512;
/// The unit that a disk or file system loses.
const BLOCK: usize = 4 << 10;
/// The offset of the first record in a segment. The bytes before it are the two copies of the preamble.
pub const RECORDS_START: usize = BLOCK + SECTOR;
/// The part of a file that [`is_blank`] needs. Zeros of this length hide the records after them, as a missing file would.
pub const FRONT_BYTES: usize = 2 << 20;
pub(super) const HEADER: usize = 48;
// The offsets of the fields in a header. Its own checksum is at offset 0, and covers all of them.
const BODY_CHECKSUM_AT: usize = 4;
const LENGTH_AT: usize = 8;
const VERSION_AT: usize = 12;
const SEGMENT_AT: usize = 16;
const SEED_AT: usize = 24;
const SYNCED_SEGMENT_AT: usize = 32;
const SYNCED_OFFSET_AT: usize = 40;

const ALIGNMENT: usize = 8;
const MAGIC: [u8; 8] = *b"QUORWAL\n";
const PREAMBLE: usize = 36;
// The offsets of the fields in a preamble.
const PREAMBLE_VERSION_AT: usize = 8;
const PREAMBLE_LENGTH_AT: usize = 12;
const PREAMBLE_SEGMENT_AT: usize = 16;
const PREAMBLE_SEED_AT: usize = 24;
const PREAMBLE_CHECKSUM_AT: usize = 32;

/// A position in the log. Segment ids only grow, so positions are ordered like their writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct LogPosition {
    pub segment: SegmentId,
    pub offset: u64,
}

/// Identifies one use of a segment file. Every record contains it, so records of other segments and of
/// earlier uses of the file are recognised.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SegmentTag {
    pub segment: SegmentId,
    pub seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordHeader {
    pub tag: SegmentTag,
    pub version: u8,
    /// Size of the body without padding.
    pub length: u32,
    /// Everything before this position was durable when the record was written.
    pub synced_through: LogPosition,
    body_checksum: u32,
}

/// The name of a segment's file in the WAL's directory.
#[must_use]
pub fn segment_file_name(segment: SegmentId) -> String {
    format!("{:016x}.wal", segment.0)
}

/// The size of a body with padding.
const fn padded(length: usize) -> usize {
    length.next_multiple_of(ALIGNMENT)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the caller has checked the length"))
}

#[expect(clippy::cast_possible_truncation, reason = "each half of the seed starts one checksum")]
const fn halves(seed: u64) -> (u32, u32) {
    (seed as u32, (seed >> 32) as u32)
}

/// The beginning of a segment, up to the first record. Its file has at least `file_bytes`.
pub(super) fn preamble(tag: SegmentTag, file_bytes: u32) -> Vec<u8> {
    let mut front = Vec::with_capacity(RECORDS_START);
    front.extend_from_slice(&MAGIC);
    front.extend_from_slice(&[PREAMBLE_VERSION, 0, 0, 0]);
    front.extend_from_slice(&file_bytes.to_le_bytes());
    front.extend_from_slice(&tag.segment.0.to_le_bytes());
    front.extend_from_slice(&tag.seed.to_le_bytes());
    let checksum = crc32c_append(0, &front);
    front.extend_from_slice(&checksum.to_le_bytes());
    front.resize(BLOCK, 0);
    front.extend_from_within(..SECTOR);
    front
}

/// The condition of a file's beginning.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Preamble {
    /// Nothing of this segment: zeros, or the old content of a reused file.
    Blank,
    /// One copy is intact. Unless `is_whole`, the other copy or the space between them is damaged.
    Own { tag: SegmentTag, file_bytes: u32, is_whole: bool },
    /// Written by a newer release.
    Newer(u8),
    /// Both copies contain data that is not a preamble of Quorate.
    Foreign,
}

pub(super) fn read_preamble(segment: SegmentId, bytes: &[u8]) -> Preamble {
    let copies = [read_copy(segment, bytes, 0), read_copy(segment, bytes, BLOCK)];
    let own = |copy: &PreambleCopy| match copy {
        PreambleCopy::Own { tag, file_bytes, version } => Some((*tag, *file_bytes, *version)),
        _ => None,
    };
    match copies.iter().find_map(own) {
        Some((.., version)) if version > PREAMBLE_VERSION => Preamble::Newer(version),
        Some((tag, file_bytes, _)) => {
            Preamble::Own { tag, file_bytes, is_whole: bytes.starts_with(&preamble(tag, file_bytes)) }
        }
        None if copies.iter().all(|copy| matches!(copy, PreambleCopy::Foreign)) => Preamble::Foreign,
        None => Preamble::Blank,
    }
}

/// Whether a file begins like a spare one: with zeros, or with the preamble of another segment. `front` is the
/// beginning of the file, up to [`FRONT_BYTES`].
#[must_use]
pub fn is_blank(segment: SegmentId, front: &[u8]) -> bool {
    read_preamble(segment, front) == Preamble::Blank
        && (written_as(front).is_some() || front.iter().all(|byte| *byte == 0))
}

/// The segment that the preamble of a file names. The file may have another name.
pub(super) fn written_as(front: &[u8]) -> Option<SegmentId> {
    [0, BLOCK].into_iter().find_map(|at| {
        let segment = SegmentId(u64_at(front.get(at..at + PREAMBLE)?, PREAMBLE_SEGMENT_AT));
        matches!(read_copy(segment, front, at), PreambleCopy::Own { .. }).then_some(segment)
    })
}

enum PreambleCopy {
    Own {
        tag: SegmentTag,
        file_bytes: u32,
        version: u8,
    },
    /// Zeros, an earlier use of the file, or damaged.
    Blank,
    Foreign,
}

fn read_copy(segment: SegmentId, bytes: &[u8], at: usize) -> PreambleCopy {
    let Some(copy) = bytes.get(at..at + PREAMBLE) else { return PreambleCopy::Blank };
    if copy.iter().all(|byte| *byte == 0) {
        return PreambleCopy::Blank;
    }
    if !copy.starts_with(&MAGIC) {
        return PreambleCopy::Foreign;
    }
    let tag = SegmentTag {
        segment: SegmentId(u64_at(copy, PREAMBLE_SEGMENT_AT)),
        seed: u64_at(copy, PREAMBLE_SEED_AT),
    };
    let whole = crc32c_append(0, &copy[..PREAMBLE_CHECKSUM_AT]) == u32_at(copy, PREAMBLE_CHECKSUM_AT);
    if whole && tag.segment == segment {
        PreambleCopy::Own {
            tag,
            file_bytes: u32_at(copy, PREAMBLE_LENGTH_AT),
            version: copy[PREAMBLE_VERSION_AT],
        }
    } else {
        PreambleCopy::Blank
    }
}

/// The position of a record, for its cipher.
fn place(header: &[u8], offset: u64) -> [u8; HEADER - VERSION_AT + 8] {
    let mut place = [0; HEADER - VERSION_AT + 8];
    place[..8].copy_from_slice(&offset.to_le_bytes());
    place[8..].copy_from_slice(&header[VERSION_AT..HEADER]);
    place
}

/// Appends one record to `out`. The record begins at `offset` in the segment; `offset` must be a record
/// boundary.
pub(super) fn encode(
    record: &Record,
    tag: SegmentTag,
    offset: u64,
    synced_through: LogPosition,
    cipher: Option<&dyn Cipher>,
    out: &mut Vec<u8>,
) {
    let start = out.len();
    out.resize(start + HEADER, 0);
    let header = &mut out[start..];
    header[VERSION_AT] = if cipher.is_some() { ENCRYPTED } else { PLAIN };
    header[SEGMENT_AT..SEED_AT].copy_from_slice(&tag.segment.0.to_le_bytes());
    header[SEED_AT..SYNCED_SEGMENT_AT].copy_from_slice(&tag.seed.to_le_bytes());
    header[SYNCED_SEGMENT_AT..SYNCED_OFFSET_AT].copy_from_slice(&synced_through.segment.0.to_le_bytes());
    header[SYNCED_OFFSET_AT..HEADER].copy_from_slice(&synced_through.offset.to_le_bytes());
    crate::storage::codec::append_body(record, out);
    if let Some(cipher) = cipher {
        cipher.seal(&place(&out[start..], offset), out, start + HEADER);
    }
    let length = out.len() - start - HEADER;
    out.resize(start + HEADER + padded(length), 0);
    let length = u32::try_from(length).expect("a record of 4 GiB");
    let (header_seed, body_seed) = halves(tag.seed);
    let body_checksum = crc32c_append(body_seed, &out[start + HEADER..]);
    let header = &mut out[start..start + HEADER];
    header[BODY_CHECKSUM_AT..LENGTH_AT].copy_from_slice(&body_checksum.to_le_bytes());
    header[LENGTH_AT..VERSION_AT].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c_append(header_seed, &header[BODY_CHECKSUM_AT..]);
    header[..BODY_CHECKSUM_AT].copy_from_slice(&checksum.to_le_bytes());
}

/// The header at the beginning of `bytes`, if its checksum is correct.
pub(super) fn read_header(bytes: &[u8]) -> Option<RecordHeader> {
    let bytes = bytes.get(..HEADER)?;
    let tag = SegmentTag { segment: SegmentId(u64_at(bytes, SEGMENT_AT)), seed: u64_at(bytes, SEED_AT) };
    (crc32c_append(halves(tag.seed).0, &bytes[BODY_CHECKSUM_AT..]) == u32_at(bytes, 0)).then(|| {
        RecordHeader {
            tag,
            version: bytes[VERSION_AT],
            length: u32_at(bytes, LENGTH_AT),
            synced_through: LogPosition {
                segment: SegmentId(u64_at(bytes, SYNCED_SEGMENT_AT)),
                offset: u64_at(bytes, SYNCED_OFFSET_AT),
            },
            body_checksum: u32_at(bytes, BODY_CHECKSUM_AT),
        }
    })
}

/// A record, or why there is none at this position.
#[derive(Debug)]
pub(super) enum ReadRecord {
    Record {
        header: RecordHeader,
        record: Record,
        /// Size of the record with header and padding.
        taken: usize,
    },
    /// More bytes are needed.
    Short,
    /// There is no intact record with this tag.
    Nothing,
}

/// Reads the record at the beginning of `bytes`, which start at `offset` of the segment.
pub(super) fn read(
    bytes: &[u8],
    segment: SegmentId,
    seed: Option<u64>,
    offset: u64,
    cipher: Option<&dyn Cipher>,
) -> Result<ReadRecord, WalDamage> {
    if bytes.len() < HEADER {
        return Ok(ReadRecord::Short);
    }
    let Some(header) = read_header(bytes) else { return Ok(ReadRecord::Nothing) };
    // A reused file still has intact records of its earlier use. They must not pass for the continuation of
    // this log.
    if header.tag.segment != segment || seed.is_some_and(|seed| seed != header.tag.seed) {
        return Ok(ReadRecord::Nothing);
    }
    if header.version > WAL_VERSION {
        return Err(WalDamage::Newer { segment, offset, version: header.version });
    }
    let length = header.length as usize;
    let taken = HEADER + padded(length);
    let Some(body) = bytes.get(HEADER..taken) else { return Ok(ReadRecord::Short) };
    // The sectors of a write arrive in any order, so an intact header proves nothing about its body. A torn
    // body may even decode, as a different command.
    if crc32c_append(halves(header.tag.seed).1, body) != header.body_checksum {
        return Ok(ReadRecord::Nothing);
    }
    let corrupt = |what: &str| WalDamage::Corrupt { segment, offset, what: what.into() };
    let opened;
    let body = match (header.version, cipher) {
        (ENCRYPTED | ENCRYPTED_WITHOUT_CHAINS, Some(cipher)) => {
            opened = cipher.open(&place(bytes, offset), &body[..length]);
            opened
                .as_deref()
                .ok_or_else(|| corrupt("the checksum is correct, but the record cannot be decrypted"))?
        }
        (ENCRYPTED | ENCRYPTED_WITHOUT_CHAINS, None) => return Err(WalDamage::Locked { segment }),
        (_, Some(_)) => return Err(corrupt("the record is not encrypted, but the log is")),
        (_, None) => &body[..length],
    };
    match postcard::take_from_bytes(body) {
        Ok((record, [])) => Ok(ReadRecord::Record { header, record, taken }),
        _ => Err(corrupt("the checksum is correct, but the record cannot be decoded")),
    }
}

/// Searches for headers with this tag from `from` on. Returns the newest position that one of them states as
/// synced.
pub(super) fn scan(bytes: &[u8], tag: SegmentTag, from: u64) -> Option<LogPosition> {
    let from = usize::try_from(from).unwrap_or(usize::MAX).max(RECORDS_START);
    let mut wanted = [0; 16];
    wanted[..8].copy_from_slice(&tag.segment.0.to_le_bytes());
    wanted[8..].copy_from_slice(&tag.seed.to_le_bytes());
    let last = bytes.len().checked_sub(HEADER)?;
    (from..=last)
        .step_by(ALIGNMENT)
        .filter(|at| bytes[at + SEGMENT_AT..at + SYNCED_SEGMENT_AT] == wanted)
        .filter_map(|at| read_header(&bytes[at..]))
        .map(|header| header.synced_through)
        .max()
}

/// Whether there is a header with any tag that states a synced position after `position`. Without a seed, a client's
/// value can pass for such a header, so this may only be a reason to refuse a log.
pub(super) fn holds_mark_after(bytes: &[u8], position: LogPosition) -> bool {
    let Some(last) = bytes.len().checked_sub(HEADER) else { return false };
    (0..=last)
        .step_by(ALIGNMENT)
        .filter(|at| bytes[at + VERSION_AT] != 0 && bytes[at + VERSION_AT + 1..at + SEGMENT_AT] == [0; 3])
        .filter_map(|at| read_header(&bytes[at..]))
        .any(|header| header.synced_through > position)
}
