//! `auth apply`: users and roles from a file. Only differences are written, because changes expire tokens.

use super::role::parse_access;
use crate::client::{Client, call::rpc};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_node::client::{AUTH_NOT_ENABLED, requests::prefix_end};
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb::{self as proto, auth_client::AuthClient},
};
use serde::Deserialize;
use std::{collections::BTreeMap, fs, path::Path};

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default)]
struct Accounts {
    users: BTreeMap<String, User>,
    /// For each role, the access by prefix.
    roles: BTreeMap<String, BTreeMap<String, String>>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct User {
    password_file: Option<String>,
    roles: Vec<String>,
    #[serde(skip)]
    password: String,
}

/// Checks the whole file before the first change.
pub async fn apply(client: &Client, file: &Path) -> Result<()> {
    let text = fs::read_to_string(file)?;
    let Accounts { mut users, roles } = serde_saphyr::from_str(&text).map_err(|error| anyhow!("{error}"))?;
    let mut permissions = BTreeMap::from([("root".to_owned(), Vec::new())]);
    for (role, prefixes) in roles {
        permissions.insert(role, prefixes.into_iter().map(permission).collect::<Result<Vec<_>>>()?);
    }
    let is_root = users.get("root").is_some_and(|user| user.roles.iter().any(|role| role == "root"));
    ensure!(is_root, "`users` needs the user root with the role root");
    for (name, user) in &mut users {
        for role in &user.roles {
            ensure!(
                permissions.contains_key(role),
                "user {name} has the unknown role {role}: add it to `roles`"
            );
        }
        let Some(file) = &user.password_file else { continue };
        user.password = fs::read_to_string(file).with_context(|| format!("cannot read {file}"))?;
        // Some clients would send a line break as a part of the password, and others would not.
        ensure!(!user.password.ends_with('\n'), "the password in {file} ends with a line break: remove it");
        ensure!(!user.password.is_empty(), "{file} is empty: write the password of {name} into it");
    }
    for (role, wanted) in &permissions {
        apply_role(client, role, wanted).await.with_context(|| format!("role {role}"))?;
    }
    for (name, user) in &users {
        apply_user(client, name, user).await.with_context(|| format!("user {name}"))?;
    }
    Ok(())
}

fn permission((prefix, access): (String, String)) -> Result<Permission> {
    let parsed = parse_access(&access).with_context(|| format!("invalid access {access}"))?;
    let range_end = prefix_end(prefix.as_bytes()).into();
    let key = if prefix.is_empty() { vec![0] } else { prefix.into_bytes() };
    Ok(Permission { perm_type: parsed.into(), key: key.into(), range_end })
}

async fn apply_role(client: &Client, role: &str, wanted: &[Permission]) -> Result<()> {
    let known = rpc!(client, Read, AuthClient::role_list, proto::AuthRoleListRequest {})?.roles;
    if !known.iter().any(|known| known == role) {
        rpc!(client, Write, AuthClient::role_add, proto::AuthRoleAddRequest { name: role.into() })?;
    }
    let found = rpc!(client, Read, AuthClient::role_get, proto::AuthRoleGetRequest { role: role.into() })?;
    for new in wanted.iter().filter(|new| !found.perm.contains(new)) {
        let request = proto::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(new.clone()) };
        rpc!(client, Write, AuthClient::role_grant_permission, request)?;
    }
    for Permission { key, range_end, .. } in found.perm {
        if role != "root" && !wanted.iter().any(|new| new.key == key && new.range_end == range_end) {
            let request = proto::AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
            rpc!(client, Write, AuthClient::role_revoke_permission, request)?;
        }
    }
    Ok(())
}

async fn apply_user(client: &Client, name: &str, user: &User) -> Result<()> {
    let known = rpc!(client, Read, AuthClient::user_list, proto::AuthUserListRequest {})?.users;
    let (password, hashed_password) = (user.password.clone(), String::new());
    let login = proto::AuthenticateRequest { name: name.into(), password: password.clone() };
    if !known.iter().any(|known| known == name) {
        let options = Some(UserAddOptions { no_password: password.is_empty() });
        let request = proto::AuthUserAddRequest { name: name.into(), password, options, hashed_password };
        rpc!(client, Write, AuthClient::user_add, request)?;
    } else if !password.is_empty()
        && let Err(failure) = rpc!(client, Read, AuthClient::authenticate, login)
    {
        ensure!(failure.message == AUTH_NOT_ENABLED || failure.message.contains("invalid user ID"), failure);
        let request = proto::AuthUserChangePasswordRequest { name: name.into(), password, hashed_password };
        rpc!(client, Write, AuthClient::user_change_password, request)?;
    }
    let found = rpc!(client, Read, AuthClient::user_get, proto::AuthUserGetRequest { name: name.into() })?;
    for role in user.roles.iter().filter(|role| !found.roles.contains(role)) {
        let request = proto::AuthUserGrantRoleRequest { user: name.into(), role: role.clone() };
        rpc!(client, Write, AuthClient::user_grant_role, request)?;
    }
    for role in found.roles.into_iter().filter(|role| !user.roles.contains(role)) {
        let request = proto::AuthUserRevokeRoleRequest { name: name.into(), role };
        rpc!(client, Write, AuthClient::user_revoke_role, request)?;
    }
    Ok(())
}
