//! Reads the text that people write, from files and from standard input.

use encoding_rs_io::DecodeReaderBytesBuilder;
use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The limit for files with settings, users or reports.
pub const TEXT_BYTES_MAX: u64 = 1 << 20;

/// Reads a file with [`decode`].
///
/// # Errors
/// The file cannot be read, is no such text, or is longer than `bytes_max`. The error has no part of the content.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        let reason = format!("the file is longer than {bytes_max} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    decode(&bytes)
}

/// Accepts UTF-8, or UTF-16 with a byte order mark. The mark is no part of the text.
///
/// # Errors
/// The bytes are no such text. The error has no part of them.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    String::from_utf8(to_utf8(bytes)).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidData, "the text has another encoding: save it as UTF-8")
    })
}

/// As [`decode`], but leaves bytes that are no such text as they are. That suits a file that may also be binary.
#[must_use]
pub fn to_utf8(bytes: &[u8]) -> Vec<u8> {
    let mut decoder = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(bytes);
    let mut text = Vec::new();
    decoder.read_to_end(&mut text).expect("reading from memory cannot fail");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read(file.path(), 8).map_err(|error| error.to_string())
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        for bytes in [&b"a\xc3\xa4"[..], b"\xef\xbb\xbfa\xc3\xa4", b"\xff\xfea\0\xe4\0", b"\xfe\xff\0a\0\xe4"]
        {
            assert_eq!(text_of(bytes).as_deref(), Ok("aä"), "{bytes:?}");
        }
        assert!(text_of(b"a\xe4").unwrap_err().contains("save it as UTF-8"));
        assert_eq!(to_utf8(b"\x30\x82\xff\xfe"), b"\x30\x82\xff\xfe");
    }

    #[test]
    fn a_text_file_above_its_limit_is_rejected() {
        assert_eq!(text_of(b"12345678").as_deref(), Ok("12345678"));
        assert_eq!(text_of(b"123456789").unwrap_err(), "the file is longer than 8 bytes");
        assert_eq!(read(Path::new("/dev/zero"), 8).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
