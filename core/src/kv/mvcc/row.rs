//! Stored key-values. They are kept as protobuf bytes of etcd's `mvccpb.KeyValue`, exactly as replies contain
//! them, unless their value is compressed.

use super::index::Version;
use crate::storage::codec::varint_bytes;
use crate::storage::compression::{Compressed, Value};
use crate::storage::protobuf::{bytes_tag, number_tag, put_bytes, put_number, put_varint, take_varint};
use crate::types::{LeaseId, Revision};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// One version of a key, decoded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyValue {
    /// Never empty in the store.
    pub key: Bytes,
    /// The revision of the first put since the key was last deleted.
    pub create_revision: Revision,
    /// The revision that wrote this version.
    pub mod_revision: Revision,
    /// The number of puts since the key was created, from 1.
    pub version: i64,
    /// Not compressed.
    pub value: Bytes,
    /// 0 for none.
    pub lease: LeaseId,
}

/// One version of a key, encoded as `mvccpb.KeyValue`: fields key 1, create_revision 2, mod_revision 3,
/// version 4, value 5, lease 6.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct EncodedKeyValue(pub Bytes);

/// One version of a key whose value may still be compressed. So a reader that skips it does not pay for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredKeyValue(Stored);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Stored {
    Plain(EncodedKeyValue),
    Compressed { row: Row, plain_bytes: usize },
}

/// A row of [`crate::storage::Table::Revisions`]: one byte for the kind, then the key-value. A delete has
/// only key and mod revision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Row(Bytes);

const KIND_PUT: u8 = 0;
const KIND_DELETE: u8 = 1;
/// A put whose field `value` has the compressed value.
const KIND_COMPRESSED_PUT: u8 = 2;
/// Has the first key of a [`super::deletion::Piece`], and the number of its keys as the version.
const KIND_PIECE: u8 = 3;

const KEY: u8 = bytes_tag(1);
const CREATE_REVISION: u8 = number_tag(2);
const MOD_REVISION: u8 = number_tag(3);
const VERSION: u8 = number_tag(4);
const VALUE: u8 = bytes_tag(5);
const LEASE: u8 = number_tag(6);

/// A borrowed key-value, for encoding and decoding.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyValueRef<'a> {
    /// As [`KeyValue::key`].
    pub key: &'a [u8],
    /// As [`KeyValue::create_revision`].
    pub create: Revision,
    /// As [`KeyValue::mod_revision`].
    pub modified: Revision,
    /// As [`KeyValue::version`].
    pub version: i64,
    /// The bytes of the value field.
    pub value: &'a [u8],
    /// As [`KeyValue::lease`].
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

    /// Encodes the fields before the value.
    fn encode_front(&self, out: &mut Vec<u8>) {
        put_bytes(KEY, self.key, out);
        put_number(CREATE_REVISION, self.create.0, out);
        put_number(MOD_REVISION, self.modified.0, out);
        put_number(VERSION, self.version, out);
    }

    fn encode_into(&self, out: &mut Vec<u8>) {
        self.encode_front(out);
        put_bytes(VALUE, self.value, out);
        put_number(LEASE, self.lease.0, out);
    }

    /// Allocates exactly [`Self::encoded_len`] bytes.
    pub fn encode(&self) -> EncodedKeyValue {
        let mut out = Vec::with_capacity(self.encoded_len());
        self.encode_into(&mut out);
        EncodedKeyValue(out.into())
    }
}

impl Row {
    /// `value` replaces the value in `fields`.
    pub fn put(fields: &KeyValueRef<'_>, value: Value<'_>) -> Self {
        let kind = if matches!(value, Value::Compressed(_)) { KIND_COMPRESSED_PUT } else { KIND_PUT };
        Self::of(kind, &KeyValueRef { value: value.stored(), ..*fields })
    }

    pub fn delete(key: &[u8], modified: Revision) -> Self {
        Self::of(KIND_DELETE, &KeyValueRef { key, modified, ..KeyValueRef::default() })
    }

    pub fn piece(key: &[u8], modified: Revision, keys: u32) -> Self {
        Self::of(KIND_PIECE, &KeyValueRef { key, modified, version: keys.into(), ..KeyValueRef::default() })
    }

    fn of(kind: u8, fields: &KeyValueRef<'_>) -> Self {
        let mut out = Vec::with_capacity(1 + fields.encoded_len());
        out.push(kind);
        fields.encode_into(&mut out);
        Self(out.into())
    }

    /// Returns `None` if the bytes are not a valid row.
    pub fn parse(stored: Bytes) -> Option<Self> {
        let (kind, kv) = stored.split_first()?;
        let fields = decode_fields(kv)?;
        let is_valid = match *kind {
            KIND_PUT | KIND_DELETE | KIND_PIECE => true,
            KIND_COMPRESSED_PUT => Compressed::parse(fields.value).is_some(),
            _ => false,
        };
        is_valid.then_some(Self(stored))
    }

    pub fn is_delete(&self) -> bool {
        self.0[0] == KIND_DELETE
    }

    /// The number of tombstones, if this is the row of a piece.
    pub fn piece_keys(&self) -> Option<i64> {
        (self.0[0] == KIND_PIECE).then(|| self.parts().0.version)
    }

    /// The length of the row of a version, unless that ends a piece.
    pub const fn len_of(version: &Version) -> usize {
        1 + (version.length - version.saved) as usize
    }

    /// The same row in an allocation of its own.
    pub fn copied(&self) -> Self {
        Self(Bytes::copy_from_slice(&self.0))
    }

    pub fn into_stored(self) -> Bytes {
        self.0
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The key-value of a row whose value is not compressed.
    #[inline]
    pub fn into_uncompressed(mut self) -> EncodedKeyValue {
        test_assert!(self.0[0] != KIND_COMPRESSED_PUT);
        self.0.advance(1);
        EncodedKeyValue(self.0)
    }

    pub fn into_kv(self) -> StoredKeyValue {
        if self.0[0] != KIND_COMPRESSED_PUT {
            return self.into_uncompressed().into();
        }
        let (fields, value) = self.parts();
        let plain_bytes = fields.encoded_len() + bytes_field_len(value.len());
        StoredKeyValue(Stored::Compressed { row: self, plain_bytes })
    }

    /// The fields with an empty value, and the value as it is stored.
    pub fn parts(&self) -> (KeyValueRef<'_>, Value<'_>) {
        let fields = decode_fields(&self.0[1..]).unwrap_or_default();
        let compressed = Some(fields.value).filter(|_| self.0[0] == KIND_COMPRESSED_PUT);
        let value =
            compressed.and_then(Compressed::parse).map_or(Value::Plain(fields.value), Value::Compressed);
        (KeyValueRef { value: &[], ..fields }, value)
    }

    pub fn key(&self) -> &[u8] {
        decode_key(&self.0[1..]).unwrap_or_default()
    }
}

impl StoredKeyValue {
    /// The key-value with its plain value. `None` if the value is damaged.
    #[must_use]
    pub fn into_plain(self) -> Option<EncodedKeyValue> {
        let (row, plain_bytes) = match self.0 {
            Stored::Plain(kv) => return Some(kv),
            Stored::Compressed { row, plain_bytes } => (row, plain_bytes),
        };
        let (fields, value) = row.parts();
        let mut out = Vec::with_capacity(plain_bytes);
        fields.encode_front(&mut out);
        out.push(VALUE);
        put_varint(value.len() as u64, &mut out);
        value.append_to(&mut out)?;
        put_number(LEASE, fields.lease.0, &mut out);
        Some(EncodedKeyValue(out.into()))
    }

    /// The length of [`Self::into_plain`].
    #[must_use]
    pub const fn plain_bytes(&self) -> usize {
        match &self.0 {
            Stored::Plain(kv) => kv.0.len(),
            Stored::Compressed { plain_bytes, .. } => *plain_bytes,
        }
    }

    /// The key, sharing memory.
    pub(crate) fn key(&self) -> Bytes {
        match &self.0 {
            Stored::Plain(kv) => kv.key(),
            Stored::Compressed { row, .. } => row.0.slice_ref(row.key()),
        }
    }

    pub(crate) fn create_revision(&self) -> Revision {
        match &self.0 {
            Stored::Plain(kv) => kv.create_revision(),
            Stored::Compressed { row, .. } => row.parts().0.create,
        }
    }
}

impl From<EncodedKeyValue> for StoredKeyValue {
    fn from(kv: EncodedKeyValue) -> Self {
        Self(Stored::Plain(kv))
    }
}

/// Bytes that a key or a value of this length takes in an encoded key-value.
pub(crate) const fn bytes_field_len(length: usize) -> usize {
    if length == 0 { 0 } else { 1 + varint_bytes(length as u64) + length }
}

impl KeyValue {
    /// The inverse of [`EncodedKeyValue::decode`].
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
        self.share(decode_key(&self.0).unwrap_or_default())
    }

    /// The value, sharing memory.
    #[must_use]
    pub fn value(&self) -> Bytes {
        self.share(self.fields().value)
    }

    /// 0 for a delete.
    #[must_use]
    pub fn create_revision(&self) -> Revision {
        self.fields().create
    }

    /// The revision of this put or delete.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        self.fields().modified
    }

    /// The number of puts since the key was created; 0 for a delete.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    /// 0 for none.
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

/// Reads only the first field.
fn decode_key(bytes: &[u8]) -> Option<&[u8]> {
    let mut rest = bytes.strip_prefix(&[KEY])?;
    let length = usize::try_from(take_varint(&mut rest)?).ok()?;
    rest.get(..length)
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
