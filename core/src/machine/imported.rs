//! Writes the rows of a state that is imported from files.

use super::ImportCheck;
use super::tables::{self, Applied};
use crate::cluster::feature_level::{FeatureLevel, FeatureLevels};
use crate::cluster::lineage::{Fork, Lineage};
use crate::command::{Alarm, MemberAttributes};
use crate::kv::auth::{Auth, Subjects, write_changed};
use crate::kv::lease::Lease;
use crate::kv::mvcc::{
    KeyValueRef, RunningHash, index::Version, index_log::IndexLog, row::Row, store::tombstone,
};
use crate::kv::quota::{Quota, ledger::Ledger};
use crate::storage::{Table, WriteBatch, compression, revision_key};
use crate::types::entry::Configuration;
use crate::types::{LeaseId, LogId, MemberId, Revision, RevisionId};
use alloc::collections::{BTreeMap, BTreeSet};
use bytes::Bytes;

/// The contents of a state store, except key-values.
#[derive(Debug)]
pub struct Imported<'a> {
    /// The log continues after this entry.
    pub applied: LogId,
    /// The newest revision of the keys.
    pub revision: Revision,
    /// -1 if the state was never compacted.
    pub compact_revision: Revision,
    /// Changes up to this revision may be missing.
    pub incomplete_through: Revision,
    /// The members at `applied`.
    pub configuration: &'a Configuration,
    /// The names and client URLs of the members that have started.
    pub attributes: &'a BTreeMap<MemberId, MemberAttributes>,
    /// Ids of members that must never be used again.
    pub removed: &'a BTreeSet<MemberId>,
    /// The points at which this data has left earlier lineages.
    pub forks: &'a [Fork],
    /// The raised alarms.
    pub alarms: &'a BTreeSet<Alarm>,
    /// The leases without their keys, which name their lease themselves.
    pub leases: &'a BTreeMap<LeaseId, Lease>,
    /// The users and roles of the v3 API.
    pub auth: &'a Auth,
    /// The limits for prefixes.
    pub quotas: &'a [Quota],
    /// As from [`super::View::v2_rows`].
    pub v2_rows: &'a BTreeMap<Bytes, Bytes>,
}

/// A change that an [`ImportWriter`] has added.
#[derive(Clone, Copy, Debug)]
pub struct ImportedVersion(Version);

impl ImportedVersion {
    /// 0 for a tombstone, and for a key without a lease.
    #[must_use]
    pub const fn lease(&self) -> LeaseId {
        self.0.lease
    }
}

/// Fills an empty state store, without an index in memory.
#[derive(Debug, Default)]
pub struct ImportWriter {
    index_log: IndexLog,
    /// The rows so far. The caller may take them at any time, but must store them in order, before the last batch.
    pub batch: WriteBatch,
}

impl ImportWriter {
    /// Adds a change. Changes must come in the order of their ids.
    pub fn add(&mut self, id: RevisionId, found: KeyValueRef<'_>, is_tombstone: bool) -> ImportedVersion {
        let (version, row) = if is_tombstone {
            (tombstone(id, found.key), Row::delete(found.key, id.main))
        } else {
            // Version 0 would mark a tombstone in the index.
            let fields = KeyValueRef { modified: id.main, version: found.version.max(1), ..found };
            compression::with_smallest(found.value, |value| {
                (Version::of(&fields, value, id.sub), Row::put(&fields, value))
            })
        };
        self.index_log.note(found.key, &version, &mut self.batch);
        self.batch.put(Table::Revisions, Bytes::copy_from_slice(&revision_key(id)), row.into_stored());
        ImportedVersion(version)
    }

    /// Replaces the newest version of a key by one without its lease, in the index only.
    pub fn remove_lease(&mut self, key: &[u8], ImportedVersion(version): ImportedVersion) {
        let lease_bytes = KeyValueRef { lease: version.lease, ..KeyValueRef::default() }.encode().0.len();
        let length = version.length - u32::try_from(lease_bytes).expect("a number has at most 11 bytes");
        self.index_log.note(key, &Version { lease: LeaseId(0), length, ..version }, &mut self.batch);
    }

    /// Returns the last batch, which makes the state usable.
    #[must_use]
    pub fn finish(mut self, state: &Imported<'_>) -> WriteBatch {
        let batch = &mut self.batch;
        self.index_log.flush(batch);
        for (key, row) in state.v2_rows {
            batch.put(Table::Meta, key.clone(), row.clone());
        }
        let none = Auth::default();
        write_changed(&none, state.auth, &Subjects::all(&none, state.auth), batch);
        if !state.quotas.is_empty() {
            Ledger::write_imported(state.quotas, batch);
            // An earlier release would ignore these rows, and accept writes that the other members reject.
            tables::LEVELS.write(&FeatureLevels::reached(FeatureLevel::QUOTAS), batch);
        }
        tables::write_format(batch);
        Applied { applied: state.applied, revision: state.revision, digest: RunningHash::default() }
            .write(Default::default(), batch);
        tables::IMPORT_CHECK.write(&ImportCheck::default(), batch);
        if state.compact_revision.0 > 0 {
            tables::COMPACT_REVISION.write(&state.compact_revision, batch);
        }
        if state.incomplete_through.0 > 0 {
            tables::IMPORTED.write(&state.incomplete_through, batch);
        }
        tables::CONFIGURATION.write(state.configuration, batch);
        tables::FOUNDERS.write(&(state.configuration.peer_urls.len() as u64), batch);
        tables::ATTRIBUTES.write(state.attributes, batch);
        tables::REMOVED.write(state.removed, batch);
        tables::LINEAGE.write(&Lineage { forks: state.forks.to_vec(), ..Lineage::default() }, batch);
        tables::ALARMS.write(state.alarms, batch);
        for (id, lease) in state.leases {
            tables::write_lease(*id, lease, batch);
        }
        self.batch
    }
}
