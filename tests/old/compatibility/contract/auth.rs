//! Users, roles and permissions.

use super::{
    Client, Outcome, Setup, TestServer, claims, equal,
    message::{OPEN, bytes, delete, op, put, range, watch},
    rejected, require,
};
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions, permission::Type},
    etcdserverpb::{
        AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
        AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
        AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthUserAddRequest,
        AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGrantRoleRequest,
        AuthUserListRequest, AuthUserRevokeRoleRequest, AuthenticateRequest, DefragmentRequest,
        LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, MemberListRequest,
        PutRequest, StatusRequest, TxnRequest, WatchCreateRequest, auth_client::AuthClient,
    },
};
use std::{fs, path::Path};
use tonic::{Code, Request, Status, transport::Channel};

const FLAGS: &[&str] = &["--bcrypt-cost=4"];

claims![
    Setup::Own(1, FLAGS) => [
        enabling_auth_requires_a_root_user_with_the_root_role,
        invalid_user_and_role_changes_return_specific_errors,
        requests_require_permission_for_every_key_they_name,
        lease_requests_require_permission_for_attached_keys,
        password_role_and_user_changes_revoke_access,
        only_root_manages_users_and_root_cannot_be_deleted,
        users_survive_restarts_without_plain_passwords_on_disk,
        requests_with_tokens_succeed_after_auth_is_disabled,
        the_json_gateway_manages_users_and_roles,
    ],
];

pub(super) const DENIED: &str = "etcdserver: permission denied";

pub(super) fn auth(client: &Client) -> AuthClient<Channel> {
    AuthClient::new(client.channel())
}

fn add(name: &str, password: &str) -> AuthUserAddRequest {
    let options = password.is_empty().then_some(UserAddOptions { no_password: true });
    AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        options,
        ..AuthUserAddRequest::default()
    }
}

fn grant_role(user: &str, role: &str) -> AuthUserGrantRoleRequest {
    AuthUserGrantRoleRequest { user: user.into(), role: role.into() }
}

fn grant_permission(role: &str, kind: Type, key: &str, end: &str) -> AuthRoleGrantPermissionRequest {
    let perm = Some(Permission { perm_type: kind.into(), key: bytes(key), range_end: bytes(end) });
    AuthRoleGrantPermissionRequest { name: role.into(), perm }
}

pub(super) async fn log_in(client: &Client, name: &str, password: &str) -> Result<String, Status> {
    let request = AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(auth(client).authenticate(request).await?.into_inner().token)
}

/// Authenticates a request with a token.
pub(super) fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("a token is text"));
    request
}

/// Enables authentication, and returns the tokens of root and alice. Alice may read and write keys from `a`
/// to `b`, and read `r`.
pub(super) async fn enable_auth(server: &TestServer) -> Result<(String, String), Status> {
    let mut auth = auth(server);
    auth.user_add(add("root", "secret")).await?;
    auth.user_add(add("alice", "hers")).await?;
    auth.role_add(AuthRoleAddRequest { name: "app".into() }).await?;
    auth.role_add(AuthRoleAddRequest { name: "root".into() }).await?;
    auth.role_grant_permission(grant_permission("app", Type::Readwrite, "a", "b")).await?;
    auth.role_grant_permission(grant_permission("app", Type::Read, "r", "")).await?;
    auth.user_grant_role(grant_role("root", "root")).await?;
    auth.user_grant_role(grant_role("alice", "app")).await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    Ok((log_in(server, "root", "secret").await?, log_in(server, "alice", "hers").await?))
}

async fn enabling_auth_requires_a_root_user_with_the_root_role(server: &mut TestServer) -> Outcome {
    let mut auth = auth(server);
    rejected(
        log_in(server, "root", "secret").await,
        Code::FailedPrecondition,
        "etcdserver: authentication is not enabled",
    )?;
    rejected(
        auth.auth_enable(AuthEnableRequest {}).await,
        Code::FailedPrecondition,
        "etcdserver: root user does not exist",
    )?;
    auth.user_add(add("root", "secret")).await?;
    rejected(
        auth.auth_enable(AuthEnableRequest {}).await,
        Code::FailedPrecondition,
        "etcdserver: root user does not have root role",
    )?;
    auth.role_add(AuthRoleAddRequest { name: "root".into() }).await?;
    auth.user_grant_role(grant_role("root", "root")).await?;
    let before = server.revision().await?;
    auth.auth_enable(AuthEnableRequest {}).await?;
    auth.auth_enable(AuthEnableRequest {})
        .await
        .err()
        .map_or(Ok(()), |status| equal(status.message(), "etcdserver: user name is empty"))?;
    // Auth changes have their own revision, and reading it requires no token.
    let status = auth.auth_status(AuthStatusRequest {}).await?.into_inner();
    equal(
        (status.enabled, status.auth_revision, status.header.unwrap_or_default().revision),
        (true, 4, before),
    )
}

async fn invalid_user_and_role_changes_return_specific_errors(server: &mut TestServer) -> Outcome {
    let mut auth = auth(server);
    let role = |name: &str| AuthRoleAddRequest { name: name.into() };
    auth.user_add(add("u", "p")).await?;
    auth.role_add(role("r")).await?;
    rejected(
        auth.user_add(add("u", "p")).await,
        Code::FailedPrecondition,
        "etcdserver: user name already exists",
    )?;
    rejected(auth.user_add(add("", "p")).await, Code::InvalidArgument, "etcdserver: user name is empty")?;
    rejected(
        auth.role_add(role("r")).await,
        Code::FailedPrecondition,
        "etcdserver: role name already exists",
    )?;
    rejected(auth.role_add(role("")).await, Code::InvalidArgument, "etcdserver: role name is empty")?;
    rejected(
        auth.user_grant_role(grant_role("u", "x")).await,
        Code::FailedPrecondition,
        "etcdserver: role name not found",
    )?;
    rejected(
        auth.user_grant_role(grant_role("x", "r")).await,
        Code::FailedPrecondition,
        "etcdserver: user name not found",
    )?;
    let revoke = AuthUserRevokeRoleRequest { name: "u".into(), role: "r".into() };
    rejected(
        auth.user_revoke_role(revoke).await,
        Code::FailedPrecondition,
        "etcdserver: role is not granted to the user",
    )?;
    let nothing = AuthRoleGrantPermissionRequest { name: "r".into(), perm: None };
    rejected(
        auth.role_grant_permission(nothing).await,
        Code::InvalidArgument,
        "etcdserver: permission not given",
    )?;
    let turned = grant_permission("r", Type::Read, "b", "a");
    rejected(
        auth.role_grant_permission(turned).await,
        Code::InvalidArgument,
        "etcdserver: invalid auth management",
    )?;
    let nameless = grant_permission("nobody", Type::Read, "", "");
    rejected(
        auth.role_grant_permission(nameless).await,
        Code::InvalidArgument,
        "etcdserver: invalid auth management",
    )?;
    let revoke = AuthRoleRevokePermissionRequest { role: "r".into(), key: bytes("a"), range_end: bytes("") };
    let not_granted = "etcdserver: permission is not granted to the role";
    rejected(auth.role_revoke_permission(revoke).await, Code::FailedPrecondition, not_granted)
}

async fn requests_require_permission_for_every_key_they_name(server: &mut TestServer) -> Outcome {
    let (_, alice) = enable_auth(server).await?;
    let mut kv = server.kv();
    rejected(kv.range(range("a", "")).await, Code::InvalidArgument, "etcdserver: user name is empty")?;
    rejected(
        kv.range(with_token("worthless", range("a", ""))).await,
        Code::Unauthenticated,
        "etcdserver: invalid auth token",
    )?;
    kv.put(with_token(&alice, put("a1", "v"))).await?;
    kv.range(with_token(&alice, range("a", "b"))).await?;
    kv.range(with_token(&alice, range("r", ""))).await?;
    for (key, end) in [("a", "b1"), ("r", "s"), ("b", ""), ("a", OPEN)] {
        rejected(kv.range(with_token(&alice, range(key, end))).await, Code::PermissionDenied, DENIED)?;
    }
    rejected(kv.put(with_token(&alice, put("r", "v"))).await, Code::PermissionDenied, DENIED)?;
    rejected(kv.delete_range(with_token(&alice, delete("a", "c"))).await, Code::PermissionDenied, DENIED)?;
    // Permissions are also required for the branch that is not taken, and for nested operations.
    let txn = |failure| TxnRequest { success: vec![op(put("a2", "v"))], failure, ..TxnRequest::default() };
    kv.txn(with_token(&alice, txn(vec![op(range("r", ""))]))).await?;
    for forbidden in [op(range("z", "")), op(put("r", "v")), op(delete("z", ""))] {
        rejected(kv.txn(with_token(&alice, txn(vec![forbidden]))).await, Code::PermissionDenied, DENIED)?;
    }
    // A watch without a token is rejected by a response on the stream, which stays open.
    let (_, created) = server.watch(watch("a", "")).await?;
    equal((created.watch_id, created.created, created.canceled), (-1, true, true))?;
    equal(
        &created.cancel_reason[..],
        "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
    )?;
    // Errors that do not depend on the user are reported first.
    let (_, created) = server.watch(WatchCreateRequest { start_revision: -1, ..watch("a", "") }).await?;
    equal(&created.cancel_reason[..], "etcdserver: mvcc: required revision has been compacted")?;
    let large = PutRequest { value: vec![b'v'; 3 << 19].into(), ..put("a", "") };
    rejected(kv.put(large).await, Code::InvalidArgument, "etcdserver: request is too large")
}

async fn lease_requests_require_permission_for_attached_keys(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    let (mut kv, mut leases) = (server.kv(), server.leases());
    leases.lease_grant(with_token(&alice, LeaseGrantRequest { id: 7, ttl: 600 })).await?;
    let attached = |key: &str| PutRequest { lease: 7, ..put(key, "v") };
    kv.put(with_token(&alice, attached("a1"))).await?;
    leases.lease_leases(with_token(&alice, LeaseLeasesRequest {})).await?;
    kv.put(with_token(&root, attached("z"))).await?;
    rejected(kv.put(with_token(&alice, attached("a2"))).await, Code::PermissionDenied, DENIED)?;
    rejected(
        leases.lease_revoke(with_token(&alice, LeaseRevokeRequest { id: 7 })).await,
        Code::PermissionDenied,
        DENIED,
    )?;
    rejected(
        leases.lease_leases(with_token(&alice, LeaseLeasesRequest {})).await,
        Code::PermissionDenied,
        DENIED,
    )?;
    let ask = |keys| LeaseTimeToLiveRequest { id: 7, keys };
    rejected(leases.lease_time_to_live(with_token(&alice, ask(true))).await, Code::PermissionDenied, DENIED)?;
    leases.lease_revoke(with_token(&root, LeaseRevokeRequest { id: 7 })).await?;
    Ok(())
}

async fn password_role_and_user_changes_revoke_access(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    let (mut auth, mut kv) = (auth(server), server.kv());
    let password =
        AuthUserChangePasswordRequest { name: "alice".into(), password: "new".into(), ..Default::default() };
    auth.user_change_password(with_token(&root, password)).await?;
    rejected(
        kv.range(with_token(&alice, range("a", ""))).await,
        Code::Unauthenticated,
        "etcdserver: invalid auth token",
    )?;
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    rejected(log_in(server, "alice", "hers").await, Code::InvalidArgument, failed)?;
    let alice = log_in(server, "alice", "new").await?;
    kv.range(with_token(&alice, range("a", ""))).await?;
    auth.role_delete(with_token(&root, AuthRoleDeleteRequest { role: "app".into() })).await?;
    rejected(kv.range(with_token(&alice, range("a", ""))).await, Code::PermissionDenied, DENIED)?;
    auth.user_delete(with_token(&root, AuthUserDeleteRequest { name: "alice".into() })).await?;
    require(kv.range(with_token(&alice, range("a", ""))).await.is_err(), &"a deleted user can read")?;
    rejected(log_in(server, "alice", "new").await, Code::InvalidArgument, failed)
}

async fn only_root_manages_users_and_root_cannot_be_deleted(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    let mut auth = auth(server);
    let management = "etcdserver: invalid auth management";
    rejected(
        auth.user_delete(with_token(&root, AuthUserDeleteRequest { name: "root".into() })).await,
        Code::InvalidArgument,
        management,
    )?;
    rejected(
        auth.role_delete(with_token(&root, AuthRoleDeleteRequest { role: "root".into() })).await,
        Code::InvalidArgument,
        management,
    )?;
    let user = |name: &str| AuthUserGetRequest { name: name.into() };
    equal(auth.user_get(with_token(&alice, user("alice"))).await?.into_inner().roles, ["app"])?;
    rejected(auth.user_get(with_token(&alice, user("root"))).await, Code::PermissionDenied, DENIED)?;
    equal(
        auth.role_get(with_token(&alice, AuthRoleGetRequest { role: "app".into() }))
            .await?
            .into_inner()
            .perm
            .len(),
        2,
    )?;
    rejected(
        auth.role_list(with_token(&alice, AuthRoleListRequest {})).await,
        Code::PermissionDenied,
        DENIED,
    )?;
    rejected(
        auth.user_list(with_token(&alice, AuthUserListRequest {})).await,
        Code::PermissionDenied,
        DENIED,
    )?;
    rejected(auth.user_add(with_token(&alice, add("eve", "x"))).await, Code::PermissionDenied, DENIED)?;
    server.maintenance().status(with_token(&alice, StatusRequest {})).await?;
    server.maintenance().alarm(with_token(&alice, AlarmRequest::default())).await?;
    server.members().member_list(with_token(&alice, MemberListRequest { linearizable: true })).await?;
    rejected(
        server.maintenance().defragment(with_token(&alice, DefragmentRequest {})).await,
        Code::PermissionDenied,
        DENIED,
    )
}

async fn users_survive_restarts_without_plain_passwords_on_disk(server: &mut TestServer) -> Outcome {
    let (_, _) = enable_auth(server).await?;
    let revision = async |server: &TestServer| {
        Ok::<_, Status>(auth(server).auth_status(AuthStatusRequest {}).await?.into_inner().auth_revision)
    };
    let before = revision(server).await?;
    server.restart(0)?;
    equal(revision(server).await?, before)?;
    let alice = log_in(server, "alice", "hers").await?;
    server.kv().put(with_token(&alice, put("a", "v"))).await?;
    require(
        !contains_bytes(&server.cluster.members[0].data_dir, b"secret")?,
        &"a password is on the disk in plain text",
    )
}

/// Whether any file below a directory contains these bytes.
fn contains_bytes(directory: &Path, wanted: &[u8]) -> std::io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let found = if path.is_dir() {
            contains_bytes(&path, wanted)?
        } else {
            fs::read(&path)?.windows(wanted.len()).any(|part| part == wanted)
        };
        if found {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn requests_with_tokens_succeed_after_auth_is_disabled(server: &mut TestServer) -> Outcome {
    let (root, alice) = enable_auth(server).await?;
    auth(server).auth_disable(with_token(&root, AuthDisableRequest {})).await?;
    for token in [&alice[..], "worthless"] {
        server.kv().put(with_token(token, put("z", "v"))).await?;
    }
    rejected(
        log_in(server, "alice", "hers").await,
        Code::FailedPrecondition,
        "etcdserver: authentication is not enabled",
    )
}

async fn the_json_gateway_manages_users_and_roles(server: &mut TestServer) -> Outcome {
    let ask = |path: &str, body: &str| server.post(&format!("/v3/auth/{path}"), body);
    let done = |path: &str, body: &str| equal(ask(path, body)?.0, 200);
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
    equal(&ask("role/get", r#"{"role":"alice"}"#)?.1["perm"][0]["key"], "YQ==")?;
    equal(&ask("user/get", r#"{"name":"alice"}"#)?.1["roles"][0], "alice")?;
    equal(ask("user/list", "{}")?.1["users"].as_array().map(Vec::len), Some(2))?;
    equal(ask("role/list", "{}")?.1["roles"].as_array().map(Vec::len), Some(2))?;
    done("enable", "{}")?;
    equal(ask("status", "{}")?.1["enabled"].as_bool(), Some(true))?;
    let token = ask("authenticate", r#"{"name":"root","password":"q"}"#)?.1["token"]
        .as_str()
        .ok_or("no token")?
        .to_owned();
    equal(server.post("/v3/kv/range", r#"{"key":"YQ=="}"#)?.0, 400)?;
    equal(server.post("/v3/lease/keepalive", r#"{"ID":"7"}"#)?.0, 400)?;
    equal(server.post_with("/v3/kv/range", ("authorization", &token), r#"{"key":"YQ=="}"#)?.0, 200)?;
    equal(server.post_with("/v3/kv/range", ("authorization", "worthless"), r#"{"key":"YQ=="}"#)?.0, 401)?;
    server.post_with("/v3/lease/grant", ("authorization", &token), r#"{"TTL":"60","ID":"7"}"#)?;
    let kept = server.post_with("/v3/lease/keepalive", ("authorization", &token), r#"{"ID":"7"}"#)?;
    equal(&kept.1["result"]["TTL"], "60")?;
    equal(server.post_with("/v3/auth/disable", ("authorization", &token), "{}")?.0, 200)?;
    done("role/revoke", r#"{"role":"alice","key":"YQ==","range_end":"Yg=="}"#)?;
    done("user/revoke", r#"{"name":"alice","role":"alice"}"#)?;
    done("role/delete", r#"{"role":"alice"}"#)?;
    done("user/delete", r#"{"name":"alice"}"#)
}
