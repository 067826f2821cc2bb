//! The key-values that changes have replaced, for watches with `prev_kv`.

use super::view::View;
use crate::command::RequestError;
use crate::kv::mvcc::store::Found;
use crate::kv::mvcc::{EncodedKeyValue, Event};
use crate::storage::StateReader;
use alloc::vec::Vec;
use bytes::Bytes;

impl<R: StateReader> View<R> {
    /// The version of each event's key at the revision before the event. `None` if the change has created the key,
    /// or that revision is compacted. Each owns its bytes.
    ///
    /// The result may be shorter than `events`. It ends with the revision that reaches `bytes` of key-values, and
    /// before one that alone has more than `large_bytes`.
    ///
    /// # Errors
    /// The state is diverged or unreadable.
    pub fn before(
        &self,
        events: &[&Event],
        bytes: usize,
        large_bytes: usize,
    ) -> Result<Vec<Option<EncodedKeyValue>>, RequestError> {
        self.check_not_diverged()?;
        let mut found = Vec::<Option<Found<'_>>>::new();
        let mut sum = 0_usize;
        for changes in events.chunk_by(|one, next| one.id.main == next.id.main) {
            let first = found.len();
            found.extend(changes.iter().map(|event| self.find_before(event)));
            let added: usize =
                found[first..].iter().flatten().map(|(_, version)| version.length as usize).sum();
            if added > large_bytes {
                found.truncate(first);
                break;
            }
            sum += added;
            if sum >= bytes.max(1) {
                break;
            }
        }
        let existing: Vec<_> = found.iter().flatten().copied().collect();
        let mut rows = self.store.rows(&existing).map_err(|_| RequestError::StorageFailed)?.into_iter();
        let mut value = |(_, version): Found<'_>| {
            // A value that was decompressed has its own allocation already.
            rows.next()
                .map(|kv| if version.saved > 0 { kv } else { EncodedKeyValue(Bytes::copy_from_slice(&kv.0)) })
        };
        Ok(found.into_iter().map(|found| value(found?)).collect())
    }

    /// As in etcd, an event at the compact revision has no previous key-value.
    pub(crate) fn find_before(&self, event: &Event) -> Option<Found<'_>> {
        (event.id.main > self.store.compact_revision).then(|| self.store.find_previous(event))?
    }
}
