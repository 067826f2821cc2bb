//! The leases that a user may hold. A lease has no prefix, but takes room, so the quotas of its user's keys limit it.

use super::{Exceeded, ExceededLimit, Quota, Quotas};
use crate::kv::auth::{Auth, Caller, ROOT, UserId};
use crate::kv::lease::LEASE_BYTES;
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use crate::types::LeaseId;
use alloc::{collections::BTreeMap, sync::Arc};
use bytes::Bytes;

/// Followed by the id of a lease. The row has its holder.
const HOLDER: &[u8] = b"quota/lease/";

/// The leases that users other than root were granted while any quota existed.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    of_lease: BTreeMap<LeaseId, UserId>,
    counts: BTreeMap<UserId, u64>,
}

impl Holders {
    pub fn read<R: StateReader>(reader: &R) -> Result<Self, ReadFailed> {
        let parse = |id: &[u8]| Some(LeaseId(i64::from_be_bytes(id.try_into().ok()?)));
        let mut holders = Self::default();
        rows::get_all(reader, HOLDER, parse)?
            .into_iter()
            .for_each(|(lease, user)| holders.insert(lease, user));
        Ok(holders)
    }

    /// Counts a new lease, unless its caller holds as many as it may.
    pub fn admit(
        &mut self,
        lease: LeaseId,
        caller: Caller,
        (auth, quotas): (&Auth, &Quotas),
        batch: &mut WriteBatch,
    ) -> Result<(), Arc<Exceeded>> {
        let Caller::User(id) = caller else { return Ok(()) };
        let user = auth.user_of(id).filter(|user| !quotas.is_empty() && !user.roles.contains(ROOT));
        let Some(user) = user else { return Ok(()) };
        let permissions = || user.roles.iter().filter_map(|role| auth.role(role)).flatten();
        // Each permission has the tightest quota above it, and the user has the best of these.
        let tightest = |key: &[u8]| {
            let limits = quotas.covering(key).filter_map(|at| Some((leases_max(quotas.at(at))?, at)));
            limits.min()
        };
        let written = permissions().filter(|granted| granted.kind.writes());
        let limit = written.filter_map(|granted| tightest(&granted.range.key)).max();
        // Every user may grant leases, also one that may only read.
        let limit = limit.or_else(|| permissions().filter_map(|granted| tightest(&granted.range.key)).max());
        if let Some((most, at)) = limit.or_else(|| tightest(b""))
            && self.counts.get(&id).copied().unwrap_or(0) >= most
        {
            return Err(quotas.at(at).exceeded(ExceededLimit::Leases(most)));
        }
        self.insert(lease, id);
        rows::put(row_key(lease), &id, batch);
        Ok(())
    }

    /// Forgets a lease that has ended.
    pub fn release(&mut self, lease: LeaseId, batch: &mut WriteBatch) {
        let Some(user) = self.of_lease.remove(&lease) else { return };
        if let Some(left) = self.counts.remove(&user).map(|held| held - 1).filter(|left| *left > 0) {
            self.counts.insert(user, left);
        }
        rows::delete(row_key(lease), batch);
    }

    fn insert(&mut self, lease: LeaseId, user: UserId) {
        self.of_lease.insert(lease, user);
        *self.counts.entry(user).or_default() += 1;
    }
}

/// A lease for each key that the quota allows, but no more than fit into its bytes.
fn leases_max(quota: &Quota) -> Option<u64> {
    quota.keys.into_iter().chain(quota.bytes.map(|bytes| bytes / LEASE_BYTES)).min()
}

fn row_key(lease: LeaseId) -> Bytes {
    [HOLDER, &lease.0.to_be_bytes()].concat().into()
}
