//! One step of `auth apply`: its request, and its line in the output.

use crate::{
    client::{Client, call::rpc},
    etcdctl::notation::quoted,
};
use anyhow::Result;
use quorate_node::client::requests::prefix_end;
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb::{self as proto, auth_client::AuthClient},
    quoratepb::Quota,
};
use std::fmt;

pub enum Change<'a> {
    /// A quota without limits is removed.
    SetQuota(&'a Quota),
    AddRole(&'a str),
    GrantPermission(&'a str, &'a Permission),
    RevokePermission(&'a str, Permission),
    AddUser {
        name: &'a str,
        password: Option<&'a str>,
    },
    /// No request gives a user its first password or takes it away, so the user is deleted and added.
    ReplaceUser {
        name: &'a str,
        password: Option<&'a str>,
    },
    SetPassword {
        name: &'a str,
        password: &'a str,
    },
    GrantRole {
        user: &'a str,
        role: &'a str,
    },
    RevokeRole {
        user: &'a str,
        role: String,
    },
    Enable,
}

impl Change<'_> {
    pub async fn make(&self, client: &Client) -> Result<()> {
        match *self {
            Self::SetQuota(quota) => crate::quota::set(client, quota.clone()).await?,
            Self::AddRole(name) => {
                rpc!(client, Write, AuthClient::role_add, proto::AuthRoleAddRequest { name: name.into() })?;
            }
            Self::GrantPermission(role, permission) => {
                let request = proto::AuthRoleGrantPermissionRequest {
                    name: role.into(),
                    perm: Some(permission.clone()),
                };
                rpc!(client, Write, AuthClient::role_grant_permission, request)?;
            }
            Self::RevokePermission(role, ref permission) => {
                let Permission { key, range_end, .. } = permission.clone();
                let request = proto::AuthRoleRevokePermissionRequest { role: role.into(), key, range_end };
                rpc!(client, Write, AuthClient::role_revoke_permission, request)?;
            }
            Self::AddUser { name, password } => add_user(client, name, password).await?,
            Self::ReplaceUser { name, password } => {
                rpc!(
                    client,
                    Write,
                    AuthClient::user_delete,
                    proto::AuthUserDeleteRequest { name: name.into() }
                )?;
                add_user(client, name, password).await?;
            }
            Self::SetPassword { name, password } => {
                let request = proto::AuthUserChangePasswordRequest {
                    name: name.into(),
                    password: password.into(),
                    hashed_password: String::new(),
                };
                rpc!(client, Write, AuthClient::user_change_password, request)?;
            }
            Self::GrantRole { user, role } => {
                let request = proto::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
                rpc!(client, Write, AuthClient::user_grant_role, request)?;
            }
            Self::RevokeRole { user, ref role } => {
                let request = proto::AuthUserRevokeRoleRequest { name: user.into(), role: role.clone() };
                rpc!(client, Write, AuthClient::user_revoke_role, request)?;
            }
            Self::Enable => {
                rpc!(client, Write, AuthClient::auth_enable, proto::AuthEnableRequest {})?;
            }
        }
        Ok(())
    }
}

async fn add_user(client: &Client, name: &str, password: Option<&str>) -> Result<()> {
    let request = proto::AuthUserAddRequest {
        name: name.into(),
        password: password.unwrap_or_default().into(),
        options: Some(UserAddOptions { no_password: password.is_none() }),
        hashed_password: String::new(),
    };
    rpc!(client, Write, AuthClient::user_add, request)?;
    Ok(())
}

/// An imperative without any password.
impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let login = |password: &Option<&str>| {
            if password.is_some() { "with a password" } else { "without a password" }
        };
        match self {
            Self::SetQuota(quota) => match limits(quota).join(", ").as_str() {
                "" => write!(f, "remove the quota of {}", quoted(&quota.prefix)),
                limits => write!(f, "set the quota of {} to {limits}", quoted(&quota.prefix)),
            },
            Self::AddRole(name) => write!(f, "add role {}", quoted(name)),
            Self::GrantPermission(role, permission) => {
                write!(f, "grant {} to role {}", access(permission), quoted(role))
            }
            Self::RevokePermission(role, permission) => {
                write!(f, "revoke {} from role {}", access(permission), quoted(role))
            }
            Self::AddUser { name, password } => write!(f, "add user {} {}", quoted(name), login(password)),
            Self::ReplaceUser { name, password } => {
                write!(f, "delete user {}, and add it again {}", quoted(name), login(password))
            }
            Self::SetPassword { name, .. } => write!(f, "change the password of user {}", quoted(name)),
            Self::GrantRole { user, role } => {
                write!(f, "grant role {} to user {}", quoted(role), quoted(user))
            }
            Self::RevokeRole { user, role } => {
                write!(f, "revoke role {} from user {}", quoted(role), quoted(user))
            }
            Self::Enable => f.write_str("enable authentication"),
        }
    }
}

/// A text for each limit that the quota has.
pub fn limits(quota: &Quota) -> Vec<String> {
    let all = [
        quota.max_bytes.map(|bytes| format!("{bytes} bytes")),
        quota.max_keys.map(|keys| format!("{keys} keys")),
        quota.max_written_bytes.map(|bytes| format!("{bytes} written bytes in {} s", quota.period_seconds)),
    ];
    all.into_iter().flatten().collect()
}

fn access(permission: &Permission) -> String {
    let keys = match (&permission.key[..], &permission.range_end[..]) {
        (b"" | b"\0", b"\0") => "all keys".into(),
        (key, b"") => format!("the key {}", quoted(key)),
        (key, end) if end == prefix_end(key) => format!("the prefix {}", quoted(key)),
        (key, end) => format!("the keys from {} to {}", quoted(key), quoted(end)),
    };
    format!("{} on {keys}", permission.perm_type().as_str_name().to_lowercase())
}
