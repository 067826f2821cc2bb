//! Changes to v2 users and roles, and enabling authentication. Each change is one command here and several in
//! etcd, with the same result.

use super::{
    Auth, AuthError, Caller, GUEST, Names, Permissions, ROOT, User, enabled_path, encoded, role, roles_path,
    users_path,
};
use crate::storage::WriteBatch;
use crate::types::WallMs;
use crate::v2::path::NodePath;
use crate::v2::request::{Condition, Delete, Write};
use crate::v2::space::SpaceWriter;
use alloc::{format, string::String, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Each name is one component of a [`NodePath`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AuthChange {
    /// Turns authentication on.
    Enable,
    /// Turns authentication off.
    Disable,
    /// Creates or changes a user.
    User(UserChange),
    /// Deletes the user with this name.
    DeleteUser(String),
    /// Creates or changes a role.
    Role(RoleChange),
    /// Deletes the role with this name.
    DeleteRole(String),
}

/// Creates the user if it does not exist, unless roles are granted or revoked.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UserChange {
    /// The user to create or change.
    pub name: String,
    /// The hash of a new password. `None` keeps the password.
    pub password: Option<String>,
    /// Only for a new user.
    pub roles: Names,
    /// Roles to add to an existing user.
    pub grant: Vec<String>,
    /// Roles to take from an existing user.
    pub revoke: Vec<String>,
}

/// Creates the role, unless permissions are granted or revoked.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RoleChange {
    /// The role to create or change.
    pub name: String,
    /// Only for a new role.
    pub permissions: Permissions,
    /// Patterns to add to an existing role.
    pub grant: Option<Permissions>,
    /// Patterns to take from an existing role.
    pub revoke: Option<Permissions>,
}

/// The result of a change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Changed {
    /// The response has no user or role.
    Done,
    /// A user was created or changed.
    User {
        /// Whether the change created the user. As in etcd, it is false if the request has roles.
        is_new: bool,
        /// The roles after the change.
        roles: Names,
    },
    /// A role was created or changed.
    Role {
        /// Whether the change created the role.
        is_new: bool,
        /// The permissions after the change.
        permissions: Permissions,
    },
}

impl AuthChange {
    /// Whether the change may grow the tree. Permissions can be revoked even if the store is full.
    #[must_use]
    pub const fn grows(&self) -> bool {
        match self {
            Self::Enable | Self::Disable | Self::DeleteUser(_) | Self::DeleteRole(_) => false,
            Self::User(UserChange { password, grant, .. }) => password.is_some() || !grant.is_empty(),
            Self::Role(RoleChange { grant, revoke, .. }) => grant.is_some() || revoke.is_none(),
        }
    }

    /// Total length of all names and patterns.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let sum = |names: &[String]| names.iter().map(String::len).sum::<usize>();
        let lists = |Permissions { read, write }: &Permissions| {
            read.as_deref().map_or(0, sum) + write.as_deref().map_or(0, sum)
        };
        match self {
            Self::Enable | Self::Disable => 0,
            Self::DeleteUser(name) | Self::DeleteRole(name) => name.len(),
            Self::User(UserChange { name, password, roles, grant, revoke }) => {
                name.len()
                    + password.as_ref().map_or(0, String::len)
                    + roles.as_deref().map_or(0, sum)
                    + sum(grant)
                    + sum(revoke)
            }
            Self::Role(RoleChange { name, permissions, grant, revoke }) => {
                let given = [Some(permissions), grant.as_ref(), revoke.as_ref()];
                name.len() + given.into_iter().flatten().map(lists).sum::<usize>()
            }
        }
    }
}

impl SpaceWriter {
    /// Changes users or roles if the caller has permission.
    ///
    /// # Errors
    /// If the change is rejected. As in etcd, the directories for users and roles may have been created
    /// nevertheless.
    pub fn change_auth(
        &mut self,
        caller: &Caller,
        at: WallMs,
        fresh: u64,
        change: &AuthChange,
        batch: &mut WriteBatch,
    ) -> Result<Changed, AuthError> {
        self.begin(at, fresh);
        let done = if self.auth().is_root(caller) {
            self.carry_out_auth(change, batch)
        } else {
            Err(AuthError::Unauthorized)
        };
        self.end(batch);
        done
    }

    fn auth(&self) -> Auth<'_> {
        self.space().auth()
    }

    fn carry_out_auth(&mut self, change: &AuthChange, batch: &mut WriteBatch) -> Result<Changed, AuthError> {
        match change {
            AuthChange::Enable => self.enable(batch),
            AuthChange::Disable if self.auth().is_enabled() => {
                self.store(&enabled_path(), &false, Condition::Update, batch)?;
                Ok(Changed::Done)
            }
            AuthChange::Disable => Err(AuthError::Conflict("auth: already disabled".into())),
            AuthChange::User(change) => self.change_user(change, batch),
            AuthChange::DeleteUser(name) if name == ROOT && self.auth().is_enabled() => {
                Err(AuthError::Forbidden("auth: Cannot delete root user while auth is enabled.".into()))
            }
            AuthChange::DeleteUser(name) => {
                let missing = format!("auth: User {name} does not exist");
                self.remove(&users_path().child(name), missing, batch)
            }
            AuthChange::Role(change) => self.change_role(change, batch),
            AuthChange::DeleteRole(name) if name == ROOT => Err(is_root_role()),
            AuthChange::DeleteRole(name) => {
                let missing = format!("auth: Role {name} doesn't exist.");
                self.remove(&roles_path().child(name), missing, batch)
            }
        }
    }

    fn enable(&mut self, batch: &mut WriteBatch) -> Result<Changed, AuthError> {
        if self.auth().is_enabled() {
            return Err(AuthError::Conflict("auth: already enabled".into()));
        }
        if self.auth().user(ROOT).is_none() {
            return Err(AuthError::Conflict("auth: No root user available, please create one".into()));
        }
        if self.auth().role(GUEST).is_none() {
            self.store(&roles_path().child(GUEST), &Permissions::of_everything(), Condition::Create, batch)?;
        }
        self.store(&enabled_path(), &true, Condition::Update, batch)?;
        Ok(Changed::Done)
    }

    fn change_user(&mut self, change: &UserChange, batch: &mut WriteBatch) -> Result<Changed, AuthError> {
        let UserChange { name, password, roles, grant, revoke } = change;
        let before = self.auth().user(name);
        let is_update = !grant.is_empty() || !revoke.is_empty();
        let has_roles = roles.as_ref().is_some_and(|roles| !roles.is_empty());
        match before {
            _ if is_update && has_roles => {
                Err(AuthError::Invalid("User JSON contains both roles and grant/revoke".into()))
            }
            None if is_update => Err(AuthError::NotFound(format!("auth: User {name} does not exist."))),
            Some(before) if !has_roles => self.update_user(&before, change, batch),
            before => {
                let Some(password) = password.clone() else {
                    return Err(AuthError::Invalid(format!(
                        "auth: Cannot create user {name} with an empty password"
                    )));
                };
                if before.is_some() {
                    return Err(AuthError::Conflict(format!("auth: User {name} already exists.")));
                }
                let mut roles = roles.clone();
                if name == ROOT {
                    role::add(&mut roles, ROOT);
                }
                self.make_directories(batch)?;
                let user = User { password, password_set: self.next_index(), roles: roles.clone() };
                self.store(&users_path().child(name), &user, Condition::Create, batch)?;
                Ok(Changed::User { is_new: !has_roles, roles })
            }
        }
    }

    fn update_user(
        &mut self,
        before: &User,
        change: &UserChange,
        batch: &mut WriteBatch,
    ) -> Result<Changed, AuthError> {
        let UserChange { name, password, grant, revoke, .. } = change;
        let mut roles = role::set(&before.roles);
        if let Some(role) = grant.iter().find(|role| !roles.insert((*role).clone())) {
            return Err(AuthError::Conflict(format!("auth: Granting duplicate role {role} for user {name}")));
        }
        if let Some(role) = revoke.iter().find(|role| !roles.remove(*role)) {
            return Err(AuthError::Conflict(format!("auth: Revoking ungranted role {role} for user {name}")));
        }
        let roles: Names = Some(roles.into_iter().collect());
        let mut user = User { roles: roles.clone(), ..before.clone() };
        if let Some(password) = password {
            user.password = password.clone();
            user.password_set = self.next_index();
        }
        if user == *before {
            let why = "auth: User not updated. Use grant/revoke/password to update the user.";
            return Err(AuthError::Invalid(why.into()));
        }
        self.store(&users_path().child(name), &user, Condition::Update, batch)?;
        Ok(Changed::User { is_new: false, roles })
    }

    fn change_role(&mut self, change: &RoleChange, batch: &mut WriteBatch) -> Result<Changed, AuthError> {
        let RoleChange { name, permissions, grant, revoke } = change;
        let path = roles_path().child(name);
        let before = self.auth().role(name);
        let is_new = [grant, revoke].into_iter().flatten().all(Permissions::is_empty);
        if !is_new && !permissions.is_empty() {
            return Err(AuthError::Invalid("Role JSON contains both permissions and grant/revoke".into()));
        }
        if name == ROOT {
            return Err(is_root_role());
        }
        if is_new {
            if before.is_some() {
                return Err(AuthError::Conflict(format!("auth: Role {name} already exists.")));
            }
            self.make_directories(batch)?;
            self.store(&path, permissions, Condition::Create, batch)?;
            return Ok(Changed::Role { is_new, permissions: permissions.clone() });
        }
        let before =
            before.ok_or_else(|| AuthError::NotFound(format!("auth: Role {name} does not exist.")))?;
        let permissions = before.merged(grant.as_ref(), revoke.as_ref())?;
        if permissions == before {
            return Err(AuthError::Invalid(
                "auth: Role not updated. Use grant/revoke to update the role.".into(),
            ));
        }
        self.store(&path, &permissions, Condition::Update, batch)?;
        Ok(Changed::Role { is_new, permissions })
    }

    /// As in etcd, creates the directories for users and roles before the first change. Each creation
    /// increments the index.
    fn make_directories(&mut self, batch: &mut WriteBatch) -> Result<(), AuthError> {
        if self.space().node(&enabled_path()).is_some() {
            return Ok(());
        }
        for path in [NodePath::beside(&["auth"]), users_path(), roles_path()] {
            self.put_auth(
                &path,
                Write { is_directory: true, ..written(Bytes::new(), Condition::Create) },
                batch,
            )?;
        }
        self.store(&enabled_path(), &false, Condition::Create, batch)
    }

    fn store<T: Serialize>(
        &mut self,
        path: &NodePath,
        value: &T,
        condition: Condition,
        batch: &mut WriteBatch,
    ) -> Result<(), AuthError> {
        self.put_auth(path, written(encoded(value), condition), batch)
    }

    fn put_auth(&mut self, path: &NodePath, write: Write, batch: &mut WriteBatch) -> Result<(), AuthError> {
        let done = self.write(path, &write, batch);
        done.map(drop).map_err(|(code, _)| AuthError::Conflict(format!("auth: {}", code.message())))
    }

    fn remove(
        &mut self,
        path: &NodePath,
        missing: String,
        batch: &mut WriteBatch,
    ) -> Result<Changed, AuthError> {
        self.make_directories(batch)?;
        let file = Delete { directory: false, recursive: false, compare: None };
        self.delete(path, &file, batch).map_err(|_| AuthError::NotFound(missing))?;
        Ok(Changed::Done)
    }
}

fn written(value: Bytes, condition: Condition) -> Write {
    Write { value, is_directory: false, ttl_s: None, refresh: false, condition }
}

fn is_root_role() -> AuthError {
    AuthError::Forbidden("auth: Cannot modify role root: is root role.".into())
}
