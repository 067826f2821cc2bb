//! An interval of keys with plain bounds. [`KeyRange`] gives some values of its end a special meaning, which
//! would make intersections unsafe.

use crate::types::KeyRange;
use bytes::Bytes;

/// Consecutive keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Interval {
    /// The first key, included.
    pub start: Bytes,
    /// The key after the last, excluded. `None` is no upper bound.
    pub end: Option<Bytes>,
}

/// Compares two ends. `None` is the greatest, although `Option` would order it first.
pub(super) fn is_before(end: Option<&Bytes>, other: Option<&Bytes>) -> bool {
    match (end, other) {
        (Some(end), Some(other)) => end < other,
        (end, _) => end.is_some(),
    }
}

impl Interval {
    /// An empty range is treated as its first key, so that it requires permission as well.
    pub(super) fn of(range: &KeyRange) -> Self {
        let end = match &range.end[..] {
            b"\0" => None,
            end if end <= &range.key[..] => Some([&range.key[..], b"\0"].concat().into()),
            _ => Some(range.end.clone()),
        };
        Self { start: range.key.clone(), end }
    }

    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn with_prefix(prefix: &[u8]) -> Self {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
        let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat().into());
        Self { start: Bytes::copy_from_slice(prefix), end }
    }

    /// The keys that are in both intervals; `None` if there are none.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Option<Self> {
        let start = (&self.start).max(&other.start);
        let end = if is_before(self.end.as_ref(), other.end.as_ref()) { &self.end } else { &other.end };
        is_before(Some(start), end.as_ref()).then(|| Self { start: start.clone(), end: end.clone() })
    }

    /// Whether all keys of the interval are smaller than `key`.
    pub(crate) fn is_below(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_some_and(|end| end <= key)
    }

    /// Whether `start <= key < end`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        &self.start[..] <= key && !self.is_below(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_after_its_last_key() {
        let end = |prefix: &[u8]| Interval::with_prefix(prefix).end;
        assert_eq!(end(b"a/"), Some("a0".into()));
        assert_eq!(end(b"a\xff\xff"), Some("b".into()));
        assert_eq!((end(b""), end(b"\xff")), (None, None));
    }

    #[test]
    fn neighbouring_intervals_have_no_intersection() {
        let a = Interval::with_prefix(b"a");
        let ab = Interval::with_prefix(b"ab");
        let b = Interval::with_prefix(b"b");
        assert_eq!(a.intersection(&b), None);
        assert_eq!(a.intersection(&ab).as_ref(), Some(&ab));
        assert_eq!(Interval::with_prefix(b"").intersection(&b), Some(b));
    }
}
