//! Users, roles and permissions of the v2 tree, with the rules of etcd 3.4. Users have passwords and roles,
//! and roles have key patterns.
//!
//! Users and roles are nodes of the same tree. So every change to them increments the index. They also
//! survive a restart, and are part of snapshots. Their paths are outside of the root that clients can access:
//! see [`NodePath::beside`].

mod change;
mod role;
#[cfg(test)]
mod tests;

pub use change::{AuthChange, Changed, RoleChange, UserChange};
pub use role::{Names, Permissions};

use super::node::Node;
use super::path::NodePath;
use super::request::Request;
use super::space::Space;
use crate::storage::codec;
use alloc::{string::String, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The name of the user that must exist before authentication can be enabled, and of the role with all
/// permissions. The user always has the role.
pub const ROOT: &str = "root";
/// The role of requests without credentials.
pub const GUEST: &str = "guest";

const VERSION: u8 = 1;

/// The authenticated identity of a request.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Caller {
    /// A request without credentials. It has the role [`GUEST`].
    #[default]
    Guest,
    /// A user that has authenticated with its password.
    User {
        /// The name from the credentials.
        name: String,
        /// The index of the change that set this password. A later change of the password invalidates the
        /// caller.
        password_set: u64,
    },
}

/// The kind of access to a key that a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Access {
    /// Whether the patterns for writing apply, instead of those for reading.
    pub writes: bool,
    /// Whether the request is recursive. Users need a pattern that ends with `*` for that.
    pub recursive: bool,
    /// Whether the key was given with a slash at its end. The slash matters for patterns: `/a/*` matches
    /// `/a/` but not `/a`.
    pub slash: bool,
}

/// A change with the caller whose permissions it needs. The permissions are checked on the state to which the
/// change is applied.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Guarded {
    /// Authenticated by the member that received the request.
    pub caller: Caller,
    /// Applied only if the caller has the permission.
    pub change: GuardedChange,
}

/// The change in a [`Guarded`] command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum GuardedChange {
    /// A change of the tree.
    Key {
        /// The change and its path.
        request: Request,
        /// The access to that path which the caller needs.
        access: Access,
    },
    /// Needs the role [`ROOT`] while authentication is enabled.
    Auth(AuthChange),
}

/// Stored as the value of its node. Fields are append-only, with a new format version.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// A password hash. Core never interprets it.
    pub password: String,
    /// The index at which the password was set.
    pub password_set: u64,
    /// The roles need not exist.
    pub roles: Names,
}

/// Why a change to users or roles failed. Each variant has an HTTP status, and the text is sent to the
/// client.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// The request is malformed or contradicts itself.
    #[error("{0}")]
    Invalid(String),
    /// The caller may not make the change.
    #[error("Insufficient credentials")]
    Unauthorized,
    /// No caller may make the change.
    #[error("{0}")]
    Forbidden(String),
    /// The user or role does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The change does not fit the current users, roles or state of authentication.
    #[error("{0}")]
    Conflict(String),
}

impl AuthError {
    /// The status that etcd 3.4 sends for this error.
    #[must_use]
    pub const fn http_status(&self) -> u16 {
        match self {
            Self::Invalid(_) => 400,
            Self::Unauthorized => 401,
            Self::Forbidden(_) => 403,
            Self::NotFound(_) => 404,
            Self::Conflict(_) => 409,
        }
    }
}

fn enabled_path() -> NodePath {
    NodePath::beside(&["auth", "enabled"])
}
fn users_path() -> NodePath {
    NodePath::beside(&["auth", "users"])
}
fn roles_path() -> NodePath {
    NodePath::beside(&["auth", "roles"])
}

/// Users, roles and permissions in one state of the tree.
#[derive(Clone, Copy, Debug)]
pub struct Auth<'a>(pub(super) &'a Space);

impl Auth<'_> {
    /// Whether permissions are checked. Otherwise every request is allowed.
    #[must_use]
    pub fn is_enabled(self) -> bool {
        // This check runs for every request. Client keys begin with a NUL, so users and roles sort after
        // them, and usually there are none.
        let has_any = self.0.nodes.last().is_some_and(|(key, _)| !key.starts_with(&[0]));
        has_any && self.stored(&enabled_path()).unwrap_or_default()
    }

    /// `None` if there is no such user. The user [`ROOT`] always has the role of that name.
    #[must_use]
    pub fn user(self, name: &str) -> Option<User> {
        let mut user: User = self.stored(&users_path().child(name))?;
        if name == ROOT {
            role::add(&mut user.roles, ROOT);
        }
        Some(user)
    }

    /// The permissions of a role. The role [`ROOT`] is not stored.
    #[must_use]
    pub fn role(self, name: &str) -> Option<Permissions> {
        if name == ROOT { Some(Permissions::of_everything()) } else { self.stored(&roles_path().child(name)) }
    }

    /// The stored size of a user; 0 if there is none.
    #[must_use]
    pub fn user_bytes(self, name: &str) -> u64 {
        self.0.listing_bytes(&users_path().child(name), false)
    }

    /// The stored size of a role; 0 if there is none.
    #[must_use]
    pub fn role_bytes(self, name: &str) -> u64 {
        self.0.listing_bytes(&roles_path().child(name), false)
    }

    /// Ordered by name. As with keys, names that begin with `_` are hidden.
    #[must_use]
    pub fn users(self) -> Vec<String> {
        self.names(&users_path())
    }

    /// Ordered by name, including [`ROOT`].
    #[must_use]
    pub fn roles(self) -> Vec<String> {
        let mut names = self.names(&roles_path());
        names.push(ROOT.into());
        names.sort();
        names
    }

    /// Whether the caller may change users, roles and members.
    #[must_use]
    pub fn is_root(self, caller: &Caller) -> bool {
        !self.is_enabled() || self.roles_of(caller).is_some_and(|roles| roles.iter().any(|role| role == ROOT))
    }

    /// Whether the caller may access a key.
    #[must_use]
    pub fn permits(self, caller: &Caller, path: &NodePath, access: Access) -> bool {
        if !self.is_enabled() {
            return true;
        }
        let key = path.with_slash(access.slash);
        let Some(roles) = self.roles_of(caller) else {
            // As in etcd, guests may also list the keys below a pattern without `*`.
            let exact = Access { recursive: false, ..access };
            return *caller == Caller::Guest
                && self.role(GUEST).is_some_and(|guest| guest.allow(&key, exact));
        };
        roles.iter().any(|role| role == ROOT || self.role(role).is_some_and(|role| role.allow(&key, access)))
    }

    /// The roles of the caller. `None` if it is a guest, or if the user was deleted or has changed its
    /// password.
    fn roles_of(self, caller: &Caller) -> Option<Vec<String>> {
        let Caller::User { name, password_set } = caller else { return None };
        let user = self.user(name).filter(|user| user.password_set == *password_set)?;
        Some(user.roles.unwrap_or_default())
    }

    fn names(self, directory: &NodePath) -> Vec<String> {
        let listing = self
            .0
            .get(directory, false, u64::MAX, 0)
            .ok()
            .and_then(|listing| listing.children)
            .unwrap_or_default();
        listing
            .iter()
            .filter_map(|child| Some(child.node.path.below(directory)?.trim_start_matches('/').into()))
            .collect()
    }

    fn stored<T: DeserializeOwned>(self, path: &NodePath) -> Option<T> {
        let Node { value, .. } = self.0.node(path)?;
        let bytes = value.as_ref()?;
        let (stored, _) = codec::decode(VERSION, bytes, bytes.len())
            .unwrap_or_else(|error| panic!("the value of {path}: {error}"));
        Some(stored)
    }
}

/// The value of the node of a [`User`], of the [`Permissions`] of a role, or of the switch `enabled`.
pub fn encoded<T: Serialize>(value: &T) -> Bytes {
    codec::encoded(VERSION, value)
}
