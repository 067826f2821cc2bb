//! Versions of keys, and their packed form in the index.
//!
//! A packed version is seven varints, a checksum, and a byte with their length, about 17 bytes in all. Every
//! number fits; large ones only take more bytes. A *run* is consecutive packed versions of one key, oldest
//! first. The lengths allow reading it from both ends.

use crate::kv::mvcc::row::{KeyValueRef, bytes_field_len};
use crate::storage::compression::Value;
use crate::storage::protobuf::take_varint;
use crate::types::{LeaseId, Revision, RevisionId};
use core::ops::{Deref, Range};

/// Four varints of 64 bits, three of 32 bits, the checksum and the length.
pub(super) const PACKED_BYTES_MAX: usize = 4 * 10 + 3 * 5 + 4 + 1;

/// One version of a key, or a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Version {
    pub id: RevisionId,
    /// Bytes of the encoded key-value with its plain value.
    pub length: u32,
    /// Bytes by which compression makes the stored key-value shorter; all of them if it has no row. Members may
    /// differ in this.
    pub saved: u32,
    /// CRC-32C of the plain value.
    pub checksum: u32,
    pub create: Revision,
    /// 0 for a tombstone, otherwise starting at 1.
    pub number: i64,
    pub lease: LeaseId,
}

pub(crate) struct Packed {
    bytes: [u8; PACKED_BYTES_MAX],
    length: usize,
}

/// Iterates over a run.
#[derive(Clone, Copy)]
pub(super) struct Run<'a>(pub &'a [u8]);

impl Version {
    /// The version of the key-value with these fields and this value. `sub` is its position in its revision.
    pub fn of(fields: &KeyValueRef<'_>, value: Value<'_>, sub: u32) -> Self {
        let others = KeyValueRef { value: &[], ..*fields }.encoded_len();
        let length_with = |value_bytes| {
            u32::try_from(others + bytes_field_len(value_bytes)).expect("a key-value has less than 4 GiB")
        };
        let length = length_with(value.len());
        Self {
            id: RevisionId { main: fields.modified, sub },
            length,
            saved: length - length_with(value.stored().len()),
            checksum: value.checksum(),
            create: fields.create,
            number: fields.version,
            lease: fields.lease,
        }
    }

    /// Whether a version that was read from disk is possible after `before` among the versions of a key.
    #[inline]
    pub fn may_follow(&self, before: Option<&Self>) -> bool {
        (1..i64::MAX).contains(&self.id.main.0)
            && self.length < u32::MAX
            && before.is_none_or(|before| before.id < self.id)
    }

    pub const fn is_tombstone(&self) -> bool {
        self.number == 0
    }

    /// See [`crate::kv::mvcc::deletion`].
    pub const fn has_row(&self) -> bool {
        self.saved < self.length
    }

    pub const fn without_row(self) -> Self {
        Self { saved: self.length, ..self }
    }

    pub fn live(self) -> Option<Self> {
        (!self.is_tombstone()).then_some(self)
    }

    #[inline]
    pub fn pack(&self) -> Packed {
        let mut bytes = [0; PACKED_BYTES_MAX];
        let mut end = 0;
        let Self { id, length, saved, number, .. } = *self;
        let age = create_base(id, number).wrapping_sub(self.create.0);
        for number in [id.main.0, id.sub.into(), length.into(), saved.into(), number, age, self.lease.0] {
            let mut number = number.cast_unsigned();
            while number >= 0x80 {
                bytes[end] = number.to_le_bytes()[0] | 0x80;
                number >>= 7;
                end += 1;
            }
            bytes[end] = number.to_le_bytes()[0];
            end += 1;
        }
        bytes[end..end + 4].copy_from_slice(&self.checksum.to_le_bytes());
        bytes[end + 4] = (end + 4).to_le_bytes()[0];
        Packed { bytes, length: end + 5 }
    }

    /// Removes a packed version from the front of `bytes`. `None` if it is malformed.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "packed from these types")]
    pub fn unpack(bytes: &mut &[u8]) -> Option<Self> {
        // A start unpacks every version. With a closure, the position would not stay in a register.
        let before = bytes.len();
        let mut rest = *bytes;
        let main = Revision(take_varint(&mut rest)?.cast_signed());
        let id = RevisionId { main, sub: take_varint(&mut rest)? as u32 };
        let length = take_varint(&mut rest)? as u32;
        let saved = take_varint(&mut rest)? as u32;
        let number = take_varint(&mut rest)?.cast_signed();
        let create = Revision(create_base(id, number).wrapping_sub(take_varint(&mut rest)?.cast_signed()));
        let lease = LeaseId(take_varint(&mut rest)?.cast_signed());
        let ([checksum @ .., packed_bytes], rest) = rest.split_first_chunk::<5>()?;
        *bytes = rest;
        let checksum = u32::from_le_bytes(*checksum);
        (usize::from(*packed_bytes) + 1 == before - rest.len()).then_some(Self {
            id,
            length,
            saved,
            checksum,
            create,
            number,
            lease,
        })
    }
}

/// The create revision is packed as its distance from this number. The distance is 0 for a first version and
/// for a tombstone.
const fn create_base(id: RevisionId, number: i64) -> i64 {
    if number == 0 { 0 } else { id.main.0 }
}

impl Deref for Packed {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Run<'_> {
    /// The newest version up to `id`.
    pub fn through(self, id: RevisionId) -> Option<Version> {
        self.rev().find(|version| version.id <= id)
    }

    /// Reads only the last varint, backwards. The end of a lease does this for about 50 keys to find one.
    #[inline]
    pub fn newest_lease(self) -> LeaseId {
        let (varints, _) = self.0.split_last_chunk::<5>().expect("a run has a version");
        let (&last, before) = varints.split_last().expect("a version has a lease");
        let lower = before.iter().rev().take_while(|byte| **byte >= 0x80);
        LeaseId(lower.fold(i64::from(last), |lease, byte| lease << 7 | i64::from(byte & 0x7f)))
    }

    /// The bytes that the versions with these ids take.
    pub fn span(self, ids: &Range<RevisionId>) -> Range<usize> {
        let mut rest = self;
        let mut offset = |id| {
            let mut ahead = rest;
            while ahead.next().is_some_and(|version| version.id < id) {
                rest = ahead;
            }
            self.0.len() - rest.0.len()
        };
        offset(ids.start)..offset(ids.end)
    }
}

impl Iterator for Run<'_> {
    type Item = Version;

    #[inline]
    fn next(&mut self) -> Option<Version> {
        (!self.0.is_empty()).then(|| Version::unpack(&mut self.0).expect("a run has whole versions"))
    }
}

impl DoubleEndedIterator for Run<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Version> {
        let length = usize::from(*self.0.last()?) + 1;
        let (rest, mut last) = self.0.split_at(self.0.len() - length);
        self.0 = rest;
        Some(Version::unpack(&mut last).expect("a run has whole versions"))
    }
}
