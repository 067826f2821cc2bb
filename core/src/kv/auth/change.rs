//! Changes to users and roles, as log entries contain them.

#![expect(missing_docs, reason = "the fields mean the same as in the requests of etcd's auth API")]

use super::{
    Account, Auth, AuthError, AuthRevision, Grants, Name, Permission, ROOT, Role, User, UserId, comparable,
    role_bytes, summand,
};
use crate::types::KeyRange;
use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// Stored in the log, so variants are append-only. Passwords are already hashed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    /// Sets a new random key for tokens. Does nothing if authentication is already enabled.
    Enable { token_key: Bytes },
    /// Keeps all users and roles.
    Disable,
    /// Without a hash, the user can never log in with a password.
    AddUser { name: String, password_hash: Option<String> },
    /// Rejected for root while authentication is enabled.
    DeleteUser { name: String },
    /// Invalidates the user's tokens.
    ChangePassword { name: String, password_hash: Option<String> },
    /// The role must exist, unless it is root.
    GrantRole { user: String, role: String },
    /// The user root keeps the role root while authentication is enabled.
    RevokeRole { user: String, role: String },
    /// The new role has no permissions.
    AddRole { name: String },
    /// Also revokes the role from all users.
    DeleteRole { name: String },
    /// Replaces a permission for the same range.
    GrantPermission { role: String, permission: Permission },
    /// The range must be exactly that of a permission.
    RevokePermission { role: String, range: KeyRange },
}

/// Leaves out hashes and keys.
impl fmt::Debug for AuthChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enable { .. } => write!(f, "enable authentication"),
            Self::Disable => write!(f, "disable authentication"),
            Self::AddUser { name, .. } => write!(f, "add user {name:?}"),
            Self::DeleteUser { name } => write!(f, "delete user {name:?}"),
            Self::ChangePassword { name, .. } => write!(f, "change the password of {name:?}"),
            Self::GrantRole { user, role } => write!(f, "grant role {role:?} to {user:?}"),
            Self::RevokeRole { user, role } => write!(f, "revoke role {role:?} of {user:?}"),
            Self::AddRole { name } => write!(f, "add role {name:?}"),
            Self::DeleteRole { name } => write!(f, "delete role {name:?}"),
            Self::GrantPermission { role, permission } => write!(f, "grant {permission:?} to role {role:?}"),
            Self::RevokePermission { role, range } => write!(f, "revoke {range:?} of role {role:?}"),
        }
    }
}

impl Auth {
    /// Applies a change whose caller has permission. A change that fails has no effect.
    pub(crate) fn change(&mut self, change: &AuthChange) -> Result<(), AuthError> {
        let has_changed = match change {
            AuthChange::Enable { token_key } => return self.enable(token_key),
            AuthChange::Disable => core::mem::take(&mut self.is_enabled),
            AuthChange::AddUser { name, password_hash } => self.add_user(name, password_hash)?,
            AuthChange::DeleteUser { name } => self.delete_user(name)?,
            AuthChange::ChangePassword { name, password_hash } => {
                let since = self.next();
                self.edit(name, |user| {
                    // As in etcd, a user that was added without a password never gets one.
                    if user.password_hash.is_some() {
                        user.password_hash.clone_from(password_hash);
                    }
                    user.password_since = since;
                    Ok(true)
                })?
            }
            AuthChange::GrantRole { user, role } => self.grant_role(user, role)?,
            AuthChange::RevokeRole { user, role } => self.revoke_role(user, role)?,
            AuthChange::AddRole { name } => self.add_role(name)?,
            AuthChange::DeleteRole { name } => self.delete_role(name)?,
            AuthChange::GrantPermission { role, permission } => self.grant_permission(role, permission)?,
            AuthChange::RevokePermission { role, range } => self.revoke_permission(role, range)?,
        };
        if has_changed {
            self.revision = self.next();
        }
        Ok(())
    }

    const fn next(&self) -> AuthRevision {
        AuthRevision(self.revision.0 + 1)
    }

    /// Does not increase the auth revision, because users and roles stay the same.
    fn enable(&mut self, token_key: &Bytes) -> Result<(), AuthError> {
        if self.is_enabled {
            return Ok(());
        }
        let root = self.user(ROOT).ok_or(AuthError::RootUserMissing)?;
        if !root.roles.contains(ROOT) {
            return Err(AuthError::RootRoleMissing);
        }
        self.is_enabled = true;
        self.token_key = token_key.clone();
        Ok(())
    }

    fn add_user(&mut self, name: &str, password_hash: &Option<String>) -> Result<bool, AuthError> {
        if name.is_empty() {
            return Err(AuthError::UserNameEmpty);
        }
        if self.names.get(name).is_some() {
            return Err(AuthError::UserExists);
        }
        let since = self.next();
        let user = User {
            id: UserId(since.0),
            password_hash: password_hash.clone(),
            password_since: since,
            roles: BTreeSet::new(),
        };
        self.insert(name, user);
        Ok(true)
    }

    /// Adds a new or stored user.
    pub(super) fn insert(&mut self, name: &str, user: User) {
        let name = Name::from(name);
        self.names.insert(Arc::clone(&name), user.id);
        self.set_account(name, user);
    }

    /// Stores a user with the merged permissions of its roles.
    fn set_account(&mut self, name: Name, user: User) {
        let account = Arc::new(Account { grants: self.grants_of(&user), name, user });
        let before = self.accounts.insert(account.user.id, Arc::clone(&account));
        self.recount(account.user.id, before.as_deref(), Some(&account));
    }

    /// Updates everything that follows from the accounts, after the change of one.
    fn recount(&mut self, id: UserId, before: Option<&Account>, after: Option<&Account>) {
        let part = |account: &Account| summand(&comparable(&account.name, &account.user));
        self.sum = self.sum.wrapping_add(after.map_or(0, part)).wrapping_sub(before.map_or(0, part));
        self.bytes += after.map_or(0, Account::bytes);
        self.bytes -= before.map_or(0, Account::bytes);
        let none = BTreeSet::new();
        let [old, new] = [before, after].map(|account| account.map_or(&none, |account| &account.user.roles));
        for role in old.difference(new) {
            self.holders.remove(&(role.as_str().into(), id));
        }
        for role in new.difference(old) {
            self.holders.insert((role.as_str().into(), id), ());
        }
    }

    fn delete_user(&mut self, name: &str) -> Result<bool, AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let id = self.names.remove(name).ok_or(AuthError::UserNotFound)?;
        let account: Option<Arc<Account>> = self.accounts.remove(&id);
        self.recount(id, account.as_deref(), None);
        Ok(true)
    }

    fn edit(
        &mut self,
        name: &str,
        edit: impl FnOnce(&mut User) -> Result<bool, AuthError>,
    ) -> Result<bool, AuthError> {
        let mut user = self.user(name).ok_or(AuthError::UserNotFound)?.clone();
        let has_changed = edit(&mut user)?;
        if has_changed {
            self.set_account(name.into(), user);
        }
        Ok(has_changed)
    }

    fn grant_role(&mut self, user: &str, role: &str) -> Result<bool, AuthError> {
        if self.names.get(user).is_none() {
            return Err(AuthError::UserNotFound);
        }
        // The role root needs no entry, because it has all permissions anyway.
        if role != ROOT && self.role(role).is_none() {
            return Err(AuthError::RoleNotFound);
        }
        self.edit(user, |user| Ok(user.roles.insert(role.into())))
    }

    fn revoke_role(&mut self, user: &str, role: &str) -> Result<bool, AuthError> {
        if self.is_enabled && (user, role) == (ROOT, ROOT) {
            return Err(AuthError::InvalidManagement);
        }
        self.edit(
            user,
            |user| if user.roles.remove(role) { Ok(true) } else { Err(AuthError::RoleNotGranted) },
        )
    }

    fn add_role(&mut self, name: &str) -> Result<bool, AuthError> {
        if name.is_empty() {
            return Err(AuthError::RoleNameEmpty);
        }
        if self.role(name).is_some() {
            return Err(AuthError::RoleExists);
        }
        self.set_role(name, Vec::new());
        Ok(true)
    }

    fn delete_role(&mut self, name: &str) -> Result<bool, AuthError> {
        if self.is_enabled && name == ROOT {
            return Err(AuthError::InvalidManagement);
        }
        let role = self.roles.remove(name).ok_or(AuthError::RoleNotFound)?;
        self.bytes -= role_bytes(name, &role.permissions);
        self.sum = self.sum.wrapping_sub(summand(&(name, &role.permissions)));
        for holder in self.holders(name) {
            self.edit(&holder.name, |user| Ok(user.roles.remove(name)))?;
        }
        Ok(true)
    }

    fn grant_permission(&mut self, role: &str, permission: &Permission) -> Result<bool, AuthError> {
        let range = &permission.range;
        if range.key.is_empty() || !(range.end.is_empty() || range.end == b"\0"[..] || range.key < range.end)
        {
            return Err(AuthError::InvalidManagement);
        }
        let mut permissions = self.role(role).ok_or(AuthError::RoleNotFound)?.to_vec();
        match permissions.binary_search_by(|other| order(&other.range, range)) {
            Ok(place) => permissions[place] = permission.clone(),
            Err(place) => permissions.insert(place, permission.clone()),
        }
        self.set_role(role, permissions);
        Ok(true)
    }

    fn revoke_permission(&mut self, role: &str, range: &KeyRange) -> Result<bool, AuthError> {
        let mut permissions = self.role(role).ok_or(AuthError::RoleNotFound)?.to_vec();
        let place = permissions
            .iter()
            .position(|other| other.range == *range)
            .ok_or(AuthError::PermissionNotGranted)?;
        permissions.remove(place);
        self.set_role(role, permissions);
        Ok(true)
    }

    /// Adds or replaces a role, and updates the permissions of its users.
    pub(super) fn set_role(&mut self, name: &str, permissions: Vec<Permission>) {
        self.bytes += role_bytes(name, &permissions);
        self.sum = self.sum.wrapping_add(summand(&(name, &permissions)));
        let role = Role { grants: Grants::of_role(&permissions), permissions };
        if let Some(before) = self.roles.insert(name.into(), Arc::new(role)) {
            self.bytes -= role_bytes(name, &before.permissions);
            self.sum = self.sum.wrapping_sub(summand(&(name, &before.permissions)));
        }
        for holder in self.holders(name) {
            self.set_account(Arc::clone(&holder.name), holder.user.clone());
        }
    }

    pub(super) fn holders(&self, role: &str) -> Vec<Arc<Account>> {
        let from_first = self.holders.range(Some(&(role.into(), UserId(0))), None);
        let of_role = from_first.take_while(|((name, _), ())| **name == *role);
        of_role.filter_map(|((_, id), ())| self.accounts.get(id).cloned()).collect()
    }
}

pub(super) fn order(a: &KeyRange, b: &KeyRange) -> core::cmp::Ordering {
    (&a.key, &a.end).cmp(&(&b.key, &b.end))
}
