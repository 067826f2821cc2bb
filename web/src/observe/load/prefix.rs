//! The prefix under which a key is counted: the part that names its kind, without the part that names one
//! object.

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Only this many bytes of a key are examined.
pub(crate) const COUNTED_KEY_BYTES: usize = 94;
const FOLDERS: usize = 2;
/// A name with this many digits is an id.
const ID_DIGITS: usize = 4;

/// A copy, because a reference would keep the whole request in memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Prefix {
    bytes: [u8; COUNTED_KEY_BYTES],
    length: u8,
    pub is_v2: bool,
}

impl Prefix {
    /// Not inlined, so that a profile shows its cost.
    #[inline(never)]
    pub fn of(key: &[u8]) -> Self {
        let key = &key[..key.len().min(COUNTED_KEY_BYTES)];
        let root = usize::from(key.starts_with(b"/"));
        let length = match folders_length(&key[root..]) {
            0 => word_length(&key[root..]),
            length => length,
        };
        Self::cut(&key[..root + length])
    }

    pub fn of_v2(path: &str) -> Self {
        Self { is_v2: true, ..Self::of(path.as_bytes()) }
    }

    /// As much of `text` as fits.
    pub fn cut(text: &[u8]) -> Self {
        let mut bytes = [0; COUNTED_KEY_BYTES];
        let length = text.len().min(COUNTED_KEY_BYTES);
        bytes[..length].copy_from_slice(&text[..length]);
        Self { bytes, length: length as u8, is_v2: false }
    }

    pub fn digest(&self, seed: u64) -> u64 {
        xxh3_64_with_seed(&self.bytes[..usize::from(self.length)], seed) ^ u64::from(self.is_v2)
    }

    /// The prefix itself if it has no folder.
    pub fn first_folder(&self) -> Self {
        let bytes = &self.bytes[..usize::from(self.length)];
        bytes.iter().skip(1).position(|byte| *byte == b'/').map_or(*self, |at| Self::cut(&bytes[..at + 2]))
    }

    /// See [`key_text`].
    pub fn text(&self) -> String {
        key_text(&self.bytes[..usize::from(self.length)])
    }
}

/// Safe for a terminal. As in the console, a byte that is not text becomes `\xff`.
pub(crate) fn key_text(bytes: &[u8]) -> String {
    let escaped = |&byte: &u8| match byte {
        b' '..=b'~' if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(|letter: char| letter.is_control() || letter == '\\') => text.into(),
        _ => bytes.iter().map(escaped).collect(),
    }
}

/// The first folders, up to one that is an id.
fn folders_length(key: &[u8]) -> usize {
    let mut length = 0;
    let mut folders = 0;
    let mut digits = 0;
    let mut has_dot = false;
    for (at, byte) in key.iter().enumerate() {
        match *byte {
            b'/' if digits == at - length => break,
            b'/' => {
                length = at + 1;
                folders += 1;
                // In Kubernetes, a second folder with a dot is an API group, and the resource follows.
                if folders >= FOLDERS + usize::from(has_dot) {
                    break;
                }
                digits = 0;
                has_dot = false;
            }
            b'0'..=b'9' if digits + 1 == ID_DIGITS => break,
            b'0'..=b'9' => digits += 1,
            b'.' => has_dot = true,
            0..b' ' => break,
            _ => {}
        }
    }
    length
}

/// The first word of a key without folders, with its separator.
fn word_length(key: &[u8]) -> usize {
    let letters = key.iter().take_while(|byte| byte.is_ascii_alphabetic()).count();
    match key.get(letters).copied() {
        Some(b'-' | b'_' | b'.' | b':') => letters + 1,
        // The letters are the beginning of a hash or of a UUID.
        Some(_) if key[..letters].iter().all(u8::is_ascii_hexdigit) => 0,
        _ => letters,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_names_the_kind_of_a_key() {
        for (key, prefix) in [
            ("/registry/pods/default/web-1", "/registry/pods/"),
            ("/registry/pods/", "/registry/pods/"),
            ("/registry/cilium.io/ciliumnodes/a.b/c", "/registry/cilium.io/ciliumnodes/"),
            ("/kubernetes.io/secrets/default/a", "/kubernetes.io/secrets/"),
            ("/app/config", "/app/"),
            ("users/7/name", "users/"),
            ("/jobs/5f0c1d2e-77aa/state", "/jobs/"),
            ("/größe/a", "/größe/"),
            ("/a\u{9b}/b", "/a\\xc2\\x9b/"),
            ("session:af31", "session:"),
            ("/key000123", "/key"),
            ("leader", "leader"),
            ("af31c0de", ""),
            ("\0\x01/", ""),
            ("", ""),
        ] {
            assert_eq!(Prefix::of(key.as_bytes()).text(), prefix, "{key}");
        }
        assert_eq!(Prefix::of(&[b'k'; 1_000]).text().len(), COUNTED_KEY_BYTES);
    }
}
