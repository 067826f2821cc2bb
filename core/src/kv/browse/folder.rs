//! One level of the keys, read as a tree. The index has the size of every interval, so a page takes
//! logarithmic time per entry, however many keys lie below.

use super::{PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Scope};
use crate::kv::auth::Interval;
use crate::kv::mvcc::{index::Version, store::successor};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{LeaseId, Revision};
use alloc::vec::Vec;
use bytes::Bytes;

/// Totals over the keys that the caller may read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Size {
    /// Deleted keys do not count.
    pub keys: u64,
    /// Encoded bytes of the keys with their newest values.
    pub bytes: u64,
}

/// An entry of a [`Folder`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Child {
    /// A key without a further separator.
    Key {
        /// The whole key, with the prefix of the folder.
        key: Bytes,
        /// The encoded size of its newest version.
        bytes: u64,
        /// The revision of its newest version.
        modified: Revision,
        /// 0 for none.
        lease: LeaseId,
    },
    /// All keys with a longer common prefix.
    Folder {
        /// Ends with the separator.
        prefix: Bytes,
        /// Covers the keys at all depths.
        size: Size,
    },
}

/// One page of the children of a prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Folder {
    /// The size of the whole scope, not only of this page.
    pub size: Size,
    /// In ascending order.
    pub children: Vec<Child>,
    /// The first key of the next page; `None` on the last page.
    pub next: Option<Bytes>,
}

impl<R: StateReader> View<R> {
    /// Takes logarithmic time for each permission of the caller.
    #[must_use]
    pub fn size(&self, scope: &Scope) -> Size {
        scope.measure(&self.store.index, Interval::with_prefix(&scope.prefix))
    }

    /// The children of the scope's prefix from the key `from` on. Without a separator, every key is a child.
    #[must_use]
    pub fn folder(&self, scope: &Scope, separator: Option<u8>, from: Bytes) -> Folder {
        let index = &self.store.index;
        let size = self.size(scope);
        let mut children = Vec::new();
        let mut key_bytes = 0;
        let mut from = Some(from);
        while let Some((key, version)) = from.take().and_then(|from| self.first_key(scope, from)) {
            if children.len() == PAGE_ENTRIES_MAX || key_bytes >= knob!(PAGE_KEY_BYTES, 20) {
                return Folder { size, children, next: Some(key) };
            }
            key_bytes += key.len();
            let name = &key[scope.prefix.len()..];
            children.push(match name.iter().position(|byte| Some(*byte) == separator) {
                Some(end) => {
                    let below = Interval::with_prefix(&key[..=scope.prefix.len() + end]);
                    from.clone_from(&below.end);
                    Child::Folder { prefix: below.start.clone(), size: scope.measure(index, below) }
                }
                None => {
                    from = Some(successor(&key));
                    let bytes = version.length.into();
                    let modified = version.id.main;
                    Child::Key { key, bytes, modified, lease: version.lease }
                }
            });
        }
        Folder { size, children, next: None }
    }

    fn first_key(&self, scope: &Scope, from: Bytes) -> Option<(Bytes, Version)> {
        scope.starting_at(from).find_map(|interval| {
            let records = self.store.index.range(Some(&interval.start[..]), interval.end.as_deref());
            let (record, version) =
                records.skipping_uncounted(true).find_map(|record| Some((record, record.live()?)))?;
            Some((Bytes::copy_from_slice(&record.key()), version))
        })
    }
}
