//! Converts the rows of an etcd database, and later changes in the same form, to rows of a state store.
//!
//! ```text
//!  Importer::begin    the leases and the compact revision at the beginning
//!  Importer::take     one row at a time, in order of revisions: keys, versions, tombstones
//!  Importer::finish   leases, users, roles and members at the end, and the revision of the state
//! ```
//!
//! A member cannot use the state store until `finish` has written its last batch.

use crate::buckets::Bucket;
use crate::etcd_state::EtcdState;
use crate::reader::{Database, FileBytes, FileDamage, Visit};
use alloc::vec::Vec;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
};
use bytes::Bytes;
use quorate_core::cluster::lineage::Fork;
use quorate_core::command::MemberAttributes;
use quorate_core::kv::mvcc::KeyValueRef;
use quorate_core::machine::{ImportWriter, Imported, ImportedVersion};
use quorate_core::storage::WriteBatch;
use quorate_core::types::entry::Configuration;
use quorate_core::types::{LeaseId, LogId, MemberId, Revision, RevisionId};

/// Revisions of a file are below this number, so a restore can add a bump without an overflow.
const REVISION_END: i64 = 1 << 62;
/// Bytes of rows in one batch for the state store. Each batch becomes a file, which costs several syncs.
const BATCH_BYTES: usize = 8 << 20;

/// The result of importing the keys of a database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ImportedKeys {
    /// The newest revision of the state, including a bump.
    pub revision: Revision,
    /// Number of changes, including those of keys that were deleted later.
    pub changes: u64,
    /// Number of keys that were imported without a lease, because their lease does not exist in the imported
    /// state.
    pub orphans: u64,
    /// The newest row without a key. `etcdutl snapshot restore --bump-revision` writes such rows, which only
    /// increase the revision.
    pub placeholder: Option<RevisionId>,
}

/// The cluster that the imported state will belong to.
#[derive(Clone, Debug)]
pub struct Destination {
    /// The entry after which the new log continues.
    pub applied: LogId,
    /// The members as of `applied`.
    pub configuration: Configuration,
    /// Names and client URLs. These members count as started.
    pub attributes: BTreeMap<MemberId, MemberAttributes>,
    /// Ids that no new member may use.
    pub removed: BTreeSet<MemberId>,
    /// The ancestors of a restored cluster. Empty if the import continues a cluster of etcd.
    pub forks: Vec<Fork>,
    /// Number of revisions without changes to add after the newest one.
    pub bump_revision: i64,
    /// Marks all revisions through the newest one as compacted.
    pub mark_compacted: bool,
}

/// Writes a batch to the state store.
pub type Write<'a> = &'a mut dyn FnMut(WriteBatch) -> Result<(), String>;

/// An import in progress. It holds at most one batch of rows.
#[derive(Debug)]
pub struct Importer {
    /// The compact revision at the beginning. Changes up to it may be missing.
    compacted: Revision,
    /// Later changes are ignored.
    newest: Revision,
    /// The leases at the beginning. Their keys need no tracking: if one of these leases is revoked later, its
    /// keys are deleted with it.
    leases: BTreeSet<LeaseId>,
    /// Keys whose newest version names a lease that is not in `leases`, each with that version.
    leased: BTreeMap<Bytes, ImportedVersion>,
    /// The last row that was taken.
    last: RevisionId,
    writer: ImportWriter,
    imported: ImportedKeys,
}

impl Importer {
    /// Changes after the revision `newest` are ignored. With [`Destination::mark_compacted`], `newest` must
    /// be exactly the revision of the last change. Without that option, it may also be any later revision.
    #[must_use]
    pub fn begin(state: &EtcdState, to: &Destination, newest: Revision) -> Self {
        let first = Revision(1).max(state.compact_revision);
        let compacted = if to.mark_compacted {
            Revision(newest.max(first).0.saturating_add(to.bump_revision))
        } else {
            state.compact_revision
        };
        Self {
            compacted,
            newest,
            leases: state.leases.keys().copied().collect(),
            leased: BTreeMap::new(),
            last: RevisionId::default(),
            writer: ImportWriter::default(),
            imported: ImportedKeys { revision: first, ..Default::default() },
        }
    }

    /// Takes a row of the bucket `key`. Rows must come in order of revisions.
    ///
    /// # Errors
    /// The row is malformed, or `write` failed. The import cannot continue.
    pub fn take(&mut self, key: &[u8], value: &[u8], write: Write<'_>) -> Result<(), String> {
        let (id, is_tombstone) = change_id(key)?;
        if id.main > self.newest {
            return Ok(());
        }
        if id <= self.last {
            return Err(format!("revision {id} follows revision {}", self.last));
        }
        self.last = id;
        self.imported.revision = self.imported.revision.max(id.main);
        if value.is_empty() && !is_tombstone {
            self.imported.placeholder = Some(id);
            return Ok(());
        }
        let found = key_value(id, value)?;
        self.imported.changes += 1;
        let version = self.writer.add(id, found, is_tombstone);
        if version.lease() != LeaseId(0) && !self.leases.contains(&version.lease()) {
            self.leased.insert(Bytes::copy_from_slice(found.key), version);
        } else if !self.leased.is_empty() {
            self.leased.remove(found.key);
        }
        self.write_if_full(write)
    }

    /// Takes all keys of a database.
    ///
    /// # Errors
    /// [`FileDamage`], also if `write` failed.
    pub fn take_all<F: FileBytes>(
        &mut self,
        database: &Database<F>,
        write: Write<'_>,
    ) -> Result<(), FileDamage> {
        database.changes(&mut |key, value| self.take(key, value, &mut *write))
    }

    /// The leases that did not exist at the beginning and have current keys. If the state passed to
    /// [`Self::finish`] lacks such a lease, its keys are imported without a lease.
    #[must_use]
    pub fn new_leases(&self) -> BTreeSet<LeaseId> {
        self.leased.values().map(|version| version.lease()).collect()
    }

    /// Completes the state with the leases, users, roles and alarms that exist at the end.
    ///
    /// # Errors
    /// The store cannot be written.
    pub fn finish(
        mut self,
        state: &EtcdState,
        to: &Destination,
        write: Write<'_>,
    ) -> Result<ImportedKeys, String> {
        self.remove_missing_leases(state, &mut *write)?;
        let mut imported = self.imported;
        imported.revision = Revision(imported.revision.0 + to.bump_revision).max(self.compacted);
        write(self.writer.finish(&Imported {
            applied: to.applied,
            revision: imported.revision,
            // The source may have compacted its history since the beginning.
            compact_revision: self.compacted.max(state.compact_revision),
            incomplete_through: self.compacted,
            configuration: &to.configuration,
            attributes: &to.attributes,
            removed: &to.removed,
            forks: &to.forks,
            alarms: &state.alarms,
            leases: &state.leases,
            auth: &state.auth(),
            quotas: &state.quotas,
            v2_rows: &state.v2_rows,
        }))?;
        Ok(imported)
    }

    /// Replaces the newest version of each key whose lease does not exist by one without the lease, in the
    /// index only. Older versions are left unchanged, because it is normal for them to name a lease that has expired.
    fn remove_missing_leases(&mut self, state: &EtcdState, write: Write<'_>) -> Result<(), String> {
        let mut orphans = core::mem::take(&mut self.leased);
        orphans.retain(|_, version| !state.leases.contains_key(&version.lease()));
        self.imported.orphans = orphans.len() as u64;
        for (key, version) in orphans {
            self.writer.remove_lease(&key, version);
            self.write_if_full(&mut *write)?;
        }
        Ok(())
    }

    fn write_if_full(&mut self, write: Write<'_>) -> Result<(), String> {
        if self.writer.batch.bytes >= BATCH_BYTES {
            write(core::mem::take(&mut self.writer.batch))
        } else {
            Ok(())
        }
    }
}

impl<F: FileBytes> Database<F> {
    /// Visits the rows of all keys in order of revisions.
    ///
    /// # Errors
    /// [`FileDamage`], also if `visit` rejects a row.
    pub fn changes(&self, visit: Visit<'_>) -> Result<(), FileDamage> {
        self.bucket(Bucket::Key)?.map_or(Ok(()), |keys| self.rows(&keys, visit))
    }

    /// The newest revision with changes; 0 if there are none. Reads only one leaf.
    ///
    /// # Errors
    /// [`FileDamage`]
    pub fn newest_revision(&self) -> Result<Revision, FileDamage> {
        let Some(keys) = self.bucket(Bucket::Key)? else { return Ok(Revision(0)) };
        let Some(last) = self.last_key(&keys)? else { return Ok(Revision(0)) };
        change_id(&last).map(|(id, _)| id.main).map_err(|what| FileDamage { offset: 0, what })
    }
}

/// As [`parse_change_key`], with an error for the operator.
pub(super) fn change_id(key: &[u8]) -> Result<(RevisionId, bool), String> {
    parse_change_key(key).ok_or_else(|| format!("malformed revision {}", key.escape_ascii()))
}

pub(super) fn key_value(id: RevisionId, row: &[u8]) -> Result<KeyValueRef<'_>, String> {
    KeyValueRef::decode(row).ok_or_else(|| format!("the key-value of revision {id} is malformed"))
}

/// Decodes a key of [`Bucket::Key`] as the revision, and whether the row is a tombstone.
pub(super) fn parse_change_key(key: &[u8]) -> Option<(RevisionId, bool)> {
    let main = i64::from_be_bytes(key.get(..8)?.try_into().ok()?);
    let sub = u64::from_be_bytes(key.get(9..17)?.try_into().ok()?);
    let is_tombstone = match key.get(17..)? {
        [] => false,
        b"t" => true,
        _ => return None,
    };
    (key[8] == b'_' && (1..REVISION_END).contains(&main))
        .then_some((RevisionId { main: Revision(main), sub: u32::try_from(sub).ok()? }, is_tombstone))
}
