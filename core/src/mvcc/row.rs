//! Stored key-values. They are kept as protobuf bytes of etcd's `mvccpb.KeyValue`, exactly as replies contain
//! them.

use crate::codec::varint_bytes;
use crate::protobuf::{bytes_tag, number_tag, put_bytes, put_number, take_varint};
use crate::types::{LeaseId, Revision};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// One version of a key, decoded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyValue {
    pub key: Bytes,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: i64,
    pub value: Bytes,
    pub lease: LeaseId,
}

/// One version of a key, encoded as `mvccpb.KeyValue`: fields key 1, create_revision 2, mod_revision 3,
/// version 4, value 5, lease 6.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EncodedKeyValue(pub Bytes);

/// A row of [`crate::storage::Table::Revisions`] or [`crate::storage::Table::CurrentVersions`]: one byte for
/// the kind, then the key-value. A delete has only key and mod revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Row(Bytes);

const KIND_PUT: u8 = 0;
const KIND_DELETE: u8 = 1;
/// A put in the table of current versions that was not the first change of its revision. The change's
/// position within the revision precedes the key-value.
const KIND_PUT_WITH_POSITION: u8 = 2;
const POSITION_BYTES: usize = size_of::<u32>();

const KEY: u8 = bytes_tag(1);
const CREATE_REVISION: u8 = number_tag(2);
const MOD_REVISION: u8 = number_tag(3);
const VERSION: u8 = number_tag(4);
const VALUE: u8 = bytes_tag(5);
const LEASE: u8 = number_tag(6);

/// A borrowed key-value, for encoding and decoding.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeyValueRef<'a> {
    pub key: &'a [u8],
    pub create: Revision,
    pub modified: Revision,
    pub version: i64,
    pub value: &'a [u8],
    pub lease: LeaseId,
}

impl<'a> KeyValueRef<'a> {
    /// Returns `None` if the bytes are not a valid key-value.
    pub fn decode(encoded: &'a [u8]) -> Option<Self> {
        decode_fields(encoded)
    }
}

#[expect(clippy::cast_sign_loss, reason = "protobuf's int64 is two's complement")]
impl KeyValueRef<'_> {
    /// Bytes of the encoded form.
    pub fn encoded_len(&self) -> usize {
        let bytes = |field: &[u8]| bytes_field_len(field.len());
        let number = |field: i64| if field == 0 { 0 } else { 1 + varint_bytes(field as u64) };
        bytes(self.key)
            + number(self.create.0)
            + number(self.modified.0)
            + number(self.version)
            + bytes(self.value)
            + number(self.lease.0)
    }

    fn encode_into(&self, out: &mut Vec<u8>) {
        put_bytes(KEY, self.key, out);
        put_number(CREATE_REVISION, self.create.0, out);
        put_number(MOD_REVISION, self.modified.0, out);
        put_number(VERSION, self.version, out);
        put_bytes(VALUE, self.value, out);
        put_number(LEASE, self.lease.0, out);
    }

    pub fn encode(&self) -> EncodedKeyValue {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_into(&mut out);
        EncodedKeyValue(out.into())
    }
}

impl Row {
    pub fn put(fields: &KeyValueRef<'_>) -> Self {
        Self::of(KIND_PUT, fields)
    }

    pub fn delete(key: &[u8], modified: Revision) -> Self {
        Self::of(KIND_DELETE, &KeyValueRef { key, modified, ..KeyValueRef::default() })
    }

    fn of(kind: u8, fields: &KeyValueRef<'_>) -> Self {
        let mut out = Vec::with_capacity(1 + fields.encoded_len());
        out.push(kind);
        fields.encode_into(&mut out);
        Self(out.into())
    }

    /// A put of an encoded key-value.
    pub fn put_encoded(kv: &[u8]) -> Self {
        Self([&[KIND_PUT], kv].concat().into())
    }

    /// Returns `None` if the bytes are not a valid row.
    pub fn parse(stored: Bytes) -> Option<Self> {
        let start = start_of_kv(*stored.first()?)?;
        decode_fields(stored.get(start..)?).is_some().then_some(Self(stored))
    }

    /// Encodes a put for the table of current versions. The keys of that table lack the position of the
    /// change within its revision, so the position is stored in the row.
    pub fn with_position(&self, sub: u32) -> Bytes {
        assert!(!self.is_delete(), "a deletion is no current version");
        let kv = &self.0[self.start()..];
        match sub {
            0 => [&[KIND_PUT], kv].concat().into(),
            sub => [&[KIND_PUT_WITH_POSITION], &sub.to_le_bytes()[..], kv].concat().into(),
        }
    }

    /// The position within the revision, or 0 if the row does not have it.
    pub fn sub(&self) -> u32 {
        let position = (self.0[0] == KIND_PUT_WITH_POSITION).then(|| self.0[1..=POSITION_BYTES].try_into());
        position.and_then(Result::ok).map_or(0, u32::from_le_bytes)
    }

    fn start(&self) -> usize {
        start_of_kv(self.0[0]).expect("the row was checked")
    }

    /// Length of the key-value in bytes.
    pub fn kv_len(&self) -> usize {
        self.0.len() - self.start()
    }

    pub fn is_delete(&self) -> bool {
        self.0[0] == KIND_DELETE
    }

    pub const fn stored(&self) -> &Bytes {
        &self.0
    }

    pub fn into_stored(self) -> Bytes {
        self.0
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn into_kv(self) -> EncodedKeyValue {
        let start = self.start();
        let mut bytes = self.0;
        bytes.advance(start);
        EncodedKeyValue(bytes)
    }

    pub fn fields(&self) -> KeyValueRef<'_> {
        decode_fields(&self.0[self.start()..]).unwrap_or_default()
    }
}

/// Bytes that a key or a value of this length takes in an encoded key-value.
pub(crate) const fn bytes_field_len(length: usize) -> usize {
    if length == 0 { 0 } else { 1 + varint_bytes(length as u64) + length }
}

/// Offset of the key-value in a row of this kind.
const fn start_of_kv(kind: u8) -> Option<usize> {
    match kind {
        KIND_PUT | KIND_DELETE => Some(1),
        KIND_PUT_WITH_POSITION => Some(1 + POSITION_BYTES),
        _ => None,
    }
}

impl KeyValue {
    #[must_use]
    pub fn encode(&self) -> EncodedKeyValue {
        KeyValueRef {
            key: &self.key,
            create: self.create_revision,
            modified: self.mod_revision,
            version: self.version,
            value: &self.value,
            lease: self.lease,
        }
        .encode()
    }
}

impl EncodedKeyValue {
    /// Decodes all fields; key and value share this one's memory. Returns `None` if the bytes are not a valid
    /// key-value.
    #[must_use]
    pub fn decode(&self) -> Option<KeyValue> {
        let fields = decode_fields(&self.0)?;
        Some(KeyValue {
            key: self.share(fields.key),
            create_revision: fields.create,
            mod_revision: fields.modified,
            version: fields.version,
            value: self.share(fields.value),
            lease: fields.lease,
        })
    }

    /// The key, sharing memory. Like all accessors, it returns an empty or zero value if the field is absent.
    #[must_use]
    pub fn key(&self) -> Bytes {
        self.share(self.fields().key)
    }

    /// The value, sharing memory.
    #[must_use]
    pub fn value(&self) -> Bytes {
        self.share(self.fields().value)
    }

    #[must_use]
    pub fn create_revision(&self) -> Revision {
        self.fields().create
    }

    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        self.fields().modified
    }

    #[must_use]
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.fields().lease
    }

    pub(crate) fn fields(&self) -> KeyValueRef<'_> {
        decode_fields(&self.0).unwrap_or_default()
    }

    fn share(&self, part: &[u8]) -> Bytes {
        if part.is_empty() { Bytes::new() } else { self.0.slice_ref(part) }
    }
}

#[expect(clippy::cast_possible_wrap, reason = "protobuf's int64 is two's complement")]
fn decode_fields(mut bytes: &[u8]) -> Option<KeyValueRef<'_>> {
    let mut fields = KeyValueRef::default();
    while let Some((&tag, rest)) = bytes.split_first() {
        bytes = rest;
        let number = take_varint(&mut bytes)?;
        match tag {
            KEY | VALUE => {
                let (field, rest) = bytes.split_at_checked(usize::try_from(number).ok()?)?;
                bytes = rest;
                if tag == KEY {
                    fields.key = field;
                } else {
                    fields.value = field;
                }
            }
            CREATE_REVISION => fields.create = Revision(number as i64),
            MOD_REVISION => fields.modified = Revision(number as i64),
            VERSION => fields.version = number as i64,
            LEASE => fields.lease = LeaseId(number as i64),
            _ => return None,
        }
    }
    Some(fields)
}

#[cfg(test)]
#[path = "row_tests.rs"]
mod tests;
