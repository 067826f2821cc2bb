//! The changes of one key that clients can still read.

use super::PAGE_ENTRIES_MAX;
use crate::command::RequestError;
use crate::kv::auth::Caller;
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{KeyRange, LeaseId, Revision};
use alloc::vec::Vec;
use bytes::Bytes;
use core::iter::successors;

/// The put or delete of a key at one revision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Change {
    /// The revision that made the change.
    pub revision: Revision,
    /// 0 if the key was deleted.
    pub version: i64,
    /// The encoded size of the key and its value.
    pub bytes: u64,
    /// 0 for none.
    pub lease: LeaseId,
}

/// One page of changes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History {
    /// Newest first. The last change may be older than the compact revision; then its value is that of the
    /// key at the compact revision.
    pub changes: Vec<Change>,
    /// The first revision of the next page; `None` on the last page.
    pub next: Option<Revision>,
}

impl<R: StateReader> View<R> {
    /// The changes of a key at the revision `from` and before. They do not depend on the progress of
    /// background compaction.
    ///
    /// # Errors
    /// The caller may not read the key, or this state has diverged.
    pub fn history(&self, caller: Caller, key: &Bytes, from: Revision) -> Result<History, RequestError> {
        self.check_not_diverged()?;
        self.auth().check_read(caller, &KeyRange { key: key.clone(), end: Bytes::new() })?;
        let record = self.store.index.get(key);
        let compacted = self.compact_revision();
        let newest = record.and_then(|record| record.at(from.max(compacted)));
        let versions = successors(newest, |later| {
            record.filter(|_| later.id.main > compacted)?.at(Revision(later.id.main.0 - 1))
        });
        let mut changes = versions
            .filter(|version| version.id.main <= from)
            .filter(|version| !version.is_tombstone() || version.id.main > compacted)
            .map(|version| Change {
                revision: version.id.main,
                version: version.number,
                bytes: version.length.into(),
                lease: version.lease,
            });
        let page = changes.by_ref().take(PAGE_ENTRIES_MAX).collect();
        Ok(History { changes: page, next: changes.next().map(|change| change.revision) })
    }
}
