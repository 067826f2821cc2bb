//! Creates users and roles. A change is sent again if an election interrupts it.

use crate::{client::Client, message, wait::eventually};
use anyhow::Result;
use quorate_web::proto::{
    authpb::Permission,
    etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest,
    },
};
use tonic::{Code, Status};

pub use quorate_web::proto::authpb::permission::Type as Access;

/// The password of all users that this module creates.
pub const PASSWORD: &str = "secret";
/// The flag that makes logins cheap.
pub const FAST_LOGINS: &str = "--bcrypt-cost=4";

/// Creates a user with existing roles.
pub async fn add(client: &Client, name: &str, roles: &[&str]) -> Result<()> {
    let user = AuthUserAddRequest { name: name.into(), password: PASSWORD.into(), ..Default::default() };
    change(async || client.auth().user_add(user.clone()).await).await?;
    for &role in roles {
        let grant = AuthUserGrantRoleRequest { user: name.into(), role: role.into() };
        change(async || client.auth().user_grant_role(grant.clone()).await).await?;
    }
    Ok(())
}

/// Creates a role with access to a range of keys. An empty `end` selects the single key.
pub async fn add_role(client: &Client, name: &str, access: Access, key: &str, end: &str) -> Result<()> {
    change(async || client.auth().role_add(AuthRoleAddRequest { name: name.into() }).await).await?;
    let perm =
        Permission { perm_type: access.into(), key: message::bytes(key), range_end: message::bytes(end) };
    let grant = AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(perm) };
    change(async || client.auth().role_grant_permission(grant.clone()).await).await
}

/// Creates the user `root` and enables authentication. Returns a token of this user.
pub async fn enable(client: &Client) -> Result<String> {
    add(client, "root", &["root"]).await?;
    eventually("authentication is enabled", async || {
        // The request is rejected if an earlier attempt took effect. Only then does a login succeed.
        let enabled = client.auth().auth_enable(AuthEnableRequest {}).await;
        Ok(Some(client.token("root", PASSWORD).await.map_err(|login| enabled.err().unwrap_or(login))?))
    })
    .await
}

async fn change<T>(request: impl AsyncFn() -> Result<T, Status>) -> Result<()> {
    let attempt = async || match request().await {
        Err(status) if status.code() == Code::Unavailable => Err(status.into()),
        Err(status) if !status.message().contains("already exists") => Ok(Some(Err(status.into()))),
        _ => Ok(Some(Ok(()))),
    };
    eventually("the cluster accepts a change of users", attempt).await?
}
