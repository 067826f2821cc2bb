//! A key in an inner node of the index. A descent compares with several bounds of each node, and in a large
//! index each pointer that it follows is a cache miss. So a short bound is stored in place.

use super::Key;
use arrayvec::ArrayVec;
use core::{borrow::Borrow, cmp::Ordering};

/// With its length and its kind, a bound fills one cache line.
const INLINE_BYTES_MAX: usize = 56;

#[derive(Clone)]
pub(crate) enum Bound {
    Inline(ArrayVec<u8, INLINE_BYTES_MAX>),
    Shared(Key),
}

impl Bound {
    /// Joins two parts of a key without an allocation. `None` if the key is too long.
    pub(super) fn inline(front: &[u8], back: &[u8]) -> Option<Self> {
        let mut key = ArrayVec::new();
        key.try_extend_from_slice(front).ok()?;
        key.try_extend_from_slice(back).ok().map(|()| Self::Inline(key))
    }
}

impl From<Key> for Bound {
    fn from(key: Key) -> Self {
        ArrayVec::try_from(&*key).map_or(Self::Shared(key), Self::Inline)
    }
}

impl Borrow<[u8]> for Bound {
    #[inline]
    fn borrow(&self) -> &[u8] {
        match self {
            Self::Inline(key) => key,
            Self::Shared(key) => key,
        }
    }
}

impl Ord for Bound {
    fn cmp(&self, other: &Self) -> Ordering {
        <[u8]>::cmp(self.borrow(), other.borrow())
    }
}

impl PartialOrd for Bound {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Bound {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Bound {}
