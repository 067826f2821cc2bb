//! Leases and the keys attached to them. This is replicated state, equal on every member at the same log
//! index.

use super::attached::Attachments;
use crate::kv::mvcc::index::{Index, Key, KeyRecord};
use crate::kv::mvcc::tree::{Measure, Tree};
use crate::types::{LeaseId, LogIndex};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A lease as every member stores it. Fields are append-only, with a new version of the row's frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lease {
    /// The granted TTL in seconds.
    pub ttl_s: i64,
    /// The log entry that granted the lease. Distinguishes it from a later lease with the same id.
    pub granted: LogIndex,
    /// Remaining seconds at the last checkpoint. `None` if there was none since the lease was granted or
    /// renewed.
    pub remaining_s: Option<i64>,
}

/// Bytes that a lease counts against the quota: its row and its share of the leader's memory.
pub(crate) const LEASE_BYTES: u64 = 256;

/// An applied change to a lease, for the lease clock of the log half.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LeaseChange {
    /// The lease was granted or checkpointed, or its expiry was rejected. This is its current state.
    Is(LeaseId, Lease),
    /// The lease was revoked or has expired.
    Ended(LeaseId),
}

#[derive(Clone, Debug)]
struct LeaseEntry {
    lease: Lease,
    /// Bytes of the attached keys.
    key_bytes: u64,
    /// The key of a lease that has no other, such as a lock or the registration of a service. It is not in
    /// [`Attachments`], where it would take twice the time.
    only_key: Option<Key>,
}

impl Measure<LeaseId> for LeaseEntry {}

/// Leases changed since this process started, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaseCounts {
    /// Rejected grants do not count.
    pub granted: u64,
    /// Revoked or expired.
    pub ended: u64,
}

/// Immutable once cloned, like the index, so readers can keep it.
///
/// Invariant: a key is attached to a lease if and only if its newest version names the lease and the lease
/// exists. So attachments are not stored, but recomputed from the index.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTable {
    leases: Tree<LeaseId, LeaseEntry>,
    attached: Attachments,
    pub counts: LeaseCounts,
}

impl LeaseTable {
    /// Takes leases ordered by id. [`Self::attach_all`] adds their keys.
    pub fn of(leases: Vec<(LeaseId, Lease)>) -> Self {
        let leases =
            leases.into_iter().map(|(id, lease)| (id, LeaseEntry { lease, key_bytes: 0, only_key: None }));
        Self { leases: Tree::from_sorted(leases), ..Self::default() }
    }

    /// Attaches the keys that name a lease, in one pass over the index. If a key names a lease that does not
    /// exist, the store is corrupt, and that key is returned as the error.
    pub fn attach_all(&mut self, index: &Index) -> Result<(), Key> {
        // Without leases there are no attached keys.
        if self.leases.is_empty() {
            return Ok(());
        }
        let ids: Vec<LeaseId> = self.iter().map(|(id, _)| id).collect();
        let (attached, key_bytes) = Attachments::load(index, &ids)?;
        let leases = self.iter().zip(key_bytes);
        self.leases = Tree::from_sorted(
            leases.map(|((id, lease), key_bytes)| (id, LeaseEntry { lease, key_bytes, only_key: None })),
        );
        self.attached = attached;
        Ok(())
    }

    pub fn get(&self, lease: LeaseId) -> Option<Lease> {
        self.leases.get(&lease).map(|entry| entry.lease)
    }

    pub fn contains(&self, lease: LeaseId) -> bool {
        self.leases.get(&lease).is_some()
    }

    /// All leases, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.iter_from(LeaseId(i64::MIN))
    }

    /// The leases from one id on, ordered by id.
    pub fn iter_from(&self, first: LeaseId) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.leases.range(Some(&first), None).map(|(id, entry)| (*id, entry.lease))
    }

    pub fn len(&self) -> u64 {
        self.leases.sum().count
    }

    /// Bytes that all leases count against the quota. Takes constant time.
    pub fn bytes(&self) -> u64 {
        self.len() * LEASE_BYTES
    }

    pub fn set(&mut self, id: LeaseId, lease: Lease) {
        if self.contains(id) {
            self.leases.update(&id, |entry| entry.lease = lease);
        } else {
            self.leases.insert(id, LeaseEntry { lease, key_bytes: 0, only_key: None });
        }
    }

    /// Removes a lease whose keys are deleted, and detaches all of them at once.
    pub fn remove(&mut self, id: LeaseId) {
        self.attached.detach_all(id);
        self.leases.remove(&id);
    }

    /// Bytes of the keys of a lease. Takes logarithmic time.
    pub fn key_bytes(&self, lease: LeaseId) -> u64 {
        self.leases.get(&lease).map_or(0, |entry| entry.key_bytes)
    }

    /// The attached keys. `index` must be the index of the same store.
    pub fn keys<'a>(&'a self, index: &'a Index) -> LeaseKeys<'a> {
        LeaseKeys { table: self, index }
    }

    /// Moves a key to the lease `to`, after the index got the key's new version. `from` is the lease of the
    /// previous version, or `None` if the key did not exist. The id 0 is no lease.
    pub fn move_key(&mut self, index: &Index, key: &[u8], from: Option<LeaseId>, to: LeaseId) {
        if from == Some(to) {
            return;
        }
        if let Some(from) = from.filter(|from| *from != LeaseId(0)) {
            self.detach(from, index.share_key(key));
        }
        if to != LeaseId(0) {
            self.leases.update(&to, |entry| {
                if entry.only_key.is_none() && entry.key_bytes == 0 && !self.attached.lists(to) {
                    entry.only_key = Some(index.share_key(key));
                } else {
                    for key in entry.only_key.take().into_iter().chain([index.share_key(key)]) {
                        self.attached.attach(index, to, key);
                    }
                }
                entry.key_bytes += key.len() as u64;
            });
        }
        if from.is_none() {
            self.attached.note_created(index, key);
        }
    }

    /// Detaches a key that is being deleted.
    pub fn detach(&mut self, lease: LeaseId, key: Key) {
        self.leases.update(&lease, |entry| {
            entry.key_bytes = entry.key_bytes.saturating_sub(key.len() as u64);
            if entry.only_key.take().is_none() {
                self.attached.detach(lease, key);
            }
        });
    }

    fn only_key(&self, lease: LeaseId) -> Option<&[u8]> {
        self.leases.get(&lease)?.only_key.as_deref()
    }

    #[cfg(test)]
    pub(super) const fn attachments(&self) -> &Attachments {
        &self.attached
    }

    /// Panics unless exactly the keys that name a lease in the index are attached to it. Visits everything.
    pub fn check_invariants(&self, index: &Index) {
        self.leases.check_invariants();
        self.attached.check_invariants(index, |lease, key| self.only_key(lease) != Some(key));
        let keys = self.keys(index);
        for (lease, record) in keys.all() {
            assert!(self.contains(lease), "{:?} has lease {lease}, which does not exist", record.key());
            assert_eq!(record.lease(), lease, "{:?} is attached to the wrong lease", record.key());
        }
        for (lease, _) in self.iter() {
            let bytes: u64 = keys.of(lease).map(|record| record.key_len() as u64).sum();
            assert_eq!(self.key_bytes(lease), bytes, "lease {lease} has a wrong sum of key bytes");
        }
    }
}

/// Finds the keys that are attached to leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseKeys<'a> {
    table: &'a LeaseTable,
    index: &'a Index,
}

impl<'a> LeaseKeys<'a> {
    /// The keys of a lease, ascending. Takes time in proportion to the keys that are consumed.
    pub fn of(self, lease: LeaseId) -> impl Iterator<Item = KeyRecord<'a>> {
        let only = self.table.only_key(lease).and_then(|key| self.index.get(key));
        only.into_iter().chain(self.table.attached.keys(self.index, lease))
    }

    /// All attached keys with their leases, in no order.
    pub fn all(self) -> impl Iterator<Item = (LeaseId, KeyRecord<'a>)> {
        let Self { table, index } = self;
        let only = table
            .leases
            .range::<LeaseId>(None, None)
            .filter_map(|(id, entry)| Some((*id, index.get(entry.only_key.as_ref()?)?)));
        only.chain(table.attached.all(index).filter(|(lease, _)| table.only_key(*lease).is_none()))
    }

    /// The number of a lease's keys in `[start, end)`, or from `start` on. Takes logarithmic time.
    pub fn count(self, lease: LeaseId, start: &[u8], end: Option<&[u8]>) -> u64 {
        if let Some(key) = self.table.only_key(lease) {
            return (start <= key && end.is_none_or(|end| key < end)).into();
        }
        let below = |end| self.table.attached.count_below(self.index, lease, end);
        below(end).saturating_sub(if start.is_empty() { 0 } else { below(Some(start)) })
    }
}
