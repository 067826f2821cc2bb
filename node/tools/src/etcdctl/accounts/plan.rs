//! Compares a file with users with the cluster. Changes nothing.

use super::change::{Change, limits};
use crate::client::{
    Channel, Client,
    call::{Effect, rpc},
};
use anyhow::{Context as _, Result, ensure};
use quorate_core::kv::auth::ROOT;
use quorate_node::{
    accounts::{Accounts, User},
    client::AUTH_NOT_ENABLED,
};
use quorate_web::proto::{
    authpb::Permission,
    etcdserverpb::{self as proto, auth_client::AuthClient},
    quoratepb::Quota,
};

pub struct Plan<'a> {
    /// In the order in which they must be made.
    pub changes: Vec<Change<'a>>,
    /// The users that only the cluster has.
    pub unlisted_users: Vec<String>,
}

/// The outcome of a trial login. No other request tells anything about the password of a user.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Login {
    Accepted,
    WrongPassword,
    UserHasNoPassword,
    AuthenticationIsOff,
}

impl<'a> Plan<'a> {
    pub async fn new(client: &Client, accounts: &'a Accounts) -> Result<Self> {
        let mut users = rpc!(client, Read, AuthClient::user_list, proto::AuthUserListRequest {})?.users;
        let roles = rpc!(client, Read, AuthClient::role_list, proto::AuthRoleListRequest {})?.roles;
        // No user gets a prefix before that has its limits.
        let mut changes = for_quotas(client, &accounts.quotas).await?;
        for (role, wanted) in &accounts.roles {
            let planned = for_role(client, role, wanted, roles.contains(role)).await;
            changes.extend(planned.with_context(|| format!("role {role}"))?);
        }
        // Authentication cannot be enabled without the user root, which is always in the file.
        let mut is_enabled = false;
        for (name, user) in &accounts.users {
            let login = if users.contains(name) { Some(try_login(client, name, user).await?) } else { None };
            is_enabled |= login.is_some_and(|login| login != Login::AuthenticationIsOff);
            changes
                .extend(for_user(client, name, user, login).await.with_context(|| format!("user {name}"))?);
        }
        // These end the login or the rights of this command.
        let own = client.credentials().map(|login| login.name.as_str());
        changes.sort_by_key(|change| match change {
            Change::SetPassword { name, .. } if own == Some(*name) => 1,
            Change::RevokeRole { user, role } if role == ROOT && own.is_none_or(|own| own == *user) => 2,
            _ => 0,
        });
        if !is_enabled {
            ensure!(
                !accounts.roots_need_certificates() || shows_certificate(client),
                "no user with the role root has a password, and this command shows no client certificate, so nobody \
                 could manage the cluster afterwards. Give root a `password-file`, or connect over TLS with the \
                 --cert and --key of root, to members that have --client-cert-auth"
            );
            changes.push(Change::Enable);
        }
        users.retain(|name| !accounts.users.contains_key(name));
        Ok(Self { changes, unlisted_users: users })
    }
}

async fn for_quotas<'a>(client: &Client, wanted: &'a [Quota]) -> Result<Vec<Change<'a>>> {
    // etcd has no quotas, so it is not asked without need.
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let found = Vec::from_iter(crate::quota::list(client).await?.into_iter().filter_map(|usage| usage.quota));
    let differs = |wanted: &&Quota| match found.iter().find(|found| found.prefix == wanted.prefix) {
        Some(found) => found != *wanted,
        None => !limits(wanted).is_empty(),
    };
    Ok(wanted.iter().filter(differs).map(Change::SetQuota).collect())
}

async fn for_role<'a>(
    client: &Client,
    role: &'a str,
    wanted: &'a [Permission],
    exists: bool,
) -> Result<Vec<Change<'a>>> {
    let mut changes = Vec::from_iter((!exists).then_some(Change::AddRole(role)));
    // The role root shows a permission that it was never granted.
    let found = if exists && role != ROOT {
        rpc!(client, Read, AuthClient::role_get, proto::AuthRoleGetRequest { role: role.into() })?.perm
    } else {
        Vec::new()
    };
    changes.extend(
        wanted.iter().filter(|new| !found.contains(new)).map(|new| Change::GrantPermission(role, new)),
    );
    // A grant replaces the permission for the same keys.
    let is_stale =
        |old: &Permission| !wanted.iter().any(|new| new.key == old.key && new.range_end == old.range_end);
    changes.extend(found.into_iter().filter(is_stale).map(|old| Change::RevokePermission(role, old)));
    Ok(changes)
}

/// `login` is `None` for a user that does not exist.
async fn for_user<'a>(
    client: &Client,
    name: &'a str,
    user: &'a User,
    login: Option<Login>,
) -> Result<Vec<Change<'a>>> {
    let mut roles = Vec::new();
    if login.is_some() {
        roles =
            rpc!(client, Read, AuthClient::user_get, proto::AuthUserGetRequest { name: name.into() })?.roles;
    }
    let password = user.password.as_deref();
    let mut changes = match (login, password) {
        (None, _) => vec![Change::AddUser { name, password }],
        (Some(Login::Accepted), Some(_)) | (Some(Login::UserHasNoPassword), None) => Vec::new(),
        (Some(Login::WrongPassword), Some(password)) => vec![Change::SetPassword { name, password }],
        (Some(login), _) => {
            // Without authentication, nothing shows whether the user has a password, and no client is logged in.
            if login != Login::AuthenticationIsOff {
                check_replacement(client, name, &roles, password.is_some())?;
            }
            roles.clear();
            vec![Change::ReplaceUser { name, password }]
        }
    };
    let missing = user.roles.iter().filter(|role| !roles.contains(role));
    changes.extend(missing.map(|role| Change::GrantRole { user: name, role }));
    let stale = roles.into_iter().filter(|role| !user.roles.contains(role));
    changes.extend(stale.map(|role| Change::RevokeRole { user: name, role }));
    Ok(changes)
}

/// While authentication is enabled, the user root cannot be deleted, and this command needs its own user.
fn check_replacement(client: &Client, name: &str, roles: &[String], gets_password: bool) -> Result<()> {
    let (difference, undo) = match gets_password {
        true => ("it has no password, but the file gives it one", "Remove its `password-file`"),
        false => ("it has a password, but the file gives it none", "Give it its `password-file`"),
    };
    ensure!(
        name != ROOT,
        "{difference}, and that cannot change while authentication is enabled. {undo}, or run `quorate auth disable` \
         and repeat this command; the cluster is open to all clients in between"
    );
    // A certificate or a token may name any user with the role root.
    let is_root = roles.iter().any(|role| role == ROOT);
    let may_be_own = client.credentials().map_or(is_root, |login| login.name == name);
    ensure!(
        !may_be_own,
        "{difference}. That needs a new user, but this command may be logged in as the old one. {undo}, or log in as \
         root, run `quorate user delete {name}` and repeat this command"
    );
    Ok(())
}

async fn try_login(client: &Client, name: &str, user: &User) -> Result<Login> {
    let password = user.password.clone().unwrap_or_default();
    let request = proto::AuthenticateRequest { name: name.into(), password };
    // The rejections become outcomes before the client sees them, because it would take one of them as temporary.
    let send = async |channel: Channel, request: proto::AuthenticateRequest| match AuthClient::new(channel)
        .authenticate(request)
        .await
    {
        Ok(_) => Ok(Login::Accepted),
        Err(status) if status.message() == AUTH_NOT_ENABLED => Ok(Login::AuthenticationIsOff),
        Err(status) if status.message().contains("no password user") => Ok(Login::UserHasNoPassword),
        Err(status) if status.message().contains("invalid user ID") => Ok(Login::WrongPassword),
        Err(status) => Err(status),
    };
    let login = Box::pin(client.call(Effect::Read, request, send)).await;
    login.with_context(|| format!("cannot check the password of user {name}"))
}

fn shows_certificate(client: &Client) -> bool {
    let is_plain = |address: &str| address.starts_with("http:") || address.starts_with("unix:");
    !client.settings().cert.is_empty() && !client.members().iter().all(|(address, _)| is_plain(address))
}
