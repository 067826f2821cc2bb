//! The caller's own session, users and roles, and the rule that decides about an access.

use super::{
    endpoint::{Served, page_view},
    json::Base64,
    login::is_diagnosis_only,
};
use crate::{
    Cors, V2Access,
    backend::Backend,
    limits::permit::WithPermit,
    observe::{audit::subject::audited, observations::json::HexId},
    service::{Call, Service},
};
use quorate_core::kv::auth::{Auth, AuthError, Caller, Permission, PermissionKind, ROOT, User};
use quorate_core::machine::View;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SessionRequest {}
audited!("console/session" SessionRequest: READS);

/// Reads only this member's own state, so it also answers without a leader.
pub(super) async fn session<B: Backend>(service: Service<B>, _: SessionRequest, call: Call) -> Served {
    service.require_user(&call)?;
    let view = service.backend.current();
    let raft = service.backend.status().raft;
    let auth = view.auth();
    let options = service.server.options();
    let user = match call.context.caller {
        Caller::User(id) | Caller::OldToken(id) => auth.name_of(id),
        Caller::Anonymous | Caller::InvalidToken => None,
    };
    let connection = call.connection.as_ref();
    let is_reachable = options.cors == Cors::Any && !connection.is_some_and(|of| of.origin().has_certificate);
    let members = view.members().into_iter().map(
        |member| json!({ "id": HexId(member.id), "name": member.name, "client_urls": member.client_urls }),
    );
    Ok(WithPermit::free(json!({
        "user": user,
        "is_root": auth.check_root(call.context.caller).is_ok(),
        "is_diagnosis_only": is_diagnosis_only(&call),
        "is_auth_enabled": auth.is_enabled(),
        "is_open_to_any_site": !auth.is_enabled() && is_reachable,
        "serves_v2": options.v2 != V2Access::Off,
        "digest_entries": quorate_core::machine::MachineLimits::default().digest_entries,
        "max_txn_ops": options.max_txn_ops,
        "max_request_bytes": options.max_request_bytes,
        "member": HexId(raft.member),
        "leader": raft.leader.map(HexId),
        "members": members.collect::<Value>(),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct UsersRequest {}
audited!("console/users" UsersRequest: READS);

/// Root sees all users and roles. Other users see themselves and their own roles.
pub(super) async fn list<B: Backend>(service: Service<B>, _: UsersRequest, call: Call) -> Served {
    service.require_user(&call)?;
    let view = service.backend.current();
    let caller = call.context.caller;
    view.check_not_diverged()?;
    let bytes = view.auth().bytes();
    let read = move |view: &View<B::Reader>| Ok(visible(view.auth(), caller));
    service.read_whole(view, bytes, &call, read).await
}

fn visible(auth: &Auth, caller: Caller) -> Value {
    let users = auth.users().filter(|(name, _)| auth.check_view_user(caller, name).is_ok());
    let users = users.map(|(name, user)| {
        json!({ "name": name, "roles": user.roles, "has_password": user.password_hash.is_some() })
    });
    let roles = auth.roles().filter(|(name, _)| auth.check_view_role(caller, name).is_ok());
    let roles = roles.map(|(name, permissions)| {
        json!({ "name": name, "permissions": permissions.iter().map(permission).collect::<Value>() })
    });
    json!({ "users": users.collect::<Value>(), "roles": roles.collect::<Value>() })
}

fn permission(Permission { kind, range }: &Permission) -> Value {
    json!({
        "reads": kind.reads(),
        "writes": kind.writes(),
        "key": Base64(range.key.clone()),
        "range_end": Base64(range.end.clone()),
    })
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AccessRequest {
    user: String,
    key: Base64,
}
audited!("console/access" AccessRequest: READS, |request, subject| subject.about("user", &request.user));

/// Returns whether a user may read and write a key while authentication is enabled, and by which rule.
pub(super) async fn explain<B: Backend>(service: Service<B>, request: AccessRequest, call: Call) -> Served {
    let (view, permit) = page_view(&service, &call).await?;
    let auth = view.auth();
    auth.check_view_user(call.context.caller, &request.user)?;
    let user = auth.user(&request.user).ok_or(AuthError::UserNotFound)?;
    let rule = |allows| rule(auth, user, &request.key.0, allows);
    let response = json!({ "read": rule(PermissionKind::reads), "write": rule(PermissionKind::writes) });
    Ok(WithPermit { response, permit })
}

/// The first role that allows the access, with its permission. `None`: the access is denied.
fn rule(auth: &Auth, user: &User, key: &[u8], allows: fn(PermissionKind) -> bool) -> Option<Value> {
    if user.roles.contains(ROOT) {
        return Some(json!({ "role": ROOT, "permission": null }));
    }
    user.roles.iter().find_map(|role| {
        let granted = auth.role(role)?.iter().find(|granted| allows(granted.kind) && granted.covers(key))?;
        Some(json!({ "role": role, "permission": permission(granted) }))
    })
}
