//! Compares a restored state with the result of `HashKV` that its cluster returned.

use super::buckets::{Bucket, change_key};
use crate::command::RequestError;
use crate::kv::mvcc::EncodedKeyValue;
use crate::kv::mvcc::index::{KeyRecord, Version};
use crate::kv::mvcc::row::KeyValueRef;
use crate::kv::mvcc::scrub::hash_kv;
use crate::kv::mvcc::store::Found;
use crate::kv::mvcc::{Meter, at_once};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{Revision, RevisionId};
use alloc::vec::Vec;

/// Versions whose values are read together.
const CHUNK_VERSIONS: usize = 1_024;

impl<R: StateReader> View<R> {
    /// The hash that etcd returns for this state at its newest revision, if etcd was compacted at
    /// `compacted`.
    ///
    /// It is the CRC-32C of the rows of the bucket `key`, in order. Rows up to the compact revision count
    /// only if they are the newest version of an existing key. `placeholder` is the row that `etcdutl
    /// snapshot restore --bump-revision` has added: see [`super::ImportedKeys::placeholder`].
    ///
    /// Reads every value, and needs about 40 bytes for each version.
    ///
    /// # Errors
    /// The state store cannot be read.
    pub fn hash_of_etcd(
        &self,
        compacted: Revision,
        placeholder: Option<RevisionId>,
    ) -> Result<u32, RequestError> {
        let mut found: Vec<(RevisionId, Option<KeyRecord<'_>>)> =
            placeholder.map(|id| (id, None)).into_iter().collect();
        for record in self.store.index.records() {
            let live = record.live().map(|version| version.id);
            let counts = |version: &Version| version.id.main > compacted || live == Some(version.id);
            found.extend(record.versions().filter(counts).map(|version| (version.id, Some(record))));
        }
        found.sort_unstable_by_key(|(id, _)| *id);
        let mut hash = crc32c::crc32c(Bucket::Key.name().as_bytes());
        for chunk in found.chunks(CHUNK_VERSIONS) {
            let chunk: Vec<(RevisionId, Option<Found<'_>>)> = chunk
                .iter()
                .map(|(id, record)| (*id, record.and_then(|record| Some((record, record.version(*id)?)))))
                .collect();
            let stored: Vec<Found<'_>> = chunk.iter().filter_map(|(_, found)| *found).collect();
            let kvs = self.store.rows(&stored).map_err(|_| RequestError::StorageFailed)?;
            let mut kvs = kvs.into_iter();
            for (id, found) in chunk {
                let (is_tombstone, EncodedKeyValue(kv)) = match found {
                    None => (false, EncodedKeyValue::default()),
                    Some((record, version)) => {
                        let kv = kvs.next().ok_or(RequestError::StorageFailed)?;
                        let tombstone =
                            || KeyValueRef { key: &record.key(), ..KeyValueRef::default() }.encode();
                        (version.is_tombstone(), if version.is_tombstone() { tombstone() } else { kv })
                    }
                };
                hash = crc32c::crc32c_append(hash, &change_key(id, is_tombstone));
                hash = crc32c::crc32c_append(hash, &kv);
            }
        }
        Ok(hash)
    }

    /// The hash that Quorate returns for this state at its newest revision, if the cluster was compacted at
    /// `compacted`.
    ///
    /// # Errors
    /// The state store cannot be read.
    pub fn hash_of_quorate(&self, compacted: Revision) -> Result<u32, RequestError> {
        let mut store = self.store.clone();
        store.compact_revision = compacted.max(store.compact_revision);
        at_once(hash_kv(&store, Revision(0), &mut Meter::unlimited()))
            .map(|found| found.hash)
            .map_err(|_| RequestError::StorageFailed)
    }
}
