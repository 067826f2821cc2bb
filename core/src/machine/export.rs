//! Reads a whole state for a backup. A change is exported as its id, whether it is a tombstone, and its encoded
//! key-value. As in etcd's database, the key-value of a tombstone has only the key.

use super::View;
use crate::command::RequestError;
use crate::kv::lease::Lease;
use crate::kv::mvcc::index::Version;
use crate::kv::mvcc::revision_id::after;
use crate::kv::mvcc::row::bytes_field_len;
use crate::kv::mvcc::scan::Scanned;
use crate::kv::mvcc::scrub::hash_kv;
use crate::kv::mvcc::{EncodedKeyValue, EventKind, KeyValueRef, Meter, at_once};
use crate::storage::StateReader;
use crate::types::{LeaseId, Revision, RevisionId};
use crate::v2;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::ControlFlow;

/// Versions whose values are read together.
const CHUNK_VERSIONS: usize = 1_024;

impl<R: StateReader> View<R> {
    /// Visits the changes from `from` on that the last compaction keeps, in order. If `visit` breaks, returns
    /// the `from` with which to continue.
    ///
    /// # Errors
    /// The state store cannot be read, or differs from the index.
    pub fn export(
        &self,
        from: RevisionId,
        mut visit: impl FnMut(RevisionId, bool, &[u8]) -> ControlFlow<()>,
    ) -> Result<Option<RevisionId>, RequestError> {
        let mut next = None;
        let scanned = self.store.scan(from, |Scanned { id, change, .. }| {
            let Some((kind, kv)) = change else { return ControlFlow::Continue(()) };
            let is_tombstone = kind == EventKind::Delete;
            visit(id, is_tombstone, &exported(kv, is_tombstone)).map_break(|()| next = Some(after(id)))
        });
        scanned.map(|()| next).map_err(|_| RequestError::StorageFailed)
    }

    /// All changes of [`Self::export`], each with the length of its key-value. Visits the whole index.
    #[must_use]
    pub fn export_sizes(&self) -> Vec<(RevisionId, bool, u32)> {
        let compacted = self.compact_revision();
        let mut changes = Vec::new();
        for record in self.store.index.records() {
            changes.extend(record.versions_from(record.kept_from(compacted)).map(|version| {
                let tombstone = || bytes_field_len(record.key_len()) as u32;
                let length = if version.is_tombstone() { tombstone() } else { version.length };
                (version.id, version.is_tombstone(), length)
            }));
        }
        changes.sort_unstable();
        changes
    }

    /// Visits the newest version of each existing key and all changes after `compacted`, in order.
    ///
    /// # Errors
    /// The state store cannot be read, or differs from the index.
    pub fn export_newest(
        &self,
        compacted: Revision,
        mut visit: impl FnMut(RevisionId, bool, &[u8]),
    ) -> Result<(), RequestError> {
        let mut ids = Vec::new();
        for record in self.store.index.records() {
            let live = record.live().map(|version| version.id);
            let counts = |version: &Version| version.id.main > compacted || live == Some(version.id);
            ids.extend(record.versions().filter(counts).map(|version| (version.id, record)));
        }
        ids.sort_unstable_by_key(|(id, _)| *id);
        for chunk in ids.chunks(knob!(CHUNK_VERSIONS, 3)) {
            let found: Vec<_> =
                chunk.iter().filter_map(|&(id, record)| Some((record, record.version(id)?))).collect();
            let kvs = self.store.rows(&found).map_err(|_| RequestError::StorageFailed)?;
            for ((_, version), kv) in found.iter().zip(kvs) {
                visit(version.id, version.is_tombstone(), &exported(kv, version.is_tombstone()));
            }
        }
        Ok(())
    }

    /// The leases from the id `first` on, ordered by id.
    pub fn leases_from(&self, first: LeaseId) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.store.leases.iter_from(first)
    }

    /// The stored rows of the v2 tree after the key `after`, for a backup.
    pub fn v2_rows<'a>(&'a self, after: Option<&'a [u8]>) -> impl Iterator<Item = (Bytes, Bytes)> + 'a {
        v2::stored_rows(&self.v2, after)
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

fn exported(kv: EncodedKeyValue, is_tombstone: bool) -> Bytes {
    if is_tombstone {
        KeyValueRef { key: kv.fields().key, ..KeyValueRef::default() }.encode().0
    } else {
        kv.0
    }
}
