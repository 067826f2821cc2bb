//! Versions of keys, and their packed form in the index.
//!
//! A packed version is six varints and a byte with their length, about 12 bytes in all. Every number fits;
//! large ones only take more bytes. A *run* is consecutive packed versions of one key, oldest first. The
//! lengths allow reading it from both ends.

use crate::protobuf::take_varint;
use crate::types::{LeaseId, Revision, RevisionId};
use core::ops::{Deref, Range};

/// Four varints of 64 bits, two of 32 bits, and the length.
pub(super) const PACKED_BYTES_MAX: usize = 4 * 10 + 2 * 5 + 1;

/// One version of a key, or a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Version {
    /// `sub` is 0 for a row of the current-version table that an older release wrote without the position.
    pub id: RevisionId,
    /// Bytes of the encoded key-value.
    pub length: u32,
    pub create: Revision,
    /// 0 for a tombstone, otherwise starting at 1.
    pub number: i64,
    pub lease: LeaseId,
}

pub(crate) struct Packed {
    bytes: [u8; PACKED_BYTES_MAX],
    length: u8,
}

/// Iterates over a run.
#[derive(Clone, Copy)]
pub(super) struct Run<'a>(pub &'a [u8]);

impl Version {
    pub const fn is_tombstone(&self) -> bool {
        self.number == 0
    }

    pub(super) fn live(self) -> Option<Self> {
        (!self.is_tombstone()).then_some(self)
    }

    pub fn pack(&self) -> Packed {
        let mut packed = Packed { bytes: [0; PACKED_BYTES_MAX], length: 0 };
        packed.push_varint(self.id.main.0);
        packed.push_varint(self.id.sub.into());
        packed.push_varint(self.length.into());
        packed.push_varint(self.number);
        packed.push_varint(create_base(self.id, self.number).wrapping_sub(self.create.0));
        packed.push_varint(self.lease.0);
        packed.push(packed.length);
        packed
    }

    /// Removes a packed version from the front of `bytes`.
    #[inline]
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "packed from these types")]
    pub fn unpack(bytes: &mut &[u8]) -> Self {
        let mut next = || take_varint(bytes).expect("a packed version is complete").cast_signed();
        let id = RevisionId { main: Revision(next()), sub: next() as u32 };
        let (length, number) = (next() as u32, next());
        let create = Revision(create_base(id, number).wrapping_sub(next()));
        let lease = LeaseId(next());
        *bytes = &bytes[1..];
        Self { id, length, create, number, lease }
    }
}

/// The create revision is packed as its distance from this number. The distance is 0 for a first version and
/// for a tombstone.
const fn create_base(id: RevisionId, number: i64) -> i64 {
    if number == 0 { 0 } else { id.main.0 }
}

impl Packed {
    fn push_varint(&mut self, number: i64) {
        let mut number = number.cast_unsigned();
        while number >= 0x80 {
            self.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.push(number.to_le_bytes()[0]);
    }

    fn push(&mut self, byte: u8) {
        self.bytes[usize::from(self.length)] = byte;
        self.length += 1;
    }
}

impl Deref for Packed {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

impl Run<'_> {
    /// The newest version up to `id`.
    pub fn through(self, id: RevisionId) -> Option<Version> {
        self.rev().find(|version| version.id <= id)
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
        (!self.0.is_empty()).then(|| Version::unpack(&mut self.0))
    }
}

impl DoubleEndedIterator for Run<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Version> {
        let length = usize::from(*self.0.last()?) + 1;
        let (rest, mut last) = self.0.split_at(self.0.len() - length);
        self.0 = rest;
        Some(Version::unpack(&mut last))
    }
}
