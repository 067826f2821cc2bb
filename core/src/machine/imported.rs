//! Writes the rows other than key-values for a state that was imported from etcd.

use super::ImportCheck;
use super::tables::{self, Applied};
use crate::command::{Alarm, MemberAttributes};
use crate::kv::lease::Lease;
use crate::kv::mvcc::hash::RunningHash;
use crate::storage::WriteBatch;
use crate::types::entry::Configuration;
use crate::types::{LeaseId, LogId, MemberId, Revision};
use alloc::collections::{BTreeMap, BTreeSet};

/// The contents of a state store, except key-values, users and the v2 tree.
#[derive(Debug)]
pub(crate) struct Imported<'a> {
    pub applied: LogId,
    pub revision: Revision,
    /// -1 if the state was never compacted.
    pub compact_revision: Revision,
    /// Changes up to this revision may be missing.
    pub incomplete_through: Revision,
    pub configuration: &'a Configuration,
    pub attributes: &'a BTreeMap<MemberId, MemberAttributes>,
    pub removed: &'a BTreeSet<MemberId>,
    pub alarms: &'a BTreeSet<Alarm>,
    pub leases: &'a BTreeMap<LeaseId, Lease>,
}

/// Writes the last rows of an imported state.
pub(crate) fn write(state: &Imported<'_>, batch: &mut WriteBatch) {
    tables::write_format(batch);
    Applied { applied: state.applied, revision: state.revision, chain: RunningHash::default() }.write(batch);
    tables::write_import_check(Some(&ImportCheck::default()), batch);
    if state.compact_revision.0 > 0 {
        tables::write_compact_revision(state.compact_revision, batch);
    }
    if state.incomplete_through.0 > 0 {
        tables::write_imported(state.incomplete_through, batch);
    }
    tables::write_configuration(state.configuration, batch);
    tables::write_founders(state.configuration.peer_urls.len() as u64, batch);
    tables::write_attributes(state.attributes, batch);
    tables::write_removed(state.removed, batch);
    tables::write_alarms(state.alarms, batch);
    for (id, lease) in state.leases {
        tables::write_lease(*id, lease, batch);
    }
}
