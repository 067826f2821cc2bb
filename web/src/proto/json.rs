//! Parses requests in proto3 JSON as etcd's gateway does: `null` means an absent field, an integer may be a
//! string or have a decimal point, an enum is a name or a number, and unknown fields are ignored.
//!
//! The parser uses a table of all fields to convert the JSON to binary protobuf, and then decodes the
//! protobuf. The decoded message shares the buffer of the protobuf, so decoding does not copy keys and values
//! again.

use crate::limits::LIST_ELEMENTS_MAX;
use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bytes::Bytes;
use prost::{
    Name,
    encoding::{WireType, encode_key, encode_varint},
};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor},
};
use std::{borrow::Cow, fmt};

include!(concat!(env!("OUT_DIR"), "/fields.rs"));

/// A field of a message.
struct Field {
    name: &'static str,
    json_name: &'static str,
    tag: u32,
    kind: Kind,
    is_repeated: bool,
    /// Whether the field belongs to a `oneof`.
    is_choice: bool,
}

#[derive(Clone, Copy)]
enum Kind {
    Bool,
    /// Minimum and maximum.
    Integer(i128, i128),
    Text,
    Bytes,
    Enum(&'static [(&'static str, i32)]),
    Message(&'static str),
}

fn fields(message: &str) -> &'static [Field] {
    let place = MESSAGES
        .binary_search_by_key(&message, |(name, _)| name)
        .expect("the table contains all messages of the API");
    MESSAGES[place].1
}

/// A message that is parsed from JSON.
#[derive(Debug)]
pub struct Json<Q>(pub Q);

impl<'de, Q: Name + Default> Deserialize<'de> for Json<Q> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut wire = Vec::new();
        deserializer.deserialize_any(MessageVisitor { fields: fields(Q::NAME), wire: &mut wire })?;
        Q::decode(Bytes::from(wire)).map(Self).map_err(D::Error::custom)
    }
}

struct MessageVisitor<'a> {
    fields: &'static [Field],
    wire: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        Err(E::invalid_type(shortened(text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut seen = [false; FIELDS_MAX];
        let mut choice = None;
        while let Some(name) = map.next_key::<String>()? {
            let Some(place) =
                self.fields.iter().position(|field| field.name == name || field.json_name == name)
            else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let field = &self.fields[place];
            if std::mem::replace(&mut seen[place], true) {
                return Err(A::Error::custom(format_args!("`{name}` is given twice")));
            }
            let is_set = map.next_value_seed(ValueVisitor { field, is_element: false, wire: self.wire })?;
            if is_set
                && field.is_choice
                && let Some(other) = choice.replace(field.name)
            {
                return Err(A::Error::custom(format_args!(
                    "only one of `{other}` and `{}` may be given",
                    field.name
                )));
            }
        }
        Ok(())
    }
}

/// Maximum number of fields in a message.
const FIELDS_MAX: usize = 16;
const _: () = {
    let mut message = 0;
    while message < MESSAGES.len() {
        assert!(MESSAGES[message].1.len() <= FIELDS_MAX);
        message += 1;
    }
};

/// Parses the value of a field or of one list element, and returns whether there is one: `null` is none.
struct ValueVisitor<'a> {
    field: &'static Field,
    is_element: bool,
    wire: &'a mut Vec<u8>,
}

impl ValueVisitor<'_> {
    /// Returns the type of a single value, or `None` if a list is expected.
    fn kind(&self) -> Option<Kind> {
        (self.is_element || !self.field.is_repeated).then_some(self.field.kind)
    }

    fn put_varint(self, value: u64) {
        encode_key(self.field.tag, WireType::Varint, self.wire);
        encode_varint(value, self.wire);
    }

    fn put_bytes(self, bytes: &[u8]) {
        encode_key(self.field.tag, WireType::LengthDelimited, self.wire);
        encode_varint(bytes.len() as u64, self.wire);
        self.wire.extend_from_slice(bytes);
    }

    fn visit_integer<E: Error>(self, value: i128, found: Unexpected<'_>) -> Result<bool, E> {
        let (least, most) = match self.kind() {
            Some(Kind::Integer(least, most)) => (least, most),
            Some(Kind::Enum(_)) => (i32::MIN.into(), i32::MAX.into()),
            _ => return Err(E::invalid_type(found, &self)),
        };
        if !(least..=most).contains(&value) {
            return Err(E::invalid_value(found, &self));
        }
        // Varints of negative numbers have the bits of their two's complement.
        self.put_varint(value as u64);
        Ok(true)
    }
}

impl<'de> DeserializeSeed<'de> for ValueVisitor<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueVisitor<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.field.name;
        match self.kind() {
            None => write!(f, "a list for `{name}`"),
            Some(Kind::Bool) => write!(f, "true or false for `{name}`"),
            Some(Kind::Integer(0, _)) => write!(f, "a 64-bit integer of at least 0 for `{name}`"),
            Some(Kind::Integer(..)) => write!(f, "a 64-bit integer for `{name}`"),
            Some(Kind::Text) => write!(f, "a string for `{name}`"),
            Some(Kind::Bytes) => write!(f, "a string in base64 for `{name}`"),
            Some(Kind::Enum(values)) => {
                let names: Vec<&str> = values.iter().map(|(name, _)| *name).collect();
                write!(f, "one of {} for `{name}`", names.join(", "))
            }
            Some(Kind::Message(_)) => write!(f, "an object for `{name}`"),
        }
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        if self.is_element { Err(E::invalid_type(Unexpected::Unit, &self)) } else { Ok(false) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        let Some(Kind::Bool) = self.kind() else {
            return Err(E::invalid_type(Unexpected::Bool(value), &self));
        };
        self.put_varint(value.into());
        Ok(true)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        self.visit_integer(value.into(), Unexpected::Signed(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        self.visit_integer(value.into(), Unexpected::Unsigned(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        let found = Unexpected::Float(value);
        match whole(value) {
            Some(value) => self.visit_integer(value, found),
            None => Err(E::invalid_value(found, &self)),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<bool, E> {
        let found = shortened(text);
        match self.kind() {
            Some(Kind::Text) => self.put_bytes(text.as_bytes()),
            Some(Kind::Bytes) => match decode_base64(text) {
                Some(bytes) => self.put_bytes(&bytes),
                None => return Err(E::invalid_value(found, &self)),
            },
            Some(Kind::Integer(..)) => {
                let Some(value) = parse_integer(text) else { return Err(E::invalid_value(found, &self)) };
                return self.visit_integer(value, found);
            }
            Some(Kind::Enum(values)) => match values.iter().find(|(name, _)| *name == text) {
                Some((_, number)) => return self.visit_integer((*number).into(), found),
                // Ignored like an unknown field.
                None => return Ok(false),
            },
            _ => return Err(E::invalid_type(found, &self)),
        }
        Ok(true)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        if self.kind().is_some() {
            return Err(A::Error::invalid_type(Unexpected::Seq, &self));
        }
        let mut elements = 0;
        while list
            .next_element_seed(ValueVisitor { field: self.field, is_element: true, wire: self.wire })?
            .is_some()
        {
            elements += 1;
            // Lists of messages are those of a txn, which has its own limit.
            if elements > LIST_ELEMENTS_MAX && !matches!(self.field.kind, Kind::Message(_)) {
                let name = self.field.name;
                return Err(A::Error::custom(format_args!(
                    "`{name}` has more than {LIST_ELEMENTS_MAX} elements"
                )));
            }
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        let Some(Kind::Message(name)) = self.kind() else {
            return Err(A::Error::invalid_type(Unexpected::Map, &self));
        };
        encode_key(self.field.tag, WireType::LengthDelimited, self.wire);
        let start = self.wire.len() + LENGTH_BYTES;
        self.wire.resize(start, 0);
        MessageVisitor { fields: fields(name), wire: self.wire }.visit_map(map)?;
        let length = self.wire.len() - start;
        self.wire[start - LENGTH_BYTES..start].copy_from_slice(&wide_varint(length));
        Ok(true)
    }
}

/// Space for the length of a nested message, which is known only after its end.
const LENGTH_BYTES: usize = 5;

/// Encodes a varint in a fixed number of bytes. Decoders accept the superfluous ones.
fn wide_varint(value: usize) -> [u8; LENGTH_BYTES] {
    std::array::from_fn(|place| {
        let more = if place + 1 < LENGTH_BYTES { 0x80 } else { 0 };
        (value >> (7 * place)) as u8 & 0x7f | more
    })
}

/// Converts a float into an integer if it is exact. Above 53 bits, a number with a point or exponent may have
/// been rounded.
fn whole(value: f64) -> Option<i128> {
    const EXACT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    (value.fract() == 0.0 && value.abs() < EXACT).then_some(value as i128)
}

/// Parses a string that contains exactly a JSON number.
fn parse_integer(text: &str) -> Option<i128> {
    let number: serde_json::Number = serde_json::from_str(text).ok().filter(|_| text == text.trim())?;
    number.as_i128().or_else(|| whole(number.as_f64()?))
}

/// Shortens a received string for an error message.
fn shortened(text: &str) -> Unexpected<'_> {
    const REPEATED_BYTES: usize = 64;
    if text.len() <= REPEATED_BYTES { Unexpected::Str(text) } else { Unexpected::Other("a long string") }
}

/// Accepts both alphabets, missing padding and line breaks.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const fn engine(alphabet: &alphabet::Alphabet, padding: DecodePaddingMode) -> GeneralPurpose {
        let config = GeneralPurposeConfig::new()
            .with_decode_allow_trailing_bits(true)
            .with_decode_padding_mode(padding);
        GeneralPurpose::new(alphabet, config)
    }
    const PADDED: [GeneralPurpose; 2] = engines(DecodePaddingMode::RequireCanonical);
    const BARE: [GeneralPurpose; 2] = engines(DecodePaddingMode::RequireNone);
    const fn engines(padding: DecodePaddingMode) -> [GeneralPurpose; 2] {
        [engine(&alphabet::STANDARD, padding), engine(&alphabet::URL_SAFE, padding)]
    }
    let engines = if text.len().is_multiple_of(4) { &PADDED } else { &BARE };
    let engine = &engines[usize::from(text.contains(['-', '_']))];
    let line_ends = ['\r', '\n'];
    let text =
        if text.contains(line_ends) { Cow::Owned(text.replace(line_ends, "")) } else { Cow::Borrowed(text) };
    engine.decode(&*text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb::{
        self as pb, compare::TargetUnion, request_op::Request, watch_request::RequestUnion,
    };

    fn read<Q: Name + Default>(json: &str) -> Result<Q, String> {
        serde_json::from_str(json).map(|Json(message)| message).map_err(|error| error.to_string())
    }

    #[track_caller]
    fn same<Q: Name + Default + PartialEq + fmt::Debug>(json: &str, message: Q) {
        assert_eq!(read::<Q>(json), Ok(message), "{json}");
    }

    #[test]
    fn null_means_an_absent_field_at_any_depth() {
        same(
            r#"{"key": null, "limit": null, "sort_order": null, "serializable": null}"#,
            pb::RangeRequest::default(),
        );
        same(r#"{"compare": null, "success": null}"#, pb::TxnRequest::default());
        let put = pb::PutRequest { key: "a".into(), ..Default::default() };
        let op = pb::RequestOp { request: Some(Request::RequestPut(put)) };
        let json = r#"{"success": [{"request_range": null, "request_put": {"key": "YQ==", "value": null, "lease": null}}]}"#;
        same(json, pb::TxnRequest { success: vec![op], ..Default::default() });
        let create = pb::WatchCreateRequest { key: "a".into(), ..Default::default() };
        let json = r#"{"create_request": {"key": "YQ==", "range_end": null, "filters": null, "start_revision": null}}"#;
        same(json, pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        for json in ["null", r#"{"success": [null]}"#] {
            assert!(read::<pb::TxnRequest>(json).is_err(), "{json}");
        }
    }

    #[test]
    fn integers_may_be_numbers_or_strings() {
        let limit = |limit| pb::RangeRequest { limit, ..Default::default() };
        for (spelled, meant) in [
            ("3", 3),
            ("3.0", 3),
            ("30e-1", 3),
            (r#""3""#, 3),
            (r#""3.0""#, 3),
            (r#""1e1""#, 10),
            (r#""-0""#, 0),
            ("-9223372036854775808", i64::MIN),
            (r#""9223372036854775807""#, i64::MAX),
        ] {
            same(&format!(r#"{{"limit": {spelled}}}"#), limit(meant));
        }
        for wrong in [
            "3.5",
            "true",
            "[]",
            "{}",
            "1e30",
            "9223372036854775808",
            r#""""#,
            r#"" 3""#,
            r#""+3""#,
            r#""03""#,
            r#""x""#,
        ] {
            assert!(read::<pb::RangeRequest>(&format!(r#"{{"limit": {wrong}}}"#)).is_err(), "{wrong}");
        }
        same(
            r#"{"memberID": 18446744073709551615}"#,
            pb::AlarmRequest { member_id: u64::MAX, ..Default::default() },
        );
        assert!(read::<pb::AlarmRequest>(r#"{"memberID": -1}"#).is_err());
    }

    #[test]
    fn enums_are_names_or_numbers_and_unknown_names_are_ignored() {
        let sorted = |sort_order| pb::RangeRequest { sort_order, ..Default::default() };
        for (spelled, meant) in [
            (r#""DESCEND""#, 2),
            ("2", 2),
            ("2.0", 2),
            ("9", 9),
            ("-1", -1),
            (r#""descend""#, 0),
            (r#""2""#, 0),
        ] {
            same(&format!(r#"{{"sort_order": {spelled}}}"#), sorted(meant));
        }
        let create = pb::WatchCreateRequest { filters: vec![1, 0], ..Default::default() };
        let json = r#"{"create_request": {"filters": ["NODELETE", "NOTHING", 0]}}"#;
        same(json, pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
    }

    #[test]
    fn bytes_may_use_either_base64_alphabet_without_padding() {
        let key =
            |key: &'static [u8]| pb::RangeRequest { key: Bytes::from_static(key), ..Default::default() };
        for (spelled, meant) in [
            ("", &b""[..]),
            ("YQ==", b"a"),
            ("YQ", b"a"),
            ("YR==", b"a"),
            ("+/8=", b"\xfb\xff"),
            ("-_8=", b"\xfb\xff"),
            ("-_8", b"\xfb\xff"),
            (r"YWJj\nYWJj\nYWJj\nYWJj\nYQ==", b"abcabcabcabca"),
        ] {
            same(&format!(r#"{{"key": "{spelled}"}}"#), key(meant));
        }
        for wrong in ["Y", "YQ=", "YQ===", "Y Q=", "-/8=", "+_8"] {
            assert!(read::<pb::RangeRequest>(&format!(r#"{{"key": "{wrong}"}}"#)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn fields_have_two_names_and_unknown_ones_are_ignored() {
        let range = pb::RangeRequest { range_end: "b".into(), ..Default::default() };
        same(r#"{"range_end": "Yg=="}"#, range.clone());
        same(r#"{"rangeEnd": "Yg==", "whatever": {"is": ["unknown", null]}}"#, range);
        let compare = pb::Compare { target_union: Some(TargetUnion::ModRevision(3)), ..Default::default() };
        same(r#"{"modRevision": 3, "version": null}"#, compare);
        assert!(read::<pb::RangeRequest>(r#"{"range_end": "Yg==", "rangeEnd": "Yg=="}"#).is_err());
        assert!(read::<pb::Compare>(r#"{"version": "1", "value": "YQ=="}"#).is_err());
    }

    #[test]
    fn json_errors_name_the_field_and_the_position() {
        let long = format!(r#"{{"key": "{}!"}}"#, "A".repeat(1_000));
        let errors = [
            r#"{"limit": 3.5}"#,
            r#"{"limit": "three"}"#,
            r#"{"sort_order": true}"#,
            r#"{"serializable": "yes"}"#,
            r#"{"key": "a key"}"#,
            r#"{"key": ["YQ=="]}"#,
            r#"{"key": "YQ==", "key": "Yg=="}"#,
            &long,
            "[]",
        ]
        .map(|json| read::<pb::RangeRequest>(json).expect_err(json));
        insta::assert_snapshot!(errors.join("\n"), @r#"
        invalid value: floating point `3.5`, expected a 64-bit integer for `limit` at line 1 column 13
        invalid value: string "three", expected a 64-bit integer for `limit` at line 1 column 17
        invalid type: boolean `true`, expected one of NONE, ASCEND, DESCEND for `sort_order` at line 1 column 19
        invalid type: string "yes", expected true or false for `serializable` at line 1 column 22
        invalid value: string "a key", expected a string in base64 for `key` at line 1 column 15
        invalid type: sequence, expected a string in base64 for `key` at line 1 column 9
        `key` is given twice at line 1 column 21
        invalid value: a long string, expected a string in base64 for `key` at line 1 column 1011
        invalid type: sequence, expected a JSON object at line 1 column 2
        "#);
    }

    #[test]
    fn wide_varints_decode_to_their_value() {
        for length in [0, 1, 127, 128, 300, 1 << 21, u32::MAX as usize] {
            assert_eq!(prost::encoding::decode_varint(&mut &wide_varint(length)[..]), Ok(length as u64));
        }
    }
}
