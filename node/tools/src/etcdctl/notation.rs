//! The notation of etcdctl for IDs, choices, quoted strings and lines of input.

use crate::{
    command_line::plain_switches,
    failure::{BAD_ARGUMENTS, BAD_INPUT, Failure, UNSUPPORTED},
};
use clap::Parser;
use std::{
    ffi::OsString,
    io::{self, BufRead as _, Read as _},
    os::unix::ffi::OsStringExt as _,
};

/// The limit for a value or a transaction on standard input.
pub const INPUT_BYTES_MAX: usize = 1 << 30;
/// Each letter after a backslash, with the byte that it stands for.
const ESCAPES: [(u8, u8); 9] = [
    (b'a', 7),
    (b'b', 8),
    (b't', 9),
    (b'n', 10),
    (b'v', 11),
    (b'f', 12),
    (b'r', 13),
    (b'"', b'"'),
    (b'\\', b'\\'),
];

pub fn member_id(text: &str) -> Result<u64, Failure> {
    u64::from_str_radix(text, 16)
        .map_err(|_| Failure::new(BAD_ARGUMENTS, "expected a hexadecimal ID, as `member list` prints it"))
}

pub fn lease_id(text: &str) -> Result<i64, Failure> {
    i64::from_str_radix(text, 16)
        .map_err(|_| Failure::new(BAD_ARGUMENTS, "expected a hexadecimal ID, as `lease list` prints it"))
}

/// Sixteen characters, including the sign.
pub fn lease_text(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

/// The position of a word among `choices`, which is its number in the API. The empty word is the first choice.
pub fn choice(text: &str, choices: &[&str]) -> Result<i32, Failure> {
    let found = choices.iter().position(|choice| text.is_empty() || choice.eq_ignore_ascii_case(text));
    let unknown = || Failure::new(UNSUPPORTED, format!("expected one of {}", choices.join(", ")));
    found.map(|position| position as i32).ok_or_else(unknown)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Consistency {
    Linearizable,
    Serializable,
}

pub fn consistency(text: &str) -> Result<Consistency, Failure> {
    Ok(if choice(text, &["l", "s"])? == 0 { Consistency::Linearizable } else { Consistency::Serializable })
}

/// A string literal of Go.
pub fn quoted(bytes: impl AsRef<[u8]>) -> String {
    // Rust and Go consider the same characters printable, except at the start of a text.
    let is_printable = |letter: char| format!(" {letter}").escape_debug().count() == 2;
    let mut text = String::from('"');
    for chunk in bytes.as_ref().utf8_chunks() {
        for letter in chunk.valid().chars() {
            match (ESCAPES.iter().find(|(_, byte)| char::from(*byte) == letter), u32::from(letter)) {
                (Some((name, _)), _) => text.extend(['\\', char::from(*name)]),
                (_, code) if letter.is_ascii_control() => text += &format!("\\x{code:02x}"),
                _ if letter.is_ascii() || is_printable(letter) => text.push(letter),
                (_, code @ 0..=0xffff) => text += &format!("\\u{code:04x}"),
                (_, code) => text += &format!("\\U{code:08x}"),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02x}")));
    }
    text + "\""
}

/// Removes a string literal from the start of `rest`. Only double quotes allow escapes.
pub fn unquote(rest: &mut &[u8]) -> Option<Vec<u8>> {
    fn number(rest: &mut &[u8], digits: usize, radix: u32) -> Option<u32> {
        u32::from_str_radix(std::str::from_utf8(rest.split_off(..digits)?).ok()?, radix).ok()
    }
    let quote = rest.split_off_first().copied().filter(|quote| b"\"'`".contains(quote))?;
    let mut bytes = Vec::new();
    loop {
        match *rest.split_off_first()? {
            byte if byte == quote => return Some(bytes),
            b'\\' if quote == b'"' => match *rest.split_off_first()? {
                b'x' => bytes.push(number(rest, 2, 16)? as u8),
                first @ b'0'..=b'3' => bytes.push((first - b'0') * 64 + number(rest, 2, 8)? as u8),
                name @ (b'u' | b'U') => {
                    let letter = char::from_u32(number(rest, if name == b'u' { 4 } else { 8 }, 16)?)?;
                    bytes.extend_from_slice(letter.to_string().as_bytes());
                }
                name => bytes.push(ESCAPES.iter().find(|(known, _)| *known == name)?.1),
            },
            byte => bytes.push(byte),
        }
    }
}

/// Reads a line from standard input, without the white space around it. `None`: the input ends before the line.
pub fn read_line() -> Option<Vec<u8>> {
    let mut line = Vec::new();
    io::stdin().lock().take(INPUT_BYTES_MAX as u64).read_until(b'\n', &mut line).ok()?;
    line.ends_with(b"\n").then(|| line.trim_ascii().to_vec())
}

/// Parses a result of [`read_line`] as a command.
pub fn parse_line<T: Parser>(line: &[u8]) -> Result<T, Failure> {
    let invalid =
        |reason: &str| Failure::new(BAD_INPUT, format!("invalid request {}: {reason}", quoted(line)));
    let mut rest = line;
    let mut words = vec![OsString::from(">")];
    while let Some(first) = rest.first().copied() {
        let word = if b"\"'".contains(&first) {
            unquote(&mut rest).ok_or_else(|| invalid("a quote is not closed, or an escape is unknown"))?
        } else {
            let (word, after) =
                rest.split_at(rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len()));
            rest = after;
            word.to_vec()
        };
        words.push(OsString::from_vec(word));
        rest = rest.trim_ascii_start();
    }
    T::try_parse_from(plain_switches(&T::command(), words)).map_err(|usage| invalid(&usage.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_bytes_are_read_back() {
        let bytes: Vec<u8> = (0..=u8::MAX).chain("é\u{a0}\u{e0001}".bytes()).collect();
        assert_eq!(unquote(&mut quoted(&bytes).as_bytes()), Some(bytes));
    }
}
