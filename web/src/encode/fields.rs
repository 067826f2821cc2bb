//! Writes fields in the wire format of protobuf, or in its JSON form. Both omit a field with its default value.

use super::{Format, Message, Part};
use crate::proto::{etcdserverpb::ResponseHeader, mvccpb::KeyValue};
use prost::{
    Message as _,
    encoding::{self, WireType},
};
use quorate_core::knob;
use quorate_core::kv::mvcc::EncodedKeyValue;
use serde::Serialize;

/// The number and the name of a field.
pub(super) type Field = (u32, &'static str);

/// A smaller key-value is copied even if the message could share it.
const SHARED_BYTES_MIN: usize = 16 << 10;
const VARINT_BYTES_MAX: usize = 10;

impl Message {
    pub(super) fn header(&mut self, header: Option<ResponseHeader>) {
        match (header, self.format) {
            (None, _) => {}
            (Some(header), Format::Protobuf) => encoding::message::encode(1, &header, &mut self.tail),
            (Some(header), Format::Json) => self.json_field("header", &header),
        }
    }

    pub(super) fn number(&mut self, (number, name): Field, value: i64) {
        match self.format {
            _ if value == 0 => {}
            Format::Protobuf => encoding::int64::encode(number, &value, &mut self.tail),
            Format::Json => self.json_field(name, &value.to_string()),
        }
    }

    pub(super) fn flag(&mut self, (number, name): Field, value: bool) {
        match self.format {
            _ if !value => {}
            Format::Protobuf => encoding::bool::encode(number, &value, &mut self.tail),
            Format::Json => self.json_field(name, &value),
        }
    }

    pub(super) fn text(&mut self, (number, name): Field, value: &str) {
        match self.format {
            _ if value.is_empty() => {}
            Format::Protobuf => encoding::string::encode(number, &value.to_owned(), &mut self.tail),
            Format::Json => self.json_field(name, &value),
        }
    }

    /// A value of an enum, other than its first.
    pub(super) fn variant(&mut self, (number, name): Field, variant: Field) {
        match self.format {
            Format::Protobuf => encoding::uint32::encode(number, &variant.0, &mut self.tail),
            Format::Json => self.json_field(name, &variant.1),
        }
    }

    /// In JSON, it follows a [`Self::name`], or is in a [`Self::list`].
    pub(super) fn key_value(&mut self, (number, _): Field, EncodedKeyValue(kv): &EncodedKeyValue) {
        if self.format == Format::Json {
            return self.json(&KeyValue::decode(kv.clone()).expect("the store has checked its key-values"));
        }
        encoding::encode_key(number, WireType::LengthDelimited, &mut self.tail);
        encoding::encode_varint(kv.len() as u64, &mut self.tail);
        if self.shares && kv.len() >= knob!(SHARED_BYTES_MIN, 40) {
            self.defer(kv.len() as u64, 0, Part::Shared(kv.clone()));
        } else {
            self.tail.extend_from_slice(kv);
        }
    }

    /// A field that is a message.
    pub(super) fn object(&mut self, field: Field, fields: impl FnOnce(&mut Self)) {
        self.name(field);
        self.element(field, fields);
    }

    /// A repeated field.
    pub(super) fn list(&mut self, field: Field, is_empty: bool, elements: impl FnOnce(&mut Self)) {
        match self.format {
            _ if is_empty => {}
            Format::Protobuf => elements(self),
            Format::Json => {
                self.name(field);
                self.enclosed(*b"[]", elements);
            }
        }
    }

    /// A message in a [`Self::list`].
    pub(super) fn element(&mut self, (number, _): Field, fields: impl FnOnce(&mut Self)) {
        if self.format == Format::Json {
            return self.enclosed(*b"{}", fields);
        }
        encoding::encode_key(number, WireType::LengthDelimited, &mut self.tail);
        let part = self.parts.len();
        let at = self.tail.len();
        let before = self.bytes();
        fields(self);
        let length = self.bytes() - before;
        let mut varint = [0; VARINT_BYTES_MAX];
        encoding::encode_varint(length, &mut &mut varint[..]);
        let varint = &varint[..encoding::encoded_len_varint(length)];
        self.parts_bytes += if part < self.parts.len() { varint.len() as u64 } else { 0 };
        self.buffer(part).splice(at..at, varint.iter().copied());
    }

    /// Only JSON has names.
    pub(super) fn name(&mut self, (_, name): Field) {
        if self.format == Format::Json {
            self.json(&name);
            self.tail.push(b':');
            self.is_first = true;
        }
    }

    pub(super) fn enclosed(&mut self, [open, close]: [u8; 2], content: impl FnOnce(&mut Self)) {
        self.separate();
        self.tail.push(open);
        self.is_first = true;
        content(self);
        self.tail.push(close);
        self.is_first = false;
    }

    /// Adds a part whose size and largest element have these bytes in protobuf.
    pub(super) fn defer(&mut self, bytes: u64, largest_bytes: u64, part: Part) {
        // Base64 adds a third.
        let thirds = if self.format == Format::Json { 4 } else { 3 };
        self.parts_bytes += self.tail.len() as u64 + bytes * thirds / 3;
        self.largest_bytes = self.largest_bytes.max(largest_bytes * thirds / 3);
        self.parts.extend([Part::Encoded(std::mem::take(&mut self.tail)), part]);
        self.is_first = false;
    }

    /// The bytes that were the tail when the message had this many parts.
    pub(super) fn buffer(&mut self, parts: usize) -> &mut Vec<u8> {
        match self.parts.get_mut(parts) {
            Some(Part::Encoded(encoded)) => encoded,
            _ => &mut self.tail,
        }
    }

    fn json_field(&mut self, name: &'static str, value: &impl Serialize) {
        self.name((0, name));
        self.json(value);
    }

    fn json(&mut self, value: &impl Serialize) {
        self.separate();
        serde_json::to_writer(&mut self.tail, value)
            .expect("these values have no enum that could be unknown");
    }

    fn separate(&mut self) {
        if !std::mem::take(&mut self.is_first) {
            self.tail.push(b',');
        }
    }
}
