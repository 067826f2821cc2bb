//! `/v2/auth/...`: users and roles; and the authentication of all v2 requests by HTTP Basic.

use crate::{
    V2Access,
    api::{
        http::plain_text::{method_not_allowed, text},
        http::request_body::Body,
        v2::{
            calls,
            error_message::{ErrorMessage, respond, respond_audited},
            form::percent_decoded,
            response::{from_api_error, json},
        },
    },
    api_error::ApiError,
    auth::passwords::PASSWORD_BYTES_MAX,
    backend::Backend,
    limits::connection::Connection,
    observe::events::WRONG_LOGIN,
    service::{Call, Service},
};
use actix_web::{
    HttpRequest, HttpResponse,
    http::{Method, StatusCode, header::ContentType},
    web::{self, Payload, ServiceConfig},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_core::{
    command::{RequestError, SizeLimit, V2AuthChange},
    kv::{auth as v3, auth::ROOT},
    machine::View,
    v2::{
        Access, Auth, AuthChange, AuthError, Caller, Changed, Error, ErrorCode, Names, NodePath, Permissions,
        RoleChange, UserChange,
    },
};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::json;

const AUTH: &str = "/v2/auth";

pub(super) fn configure<B: Backend>(config: &mut ServiceConfig, service: &Service<B>) {
    let service = service.clone();
    let serve = move |request: HttpRequest, payload: Payload| {
        let service = service.clone();
        async move { handle(&service, &request, payload).await }
    };
    config.service(web::scope(AUTH).default_service(web::to(serve)));
}

/// The error for a client that [`is_guarded`] excludes.
const GUARDED: &str = "v3 authentication is enabled, so the v2 API needs the password of a v3 user with the \
                       role root; to admit others, start the members with --enable-v2=true";

/// Whether the v2 API serves only v3 users with the role `root` in this state. See [`V2Access::Guarded`].
pub(super) fn is_guarded<B: Backend>(service: &Service<B>, view: &View<B::Reader>) -> bool {
    service.server.options().v2 == V2Access::Guarded && view.auth().is_enabled()
}

/// Whether the request may use the v2 API. If it is guarded, checks name and password of a v3 user.
async fn is_admitted<B: Backend>(
    service: &Service<B>,
    view: &View<B::Reader>,
    call: &Call,
) -> Result<bool, RequestError> {
    if !is_guarded(service, view) {
        return Ok(true);
    }
    let Some((name, password)) = call.token.as_deref().and_then(basic) else { return Ok(false) };
    let user = view.auth().user(&name).filter(|user| user.roles.contains(ROOT));
    let hash = user.and_then(|user| user.password_hash.clone());
    let is_right = service.server.passwords().verify(password, hash, call.connection.as_ref()).await?;
    if is_right && user.is_some() {
        call.record.set_user(|| Some(name));
        return Ok(true);
    }
    service.server.events().failed_login(call.address(), Some(&name), WRONG_LOGIN);
    Ok(false)
}

/// The v3 user of a request that [`root`] or [`permitted`] has accepted in the same state. Users of v2 do not exist in v3.
pub(super) fn v3_caller<B: Backend>(service: &Service<B>, view: &View<B::Reader>, call: &Call) -> v3::Caller {
    match call.token.as_deref().filter(|_| is_guarded(service, view)).and_then(basic) {
        Some((name, _)) => view.auth().caller(&name, view.auth().revision()),
        None => v3::Caller::Anonymous,
    }
}

/// Authenticates a request against the users of a state; returns `None` if the credentials are wrong. A
/// request without credentials is authenticated as the user in its certificate's common name, or else as a
/// guest. While authentication is disabled, all callers are guests. The request must have passed [`is_admitted`].
async fn caller<B: Backend>(
    service: &Service<B>,
    view: &View<B::Reader>,
    call: &Call,
) -> Result<Option<Caller>, RequestError> {
    let auth = view.v2_auth();
    if is_guarded(service, view) {
        return Ok(Some(user_named(auth, ROOT).unwrap_or(Caller::Guest)));
    }
    let credentials =
        call.token.as_deref().filter(|credentials| !credentials.is_empty() && auth.is_enabled());
    let Some(credentials) = credentials else {
        let certificate_user = certificate_user(auth, call);
        if let Some(Caller::User { name, .. }) = &certificate_user {
            call.record.set_user(|| Some(name.clone()));
        }
        return Ok(Some(certificate_user.unwrap_or(Caller::Guest)));
    };
    let Some((name, password)) = basic(credentials) else { return Ok(None) };
    let user = auth.user(&name);
    let hash = user.as_ref().map(|user| user.password.clone());
    let is_right = service.server.passwords().verify(password, hash, call.connection.as_ref()).await?;
    let Some(user) = user.filter(|_| is_right) else {
        call.record.describe(|subject| subject.about("user", &name));
        service.server.events().failed_login(call.address(), Some(&name), WRONG_LOGIN);
        return Ok(None);
    };
    call.record.set_user(|| Some(name.clone()));
    Ok(Some(Caller::User { name, password_set: user.password_set }))
}

fn certificate_user(auth: Auth<'_>, call: &Call) -> Option<Caller> {
    user_named(auth, call.connection.as_ref()?.user()?)
}

fn user_named(auth: Auth<'_>, name: &str) -> Option<Caller> {
    let user = auth.is_enabled().then(|| auth.user(name))??;
    Some(Caller::User { name: name.to_owned(), password_set: user.password_set })
}

/// Returns the caller if it has access to the key.
pub(super) async fn permitted<B: Backend>(
    service: &Service<B>,
    view: &View<B::Reader>,
    call: &Call,
    path: &NodePath,
    access: Access,
) -> Result<Caller, Error> {
    let failed =
        |rejection: RequestError| from_api_error(service.server.counted(rejection, call.connection.as_ref()));
    if !is_admitted(service, view, call).await.map_err(failed)? {
        return Err(Error::of_request(ErrorCode::Unauthorized, GUARDED.into()));
    }
    let auth = view.v2_auth();
    let caller = caller(service, view, call).await.map_err(failed)?;
    caller.filter(|caller| auth.permits(caller, path, access)).ok_or_else(Error::unauthorized)
}

/// Returns the caller if it may change users, roles and members.
pub(super) async fn root<B: Backend>(
    service: &Service<B>,
    view: &View<B::Reader>,
    call: &Call,
) -> Result<Caller, ErrorMessage> {
    let counted = |error| service.server.counted(error, call.connection.as_ref());
    if !is_admitted(service, view, call).await.map_err(counted)? {
        return Err(ErrorMessage(StatusCode::UNAUTHORIZED, GUARDED.into()));
    }
    let auth = view.v2_auth();
    let caller = caller(service, view, call).await.map_err(counted)?;
    caller.filter(|caller| auth.is_root(caller)).ok_or_else(|| AuthError::Unauthorized.into())
}

/// Parses name and password (RFC 7617).
fn basic(credentials: &[u8]) -> Option<(String, Vec<u8>)> {
    const SCHEME: &[u8] = b"Basic ";
    let (scheme, encoded) = credentials.split_at_checked(SCHEME.len())?;
    let pair = STANDARD.decode(encoded).ok().filter(|_| scheme.eq_ignore_ascii_case(SCHEME))?;
    let colon = pair.iter().position(|byte| *byte == b':')?;
    Some((String::from_utf8(pair[..colon].to_vec()).ok()?, pair[colon + 1..].to_vec()))
}

#[derive(Clone, Copy)]
enum Target<'a> {
    Enable,
    Users,
    User(&'a str),
    Roles,
    Role(&'a str),
}

async fn handle<B: Backend>(service: &Service<B>, request: &HttpRequest, payload: Payload) -> HttpResponse {
    let parsed = percent_decoded(request.uri().path())
        .and_then(|decoded| Ok((NodePath::parse(&decoded)?, decoded.ends_with('/'))));
    let (path, slash) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return respond(service, Err(ErrorMessage::bad_request(error.cause))),
    };
    let above = NodePath::parse(AUTH).expect("a clean path");
    let names: Vec<&str> = path.below(&above).unwrap_or_default().split('/').skip(1).collect();
    let (target, methods) = match names[..] {
        ["enable"] if !slash => (Target::Enable, "GET,PUT,DELETE"),
        ["users"] => (Target::Users, "GET"),
        ["users", name] => (Target::User(name), "GET,PUT,DELETE"),
        ["roles"] => (Target::Roles, "GET"),
        ["roles", name] => (Target::Role(name), "GET,PUT,DELETE"),
        ["users" | "roles", ..] => {
            return respond(service, Err(ErrorMessage::bad_request("Invalid path")));
        }
        _ => return text(StatusCode::NOT_FOUND, "404 page not found\n"),
    };
    if !methods.split(',').any(|method| method == request.method().as_str()) {
        return method_not_allowed(methods);
    }
    let call = calls::begin(service, request);
    call.record.describe(|subject| subject.about("path", path.as_str()));
    let served = serve(service, request, payload, target, &call).await;
    respond_audited(service, &call, served)
}

async fn serve<B: Backend>(
    service: &Service<B>,
    request: &HttpRequest,
    payload: Payload,
    target: Target<'_>,
    call: &Call,
) -> Result<HttpResponse, ErrorMessage> {
    let view = service.backend.current();
    let auth = view.v2_auth();
    if let (&Method::GET, Target::Enable) = (request.method(), target) {
        return read_auth(auth, target);
    }
    let caller = root(service, &view, call).await?;
    if request.method() == Method::GET {
        return read_auth(auth, target);
    }
    let is_put = request.method() == Method::PUT;
    // The body holds the memory of the change until the response.
    let body = match target {
        Target::User(_) | Target::Role(_) if is_put => {
            Body::read_json(request, payload, service.server.limits()).await?
        }
        _ => Default::default(),
    };
    let change = match target {
        Target::Enable if is_put => AuthChange::Enable,
        Target::Enable => AuthChange::Disable,
        Target::User(name) if is_put => {
            user_change(service, name, parse(&body)?, request.conn_data()).await?
        }
        Target::User(name) => AuthChange::DeleteUser(name.into()),
        Target::Role(name) if is_put => role_change(name, parse(&body)?)?,
        Target::Role(name) => AuthChange::DeleteRole(name.into()),
        Target::Users | Target::Roles => unreachable!("lists are read-only"),
    };
    let bytes = change.bytes();
    if is_put && let Target::User(name) | Target::Role(name) = target {
        SizeLimit::V2_USERS.check(auth.user_bytes(name) + auth.role_bytes(name)).map_err(ApiError::from)?;
    }
    let closes = matches!(change, AuthChange::Enable) && !auth.is_enabled();
    let propose = async {
        let changed = service.propose(V2AuthChange(change, caller), bytes, call).await;
        Ok::<_, ErrorMessage>(changed.map_err(|error| service.server.counted(error, request.conn_data()))??)
    };
    let changed = service.close_everywhere(closes, propose).await?;
    let status = |is_new| if is_new { StatusCode::CREATED } else { StatusCode::OK };
    Ok(match (changed, target) {
        (Changed::User { is_new, roles }, Target::User(user)) => {
            json(status(is_new), &json!({ "user": user, "roles": roles }))
        }
        (Changed::Role { is_new, permissions }, Target::Role(role)) => {
            json(status(is_new), &Role::new(role, permissions))
        }
        _ => HttpResponse::Ok().content_type(ContentType::json()).finish(),
    })
}

fn read_auth(auth: Auth<'_>, target: Target<'_>) -> Result<HttpResponse, ErrorMessage> {
    let no_user = |name: &str| AuthError::NotFound(format!("auth: User {name} does not exist."));
    let role = |name: &str| {
        let permissions =
            auth.role(name).ok_or_else(|| AuthError::NotFound(format!("auth: Role {name} does not exist.")));
        permissions.map(|permissions| Role::new(name, permissions))
    };
    // The response repeats a role for each user that has it.
    let shown_bytes = std::cell::Cell::new(0);
    let roles_of = |name: &str| {
        let roles = auth.user(name).ok_or_else(|| no_user(name))?.roles.unwrap_or_default();
        shown_bytes.set(shown_bytes.get() + roles.iter().map(|role| auth.role_bytes(role)).sum::<u64>());
        SizeLimit::V2_USERS.check(shown_bytes.get()).map_err(ApiError::from)?;
        Ok::<_, ErrorMessage>(roles)
    };
    Ok(match target {
        Target::Enable => json(StatusCode::OK, &json!({ "enabled": auth.is_enabled() })),
        Target::Roles => json(
            StatusCode::OK,
            &Roles { roles: auth.roles().iter().map(|name| role(name)).collect::<Result<_, _>>()? },
        ),
        Target::Role(name) => json(StatusCode::OK, &role(name)?),
        Target::User(name) => {
            let roles = roles_of(name)?.iter().map(|name| role(name)).collect::<Result<_, _>>()?;
            json(StatusCode::OK, &User { user: name.into(), roles })
        }
        Target::Users => {
            // As in etcd, lists omit roles that no longer exist.
            let user = |user: String| {
                Ok(User { roles: roles_of(&user)?.iter().filter_map(|name| role(name).ok()).collect(), user })
            };
            let users = auth.users().into_iter().map(user).collect::<Result<Vec<_>, ErrorMessage>>()?;
            json(StatusCode::OK, &Users { users: Some(users).filter(|users| !users.is_empty()) })
        }
    })
}

/// As in etcd, parses the first JSON value of the body and ignores the content type.
fn parse<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, ErrorMessage> {
    // Only an object is valid, but serde would also accept a list of its fields.
    let is_object = matches!(body.trim_ascii_start().first(), Some(b'{' | b'n'));
    let parsed =
        is_object.then(|| or_default(&mut serde_json::Deserializer::from_slice(body)).ok()).flatten();
    parsed.ok_or_else(|| ErrorMessage::bad_request("Invalid JSON in request body."))
}

async fn user_change<B: Backend>(
    service: &Service<B>,
    name: &str,
    parsed: UserRequest,
    connection: Option<&Connection>,
) -> Result<AuthChange, ErrorMessage> {
    let UserRequest { user, password, roles, grant, revoke } = parsed;
    if user != name {
        return Err(ErrorMessage::bad_request("User JSON name does not match the name in the URL"));
    }
    let password = if password.is_empty() {
        None
    } else {
        // As in etcd, the bytes after the maximum length are ignored.
        let counted = &password.as_bytes()[..password.len().min(PASSWORD_BYTES_MAX)];
        let hash = service.server.passwords().hash(counted.to_vec(), connection).await;
        Some(hash.map_err(|error| service.server.counted(error, connection))?)
    };
    Ok(AuthChange::User(UserChange { name: user, password, roles, grant, revoke }))
}

fn role_change(name: &str, parsed: RoleRequest) -> Result<AuthChange, ErrorMessage> {
    let RoleRequest { role, permissions, grant, revoke } = parsed;
    if role != name {
        return Err(ErrorMessage::bad_request("Role JSON name does not match the name in the URL"));
    }
    let grant = grant.map(Permissions::from);
    let revoke = revoke.map(Permissions::from);
    Ok(AuthChange::Role(RoleChange { name: role, permissions: permissions.into(), grant, revoke }))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct UserRequest {
    #[serde(deserialize_with = "or_default")]
    user: String,
    #[serde(deserialize_with = "or_default")]
    password: String,
    roles: Names,
    #[serde(deserialize_with = "or_default")]
    grant: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    revoke: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RoleRequest {
    #[serde(deserialize_with = "or_default")]
    role: String,
    #[serde(deserialize_with = "or_default")]
    permissions: PermissionsJson,
    grant: Option<PermissionsJson>,
    revoke: Option<PermissionsJson>,
}

/// Permissions by type of resource, of which keys are the only one.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct PermissionsJson {
    #[serde(deserialize_with = "or_default")]
    kv: Patterns,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Patterns {
    read: Names,
    write: Names,
}

/// `null` means an absent field.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(value: D) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

impl From<PermissionsJson> for Permissions {
    fn from(PermissionsJson { kv: Patterns { read, write } }: PermissionsJson) -> Self {
        Self { read, write }
    }
}

#[derive(Serialize)]
struct Users {
    users: Option<Vec<User>>,
}

#[derive(Serialize)]
struct User {
    user: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<Role>,
}

#[derive(Serialize)]
struct Roles {
    roles: Vec<Role>,
}

#[derive(Serialize)]
struct Role {
    role: String,
    permissions: PermissionsJson,
}

impl Role {
    fn new(name: &str, Permissions { read, write }: Permissions) -> Self {
        Self { role: name.into(), permissions: PermissionsJson { kv: Patterns { read, write } } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_colon_ends_the_name_in_basic_credentials() {
        let parse = |credentials: &str| {
            basic(credentials.as_bytes())
                .map(|(name, password)| (name, String::from_utf8(password).expect("ASCII")))
        };
        let pair = |name: &str, password: &str| Some((name.to_owned(), password.to_owned()));
        assert_eq!(parse("Basic cm9vdDpy"), pair("root", "r"));
        assert_eq!(parse("basic YTpiOmM="), pair("a", "b:c"));
        for wrong in [
            "Basic",
            "Basic ",
            "Basic cm9vdA==",
            "Basic  cm9vdDpy",
            "Basic YTpiOmM",
            "Bearer cm9vdDpy",
            "Basic !!",
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
