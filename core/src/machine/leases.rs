//! Applies lease commands from clients and from the leader's lease clock.

use super::apply::Applier;
use super::tables;
use crate::command::{AlarmKind, ApplyError, LeaseCheckpoint, LeaseExpire, LeaseGrant, LeaseRevoke, Reply};
use crate::kv::lease::{Lease, LeaseChange};
use crate::kv::mvcc::stop::Stop;
use crate::storage::StateReader;
use crate::types::{LeaseId, LogId, LogIndex, Term};

impl<R: StateReader> Applier<R> {
    pub(super) fn grant_lease(&mut self, grant: LeaseGrant, at: LogId) -> Result<Reply, ApplyError> {
        let LeaseGrant { lease: id, ttl_s } = grant;
        if self.store.leases.contains(id) {
            return Err(ApplyError::LeaseExists);
        }
        // Imported leases have the index 0, also on members that have found this one in their database.
        let granted = if self.import_check.is_some() { LogIndex(0) } else { at.index };
        self.set_lease(id, Lease { ttl_s, granted, remaining_s: None });
        self.store.leases.counts.granted += 1;
        Ok(Reply::LeaseGranted { revision: self.store.revision, lease: id, ttl_s })
    }

    pub(super) fn revoke_lease(&mut self, LeaseRevoke { lease }: LeaseRevoke) -> Result<Reply, Stop> {
        if !self.store.leases.contains(lease) {
            return Err(ApplyError::LeaseNotFound.into());
        }
        self.end_lease(lease)?;
        Ok(Reply::LeaseRevoked { revision: self.store.revision })
    }

    pub(super) fn expire_lease(&mut self, expire: LeaseExpire, at: LogId) -> Result<Reply, Stop> {
        // The log may have a revocation and a new grant of the same id before this entry. The expiry of the
        // old lease must not end the new one.
        let found = self.store.leases.get(expire.lease).filter(|lease| lease.granted == expire.granted);
        let Some(lease) = found.filter(|_| is_from_current_leader(expire.term, at)) else {
            return Ok(Reply::LeaseClockApplied);
        };
        if self.is_raised(AlarmKind::Corrupt) {
            // The lease clock waits for the result of its command, so report that the lease is unchanged.
            self.lease_changes.push(LeaseChange::Is(expire.lease, lease));
            return Err(ApplyError::Corrupt.into());
        }
        self.end_lease(expire.lease)?;
        Ok(Reply::LeaseClockApplied)
    }

    pub(super) fn checkpoint_leases(&mut self, checkpoint: &LeaseCheckpoint, at: LogId) -> Reply {
        for checkpointed in checkpoint.leases.iter().filter(|_| is_from_current_leader(checkpoint.term, at)) {
            let lease = self
                .store
                .leases
                .get(checkpointed.lease)
                .filter(|lease| lease.granted == checkpointed.granted);
            if let Some(lease) = lease {
                self.set_lease(checkpointed.lease, Lease { remaining_s: checkpointed.remaining_s, ..lease });
            }
        }
        Reply::LeaseClockApplied
    }

    fn set_lease(&mut self, id: LeaseId, lease: Lease) {
        self.store.leases.set(id, lease);
        self.lease_changes.push(LeaseChange::Is(id, lease));
        self.write_small(|_, batch| tables::write_lease(id, &lease, batch));
    }

    fn end_lease(&mut self, id: LeaseId) -> Result<(), Stop> {
        self.write(false, |writer| {
            writer.end_lease(id);
            Ok(())
        })?;
        self.store.leases.counts.ended += 1;
        self.lease_changes.push(LeaseChange::Ended(id));
        self.write_small(|_, batch| tables::delete_lease(id, batch));
        self.release_lease(id);
        Ok(())
    }
}

/// Whether a command of the lease clock is valid at this position in the log: only in the term of the leader
/// that proposed it.
fn is_from_current_leader(term: Term, at: LogId) -> bool {
    // A deposed leader has not seen the keepalives that its successor answered, so its expiry may be early.
    term == at.term
}
