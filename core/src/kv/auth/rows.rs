//! Stored users and roles: one row for each, and one for the settings.

use super::{Auth, AuthRevision, Permission, User};
use crate::storage::{ReadFailed, StateReader, WriteBatch, rows};
use alloc::{string::String, vec::Vec};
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
        auth.insert(name, user);
    }
    Ok(auth)
}

/// Writes the rows that differ.
pub(crate) fn write_changed(before: &Auth, after: &Auth, batch: &mut WriteBatch) {
    if Row::of(before) != Row::of(after) {
        rows::put(Bytes::from_static(AUTH), &Row::of(after), batch);
    }
    for (name, user) in after.users().filter(|(name, user)| before.user(name) != Some(user)) {
        rows::put(key(USER, name), user, batch);
    }
    for (name, _) in before.users().filter(|(name, _)| after.user(name).is_none()) {
        rows::delete(key(USER, name), batch);
    }
    for (name, permissions) in
        after.roles().filter(|(name, permissions)| before.role(name) != Some(permissions))
    {
        rows::put(key(ROLE, name), &permissions, batch);
    }
    for (name, _) in before.roles().filter(|(name, _)| after.role(name).is_none()) {
        rows::delete(key(ROLE, name), batch);
    }
}

fn key(prefix: &[u8], name: &str) -> Bytes {
    [prefix, name.as_bytes()].concat().into()
}
