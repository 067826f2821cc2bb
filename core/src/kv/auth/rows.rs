//! Stored users and roles: one row for each, and one for the settings.

use super::{Auth, AuthChange, AuthRevision, Name, Permission, User};
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const AUTH: &[u8] = b"auth";
const USER: &[u8] = b"auth/user/";
const ROLE: &[u8] = b"auth/role/";

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Row {
    is_enabled: bool,
    revision: AuthRevision,
    token_key: Bytes,
}

impl Row {
    fn of(auth: &Auth) -> Self {
        Self { is_enabled: auth.is_enabled, revision: auth.revision, token_key: auth.token_key.clone() }
    }
}

pub(crate) fn read<R: StateReader>(reader: &R) -> Result<Auth, ReadFailed> {
    let mut auth = Auth::default();
    if let Some(Row { is_enabled, revision, token_key }) = rows::get(reader, AUTH)? {
        auth.is_enabled = is_enabled;
        auth.revision = revision;
        auth.token_key = token_key;
    }
    let parse = |name: &[u8]| String::from_utf8(name.to_vec()).ok();
    // Roles are read first, because a user's permissions are merged from them.
    for (name, permissions) in rows::get_all::<_, _, Vec<Permission>>(reader, ROLE, parse)? {
        auth.set_role(&name, permissions);
    }
    for (name, user) in rows::get_all::<_, _, User>(reader, USER, parse)? {
        auth.insert(&name, user);
    }
    Ok(auth)
}

/// The users and roles whose rows may differ between two states.
#[derive(Default)]
pub(crate) struct Subjects {
    users: BTreeSet<Name>,
    roles: BTreeSet<Name>,
}

impl Subjects {
    /// Those of either state.
    pub fn all(before: &Auth, after: &Auth) -> Self {
        Self {
            users: before.users().chain(after.users()).map(|(name, _)| name.into()).collect(),
            roles: before.roles().chain(after.roles()).map(|(name, _)| name.into()).collect(),
        }
    }

    /// Those that a change of `before` concerns.
    pub fn of(change: &AuthChange, before: &Auth) -> Self {
        let only = |name: &str| BTreeSet::from([name.into()]);
        match change {
            AuthChange::Enable { .. } | AuthChange::Disable => Self::default(),
            AuthChange::AddUser { name: user, .. }
            | AuthChange::DeleteUser { name: user }
            | AuthChange::ChangePassword { name: user, .. }
            | AuthChange::GrantRole { user, .. }
            | AuthChange::RevokeRole { user, .. } => Self { users: only(user), ..Self::default() },
            AuthChange::AddRole { name: role }
            | AuthChange::GrantPermission { role, .. }
            | AuthChange::RevokePermission { role, .. } => Self { roles: only(role), ..Self::default() },
            AuthChange::DeleteRole { name } => Self {
                users: before.holders(name).iter().map(|holder| Name::clone(&holder.name)).collect(),
                roles: only(name),
            },
        }
    }
}

/// Writes the settings and the rows of `subjects`, as far as they differ.
pub(crate) fn write_changed(before: &Auth, after: &Auth, subjects: &Subjects, batch: &mut WriteBatch) {
    if Row::of(before) != Row::of(after) {
        rows::put(Bytes::from_static(AUTH), &Row::of(after), batch);
    }
    for name in subjects.users.iter().filter(|name| before.user(name) != after.user(name)) {
        match after.user(name) {
            Some(user) => rows::put(key(USER, name), user, batch),
            None => rows::delete(key(USER, name), batch),
        }
    }
    for name in subjects.roles.iter().filter(|name| before.role(name) != after.role(name)) {
        match after.role(name) {
            Some(permissions) => rows::put(key(ROLE, name), &permissions, batch),
            None => rows::delete(key(ROLE, name), batch),
        }
    }
}

fn key(prefix: &[u8], name: &str) -> Bytes {
    [prefix, name.as_bytes()].concat().into()
}
