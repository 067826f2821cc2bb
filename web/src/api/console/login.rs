//! The login for diagnosis, which needs no leader. It checks a user against this member's own state, which
//! may be out of date. So its token is valid only in this process, and only for endpoints that change nothing
//! and read no keys.

use crate::{
    api::http::gateway,
    api_error::ApiError,
    auth::tokens::DIAGNOSIS_PREFIX,
    backend::Backend,
    limits::{connection::Connection, permit::WithPermit},
    observe::{audit::subject::audited, events::WRONG_TOKEN},
    service::{Call, Service},
};
use actix_web::HttpRequest;
use quorate_core::{command::RequestError, kv::auth::Caller};
use serde::Deserialize;
use serde_json::{Value, json};

/// The endpoints that accept the token. A member that is not ready serves no others, except for the login.
const DIAGNOSIS: &[&str] = &["/session", "/cluster", "/charts", "/timeline", "/requests", "/top", "/bundle"];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LoginRequest {
    /// Empty for the user in the client's certificate.
    name: String,
    password: String,
}
audited!("console/login" LoginRequest: CHANGES, |request, subject| subject.about("user", &request.name));

pub(super) async fn log_in<B: Backend>(
    service: Service<B>,
    LoginRequest { name, password }: LoginRequest,
    call: Call,
) -> Result<WithPermit<Value>, ApiError> {
    let view = service.backend.current();
    let auth = view.auth();
    let certified = call.connection.as_ref().and_then(Connection::user).and_then(|name| auth.user(name));
    let user = match certified.filter(|_| name.is_empty() && auth.is_enabled()) {
        Some(user) => user,
        None => service.check_password(auth, &name, password, &call).await?,
    };
    let raft = service.backend.status().raft;
    let issuer = (raft.member, service.backend.time_of(raft.member));
    Ok(WithPermit::free(json!({
        "token": service.server.tokens().issue_for_diagnosis(auth, user, issuer),
        "serves_logins": raft.leader.is_some() && !raft.is_learner && !is_early(&call),
    })))
}

/// Metadata and authenticated caller of a request to the endpoint at `path`.
pub(super) fn call<B: Backend>(
    service: &Service<B>,
    path: &str,
    request: &HttpRequest,
) -> Result<Call, ApiError> {
    let mut call = gateway::anonymous_call(service, request)?;
    let view = service.backend.current();
    let mark_stranger = |call: &Call| {
        let is_stranger = view.auth().is_enabled() && !matches!(call.context.caller, Caller::User(_));
        call.connection.iter().filter(|of| !of.has_user()).for_each(|of| of.set_stranger(is_stranger));
    };
    if path == "/login" {
        mark_stranger(&call);
        return Ok(call);
    }
    let is_diagnosis = DIAGNOSIS.contains(&path);
    if is_early(&call) && !is_diagnosis {
        return Err(RequestError::NoLeader.into());
    }
    let Some(token) = diagnosis_token(&call).filter(|_| is_diagnosis && view.auth().is_enabled()) else {
        return gateway::authenticate(service, request, call);
    };
    let user = service.server.tokens().diagnosis_user(view.auth(), token, |id| service.backend.time_of(id));
    if user.is_none() {
        service.server.events().failed_login(call.address(), None, WRONG_TOKEN);
    }
    call.context.caller = user.map_or(Caller::InvalidToken, Caller::User);
    mark_stranger(&call);
    call.record.set_user(|| view.auth().name_of(user?).map(str::to_owned));
    Ok(call)
}

/// Whether the caller can use only the endpoints for diagnosis.
pub(super) fn is_diagnosis_only(call: &Call) -> bool {
    is_early(call) || (diagnosis_token(call).is_some() && call.context.caller != Caller::Anonymous)
}

fn diagnosis_token(call: &Call) -> Option<&[u8]> {
    call.token.as_deref()?.strip_prefix(DIAGNOSIS_PREFIX.as_bytes())
}

fn is_early(call: &Call) -> bool {
    call.connection.as_ref().is_some_and(|connection| connection.origin().is_early)
}
