//! The part of protobuf's encoding that stored rows need. As in all messages of etcd, zero numbers and empty
//! byte strings are omitted.

use alloc::vec::Vec;

const VARINT: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

/// The tag of a number field. Only for field numbers up to 15: their tags have one byte.
pub const fn number_tag(field: u8) -> u8 {
    field << 3 | VARINT
}

/// The tag of a field with bytes, text or a message. Only for field numbers up to 15.
pub const fn bytes_tag(field: u8) -> u8 {
    field << 3 | LENGTH_DELIMITED
}

/// Appends an `int64` field, unless it is 0.
#[expect(clippy::cast_sign_loss, reason = "protobuf's int64 is two's complement")]
pub fn put_number(tag: u8, number: i64, out: &mut Vec<u8>) {
    if number != 0 {
        out.push(tag);
        put_varint(number as u64, out);
    }
}

/// Appends a field with bytes or text, unless it is empty.
pub fn put_bytes(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.is_empty() {
        put_message(tag, bytes, out);
    }
}

/// A nested message is written even if it is empty.
pub fn put_message(tag: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    put_string(bytes, out);
}

/// Appends the length of `bytes`, and then `bytes`.
pub(crate) fn put_string(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Removes a string of [`put_string`] from the front of `bytes`; `None` if it is malformed.
#[inline]
pub(crate) fn take_string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_varint(bytes)?).ok()?;
    bytes.split_off(..length)
}

/// Appends a number in groups of seven bits, the lowest first.
pub fn put_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Removes a number from the front of `bytes`; `None` if it is malformed.
#[inline(always)]
pub(crate) fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let (&first, mut rest) = bytes.split_first()?;
    if first < 0x80 {
        *bytes = rest;
        return Some(first.into());
    }
    let mut number = u64::from(first & 0x7f);
    for shift in [7, 14, 21, 28, 35, 42, 49, 56, 63] {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            *bytes = rest;
            return Some(number);
        }
    }
    None
}

/// The value of a field. Wire types of a fixed size are not supported.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Field<'a> {
    /// A varint.
    Number(u64),
    /// Bytes, text or a nested message.
    Bytes(&'a [u8]),
}

impl<'a> Field<'a> {
    /// The value as an `int64`; `None` for another wire type.
    #[expect(clippy::cast_possible_wrap, reason = "protobuf's int64 is two's complement")]
    pub const fn number(self) -> Option<i64> {
        if let Self::Number(number) = self { Some(number as i64) } else { None }
    }

    /// `None` for another wire type.
    pub const fn bytes(self) -> Option<&'a [u8]> {
        if let Self::Bytes(bytes) = self { Some(bytes) } else { None }
    }
}

/// The fields of a message in order, with their numbers; `None` if the message is malformed.
pub fn fields(mut bytes: &[u8]) -> Option<Vec<(u64, Field<'_>)>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let tag = take_varint(&mut bytes)?;
        let number = take_varint(&mut bytes)?;
        let field = match (tag & 7).to_le_bytes()[0] {
            VARINT => Field::Number(number),
            LENGTH_DELIMITED => {
                let (field, rest) = bytes.split_at_checked(usize::try_from(number).ok()?)?;
                bytes = rest;
                Field::Bytes(field)
            }
            _ => return None,
        };
        fields.push((tag >> 3, field));
    }
    Some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_fields_are_read_back_in_order() {
        let mut message = Vec::new();
        put_number(number_tag(1), -2, &mut message);
        put_number(number_tag(2), 0, &mut message);
        put_bytes(bytes_tag(3), b"three", &mut message);
        put_message(bytes_tag(15), b"", &mut message);
        let expected =
            [(1, Field::Number(-2_i64 as u64)), (3, Field::Bytes(b"three")), (15, Field::Bytes(b""))];
        assert_eq!(fields(&message).as_deref(), Some(&expected[..]));
        for cut in [1, 5, message.len() - 1] {
            assert_eq!(fields(&message[..cut]), None, "cut at {cut}");
        }
    }
}
