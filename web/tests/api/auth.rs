//! Users, roles and logins over gRPC and over JSON.

use crate::local::Local;
use crate::transport::{Routes, grpc_routes};
use actix_web::{App, test, test::TestRequest};
use futures::stream;
use prometheus_client::registry::Registry;
use quorate_web::{
    JsonTokens, LogControl, Options, Origin, ServerContext, configure_http,
    proto::{
        authpb::{Permission, UserAddOptions, permission::Type},
        etcdserverpb::{
            self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
            maintenance_client::MaintenanceClient, watch_client::WatchClient, watch_request::RequestUnion,
        },
        v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest, election_client::ElectionClient},
    },
};
use std::time::Duration;
use tonic::{Code, Request, Status};

/// A member with the users root and alice. Alice may read and write all keys that begin with "a".
pub struct Secured {
    pub local: Local,
    pub server_context: ServerContext,
    routes: Routes,
    pub root: String,
    pub alice: String,
}

fn auth(routes: &Routes) -> AuthClient<Routes> {
    AuthClient::new(routes.clone())
}

fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("a token is text"));
    request
}

async fn log_in(routes: &Routes, name: &str, password: &str) -> Result<String, Status> {
    let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
    Ok(auth(routes).authenticate(request).await?.into_inner().token)
}

impl Secured {
    pub async fn new(auth_token_ttl: Duration) -> Self {
        Self::open(ServerContext::new(
            Options { bcrypt_cost: 4, auth_token_ttl, ..Options::default() },
            Registry::default(),
        ))
        .await
    }

    async fn open(server_context: ServerContext) -> Self {
        let local = Local::new();
        let routes = grpc_routes(local.clone(), &server_context);
        let mut client = auth(&routes);
        for name in ["root", "alice"] {
            let request = pb::AuthUserAddRequest {
                name: name.into(),
                password: format!("{name}'s"),
                ..Default::default()
            };
            client.user_add(request).await.expect("added");
        }
        client.role_add(pb::AuthRoleAddRequest { name: "app".into() }).await.expect("added");
        let perm =
            Some(Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "b".into() });
        client
            .role_grant_permission(pb::AuthRoleGrantPermissionRequest { name: "app".into(), perm })
            .await
            .expect("granted");
        for (user, role) in [("root", "root"), ("alice", "app")] {
            client
                .user_grant_role(pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
                .await
                .expect("granted");
        }
        client.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
        let (root, alice) =
            (log_in(&routes, "root", "root's").await, log_in(&routes, "alice", "alice's").await);
        Self { local, server_context, routes, root: root.expect("root"), alice: alice.expect("alice") }
    }

    async fn get(&self, token: &str, key: &str) -> Result<(), (Code, String)> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        self.range(if token.is_empty() { Request::new(request) } else { with(token, request) }).await
    }

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<(), (Code, String)> {
        KvClient::new(self.routes.clone())
            .range(request)
            .await
            .map(drop)
            .map_err(|status| (status.code(), status.message().into()))
    }
}

const LONG: Duration = Duration::from_secs(300);

fn permission_denied() -> (Code, String) {
    (Code::PermissionDenied, "etcdserver: permission denied".into())
}

fn invalid_token() -> (Code, String) {
    (Code::Unauthenticated, "etcdserver: invalid auth token".into())
}

#[tokio::test]
async fn users_log_in_and_have_the_permissions_of_their_roles() {
    let secured = Secured::new(LONG).await;
    assert_eq!(
        secured.get("", "a").await,
        Err((Code::InvalidArgument, "etcdserver: user name is empty".into()))
    );
    assert_eq!(secured.get(&secured.alice, "a").await, Ok(()));
    assert_eq!(secured.get(&secured.alice, "b").await, Err(permission_denied()));
    assert_eq!(secured.get(&secured.root, "b").await, Ok(()));
    assert_eq!(secured.get("no.token", "a").await, Err(invalid_token()));
    let empty = with("", pb::RangeRequest { key: "a".into(), ..Default::default() });
    assert_eq!(secured.range(empty).await, Err(invalid_token()), "an empty token is a wrong one");
    let defragment = MaintenanceClient::new(secured.routes.clone())
        .defragment(with(&secured.alice, pb::DefragmentRequest {}))
        .await;
    assert_eq!(defragment.expect_err("only for root").code(), Code::PermissionDenied);
}

#[tokio::test]
async fn wrong_passwords_and_unknown_users_have_one_error() {
    let secured = Secured::new(LONG).await;
    for (name, password) in [("alice", "root's"), ("nobody", "x"), ("", "")] {
        let status = log_in(&secured.routes, name, password).await.expect_err("refused");
        let returned = (status.code(), status.message());
        assert_eq!(
            returned,
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        );
    }
    let add = |name: &str, password: String, no_password| {
        let options = Some(UserAddOptions { no_password });
        with(
            &secured.root,
            pb::AuthUserAddRequest { name: name.into(), password, options, ..Default::default() },
        )
    };
    let status =
        auth(&secured.routes).user_add(add("bob", "x".repeat(73), false)).await.expect_err("too long");
    assert_eq!(status.message(), "bcrypt: password length exceeds 72 bytes");
    auth(&secured.routes).user_add(add("bob", String::new(), true)).await.expect("added");
    let status = log_in(&secured.routes, "bob", "").await.expect_err("no password lets it in");
    assert_eq!(status.message(), "auth: authentication failed, password was given for no password user");
}

#[tokio::test]
async fn tokens_expire_unused_and_when_the_password_changes() {
    let secured = Secured::new(LONG).await;
    let request = pb::AuthUserChangePasswordRequest {
        name: "alice".into(),
        password: "new".into(),
        ..Default::default()
    };
    auth(&secured.routes).user_change_password(with(&secured.root, request)).await.expect("changed");
    assert_eq!(secured.get(&secured.alice, "a").await, Err(invalid_token()));
    assert!(log_in(&secured.routes, "alice", "alice's").await.is_err());
    let token = log_in(&secured.routes, "alice", "new").await.expect("changed");
    assert_eq!(secured.get(&token, "a").await, Ok(()));

    let secured = Secured::new(Duration::ZERO).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    assert_eq!(secured.get(&secured.alice, "a").await, Err(invalid_token()));
}

#[tokio::test]
async fn clients_without_a_token_use_their_certificates_name() {
    let secured = Secured::new(LONG).await;
    let get = async |user: &str, token: &str, key: &str| {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let mut request = if token.is_empty() { Request::new(request) } else { with(token, request) };
        let origin = Origin { certificate_name: Some(user.into()), names_user: true, ..Origin::default() };
        request.extensions_mut().insert(secured.server_context.connect(origin));
        secured.range(request).await
    };
    assert_eq!(
        (get("alice", "", "a").await, get("alice", "", "b").await),
        (Ok(()), Err(permission_denied()))
    );
    assert_eq!(
        (get("root", "", "b").await, get("nobody", "", "a").await),
        (Ok(()), Err(permission_denied()))
    );
    assert_eq!(
        (get("root", &secured.alice, "b").await, get("root", "no.token", "b").await),
        (Err(permission_denied()), Err(invalid_token()))
    );
}

#[tokio::test]
async fn changing_users_or_roles_expires_json_web_tokens() {
    let server_context =
        ServerContext::new(Options { bcrypt_cost: 4, ..Options::default() }, Registry::default());
    let keys = |secret: &[u8]| {
        JsonTokens::new("HS256".parse().expect("a method"), LONG, secret, &[]).expect("a secret")
    };
    server_context.use_json_tokens(keys(b"one"));
    let secured = Secured::open(server_context).await;
    assert_eq!(
        (secured.get(&secured.alice, "a").await, secured.get(&secured.alice, "b").await),
        (Ok(()), Err(permission_denied()))
    );
    auth(&secured.routes)
        .role_add(with(&secured.root, pb::AuthRoleAddRequest { name: "other".into() }))
        .await
        .expect("added");
    let old = Err((Code::InvalidArgument, "etcdserver: revision of auth store is old".into()));
    assert_eq!(secured.get(&secured.alice, "a").await, old);
    auth(&secured.routes)
        .user_list(with(&secured.root, pb::AuthUserListRequest {}))
        .await
        .expect("it is about no key");
    let token = log_in(&secured.routes, "alice", "alice's").await.expect("right");
    assert_eq!(secured.get(&token, "a").await, Ok(()));
    secured.server_context.use_json_tokens(keys(b"another"));
    assert_eq!(secured.get(&token, "a").await, Err(invalid_token()));
}

#[tokio::test]
async fn revoking_a_permission_cancels_watches() {
    let secured = Secured::new(LONG).await;
    let create = |key: &str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.to_owned().into(),
            ..Default::default()
        })),
    };
    let requests = stream::iter([create("b"), create("a1")]);
    let responses = WatchClient::new(secured.routes.clone()).watch(with(&secured.alice, requests)).await;
    let mut responses = responses.expect("a stream").into_inner();
    let mut next = async || responses.message().await.expect("it goes on").expect("it goes on");
    let rejected = next().await;
    assert_eq!((rejected.watch_id, rejected.created, rejected.canceled), (-1, true, true));
    assert_eq!(
        rejected.cancel_reason,
        "rpc error: code = PermissionDenied desc = etcdserver: permission denied"
    );
    assert!(next().await.created);
    let put = |value: &str| pb::PutRequest {
        key: "a1".into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    KvClient::new(secured.routes.clone()).put(with(&secured.alice, put("seen"))).await.expect("allowed");
    assert_eq!(next().await.events.len(), 1);
    let revoke = pb::AuthUserRevokeRoleRequest { name: "alice".into(), role: "app".into() };
    auth(&secured.routes).user_revoke_role(with(&secured.root, revoke)).await.expect("revoked");
    KvClient::new(secured.routes.clone()).put(with(&secured.root, put("secret"))).await.expect("allowed");
    let ended = next().await;
    assert!(ended.canceled && ended.events.is_empty(), "{ended:?}");
}

#[tokio::test]
async fn users_observe_successive_leaders_of_an_election() {
    let secured = Secured::new(LONG).await;
    let mut client = ElectionClient::new(secured.routes.clone());
    let campaign = CampaignRequest { name: "a".into(), lease: 0, value: "one".into() };
    let leader = client.campaign(with(&secured.alice, campaign)).await.expect("elected").into_inner().leader;
    let observe = with(&secured.alice, LeaderRequest { name: "a".into() });
    let mut leaders = client.observe(observe).await.expect("a stream").into_inner();
    let mut next =
        async || leaders.message().await.expect("it goes on").expect("it goes on").kv.expect("set").value;
    assert_eq!(next().await, "one");
    client
        .proclaim(with(&secured.alice, ProclaimRequest { leader, value: "two".into() }))
        .await
        .expect("it leads");
    assert_eq!(next().await, "two");
}

/// Cases in the order of etcd's checks.
#[tokio::test]
async fn request_and_auth_errors_have_etcds_precedence() {
    let secured = Secured::new(LONG).await;
    let returned = |status: Status| (status.code(), status.message().to_owned());
    let unnamed = (Code::InvalidArgument, "etcdserver: user name is empty".to_owned());
    let mut leases = LeaseClient::new(secured.routes.clone());
    let grant = pb::LeaseGrantRequest { id: 7, ttl: i64::MAX };
    assert_eq!(leases.lease_grant(grant).await.map_err(returned).expect_err("refused"), unnamed);
    assert_eq!(
        leases.lease_leases(pb::LeaseLeasesRequest {}).await.map_err(returned).expect_err("refused"),
        unnamed
    );
    let status = auth(&secured.routes).auth_status(with("worthless", pb::AuthStatusRequest {})).await;
    assert_eq!(status.map_err(returned).expect_err("refused"), invalid_token());
    // This is checked before the caller is authenticated.
    let long = pb::AuthUserAddRequest { name: "eve".into(), password: "p".repeat(73), ..Default::default() };
    let error_text = auth(&secured.routes).user_add(long).await.map_err(returned).expect_err("refused");
    assert_eq!(error_text, (Code::Unknown, "bcrypt: password length exceeds 72 bytes".into()));
    let sorted = pb::RangeRequest { key: "z".into(), sort_order: 2, ..Default::default() };
    let error_text = KvClient::new(secured.routes.clone())
        .range_stream(sorted)
        .await
        .map(drop)
        .map_err(returned)
        .expect_err("refused");
    assert_eq!(error_text.0, Code::Unimplemented);
}

#[tokio::test]
async fn users_without_a_password_can_never_receive_one() {
    let secured = Secured::new(LONG).await;
    let mut client = auth(&secured.routes);
    let options = Some(UserAddOptions { no_password: true });
    client
        .user_add(with(
            &secured.root,
            pb::AuthUserAddRequest { name: "eve".into(), options, ..Default::default() },
        ))
        .await
        .expect("added");
    let change = pb::AuthUserChangePasswordRequest {
        name: "eve".into(),
        password: "hers".into(),
        ..Default::default()
    };
    client.user_change_password(with(&secured.root, change)).await.expect("changed");
    let error_text = log_in(&secured.routes, "eve", "hers").await.expect_err("refused");
    assert!(error_text.message().contains("no password user"), "{error_text:?}");
}

#[actix_rt::test]
async fn only_root_may_change_the_log_level() {
    let secured = Secured::new(LONG).await;
    secured.server_context.control_log(LogControl {
        level: || "info",
        set_level: |_| Ok(()),
        blocked_for: Default::default,
    });
    let app = App::new().configure(configure_http(secured.local.clone(), &secured.server_context));
    let app = test::init_service(app).await;
    let mut statuses = Vec::new();
    for token in ["", &secured.alice, &secured.root] {
        let request = TestRequest::put().uri("/config/local/log").set_payload(r#"{"Level":"debug"}"#);
        let request =
            if token.is_empty() { request } else { request.insert_header(("authorization", token)) };
        statuses.push(test::call_service(&app, request.to_request()).await.status().as_u16());
    }
    assert_eq!(statuses, [400, 403, 204], "without a token, as alice, as root");
}
