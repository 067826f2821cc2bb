//! `auth apply`: users, roles and quotas from a file. Only differences are written, because changes expire tokens.

use crate::client::{Client, call::rpc};
use anyhow::{Context as _, Result, ensure};
use quorate_node::{
    accounts::{Accounts, User},
    client::AUTH_NOT_ENABLED,
};
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb::{self as proto, auth_client::AuthClient},
};
use std::path::Path;

/// Checks the whole file before the first change.
pub async fn apply(client: &Client, file: &Path) -> Result<()> {
    let Accounts { users, roles, quotas } = Accounts::read(file)?;
    // No user gets a prefix before that has its limits.
    for quota in quotas {
        let name = format!("the quota of \"{}\"", quota.prefix.escape_ascii());
        crate::quota::set(client, quota).await.context(name)?;
    }
    for (role, wanted) in &roles {
        apply_role(client, role, wanted).await.with_context(|| format!("role {role}"))?;
    }
    for (name, user) in &users {
        apply_user(client, name, user).await.with_context(|| format!("user {name}"))?;
    }
    Ok(())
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
    let password = user.password.clone();
    let hashed_password = String::new();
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
