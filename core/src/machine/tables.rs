//! The small rows of the state store, for everything but key-values. They are written in the same batches as
//! key-values.

use super::ImportCheck;
use crate::cluster::feature_level::FeatureLevels;
use crate::command::{Alarm, MemberAttributes};
use crate::consensus::{Position, SnapshotId};
use crate::kv::auth::{self, Auth};
use crate::kv::lease::Lease;
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::index_log::Checkpoint;
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use crate::types::entry::Configuration;
use crate::types::{LeaseId, LogId, MemberId, Revision};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Version of the state store: its tables and the meaning of their keys.
///
/// A release that adds a table, a group of keys or a row that older releases must not ignore increments the
/// version. It must read older versions, in which the new data is empty. Older releases refuse to open a
/// newer version.
const STATE_FORMAT: u32 = 5;

const FORMAT: &[u8] = b"format";
const APPLIED: &[u8] = b"applied";
const COMPACT_REVISION: &[u8] = b"compacted";
/// The position of the newest complete checkpoint in the index log.
const CHECKPOINT: &[u8] = b"checkpoint";
const CONFIGURATION: &[u8] = b"configuration";
const ATTRIBUTES: &[u8] = b"members";
/// The last entry of its log that each member has confirmed.
const CONFIRMED: &[u8] = b"confirmed";
const ALARMS: &[u8] = b"alarms";
/// Missing while no member has announced more than the first feature level.
const LEVELS: &[u8] = b"levels";
/// Ids of removed members.
const REMOVED: &[u8] = b"removed";
/// The number of members that founded the cluster.
const FOUNDERS: &[u8] = b"founders";
/// Prefix of one row per lease, followed by the lease id.
const LEASE: &[u8] = b"lease/";
/// Only present in a state that was imported or whose revision was bumped: the revision up to which changes
/// may be missing.
const IMPORTED: &[u8] = b"imported";
/// Only present in a state from files that was not compared with those of the other members yet.
const IMPORT_CHECK: &[u8] = b"import-check";
/// Only present in a state that has diverged.
const DIVERGED: &[u8] = b"diverged";
/// Only present while a snapshot is being received: its id and the last row received.
const RECEIVING: &[u8] = b"receiving";

/// The progress of the state store. Written with every batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Applied {
    pub applied: LogId,
    pub revision: Revision,
    /// A hash over every applied entry and the rows it wrote.
    pub chain: RunningHash,
}

impl Applied {
    pub fn write(&self, batch: &mut WriteBatch) {
        write(APPLIED, self, batch);
    }
}

/// All rows that exist at most once. Leases and the v2 tree are read separately, because their cost grows
/// with their number.
#[derive(Debug)]
pub(super) struct Tables {
    /// `false` for a new store, which has no row for its format yet.
    pub has_format: bool,
    pub applied: Applied,
    pub compact_revision: Revision,
    pub checkpoint: Checkpoint,
    pub imported_through: Revision,
    pub configuration: Option<Configuration>,
    pub attributes: BTreeMap<MemberId, MemberAttributes>,
    pub confirmed: BTreeMap<MemberId, LogId>,
    pub alarms: BTreeSet<Alarm>,
    pub removed: BTreeSet<MemberId>,
    pub founders: u64,
    pub is_diverged: bool,
    pub levels: FeatureLevels,
    pub auth: Auth,
    pub import_check: Option<ImportCheck>,
}

impl Tables {
    pub fn load<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let format: Option<u32> = rows::get(reader, FORMAT)?;
        if let Some(found) = format.filter(|found| *found != STATE_FORMAT) {
            return Err(ReadFailed::Refused(format!(
                "the state store has format {found}, but this release supports only format \
                 {STATE_FORMAT}; start the release that wrote the data"
            )));
        }
        let fresh =
            Applied { applied: LogId::default(), revision: Revision(1), chain: RunningHash::default() };
        if read_receiving(reader)?.is_some() {
            return Err(ReadFailed::Damaged("the state store has an incomplete snapshot".into()));
        }
        let configuration: Option<Configuration> = rows::get(reader, CONFIGURATION)?;
        // The row for the founders is missing until the first configuration entry is applied.
        let members = configuration.as_ref().map_or(0, |configuration| configuration.peer_urls.len() as u64);
        Ok(Self {
            has_format: format.is_some(),
            applied: rows::get(reader, APPLIED)?.unwrap_or(fresh),
            compact_revision: rows::get(reader, COMPACT_REVISION)?.unwrap_or(Revision(-1)),
            checkpoint: rows::get(reader, CHECKPOINT)?.unwrap_or_default(),
            imported_through: rows::get(reader, IMPORTED)?.unwrap_or_default(),
            configuration,
            attributes: rows::get(reader, ATTRIBUTES)?.unwrap_or_default(),
            confirmed: rows::get(reader, CONFIRMED)?.unwrap_or_default(),
            alarms: rows::get(reader, ALARMS)?.unwrap_or_default(),
            removed: rows::get(reader, REMOVED)?.unwrap_or_default(),
            founders: rows::get(reader, FOUNDERS)?.unwrap_or(members),
            is_diverged: rows::get(reader, DIVERGED)?.unwrap_or_default(),
            levels: rows::get(reader, LEVELS)?.unwrap_or_default(),
            auth: auth::read(reader)?,
            import_check: rows::get(reader, IMPORT_CHECK)?,
        })
    }
}

pub(super) fn write_format(batch: &mut WriteBatch) {
    write(FORMAT, &STATE_FORMAT, batch);
}
pub(super) fn write_compact_revision(revision: Revision, batch: &mut WriteBatch) {
    write(COMPACT_REVISION, &revision, batch);
}
pub(super) fn write_checkpoint(checkpoint: Checkpoint, batch: &mut WriteBatch) {
    write(CHECKPOINT, &checkpoint, batch);
}
pub(super) fn write_imported(through: Revision, batch: &mut WriteBatch) {
    write(IMPORTED, &through, batch);
}
pub(super) fn write_import_check(check: Option<&ImportCheck>, batch: &mut WriteBatch) {
    match check {
        Some(check) => write(IMPORT_CHECK, check, batch),
        None => rows::delete(Bytes::from_static(IMPORT_CHECK), batch),
    }
}
pub(super) fn write_configuration(configuration: &Configuration, batch: &mut WriteBatch) {
    write(CONFIGURATION, configuration, batch);
}
pub(super) fn write_removed(removed: &BTreeSet<MemberId>, batch: &mut WriteBatch) {
    write(REMOVED, removed, batch);
}
pub(super) fn write_founders(founders: u64, batch: &mut WriteBatch) {
    write(FOUNDERS, &founders, batch);
}
pub(super) fn write_levels(levels: &FeatureLevels, batch: &mut WriteBatch) {
    write(LEVELS, levels, batch);
}
pub(super) fn write_attributes(attributes: &BTreeMap<MemberId, MemberAttributes>, batch: &mut WriteBatch) {
    write(ATTRIBUTES, attributes, batch);
}
pub(super) fn write_confirmed(confirmed: &BTreeMap<MemberId, LogId>, batch: &mut WriteBatch) {
    write(CONFIRMED, confirmed, batch);
}
pub(super) fn write_alarms(alarms: &BTreeSet<Alarm>, batch: &mut WriteBatch) {
    write(ALARMS, alarms, batch);
}
pub(super) fn write_diverged(batch: &mut WriteBatch) {
    write(DIVERGED, &true, batch);
}
pub(super) fn write_lease(id: LeaseId, lease: &Lease, batch: &mut WriteBatch) {
    rows::put(lease_key(id), lease, batch);
}
pub(super) fn delete_lease(id: LeaseId, batch: &mut WriteBatch) {
    rows::delete(lease_key(id), batch);
}

/// Ids are signed. Flipping the sign bit makes the byte order equal to their order.
fn lease_key(id: LeaseId) -> Bytes {
    let mut key = LEASE.to_vec();
    key.extend_from_slice(&(id.0 ^ i64::MIN).to_be_bytes());
    key.into()
}

fn parse_lease_id(key: &[u8]) -> Option<LeaseId> {
    Some(LeaseId(i64::from_be_bytes(key.try_into().ok()?) ^ i64::MIN))
}

/// All leases, ordered by id.
pub(super) fn read_leases<R: StateReader>(reader: &R) -> Result<Vec<(LeaseId, Lease)>, ReadFailed> {
    rows::get_all(reader, LEASE, parse_lease_id)
}

pub(super) fn read_receiving<R: StateReader>(
    reader: &R,
) -> Result<Option<(SnapshotId, Position)>, ReadFailed> {
    rows::get(reader, RECEIVING)
}
pub(super) fn write_receiving(reached: Option<(SnapshotId, Position)>, batch: &mut WriteBatch) {
    match reached {
        Some(reached) => write(RECEIVING, &reached, batch),
        None => rows::delete(Bytes::from_static(RECEIVING), batch),
    }
}

fn write<T: Serialize>(key: &'static [u8], row: &T, batch: &mut WriteBatch) {
    rows::put(Bytes::from_static(key), row, batch);
}
