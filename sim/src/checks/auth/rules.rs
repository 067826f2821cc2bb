//! A model of the permissions, derived from the log. It uses plain maps and linear search, so that it is
//! independent of the production code.

use crate::clients::accounts::NOBODY;
use quorate_core::command::{Command, DeleteRange, Op, Put, Txn};
use quorate_core::kv::auth::{AuthChange, Caller, Permission, PermissionKind, ROOT, UserId};
use quorate_core::types::{KeyRange, LeaseId};
use std::collections::{BTreeMap, BTreeSet};

/// The verdict of the rules on a command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Verdict {
    Allowed,
    /// The answer depends on the keys of a lease, which the rules do not know.
    UpToLease,
    Forbidden,
}

impl Verdict {
    pub const fn of(is_allowed: bool) -> Self {
        if is_allowed { Self::Allowed } else { Self::Forbidden }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct User {
    id: UserId,
    /// Tokens from before this revision are invalid.
    password_since: u64,
    roles: BTreeSet<String>,
}

/// Users, roles and permissions after some entry of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rules {
    pub is_enabled: bool,
    /// The number of changes plus one. Users get it as their id.
    pub revision: u64,
    users: BTreeMap<String, User>,
    roles: BTreeMap<String, Vec<Permission>>,
}

impl Default for Rules {
    fn default() -> Self {
        Self { is_enabled: false, revision: 1, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

/// Whether a range contains a key. A range without an end is a single key.
fn has(range: &KeyRange, key: &[u8]) -> bool {
    match &range.end[..] {
        b"" => key == &range.key[..],
        b"\0" => key >= &range.key[..],
        end => key >= &range.key[..] && key < end,
    }
}

fn after(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}

impl Rules {
    /// The caller with a token that was issued to this user at this revision.
    pub fn caller(&self, name: &str, issued: u64) -> Caller {
        let user = self.users.get(name).filter(|user| user.password_since <= issued);
        let id = user.map_or(NOBODY, |user| user.id);
        if issued < self.revision { Caller::OldToken(id) } else { Caller::User(id) }
    }

    /// `None`: the user does not exist, or the token is old.
    fn account(&self, caller: Caller) -> Option<&User> {
        self.users.values().find(|user| Caller::User(user.id) == caller)
    }

    fn is_root(&self, caller: Caller) -> Option<bool> {
        self.account(caller).map(|user| user.roles.contains(ROOT))
    }

    /// Whether the caller may read this key, or write it.
    pub fn allows(&self, caller: Caller, key: &[u8], writes: bool) -> bool {
        let useless = if writes { PermissionKind::Read } else { PermissionKind::Write };
        let is_permitted = |user: &User| {
            let mut permissions = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten();
            user.roles.contains(ROOT) || permissions.any(|of| of.kind != useless && has(&of.range, key))
        };
        !self.is_enabled || self.account(caller).is_some_and(is_permitted)
    }

    /// Between two neighbouring ends of permissions, either all keys are allowed or none. So it is enough to
    /// test the first key of the range and every end of a permission inside it.
    fn allows_all(&self, caller: Caller, range: &KeyRange, writes: bool) -> bool {
        let mut tried = vec![range.key.to_vec()];
        for permission in self.roles.values().flatten() {
            let KeyRange { key, end } = &permission.range;
            tried.extend([key.to_vec(), after(key), end.to_vec()]);
        }
        let is_asked = |key: &Vec<u8>| *key == range.key[..] || has(range, key);
        tried.iter().filter(|key| is_asked(key)).all(|key| self.allows(caller, key, writes))
    }

    fn check_put(&self, caller: Caller, put: &Put) -> Verdict {
        let may_see = !put.prev_kv || self.allows(caller, &put.key, false);
        if !self.allows(caller, &put.key, true) || !may_see {
            Verdict::Forbidden
        } else if put.lease == LeaseId(0) || !self.is_enabled || self.is_root(caller) == Some(true) {
            Verdict::Allowed
        } else {
            Verdict::UpToLease
        }
    }

    fn check_delete(&self, caller: Caller, DeleteRange { range, prev_kv }: &DeleteRange) -> Verdict {
        Verdict::of(
            self.allows_all(caller, range, true) && (!prev_kv || self.allows_all(caller, range, false)),
        )
    }

    /// Both branches need permission, whichever is executed.
    fn check_txn(&self, caller: Caller, txn: &Txn) -> Verdict {
        let known = Verdict::of(!self.is_enabled || self.is_root(caller).is_some());
        let compares =
            txn.compare.iter().map(|compare| Verdict::of(self.allows_all(caller, &compare.range, false)));
        let ops = txn.success.iter().chain(&txn.failure).map(|op| match op {
            Op::Range(range) => Verdict::of(self.allows_all(caller, &range.range, false)),
            Op::Put(put) => self.check_put(caller, put),
            Op::DeleteRange(delete) => self.check_delete(caller, delete),
            Op::Txn(txn) => self.check_txn(caller, txn),
        });
        compares.chain(ops).fold(known, Verdict::max)
    }

    pub fn check(&self, caller: Caller, command: &Command) -> Verdict {
        // An old token is good for requests that name no keys.
        let renewed = if let Caller::OldToken(id) = caller { Caller::User(id) } else { caller };
        let is_root = if self.is_enabled { self.is_root(renewed) } else { Some(true) };
        match command {
            Command::Put(put) => self.check_put(caller, put),
            Command::DeleteRange(delete) => self.check_delete(caller, delete),
            Command::Txn(txn) => self.check_txn(caller, txn),
            Command::LeaseGrant(_) => Verdict::of(is_root.is_some() || caller == Caller::User(NOBODY)),
            Command::LeaseRevoke(_) if is_root == Some(false) => Verdict::UpToLease,
            Command::LeaseRevoke(_) => Verdict::of(is_root.is_some()),
            Command::Auth(change) => {
                Verdict::of(is_root == Some(true) && self.clone().change(change).is_some())
            }
            _ => Verdict::Allowed,
        }
    }

    /// `None`: the change is rejected, and this copy of the rules must not be used any more.
    pub fn change(&mut self, change: &AuthChange) -> Option<()> {
        let next = self.revision + 1;
        let require = |holds: bool| holds.then_some(());
        let mut has_changed = true;
        match change {
            AuthChange::Enable { .. } => {
                require(self.users.get(ROOT)?.roles.contains(ROOT))?;
                (self.is_enabled, has_changed) = (true, false);
            }
            AuthChange::Disable => has_changed = std::mem::take(&mut self.is_enabled),
            AuthChange::AddUser { name, .. } => {
                let user = User { id: UserId(next), password_since: next, roles: BTreeSet::new() };
                require(!name.is_empty() && self.users.insert(name.clone(), user).is_none())?;
            }
            AuthChange::DeleteUser { name } => {
                require(!self.is_enabled || name != ROOT)?;
                self.users.remove(name)?;
            }
            AuthChange::ChangePassword { name, .. } => self.users.get_mut(name)?.password_since = next,
            AuthChange::GrantRole { user, role } => {
                require(role == ROOT || self.roles.contains_key(role))?;
                has_changed = self.users.get_mut(user)?.roles.insert(role.clone());
            }
            AuthChange::RevokeRole { user, role } => {
                require(!self.is_enabled || user != ROOT || role != ROOT)?;
                require(self.users.get_mut(user)?.roles.remove(role))?;
            }
            AuthChange::AddRole { name } => {
                require(!name.is_empty() && self.roles.insert(name.clone(), Vec::new()).is_none())?;
            }
            AuthChange::DeleteRole { name } => {
                require(!self.is_enabled || name != ROOT)?;
                self.roles.remove(name)?;
                self.users.values_mut().for_each(|user| user.roles.retain(|role| role != name));
            }
            AuthChange::GrantPermission { role, permission } => {
                let permissions = self.roles.get_mut(role)?;
                permissions.retain(|known| known.range != permission.range);
                permissions.push(permission.clone());
            }
            AuthChange::RevokePermission { role, range } => {
                let permissions = self.roles.get_mut(role)?;
                let place = permissions.iter().position(|known| known.range == *range)?;
                permissions.remove(place);
            }
        }
        self.revision += u64::from(has_changed);
        Some(())
    }
}
