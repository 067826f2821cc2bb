//! Leases and the keys attached to them. This is replicated state, equal on every member at the same log
//! index.

use crate::mvcc::index::{Index, Key};
use crate::mvcc::tree::{Measure, Sum, Tree};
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

impl Measure<LeaseId> for Lease {
    fn measure(&self, _: &LeaseId) -> Sum {
        Sum { count: 1, entries: 1, bytes: 0 }
    }
}

/// Marks a key as attached to a lease.
#[derive(Clone, Copy, Debug)]
struct Attached;

impl Measure<(LeaseId, Key)> for Attached {
    fn measure(&self, (_, key): &(LeaseId, Key)) -> Sum {
        Sum { count: 1, entries: 1, bytes: key.len() as u64 }
    }
}

/// Leases changed since this process started, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaseCounts {
    pub granted: u64,
    /// Revoked or expired.
    pub ended: u64,
}

/// Immutable once cloned, like the index, so readers can keep it.
///
/// Invariant: a key is attached to a lease if and only if its newest version names the lease and the lease
/// exists. So attachments are not stored, but recomputed from the rows.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTable {
    leases: Tree<LeaseId, Lease>,
    /// Ordered by lease, then by key. A revoked lease's keys are deleted in this order.
    attached: Tree<(LeaseId, Key), Attached>,
    pub counts: LeaseCounts,
}

impl LeaseTable {
    /// Takes leases ordered by id. [`Self::attach_all`] adds their keys.
    pub fn of(leases: Vec<(LeaseId, Lease)>) -> Self {
        Self { leases: Tree::from_sorted(leases), attached: Tree::default(), counts: LeaseCounts::default() }
    }

    /// Attaches the keys that name a lease in the index. If a key names a lease that does not exist, the
    /// store is corrupt, and that key is returned as the error.
    pub fn attach_all(&mut self, index: &Index) -> Result<(), Key> {
        let mut attached = Vec::new();
        // Without leases there are no attached keys.
        let keys = if self.leases.first().is_none() { None } else { Some(index.records()) };
        for record in keys.into_iter().flatten() {
            let Some(lease) = record.live().map(|version| version.lease).filter(|lease| *lease != LeaseId(0))
            else {
                continue;
            };
            if self.get(lease).is_none() {
                return Err(record.key());
            }
            attached.push(((lease, record.key()), Attached));
        }
        attached.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.attached = Tree::from_sorted(attached);
        Ok(())
    }

    pub fn get(&self, lease: LeaseId) -> Option<Lease> {
        self.leases.get(&lease).copied()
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
        self.leases.range(Some(&first), None).map(|(id, lease)| (*id, *lease))
    }

    pub fn len(&self) -> u64 {
        self.leases.sum().count
    }

    /// Bytes that all leases count against the quota. Takes constant time.
    pub fn bytes(&self) -> u64 {
        self.len() * LEASE_BYTES
    }

    pub fn set(&mut self, id: LeaseId, lease: Lease) {
        self.leases.insert(id, lease);
    }

    /// Removes a lease. Its keys must be deleted already.
    pub fn remove(&mut self, id: LeaseId) {
        debug_assert!(self.keys(id).next().is_none(), "lease {id} still has keys");
        self.leases.remove(&id);
    }

    /// The keys of a lease, ascending.
    pub fn keys(&self, lease: LeaseId) -> impl Iterator<Item = &Key> {
        let start = (lease, Key::default());
        self.attached
            .range(Some(&start), None)
            .take_while(move |((of, _), _)| *of == lease)
            .map(|((_, key), _)| key)
    }

    /// All attached keys, ordered by lease.
    pub fn attached(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        self.attached.range::<(LeaseId, Key)>(None, None).map(|((lease, key), _)| (*lease, key))
    }

    /// Bytes of the keys of a lease. Takes logarithmic time.
    pub fn key_bytes(&self, lease: LeaseId) -> u64 {
        let end = lease.0.checked_add(1).map(|next| (LeaseId(next), Key::default()));
        self.attached.measure(Some(&(lease, Key::default())), end.as_ref()).bytes
    }

    /// The number of a lease's keys in `[start, end)`, or from `start` on. Takes logarithmic time.
    pub fn key_count(&self, lease: LeaseId, start: &[u8], end: Option<&[u8]>) -> u64 {
        let end = match end {
            Some(end) => Some((lease, Key::from(end))),
            None => lease.0.checked_add(1).map(|next| (LeaseId(next), Key::default())),
        };
        self.attached.measure(Some(&(lease, Key::from(start))), end.as_ref()).count
    }

    pub fn attach(&mut self, lease: LeaseId, key: Key) {
        self.attached.insert((lease, key), Attached);
    }

    pub fn detach(&mut self, lease: LeaseId, key: Key) {
        self.attached.remove(&(lease, key));
    }

    /// Panics unless exactly the keys that name a lease in the index are attached to it. Visits everything.
    pub fn check_invariants(&self, index: &Index) {
        self.leases.check_invariants();
        self.attached.check_invariants();
        let mut attached = 0;
        for record in index.records() {
            let Some(lease) = record.live().map(|version| version.lease).filter(|lease| *lease != LeaseId(0))
            else {
                continue;
            };
            let key = record.key();
            assert!(self.contains(lease), "{key:?} has lease {lease}, which does not exist");
            assert!(
                self.attached.get(&(lease, key.clone())).is_some(),
                "{key:?} is not attached to lease {lease}"
            );
            attached += 1;
        }
        assert!(
            self.attached.sum().count == attached,
            "{} keys are attached, {attached} have a lease",
            self.attached.sum().count
        );
    }
}
