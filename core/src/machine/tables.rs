//! The small rows of the state store, for everything but key-values. They are written in the same batches as
//! key-values.

use super::ImportCheck;
use crate::cluster::feature_level::FeatureLevels;
use crate::cluster::lineage::Lineage;
use crate::command::{Alarm, MemberAttributes};
use crate::history::{Begins, Chain, Loss, Mark, Outline, Point};
use crate::kv::auth::{self, Auth};
use crate::kv::lease::Lease;
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::index_log::Checkpoint;
use crate::kv::quota::ledger::Ledger;
use crate::storage::{Position, ReadFailed, StateReader, WriteBatch, rows};
use crate::types::entry::Configuration;
use crate::types::{LeaseId, LogId, MemberId, Revision, SnapshotId};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    vec::Vec,
};
use bytes::Bytes;
use core::marker::PhantomData;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Version of the state store: its tables and the meaning of their keys.
///
/// A release that adds a table, a group of keys or a row that older releases must not ignore increments the
/// version. It must read older versions, in which the new data is empty. Older releases refuse to open a
/// newer version.
const STATE_FORMAT: u32 = 5;

const FORMAT: Row<u32> = Row::at(b"format");
const APPLIED: Row<Applied> = Row::at(b"applied");
pub(super) const COMPACT_REVISION: Row<Revision> = Row::at(b"compacted");
/// The position of the newest complete checkpoint in the index log.
pub(super) const CHECKPOINT: Row<Checkpoint> = Row::at(b"checkpoint");
pub(super) const CONFIGURATION: Row<Configuration> = Row::at(b"configuration");
pub(super) const ATTRIBUTES: Row<BTreeMap<MemberId, MemberAttributes>> = Row::at(b"members");
/// The chain of the last applied entry, and [`Outline::changed`]. Written with each batch, unless the chain is 0.
const CHAIN: Row<(Chain, Point)> = Row::at(b"chain");
/// Missing before the first one.
pub(super) const BEGINS: Row<Begins> = Row::at(b"begins");
/// Only present after an alarm for newer data.
pub(super) const LOSS: Row<Loss> = Row::at(b"loss");
/// See [`crate::command::ConfirmedLog`].
pub(super) const CONFIRMED: Row<BTreeMap<MemberId, LogId>> = Row::at(b"confirmed");
pub(super) const ALARMS: Row<BTreeSet<Alarm>> = Row::at(b"alarms");
/// Missing while no member has announced more than the first feature level.
pub(super) const LEVELS: Row<FeatureLevels> = Row::at(b"levels");
/// Missing in a new cluster, until its members have drawn one.
pub(super) const LINEAGE: Row<Lineage> = Row::at(b"lineage");
/// Ids of removed members.
pub(super) const REMOVED: Row<BTreeSet<MemberId>> = Row::at(b"removed");
/// The number of members that founded the cluster.
pub(super) const FOUNDERS: Row<u64> = Row::at(b"founders");
/// Prefix of one row per lease, followed by the lease id.
const LEASE: &[u8] = b"lease/";
/// Only present in a state that was imported or whose revision was bumped: the revision up to which changes
/// may be missing.
pub(super) const IMPORTED: Row<Revision> = Row::at(b"imported");
/// Only present in a state from files that was not compared with those of the other members yet.
pub(super) const IMPORT_CHECK: Row<ImportCheck> = Row::at(b"import-check");
/// Only present in a state that has diverged.
pub(super) const DIVERGED: Row<bool> = Row::at(b"diverged");
/// Only present while a snapshot is being received: its id and the last row received.
pub(super) const RECEIVING: Row<(SnapshotId, Position)> = Row::at(b"receiving");

/// The key of a row that exists at most once, with the type of its content.
pub(super) struct Row<T>(&'static [u8], PhantomData<T>);

impl<T: Serialize + DeserializeOwned> Row<T> {
    const fn at(key: &'static [u8]) -> Self {
        Self(key, PhantomData)
    }

    pub fn read(&self, reader: &impl StateReader) -> Result<Option<T>, ReadFailed> {
        rows::get(reader, self.0)
    }

    pub fn write(&self, content: &T, batch: &mut WriteBatch) {
        rows::put(Bytes::from_static(self.0), content, batch);
    }

    pub fn write_or_delete(&self, content: Option<&T>, batch: &mut WriteBatch) {
        match content {
            Some(content) => self.write(content, batch),
            None => rows::delete(Bytes::from_static(self.0), batch),
        }
    }
}

/// The progress of the state store. Written with every batch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Applied {
    pub applied: LogId,
    pub revision: Revision,
    /// A hash over every applied entry and the rows it wrote.
    pub digest: RunningHash,
}

impl Applied {
    pub fn write(&self, (chain, changed): (Chain, Point), batch: &mut WriteBatch) {
        APPLIED.write(self, batch);
        if chain != Chain::default() {
            CHAIN.write(&(chain, changed), batch);
        }
    }
}

/// All rows that exist at most once. Leases and the v2 tree are read separately, because their cost grows
/// with their number.
#[derive(Debug)]
pub(super) struct Tables {
    /// `false` for a new store, which has no row for its format yet.
    pub has_format: bool,
    pub applied: Applied,
    pub chain: Chain,
    pub changed: Point,
    pub begins: Begins,
    pub loss: Option<Loss>,
    pub compact_revision: Revision,
    pub checkpoint: Checkpoint,
    pub imported_through: Revision,
    pub configuration: Option<Configuration>,
    pub attributes: BTreeMap<MemberId, MemberAttributes>,
    pub confirmed: BTreeMap<MemberId, LogId>,
    pub alarms: BTreeSet<Alarm>,
    pub removed: BTreeSet<MemberId>,
    pub founders: u64,
    pub lineage: Lineage,
    pub is_diverged: bool,
    pub levels: FeatureLevels,
    pub auth: Auth,
    pub ledger: Ledger,
    pub import_check: Option<ImportCheck>,
}

impl Tables {
    /// The last applied entry.
    pub const fn mark(&self) -> Mark {
        Mark::new(self.applied.applied, self.chain)
    }

    pub fn history(&self) -> Outline {
        Outline {
            begins: self.begins.clone(),
            end: Point { mark: self.mark(), revision: self.applied.revision },
            changed: self.changed,
        }
    }

    pub fn load<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let format = FORMAT.read(reader)?;
        if let Some(found) = format.filter(|found| *found != STATE_FORMAT) {
            return Err(ReadFailed::Rejected(format!(
                "the state store has format {found}, but this release supports only format \
                 {STATE_FORMAT}; start the release that wrote the data"
            )));
        }
        let fresh =
            Applied { applied: LogId::default(), revision: Revision(1), digest: RunningHash::default() };
        if RECEIVING.read(reader)?.is_some() {
            return Err(ReadFailed::Damaged("the state store has an incomplete snapshot".into()));
        }
        let (chain, changed) = CHAIN.read(reader)?.unwrap_or_default();
        let configuration = CONFIGURATION.read(reader)?;
        // The row for the founders is missing until the first configuration entry is applied.
        let members = configuration.as_ref().map_or(0, |configuration| configuration.peer_urls.len() as u64);
        Ok(Self {
            has_format: format.is_some(),
            applied: APPLIED.read(reader)?.unwrap_or(fresh),
            chain,
            changed,
            begins: BEGINS.read(reader)?.unwrap_or_default(),
            loss: LOSS.read(reader)?,
            compact_revision: COMPACT_REVISION.read(reader)?.unwrap_or(Revision(-1)),
            checkpoint: CHECKPOINT.read(reader)?.unwrap_or_default(),
            imported_through: IMPORTED.read(reader)?.unwrap_or_default(),
            configuration,
            attributes: ATTRIBUTES.read(reader)?.unwrap_or_default(),
            confirmed: CONFIRMED.read(reader)?.unwrap_or_default(),
            alarms: ALARMS.read(reader)?.unwrap_or_default(),
            removed: REMOVED.read(reader)?.unwrap_or_default(),
            founders: FOUNDERS.read(reader)?.unwrap_or(members),
            lineage: LINEAGE.read(reader)?.unwrap_or_default(),
            is_diverged: DIVERGED.read(reader)?.unwrap_or_default(),
            levels: LEVELS.read(reader)?.unwrap_or_default(),
            auth: auth::read(reader)?,
            ledger: Ledger::read(reader)?,
            import_check: IMPORT_CHECK.read(reader)?,
        })
    }
}

pub(super) fn write_format(batch: &mut WriteBatch) {
    FORMAT.write(&STATE_FORMAT, batch);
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
