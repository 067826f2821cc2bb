//! Checks whether a caller may make a request.

use super::{Account, Auth, AuthError, AuthRevision, Caller, Interval, UserId};
use crate::command::walk::{Branches, Visitor, walk};
use crate::command::{Command, DeleteRange, Op, Put, Txn};
use crate::kv::lease::table::LeaseKeys;
use crate::kv::quota::QuotaChange;
use crate::types::{KeyRange, LeaseId};
use alloc::{vec, vec::Vec};
use bytes::Bytes;

/// An id that no user has: ids are auth revisions, and the first user gets a later one.
const NOBODY: UserId = UserId(0);

impl Auth {
    /// Returns the caller for a token that was issued to `name` at the auth revision `revision`. If the user
    /// was deleted or changed its password since then, the caller matches no user.
    #[must_use]
    pub fn caller(&self, name: &str, revision: AuthRevision) -> Caller {
        let id =
            self.user(name).filter(|user| user.password_since <= revision).map_or(NOBODY, |user| user.id);
        if revision < self.revision { Caller::OldToken(id) } else { Caller::User(id) }
    }

    /// Returns `None` if authentication is disabled, so that every request is allowed.
    fn account(&self, caller: Caller) -> Result<Option<&Account>, AuthError> {
        if !self.is_enabled {
            return Ok(None);
        }
        match caller {
            Caller::User(id) => {
                self.accounts.get(&id).map(|account| Some(&**account)).ok_or(AuthError::PermissionDenied)
            }
            Caller::OldToken(id) => {
                self.accounts.get(&id).map(|account| Some(&**account)).ok_or(AuthError::OldRevision)
            }
            Caller::Anonymous => Err(AuthError::UserNameEmpty),
            Caller::InvalidToken => Err(AuthError::InvalidToken),
        }
    }

    /// Like [`Self::account`], for requests that concern keys.
    fn account_for_keys(&self, caller: Caller) -> Result<Option<&Account>, AuthError> {
        match self.account(caller)? {
            Some(_) if matches!(caller, Caller::OldToken(_)) => Err(AuthError::OldRevision),
            account => Ok(account),
        }
    }

    /// Like [`Self::account`], for requests that concern the keys of a lease. Root may use an old token for
    /// them.
    fn account_for_lease(
        &self,
        caller: Caller,
        lease: LeaseId,
        leases: LeaseKeys<'_>,
    ) -> Result<Option<&Account>, AuthError> {
        match self.account(caller)? {
            Some(account) if !account.grants.is_root && leases.count(lease, b"", None) > 0 => {
                self.account_for_keys(caller)
            }
            account => Ok(account),
        }
    }

    /// Checks a stream whose token was accepted at the auth revision `login`. `None`: the stream has no token.
    ///
    /// # Errors
    /// The password of the user has changed since then.
    pub fn check_login(&self, caller: Caller, login: Option<AuthRevision>) -> Result<(), AuthError> {
        match (self.account(caller), login) {
            (Ok(Some(account)), Some(login)) if account.user.password_since > login => {
                Err(AuthError::InvalidToken)
            }
            _ => Ok(()),
        }
    }

    /// Checks a request that every user may make.
    ///
    /// # Errors
    /// Authentication is enabled, and the caller has no valid credentials or was deleted.
    pub fn check_user(&self, caller: Caller) -> Result<(), AuthError> {
        // As in etcd, a valid token is enough, even if its name is not that of a user.
        if caller == Caller::User(NOBODY) { Ok(()) } else { self.account(caller).map(drop) }
    }

    /// Checks a request that only root may make.
    ///
    /// # Errors
    /// Authentication is enabled, and the caller is not a user with the role root.
    pub fn check_root(&self, caller: Caller) -> Result<(), AuthError> {
        match self.account(caller) {
            Err(AuthError::PermissionDenied) => Err(AuthError::UserNotFound),
            account => permit(account?, |account| account.grants.is_root),
        }
    }

    /// # Errors
    /// The caller may not read every key of the range, or has an old token.
    pub fn check_read(&self, caller: Caller, range: &KeyRange) -> Result<(), AuthError> {
        permit(self.account_for_keys(caller)?, |account| account.grants.may_read(range))
    }

    /// The parts of `wanted` that the caller may read, in ascending order. An error if there are none.
    pub(crate) fn readable(&self, caller: Caller, wanted: &Interval) -> Result<Vec<Interval>, AuthError> {
        let parts = match self.account_for_keys(caller)? {
            Some(account) if !account.grants.is_root => account.grants.readable(wanted),
            _ => vec![wanted.clone()],
        };
        if parts.is_empty() { Err(AuthError::PermissionDenied) } else { Ok(parts) }
    }

    /// # Errors
    /// The caller may not write every key of the range, or has an old token.
    pub fn check_write(&self, caller: Caller, range: &KeyRange) -> Result<(), AuthError> {
        permit(self.account_for_keys(caller)?, |account| account.grants.may_write(range))
    }

    /// Users may view themselves and their own roles; root may view everything.
    ///
    /// # Errors
    /// Authentication is enabled, and the caller is neither this user nor root.
    pub fn check_view_user(&self, caller: Caller, name: &str) -> Result<(), AuthError> {
        permit(self.account(caller)?, |account| {
            account.grants.is_root || self.names.get(name) == Some(&account.user.id)
        })
    }

    /// # Errors
    /// Authentication is enabled, and the caller has neither this role nor the role root.
    pub fn check_view_role(&self, caller: Caller, name: &str) -> Result<(), AuthError> {
        permit(self.account(caller)?, |account| account.grants.is_root || account.user.roles.contains(name))
    }

    /// Checks both branches of a txn. Otherwise the result would reveal keys that the caller may not read.
    pub(crate) fn check_txn(
        &self,
        caller: Caller,
        txn: &Txn,
        leases: LeaseKeys<'_>,
    ) -> Result<(), AuthError> {
        match self.account_for_keys(caller)? {
            Some(account) if !account.grants.is_root => walk(txn, &mut TxnCheck { account, leases }),
            _ => Ok(()),
        }
    }

    /// Revoking or renewing a lease affects its keys, so the caller must be allowed to write them.
    pub(crate) fn check_lease(
        &self,
        caller: Caller,
        lease: LeaseId,
        leases: LeaseKeys<'_>,
    ) -> Result<(), AuthError> {
        permit(self.account_for_lease(caller, lease, leases)?, |account| {
            account.may_write_keys_of(lease, leases)
        })
    }

    /// Checks whether the caller may list the keys of a lease.
    pub(crate) fn check_lease_keys(
        &self,
        caller: Caller,
        lease: LeaseId,
        leases: LeaseKeys<'_>,
    ) -> Result<(), AuthError> {
        let account = self.account_for_lease(caller, lease, leases)?;
        permit(account, |account| account.grants.may_read_all(|start, end| leases.count(lease, start, end)))
    }

    /// Checks a command before it is proposed, and again when it is applied. The commands without a check
    /// here are proposed by members, have rules of their own (v2), or were checked for root by the API.
    pub(crate) fn check_command(
        &self,
        caller: Caller,
        command: &Command,
        leases: LeaseKeys<'_>,
    ) -> Result<(), AuthError> {
        match command {
            Command::Put(put) => {
                permit(self.account_for_keys(caller)?, |account| account.may_put(put, leases))
            }
            Command::DeleteRange(delete) => {
                permit(self.account_for_keys(caller)?, |account| account.may_delete(delete))
            }
            Command::Txn(txn) => self.check_txn(caller, txn, leases),
            Command::LeaseRevoke(revoke) => self.check_lease(caller, revoke.lease, leases),
            Command::LeaseGrant(_) => self.check_user(caller),
            Command::Auth(_) | Command::FinalizeUpgrade(_) | Command::Quota(QuotaChange::Set(_)) => {
                self.check_root(caller)
            }
            Command::Compact(_)
            | Command::Alarm(_)
            | Command::Publish(_)
            | Command::ConfirmLog(_)
            | Command::Superseded(_)
            | Command::AnnounceLevel(_)
            | Command::V2(_)
            | Command::V2Guarded(_)
            | Command::LeaseExpire(_)
            | Command::LeaseCheckpoint(_)
            | Command::BumpRevision(_)
            | Command::Lineage(_)
            | Command::Quota(QuotaChange::Tick)
            | Command::Import(_) => Ok(()),
        }
    }
}

fn permit(account: Option<&Account>, may: impl FnOnce(&Account) -> bool) -> Result<(), AuthError> {
    if account.is_none_or(may) { Ok(()) } else { Err(AuthError::PermissionDenied) }
}

fn one(key: Bytes) -> KeyRange {
    KeyRange { key, end: Bytes::new() }
}

impl Account {
    fn may_put(&self, put: &Put, leases: LeaseKeys<'_>) -> bool {
        let key = one(put.key.clone());
        self.grants.may_write(&key)
            && (!put.prev_kv || self.grants.may_read(&key))
            && (put.lease == LeaseId(0) || self.may_write_keys_of(put.lease, leases))
    }

    fn may_delete(&self, delete: &DeleteRange) -> bool {
        self.grants.may_write(&delete.range) && (!delete.prev_kv || self.grants.may_read(&delete.range))
    }

    fn may_write_keys_of(&self, lease: LeaseId, leases: LeaseKeys<'_>) -> bool {
        self.grants.may_write_all(|start, end| leases.count(lease, start, end))
    }
}

struct TxnCheck<'a> {
    account: &'a Account,
    leases: LeaseKeys<'a>,
}

impl Visitor<'_> for TxnCheck<'_> {
    type Error = AuthError;

    fn enter(&mut self, txn: &Txn) -> Result<Branches, AuthError> {
        let may_compare = txn.compare.iter().all(|compare| self.account.grants.may_read(&compare.range));
        if may_compare { Ok(Branches::Both) } else { Err(AuthError::PermissionDenied) }
    }

    fn op(&mut self, op: &Op) -> Result<(), AuthError> {
        let may = match op {
            Op::Range(range) => self.account.grants.may_read(&range.range),
            Op::Put(put) => self.account.may_put(put, self.leases),
            Op::DeleteRange(delete) => self.account.may_delete(delete),
            Op::Txn(_) => true,
        };
        if may { Ok(()) } else { Err(AuthError::PermissionDenied) }
    }
}
