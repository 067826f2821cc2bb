//! Users, roles and permissions.

use super::{COMPACTED, assert_invalid, assert_unmet, single, start};
use harness::{
    files,
    message::{OPEN, all, bytes, delete, op, put, range, watch},
    prelude::*,
};
use quorate_web::proto::authpb::{Permission, permission::Type};
use regex::bytes::Regex;
use std::{fmt::Debug, fs};

pub(super) const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const NO_USER: &str = "etcdserver: user name is empty";
const NOT_ENABLED: &str = "etcdserver: authentication is not enabled";
const INVALID_MANAGEMENT: &str = "etcdserver: invalid auth management";

#[track_caller]
pub(super) fn assert_denied<T: Debug>(response: Result<T, Status>) {
    assert_rejected(response, Code::PermissionDenied, "etcdserver: permission denied");
}

fn user(name: &str, password: &str) -> AuthUserAddRequest {
    AuthUserAddRequest { name: name.into(), password: password.into(), ..AuthUserAddRequest::default() }
}

pub(super) fn role(name: &str) -> AuthRoleAddRequest {
    AuthRoleAddRequest { name: name.into() }
}

pub(super) fn new_password(name: &str, password: &str) -> AuthUserChangePasswordRequest {
    AuthUserChangePasswordRequest { name: name.into(), password: password.into(), ..Default::default() }
}

fn grant_role(user: &str, role: &str) -> AuthUserGrantRoleRequest {
    AuthUserGrantRoleRequest { user: user.into(), role: role.into() }
}

fn grant_permission(role: &str, kind: Type, key: &str, end: &str) -> AuthRoleGrantPermissionRequest {
    let perm = Some(Permission { perm_type: kind.into(), key: bytes(key), range_end: bytes(end) });
    AuthRoleGrantPermissionRequest { name: role.into(), perm }
}

/// Enables authentication for root and alice. Alice may read and write keys from `a` to `b`, and read `r`.
pub(super) async fn enable_auth(client: &Client) -> Result<()> {
    let mut auth = client.auth();
    for (name, password, role_name) in [("root", "secret", "root"), ("alice", "hers", "app")] {
        auth.user_add(user(name, password)).await?;
        auth.role_add(role(role_name)).await?;
        auth.user_grant_role(grant_role(name, role_name)).await?;
    }
    auth.role_grant_permission(grant_permission("app", Type::Readwrite, "a", "b")).await?;
    auth.role_grant_permission(grant_permission("app", Type::Read, "r", "")).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok(())
}

/// Enables authentication, and returns the clients of root and alice.
pub(super) async fn root_and_alice(client: &Client) -> Result<(Client, Client)> {
    enable_auth(client).await?;
    Ok((client.login("root", "secret").await?, client.login("alice", "hers").await?))
}

pub(super) async fn auth_revision(client: &Client) -> Result<u64> {
    Ok(client.auth().auth_status(AuthStatusRequest {}).await?.into_inner().auth_revision)
}

#[tokio::test]
async fn enabling_auth_requires_a_root_user_with_the_root_role() -> Result<()> {
    let cluster = single().await?;
    let (mut auth, enable) = (cluster.auth(), AuthEnableRequest {});
    assert_unmet(cluster.token("root", "secret").await, NOT_ENABLED);
    assert_unmet(auth.auth_enable(enable).await, "etcdserver: root user does not exist");
    auth.user_add(user("root", "secret")).await?;
    assert_unmet(auth.auth_enable(enable).await, "etcdserver: root user does not have root role");
    auth.role_add(role("root")).await?;
    auth.user_grant_role(grant_role("root", "root")).await?;
    let before = cluster.revision().await?;
    auth.auth_enable(enable).await?;
    assert_invalid(auth.auth_enable(enable).await, NO_USER);
    assert_invalid(auth.role_grant_permission(AuthRoleGrantPermissionRequest::default()).await, NO_USER);
    // Auth changes have their own revision, and reading it requires no token.
    let status = auth.auth_status(AuthStatusRequest {}).await?.into_inner();
    assert_eq!(
        (status.enabled, status.auth_revision, status.header.unwrap_or_default().revision),
        (true, 4, before)
    );
    Ok(())
}

#[tokio::test]
async fn invalid_user_and_role_changes_return_specific_errors() -> Result<()> {
    let cluster = single().await?;
    let mut auth = cluster.auth();
    auth.user_add(user("u", "p")).await?;
    auth.role_add(role("r")).await?;
    assert_unmet(auth.user_add(user("u", "p")).await, "etcdserver: user name already exists");
    assert_invalid(auth.user_add(user("", "p")).await, NO_USER);
    assert_unmet(auth.role_add(role("r")).await, "etcdserver: role name already exists");
    assert_invalid(auth.role_add(role("")).await, "etcdserver: role name is empty");
    assert_unmet(auth.user_grant_role(grant_role("u", "x")).await, "etcdserver: role name not found");
    assert_unmet(auth.user_grant_role(grant_role("x", "r")).await, "etcdserver: user name not found");
    let revoke = AuthUserRevokeRoleRequest { name: "u".into(), role: "r".into() };
    assert_unmet(auth.user_revoke_role(revoke).await, "etcdserver: role is not granted to the user");
    for (grant, text) in [
        (AuthRoleGrantPermissionRequest { name: "r".into(), perm: None }, "etcdserver: permission not given"),
        (grant_permission("r", Type::Read, "b", "a"), INVALID_MANAGEMENT),
        (grant_permission("nobody", Type::Read, "", ""), INVALID_MANAGEMENT),
    ] {
        assert_invalid(auth.role_grant_permission(grant).await, text);
    }
    let revoke = AuthRoleRevokePermissionRequest { role: "r".into(), key: bytes("a"), range_end: bytes("") };
    assert_unmet(
        auth.role_revoke_permission(revoke).await,
        "etcdserver: permission is not granted to the role",
    );
    Ok(())
}

#[tokio::test]
async fn requests_require_permission_for_every_key_they_name() -> Result<()> {
    let cluster = single().await?;
    let (_, alice) = root_and_alice(&cluster).await?;
    assert_invalid(cluster.get("a").await, NO_USER);
    assert_rejected(cluster.with_token("worthless").get("a").await, Code::Unauthenticated, INVALID_TOKEN);
    alice.set("a1", "v").await?;
    alice.range(range("a", "b")).await?;
    alice.get("r").await?;
    for (key, end) in [("a", "b1"), ("r", "s"), ("b", ""), ("a", OPEN)] {
        assert_denied(alice.range(range(key, end)).await);
        let (_, created) = alice.watch(watch(key, end)).await?;
        assert_contains(&created.cancel_reason, &["etcdserver: permission denied"]);
    }
    assert_denied(alice.set("r", "v").await);
    assert_denied(alice.delete(delete("a", "c")).await);
    // Permissions are also required for the branch that is not taken, and for nested operations.
    let txn = |failure| TxnRequest { failure: vec![failure], ..all([op(put("a2", "v"))]) };
    alice.txn(txn(op(range("r", "")))).await?;
    for forbidden in [op(range("z", "")), op(put("r", "v")), op(delete("z", ""))] {
        assert_denied(alice.txn(txn(op(all([forbidden.clone()])))).await);
        assert_denied(alice.txn(txn(forbidden)).await);
    }
    // A watch without a token is rejected by a response on the stream, which stays open.
    let (mut watcher, created) = cluster.watch(watch("a", "")).await?;
    assert_eq!((created.watch_id, created.created, created.canceled), (-1, true, true));
    assert_eq!(created.cancel_reason, format!("rpc error: code = InvalidArgument desc = {NO_USER}"));
    // Errors that do not depend on the user are reported first.
    watcher.create(WatchCreateRequest { start_revision: -1, ..watch("a", "") });
    assert_eq!(watcher.next().await?.cancel_reason, COMPACTED);
    let large = cluster.set("a", &"v".repeat(3 << 19)).await;
    assert_invalid(large, "etcdserver: request is too large");
    Ok(())
}

#[tokio::test]
async fn lease_requests_require_permission_for_attached_keys() -> Result<()> {
    let cluster = single().await?;
    let (root, alice) = root_and_alice(&cluster).await?;
    alice.grant(7, 600).await?;
    let attached = |key: &str| PutRequest { lease: 7, ..put(key, "v") };
    alice.put(attached("a1")).await?;
    alice.keep_alive(7).await?;
    alice.leases().lease_leases(LeaseLeasesRequest {}).await?;
    root.put(attached("z")).await?;
    assert_denied(alice.put(attached("a2")).await);
    assert_denied(alice.keep_alive(7).await);
    assert_denied(alice.revoke(7).await);
    assert_denied(alice.leases().lease_leases(LeaseLeasesRequest {}).await);
    assert_denied(alice.time_to_live(7).await);
    root.revoke(7).await?;
    Ok(())
}

#[tokio::test]
async fn password_role_and_user_changes_revoke_access() -> Result<()> {
    let cluster = single().await?;
    let (root, alice) = root_and_alice(&cluster).await?;
    root.auth().user_change_password(new_password("alice", "new")).await?;
    assert_rejected(alice.get("a").await, Code::Unauthenticated, INVALID_TOKEN);
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    assert_invalid(cluster.token("alice", "hers").await, failed);
    let alice = cluster.login("alice", "new").await?;
    alice.get("a").await?;
    root.auth().role_delete(AuthRoleDeleteRequest { role: "app".into() }).await?;
    assert_denied(alice.get("a").await);
    root.auth().user_delete(AuthUserDeleteRequest { name: "alice".into() }).await?;
    assert_rejected(alice.get("a").await, Code::Unauthenticated, INVALID_TOKEN);
    assert_invalid(cluster.token("alice", "new").await, failed);
    Ok(())
}

#[tokio::test]
async fn only_root_manages_users_and_root_cannot_be_deleted() -> Result<()> {
    let cluster = single().await?;
    let (root, alice) = root_and_alice(&cluster).await?;
    let deleted = root.auth().user_delete(AuthUserDeleteRequest { name: "root".into() }).await;
    assert_invalid(deleted, INVALID_MANAGEMENT);
    let deleted = root.auth().role_delete(AuthRoleDeleteRequest { role: "root".into() }).await;
    assert_invalid(deleted, INVALID_MANAGEMENT);
    let mut auth = alice.auth();
    assert_eq!(auth.user_get(AuthUserGetRequest { name: "alice".into() }).await?.into_inner().roles, ["app"]);
    assert_denied(auth.user_get(AuthUserGetRequest { name: "root".into() }).await);
    assert_eq!(auth.role_get(AuthRoleGetRequest { role: "app".into() }).await?.into_inner().perm.len(), 2);
    assert_denied(auth.role_list(AuthRoleListRequest {}).await);
    assert_denied(auth.user_list(AuthUserListRequest {}).await);
    assert_denied(auth.user_add(user("eve", "x")).await);
    alice.status().await?;
    alice.maintenance().alarm(AlarmRequest::default()).await?;
    alice.members().member_list(MemberListRequest { linearizable: true }).await?;
    assert_denied(alice.maintenance().defragment(DefragmentRequest {}).await);
    Ok(())
}

#[tokio::test]
async fn users_survive_restarts_without_plain_passwords_on_disk() -> Result<()> {
    let mut cluster = start(1, &["--log-level=debug"]).await?;
    root_and_alice(&cluster).await?;
    let before = auth_revision(&cluster).await?;
    assert!(!cluster.members[0].log_text()?.contains("secret"), "a password is in the log");
    cluster.members[0].restart().await?;
    assert_eq!(auth_revision(&cluster).await?, before);
    cluster.login("alice", "hers").await?.set("a", "v").await?;
    let member = &mut cluster.members[0];
    member.kill()?;
    let (mut has_name, name, password) = (false, Regex::new("alice")?, Regex::new("secret")?);
    for file in files::list(&member.data_dir)? {
        let content = fs::read(&file)?;
        assert!(!password.is_match(&content), "a password is in {}", file.display());
        has_name |= name.is_match(&content);
    }
    assert!(has_name || member.option("--encryption-key-file").is_some(), "the search finds no user");
    Ok(())
}

#[tokio::test]
async fn requests_with_tokens_succeed_after_auth_is_disabled() -> Result<()> {
    let cluster = single().await?;
    let (root, alice) = root_and_alice(&cluster).await?;
    root.auth().auth_disable(AuthDisableRequest {}).await?;
    for client in [alice, cluster.with_token("worthless")] {
        client.set("z", "v").await?;
    }
    assert_unmet(cluster.token("alice", "hers").await, NOT_ENABLED);
    Ok(())
}

#[tokio::test]
async fn the_json_gateway_manages_users_and_roles() -> Result<()> {
    let cluster = single().await?;
    let ask = |path: &str, body: &str| cluster.post(&format!("/v3/auth/{path}"), body);
    let done = |path: &str, body: &str| {
        let (status, response) = ask(path, body)?;
        ensure!(status == 200, "{path}: {response}");
        Ok(())
    };
    for name in ["root", "alice"] {
        done("user/add", &format!(r#"{{"name":"{name}","password":"p"}}"#))?;
        done("role/add", &format!(r#"{{"name":"{name}"}}"#))?;
        done("user/grant", &format!(r#"{{"user":"{name}","role":"{name}"}}"#))?;
    }
    done("user/changepw", r#"{"name":"root","password":"q"}"#)?;
    done(
        "role/grant",
        r#"{"name":"alice","perm":{"permType":"READWRITE","key":"YQ==","range_end":"Yg=="}}"#,
    )?;
    assert_eq!(ask("role/get", r#"{"role":"alice"}"#)?.1["perm"][0]["key"], "YQ==");
    assert_eq!(ask("user/get", r#"{"name":"alice"}"#)?.1["roles"][0], "alice");
    assert_eq!(ask("user/list", "{}")?.1["users"].as_array().map(Vec::len), Some(2));
    assert_eq!(ask("role/list", "{}")?.1["roles"].as_array().map(Vec::len), Some(2));
    done("enable", "{}")?;
    assert_eq!(ask("status", "{}")?.1["enabled"].as_bool(), Some(true));
    let token = ask("authenticate", r#"{"name":"root","password":"q"}"#)?.1["token"]
        .as_str()
        .context("no token")?
        .to_owned();
    assert_eq!(cluster.post("/v3/kv/range", r#"{"key":"YQ=="}"#)?.0, 400);
    assert_eq!(cluster.post("/v3/lease/keepalive", r#"{"ID":"7"}"#)?.0, 400);
    assert_eq!(cluster.post_with("/v3/kv/range", ("authorization", &token), r#"{"key":"YQ=="}"#)?.0, 200);
    assert_eq!(
        cluster.post_with("/v3/kv/range", ("authorization", "worthless"), r#"{"key":"YQ=="}"#)?.0,
        401
    );
    cluster.post_with("/v3/lease/grant", ("authorization", &token), r#"{"TTL":"60","ID":"7"}"#)?;
    let kept = cluster.post_with("/v3/lease/keepalive", ("authorization", &token), r#"{"ID":"7"}"#)?;
    assert_eq!(kept.1["result"]["TTL"], "60");
    assert_eq!(cluster.post_with("/v3/auth/disable", ("authorization", &token), "{}")?.0, 200);
    done("role/revoke", r#"{"role":"alice","key":"YQ==","range_end":"Yg=="}"#)?;
    done("user/revoke", r#"{"name":"alice","role":"alice"}"#)?;
    done("role/delete", r#"{"role":"alice"}"#)?;
    done("user/delete", r#"{"name":"alice"}"#)
}
