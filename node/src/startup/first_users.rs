//! `--users-file`: a member whose cluster has no authentication enables it before it serves a client. Otherwise, a
//! cluster that has lost all its disks would come back open to everybody.

use super::first_quotas;
use crate::{
    accounts::{Accounts, User},
    actors::MemberHandle,
    random,
    url::Url,
};
use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_config::Config;
use quorate_core::{
    command::Command,
    kv::auth::{Auth, AuthChange, Permission},
    types::timeline::Timeline,
};
use quorate_web::{
    TOKEN_KEY_BYTES,
    backend::{Backend as _, Context},
    grpc::auth::permission,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn read(file: &Path) -> Result<Accounts> {
    Accounts::read(file).with_context(|| format!("cannot use --users-file {}", file.display()))
}

/// Returns once this member has authentication enabled. Several members may do this at the same time: each takes the
/// next step from its current state, and steps that follow the first `Enable` are denied.
///
/// Returns `false` if the quotas of the file are left to [`first_quotas::set_late`].
pub(super) async fn create(backend: &MemberHandle, file: &Path, config: &Config) -> Result<bool> {
    if backend.current().auth().is_enabled() {
        return Ok(true);
    }
    let accounts = read(file)?;
    let takes_certificates =
        config.client_tls.names_users && config.listen_client_urls.iter().any(Url::is_secure);
    ensure!(
        takes_certificates || !accounts.roots_need_certificates(),
        "cannot use --users-file {}: no user with the role root has a password, and this member takes no login by \
         certificate, so nobody could manage the cluster. Give root a `password-file`, or set --client-cert-auth and \
         an https:// URL in --listen-client-urls",
        file.display()
    );
    let bcrypt_cost = config.bcrypt_cost;
    // No user gets a prefix before that has its limits.
    let has_quotas = first_quotas::set_early(backend, &accounts.quotas).await?;
    let mut wanted = spawn_blocking(move || Wanted::of(accounts, bcrypt_cost)).await??;
    while let Some(change) = wanted.next_change(backend.current().auth()) {
        let command = Command::Auth(change.clone());
        match (backend.propose(command, Context::internal(None), &mut Timeline::default()).await, change) {
            (Ok(_), AuthChange::AddUser { name, .. } | AuthChange::ChangePassword { name, .. }) => {
                wanted.has_new_password.insert(name);
            }
            (Ok(_), AuthChange::RevokeRole { user, role }) => {
                tracing::warn!(target: "quorate", user, role, "revoked a role that --users-file does not grant");
            }
            (Ok(_), _) => {}
            (Err(error), _) => {
                tracing::info!(target: "quorate", ?error, "cannot create the users of --users-file yet; trying again");
                sleep(PAUSE).await;
            }
        }
    }
    let view = backend.current();
    let others = view.auth().users().map(|(name, _)| name).filter(|name| !wanted.users.contains_key(*name));
    let others = Vec::from_iter(others).join(",");
    if !others.is_empty() {
        tracing::warn!(
            target: "quorate", users = others,
            "these users are not in --users-file, and have no roles now; anybody may have created them. Remove them \
             with `quorate user delete`, or grant their roles again"
        );
    }
    tracing::info!(target: "quorate", "authentication is enabled, with the users of --users-file");
    Ok(has_quotas)
}

/// The content of the file. Without authentication, anybody may have changed its users and roles.
struct Wanted {
    /// The hash of the password, and the roles.
    users: BTreeMap<String, (Option<String>, BTreeSet<String>)>,
    roles: BTreeMap<String, Vec<Permission>>,
    has_new_password: BTreeSet<String>,
}

impl Wanted {
    fn of(Accounts { users, roles, .. }: Accounts, bcrypt_cost: u32) -> Result<Self> {
        let user = |(name, user): (String, User)| {
            let hash = user.password.map(|password| bcrypt::hash(password, bcrypt_cost)).transpose();
            Ok((name, (hash.map_err(|error| anyhow!("cannot hash a password: {error}"))?, user.roles)))
        };
        let roles =
            roles.into_iter().map(|(role, all)| (role, all.into_iter().filter_map(permission).collect()));
        let users = users.into_iter().map(user).collect::<Result<_>>()?;
        Ok(Self { users, roles: roles.collect(), has_new_password: BTreeSet::new() })
    }

    /// `None` once authentication is enabled.
    fn next_change(&self, auth: &Auth) -> Option<AuthChange> {
        let for_role = |(role, wanted): (&String, &Vec<Permission>)| {
            let Some(found) = auth.role(role) else {
                return Some(AuthChange::AddRole { name: role.clone() });
            };
            let role = role.clone();
            if let Some(extra) = found.iter().find(|known| !wanted.contains(known)) {
                return Some(AuthChange::RevokePermission { role, range: extra.range.clone() });
            }
            let permission = wanted.iter().find(|new| !found.contains(new))?.clone();
            Some(AuthChange::GrantPermission { role, permission })
        };
        let for_user = |(name, (hash, roles)): (&String, &(Option<String>, BTreeSet<String>))| {
            let found = auth.user(name);
            let name = name.clone();
            let password_hash = hash.clone();
            let Some(found) = found else { return Some(AuthChange::AddUser { name, password_hash }) };
            // A user without a password never gets one.
            if found.password_hash.is_some() != hash.is_some() {
                return Some(AuthChange::DeleteUser { name });
            }
            if !self.has_new_password.contains(&name) {
                return Some(AuthChange::ChangePassword { name, password_hash });
            }
            if let Some(extra) = found.roles.iter().find(|role| !roles.contains(*role)) {
                return Some(AuthChange::RevokeRole { user: name, role: extra.clone() });
            }
            let role = roles.iter().find(|role| !found.roles.contains(*role))?.clone();
            Some(AuthChange::GrantRole { user: name, role })
        };
        // The user stays, because its password may be known nowhere else.
        let for_unlisted = || {
            let mut unlisted = auth.users().filter(|(name, _)| !self.users.contains_key(*name));
            let (user, role) = unlisted.find_map(|(name, user)| Some((name, user.roles.first()?)))?;
            Some(AuthChange::RevokeRole { user: user.into(), role: role.clone() })
        };
        let enable = || AuthChange::Enable { token_key: random::<TOKEN_KEY_BYTES>().to_vec().into() };
        let next = || self.roles.iter().find_map(for_role).or_else(|| self.users.iter().find_map(for_user));
        (!auth.is_enabled()).then(|| next().or_else(for_unlisted).unwrap_or_else(enable))
    }
}
