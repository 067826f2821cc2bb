//! `--users-file`: a member whose cluster has no authentication enables it before it serves a client. Otherwise, a
//! cluster that has lost all its disks would come back open to everybody.

use crate::{accounts::Accounts, actors::MemberHandle, random};
use anyhow::{Context as _, Result, anyhow};
use quorate_core::{command::Command, kv::auth::AuthChange, types::timeline::Timeline};
use quorate_web::{
    TOKEN_KEY_BYTES,
    backend::{Backend as _, Context},
    grpc::auth::permission,
};
use std::{path::Path, time::Duration};
use tokio::{task::spawn_blocking, time::sleep};

const PAUSE: Duration = Duration::from_millis(200);

pub(super) fn read(file: &Path) -> Result<Accounts> {
    Accounts::read(file).with_context(|| format!("cannot use --users-file {}", file.display()))
}

/// Returns once this member has authentication enabled. Several members may do this at the same time: each change
/// can be repeated, and those that follow the first `Enable` are denied.
pub(super) async fn create(backend: &MemberHandle, file: &Path, bcrypt_cost: u32) -> Result<()> {
    let is_enabled = || backend.current().auth().is_enabled();
    if is_enabled() {
        return Ok(());
    }
    let accounts = read(file)?;
    for change in spawn_blocking(move || changes(accounts, bcrypt_cost)).await?? {
        while !is_enabled() {
            let command = Command::Auth(change.clone());
            let Err(error) =
                backend.propose(command, Context::internal(None), &mut Timeline::default()).await
            else {
                break;
            };
            let view = backend.current();
            let exists = match &change {
                AuthChange::AddRole { name } => view.auth().roles().any(|(known, _)| known == name),
                AuthChange::AddUser { name, .. } => view.auth().users().any(|(known, _)| known == name),
                _ => false,
            };
            if exists || is_enabled() {
                break;
            }
            tracing::warn!(target: "quorate", ?error, "cannot create the users of --users-file yet; trying again");
            sleep(PAUSE).await;
        }
    }
    tracing::info!(target: "quorate", "authentication is enabled, with the users of --users-file");
    Ok(())
}

fn changes(Accounts { users, roles }: Accounts, bcrypt_cost: u32) -> Result<Vec<AuthChange>> {
    let mut changes = Vec::new();
    for (role, permissions) in roles {
        changes.push(AuthChange::AddRole { name: role.clone() });
        let grant = |permission| AuthChange::GrantPermission { role: role.clone(), permission };
        changes.extend(permissions.into_iter().filter_map(permission).map(grant));
    }
    for (name, user) in users {
        let password_hash = (!user.password.is_empty())
            .then(|| bcrypt::hash(&user.password, bcrypt_cost))
            .transpose()
            .map_err(|error| anyhow!("cannot hash a password: {error}"))?;
        changes.push(AuthChange::AddUser { name: name.clone(), password_hash: password_hash.clone() });
        // Without authentication, anybody may have created a user of this name.
        changes.push(AuthChange::ChangePassword { name: name.clone(), password_hash });
        changes.extend(user.roles.into_iter().map(|role| AuthChange::GrantRole { user: name.clone(), role }));
    }
    changes.push(AuthChange::Enable { token_key: random::<TOKEN_KEY_BYTES>().to_vec().into() });
    Ok(changes)
}
