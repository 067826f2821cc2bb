//! Keys, ranges of keys, and the prefix of a client.

use crate::proto::mvccpb;
use bytes::Bytes;

/// The number of a change of the store. All changes of one transaction have the same revision.
pub type Revision = i64;

/// A key with its value.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyValue {
    /// Without the prefix of the client.
    pub key: Bytes,
    /// Any bytes.
    pub value: Bytes,
    /// The revision at which the key was created.
    pub created: Revision,
    /// The revision of its last change.
    pub modified: Revision,
    /// The number of writes since its creation, including that one.
    pub version: i64,
    /// The lease with which the key ends, or 0.
    pub lease: i64,
}

impl KeyValue {
    pub(crate) fn new(stored: mvccpb::KeyValue, prefix: &str) -> Self {
        Self {
            key: stored.key.slice(prefix.len().min(stored.key.len())..),
            value: stored.value,
            created: stored.create_revision,
            modified: stored.mod_revision,
            version: stored.version,
            lease: stored.lease,
        }
    }
}

/// One key, or a range of keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keys {
    first: Bytes,
    end: End,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum End {
    One,
    Prefix,
    Before(Bytes),
}

impl Keys {
    /// Only this key.
    pub fn one(key: impl AsRef<[u8]>) -> Self {
        Self { first: copy(key), end: End::One }
    }

    /// All keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self { first: copy(prefix), end: End::Prefix }
    }

    /// The keys from `first` on that are less than `end`.
    pub fn range(first: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        Self { first: copy(first), end: End::Before(copy(end)) }
    }

    /// The fields `key` and `range_end` of a request of a client with this prefix.
    pub fn bounds(&self, prefix: &str) -> (Bytes, Bytes) {
        let whole = |key: &[u8]| Bytes::from([prefix.as_bytes(), key].concat());
        let first = whole(&self.first);
        let end = match &self.end {
            End::One => return (first, Bytes::new()),
            End::Prefix => prefix_end(&first).into(),
            End::Before(end) => whole(end),
        };
        // No key is empty.
        (if first.is_empty() { Bytes::from_static(b"\0") } else { first }, end)
    }
}

pub(crate) fn copy(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The first key after all keys with this prefix. For the API, a zero byte means that there is none.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return vec![0] };
    [&prefix[..last], &[prefix[last] + 1]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_inside_the_prefix_of_the_client() {
        let bounds = |keys: Keys, prefix| <[Bytes; 2]>::from(keys.bounds(prefix));
        assert_eq!(bounds(Keys::prefix(""), ""), ["\0", "\0"]);
        assert_eq!(bounds(Keys::prefix(""), "team/"), ["team/", "team0"]);
        assert_eq!(bounds(Keys::range("a", "\0"), "team/"), ["team/a", "team/\0"]);
        assert_eq!(bounds(Keys::prefix(b"\xff"), "team/")[1], "team0");
        assert_eq!(bounds(Keys::one("a"), "team/"), ["team/a", ""]);
    }
}
