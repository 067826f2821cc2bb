//! Applies [quotas](crate::kv::quota) to commands, and shows them to readers.

use super::View;
use super::apply::Applier;
use crate::command::{ApplyError, Command, Reply, RequestError, ValueForm, sum_over_puts};
use crate::kv::auth::Caller;
use crate::kv::mvcc::{index::Size, txn};
use crate::kv::quota::{QuotaChange, Quotas, Usage, growth::Contents, ledger::Ledger};
use crate::storage::{StateReader, WriteBatch};
use crate::types::{LeaseId, Revision, WallMs};
use alloc::vec::Vec;

/// A txn that visits more keys is too much work to be checked before it is proposed.
const CHECKED_KEYS_MAX: u64 = 256;

impl<R: StateReader> Applier<R> {
    /// Counts a command that has passed all other checks, or rejects it. `path` has the results of a txn's compares.
    pub(super) fn admit(&mut self, command: &Command, path: &[bool]) -> Result<(), ApplyError> {
        // Until an import is complete, the entries are those of etcd, which has applied them without quotas.
        if self.ledger.quotas.is_empty() || self.import_check.is_some() {
            return Ok(());
        }
        let contents = Contents { store: &self.store, v2: self.v2.space() };
        Ok(contents.with_growth((command, self.values), path, |growth| self.ledger.admit(growth))?)
    }

    pub(super) fn admit_lease(&mut self, lease: LeaseId, caller: Caller) -> Result<(), ApplyError> {
        if self.store.leases.contains(lease) || self.import_check.is_some() {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        self.ledger.holders.admit(lease, caller, (&*self.auth, &self.ledger.quotas), &mut batch)?;
        self.absorb_small(batch);
        Ok(())
    }

    pub(super) fn release_lease(&mut self, lease: LeaseId) {
        self.change_ledger(|ledger, _, batch| ledger.holders.release(lease, batch));
    }

    pub(super) fn change_quotas(&mut self, change: &QuotaChange, time: Option<WallMs>) -> Reply {
        self.change_ledger(|ledger, revision, batch| match change {
            QuotaChange::Set(quota) => ledger.set(quota, revision, batch),
            QuotaChange::Tick => ledger.tick(time.unwrap_or_default(), revision, batch),
        });
        Reply::Published
    }

    /// `change` also gets the newest revision. Its rows count in the digest.
    pub(super) fn change_ledger(&mut self, change: impl FnOnce(&mut Ledger, Revision, &mut WriteBatch)) {
        let mut batch = WriteBatch::default();
        change(&mut self.ledger, self.store.revision, &mut batch);
        self.absorb_small(batch);
    }
}

impl<R: StateReader> View<R> {
    /// The limits for prefixes.
    #[must_use]
    pub const fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Each quota with its use, ordered by prefix. Takes logarithmic time for each.
    pub fn quota_usage(&self) -> impl Iterator<Item = Usage<'_>> {
        self.quotas.usage(Contents { store: &self.store, v2: &self.v2 })
    }

    /// The same state as etcd can have it.
    #[must_use]
    pub fn without_quotas(&self) -> Self {
        Self { quotas: Quotas::default(), ..self.clone() }
    }

    /// Keeps a flood out of the log: predicts whether a valid put or txn would be rejected. It looks only at quotas
    /// that have rejected their last write, so that other writes cost next to nothing.
    ///
    /// # Errors
    /// [`RequestError::QuotaExceeded`] if this state would reject the command.
    pub fn check_quotas(&self, command: &Command) -> Result<(), RequestError> {
        let is_rejecting = || sum_over_puts(command, |put| self.quotas.is_rejecting(&put.key).into()) > 0;
        if self.quotas.is_empty() || self.is_diverged || !is_rejecting() {
            return Ok(());
        }
        let path = match command {
            Command::Txn(_) if command.reads_values() || self.cost(command) > CHECKED_KEYS_MAX => {
                return Ok(());
            }
            Command::Txn(request) => {
                txn::path(&self.store, request).map_err(|_| RequestError::StorageFailed)?
            }
            _ => Vec::new(),
        };
        let contents = Contents { store: &self.store, v2: &self.v2 };
        Ok(contents.with_growth((command, ValueForm::Plain), &path, |growth| self.quotas.check(growth))?)
    }

    /// Visits each key that has versions, with the bytes that these count against `--quota-backend-bytes`. Deleted
    /// keys are included until a compaction.
    pub fn stored_keys(&self, mut visit: impl FnMut(&[u8], u64)) {
        let mut key = Vec::new();
        for record in self.store.index.records() {
            let bytes = record.versions().map(|version| Size::of(&version).plain_bytes);
            visit(record.key_in(&mut key), bytes.sum());
        }
    }
}
