//! The key-values that changes have replaced, for watches with `prev_kv`.

use super::view::View;
use crate::command::RequestError;
use crate::kv::mvcc::index::Version;
use crate::kv::mvcc::store::Found;
use crate::kv::mvcc::{EncodedKeyValue, Event};
use crate::storage::StateReader;
use crate::types::Revision;
use alloc::vec::Vec;
use bytes::Bytes;

/// If the previous key-values of one revision are larger, they are read only while they are sent.
pub(crate) const PREVIOUS_BYTES_MAX: usize = 4 << 20;

/// The version of a key before a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PreviousValue {
    /// It owns its bytes.
    Read(EncodedKeyValue),
    /// Only its encoded size. [`View::read_before`] reads it.
    Unread(u32),
}

impl PreviousValue {
    /// The size of the encoded key-value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Read(kv) => kv.0.len(),
            Self::Unread(bytes) => *bytes as usize,
        }
    }
}

impl<R: StateReader> View<R> {
    /// The version of each event's key at the revision before the event. `None` if the key did not exist then, or
    /// that revision is compacted. Stops at the end of a revision after `bytes` of key-values, so the result may
    /// be shorter than `events`. If that last revision is large, its key-values stay unread.
    ///
    /// # Errors
    /// The state is diverged or unreadable.
    pub fn before(
        &self,
        events: &[&Event],
        bytes: usize,
    ) -> Result<Vec<Option<PreviousValue>>, RequestError> {
        self.check_not_diverged()?;
        let (mut found, mut sum, mut read_count) = (Vec::<Option<Found<'_>>>::new(), 0_usize, 0_usize);
        for changes in events.chunk_by(|one, next| one.id.main == next.id.main) {
            found.extend(changes.iter().map(|event| self.find_before(&event.key, event.id.main)));
            let added: usize =
                found[read_count..].iter().flatten().map(|(_, version)| version.length as usize).sum();
            if added > PREVIOUS_BYTES_MAX {
                break;
            }
            (sum, read_count) = (sum + added, found.len());
            if sum >= bytes.max(1) {
                break;
            }
        }
        let existing: Vec<_> = found[..read_count].iter().flatten().copied().collect();
        let mut rows = self.store.rows(&existing).map_err(|_| RequestError::StorageFailed)?.into_iter();
        let mut value = |version: Version| match rows.next() {
            // A value that was decompressed has its own allocation already.
            Some(kv) if version.saved > 0 => PreviousValue::Read(kv),
            Some(kv) => PreviousValue::Read(EncodedKeyValue(Bytes::copy_from_slice(&kv.0))),
            None => PreviousValue::Unread(version.length),
        };
        Ok(found.iter().map(|found| Some(value(found.as_ref()?.1))).collect())
    }

    /// Reads the previous key-value of each change, which comes with the size from [`PreviousValue::Unread`].
    ///
    /// # Errors
    /// A change is not newer than the compact revision, or the state is diverged or unreadable.
    pub fn read_before<'a>(
        &self,
        changes: impl Iterator<Item = (&'a EncodedKeyValue, u32)>,
    ) -> Result<Vec<EncodedKeyValue>, RequestError> {
        self.check_not_diverged()?;
        // If a message had another length than announced, the client would misread everything after it.
        let found: Option<Vec<_>> = changes
            .map(|(kv, bytes)| {
                self.find_before(&kv.key(), kv.mod_revision()).filter(|found| found.1.length == bytes)
            })
            .collect();
        found.and_then(|found| self.store.rows(&found).ok()).ok_or(RequestError::StorageFailed)
    }

    fn find_before(&self, key: &[u8], changed: Revision) -> Option<Found<'_>> {
        let record = self.store.index.get(key).filter(|_| changed > self.store.compact_revision)?;
        Some((record, record.live_at(Revision(changed.0 - 1))?))
    }
}
