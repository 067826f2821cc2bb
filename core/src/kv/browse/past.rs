//! One level of the keys at an earlier revision, or of the deleted keys. The index has sizes only for the newest
//! revision, so these keys are counted one by one, in slices of bounded work.

use super::{
    PAGE_ENTRIES_MAX, PAGE_KEY_BYTES, Scope, Size,
    search::{KEY_WORK_BYTES, SLICE_BYTES},
};
use crate::command::RequestError;
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::Revision;
use alloc::vec::Vec;
use bytes::Bytes;

/// The keys that [`View::past`] lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Past {
    /// The keys that existed at this revision.
    At(Revision),
    /// The keys that are deleted now, and that clients can still read at the revision before their deletion.
    Deleted,
}

/// A key, or the keys of a folder that one slice has visited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PastChild {
    /// The key, or the prefix of the folder.
    pub path: Bytes,
    /// Whether `path` is a prefix.
    pub is_folder: bool,
    /// For deleted keys, the bytes are those of their tombstones.
    pub size: Size,
    /// The lowest revision at which one of these keys got its listed value, or was deleted.
    pub oldest: Revision,
    /// The highest such revision.
    pub newest: Revision,
}

/// The result of one call of [`View::past`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PastSlice {
    /// In ascending order. The last folder may continue in later slices.
    pub children: Vec<PastChild>,
    /// The first key of the next slice; `None` after the last slice.
    pub next: Option<Bytes>,
}

impl<R: StateReader> View<R> {
    /// The children of the scope's prefix from the key `from` on. Without a separator, every key is a child.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn past(
        &self,
        scope: &Scope,
        past: Past,
        separator: Option<u8>,
        from: Bytes,
    ) -> Result<PastSlice, RequestError> {
        let revision = match past {
            Past::At(revision) => Some(self.store.readable(revision)?),
            Past::Deleted => None,
        };
        let mut children = Vec::<PastChild>::new();
        let mut buffer = Vec::new();
        let mut work = 0;
        let mut key_bytes = 0;
        for interval in scope.starting_at(from) {
            for record in self.store.index.range(Some(&interval.start[..]), interval.end.as_deref()) {
                let key = record.key_in(&mut buffer);
                let end = key[scope.prefix.len()..].iter().position(|byte| Some(*byte) == separator);
                let path = end.map_or(key, |end| &key[..=scope.prefix.len() + end]);
                let is_new = children.last().is_none_or(|last| last.path[..] != *path);
                let is_full = children.len() == PAGE_ENTRIES_MAX || key_bytes >= knob!(PAGE_KEY_BYTES, 20);
                if work >= knob!(SLICE_BYTES, 8 << 10) || (is_new && is_full) {
                    return Ok(PastSlice { children, next: Some(Bytes::copy_from_slice(key)) });
                }
                work += KEY_WORK_BYTES + key.len();
                let version = match revision {
                    Some(revision) => record.live_at(revision),
                    None => Some(record.newest())
                        .filter(|newest| newest.is_tombstone() && newest.id.main > self.compact_revision()),
                };
                let Some(version) = version else { continue };
                let changed = version.id.main;
                if is_new {
                    key_bytes += path.len();
                    let path = Bytes::copy_from_slice(path);
                    let size = Size::default();
                    children.push(PastChild {
                        path,
                        is_folder: end.is_some(),
                        size,
                        oldest: changed,
                        newest: changed,
                    });
                }
                if let Some(child) = children.last_mut() {
                    child.size.keys += 1;
                    child.size.bytes += u64::from(version.length);
                    child.oldest = child.oldest.min(changed);
                    child.newest = child.newest.max(changed);
                }
            }
        }
        Ok(PastSlice { children, next: None })
    }
}
