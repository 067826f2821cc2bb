//! The audit log for requests over gRPC, over JSON and over v2.

use crate::local::Local;
use crate::transport::{Routes, grpc_routes};
use actix_web::{
    App,
    http::header::AUTHORIZATION,
    test::{self, TestRequest},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::stream;
use prometheus_client::registry::Registry;
use quorate_web::{
    AuditLog, Options, ServerContext, V2Access, configure_http,
    proto::etcdserverpb::{
        self as pb, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
        request_op::Request as Op, watch_client::WatchClient, watch_request::RequestUnion,
    },
};
use serde_json::{Value, json};
use tonic::Request;

const SECRET: &str = "never told";

struct AuditedServer {
    local: Local,
    server_context: ServerContext,
    log: AuditLog,
}

impl AuditedServer {
    fn new(reads: bool) -> Self {
        let mut registry = Registry::default();
        let log = AuditLog::new(reads, &mut registry);
        let server_context = ServerContext::with_logs(
            Options { bcrypt_cost: 4, v2: V2Access::Open, ..Options::default() },
            registry,
            Some(log.clone()),
            quorate_web::Observations::default(),
        );
        Self { local: Local::new(), server_context, log }
    }

    fn grpc(&self) -> Routes {
        grpc_routes(self.local.clone(), &self.server_context)
    }

    async fn http(&self, request: TestRequest) -> u16 {
        let app = test::init_service(
            App::new().configure(configure_http(self.local.clone(), &self.server_context)),
        )
        .await;
        test::call_service(&app, request.to_request()).await.status().as_u16()
    }

    /// Returns all lines without their times.
    fn end(self) -> Vec<Value> {
        self.log.close();
        let lines = String::from_utf8(self.log.take().unwrap_or_default()).expect("text");
        assert!(!lines.contains(SECRET) && !lines.contains(&STANDARD.encode(SECRET)), "{lines}");
        let parse = |line: &str| {
            let mut line: Value = serde_json::from_str(line).expect("JSON");
            let line_fields = line.as_object_mut().expect("an object");
            assert!(
                line_fields
                    .shift_remove("ts")
                    .is_some_and(|ts| ts.as_str().is_some_and(|ts| ts.ends_with('Z')))
            );
            line_fields.shift_remove("remote-addr");
            line
        };
        lines.lines().map(parse).collect()
    }
}

fn put(key: &'static [u8]) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: SECRET.into(), ..Default::default() }
}

#[actix_rt::test]
async fn http_streams_are_logged_when_they_begin() {
    let server = AuditedServer::new(true);
    let routes = configure_http(server.local.clone(), &server.server_context);
    let app = test::init_service(App::new().configure(routes)).await;
    let observe = TestRequest::post().uri("/v3/election/observe").set_payload(r#"{"name":"YQ=="}"#);
    let _v3 = test::call_service(&app, observe.to_request()).await;
    let _v2 = test::call_service(&app, TestRequest::get().uri("/v2/keys/a?wait=true").to_request()).await;
    assert_eq!(server.end().iter().filter(|line| line["outcome"] == "ok").count(), 2);
}

#[actix_rt::test]
async fn changes_over_every_api_are_logged_and_reads_are_not() {
    let server = AuditedServer::new(false);
    let mut kv = KvClient::new(server.grpc());
    kv.put(put(b"a")).await.expect("put");
    kv.put(put(b"\xff")).await.expect("put");
    kv.put(put(b"")).await.expect_err("no key");
    kv.range(pb::RangeRequest { key: "a".into(), ..Default::default() }).await.expect("read");
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    let compare = vec![pb::Compare { key: "b".into(), ..Default::default() }];
    let delete = Op::RequestDeleteRange(pb::DeleteRangeRequest {
        key: "c".into(),
        range_end: "d".into(),
        ..Default::default()
    });
    let txn = pb::TxnRequest { compare, success: op(Op::RequestPut(put(b"b"))), failure: op(delete) };
    kv.txn(txn).await.expect("a txn");
    kv.txn(pb::TxnRequest { success: op(Op::RequestRange(Default::default())), ..Default::default() })
        .await
        .expect_err("no key");
    LeaseClient::new(server.grpc())
        .lease_grant(pb::LeaseGrantRequest { id: 0x1f, ttl: 60 })
        .await
        .expect("granted");
    let body = json!({ "key": STANDARD.encode("a"), "range_end": STANDARD.encode("b") });
    assert_eq!(
        server.http(TestRequest::post().uri("/v3/kv/deleterange").set_payload(body.to_string())).await,
        200
    );
    assert_eq!(server.http(TestRequest::post().uri("/v3/kv/range").set_payload(body.to_string())).await, 200);
    let form = |method: TestRequest| method.set_form([("value", SECRET)]);
    assert_eq!(server.http(form(TestRequest::put().uri("/v2/keys/x/y"))).await, 201);
    assert_eq!(server.http(form(TestRequest::put().uri("/v2/keys/x/y?prevValue=other"))).await, 412);
    assert_eq!(server.http(TestRequest::delete().uri("/v2/keys/x?recursive=true")).await, 200);
    assert_eq!(server.http(TestRequest::get().uri("/v2/keys/x")).await, 404);
    assert_eq!(
        server.end(),
        [
            json!({
                "method": "etcdserverpb.KV/Put", "keys": [{ "key": "a" }], "outcome": "ok", "revision": 2
            }),
            json!({
                "method": "etcdserverpb.KV/Put", "keys": [{ "key-base64": "/w==" }], "outcome": "ok",
                "revision": 3
            }),
            json!({
                "method": "etcdserverpb.KV/Put", "keys": [{ "key": "" }],
                "outcome": "etcdserver: key is not provided"
            }),
            json!({
                "method": "etcdserverpb.KV/Txn", "keys": [{ "key": "b" }, { "key": "c", "end": "d" }],
                "outcome": "ok", "revision": 4
            }),
            json!({
                "method": "etcdserverpb.Lease/LeaseGrant", "about": ["lease 000000000000001f"],
                "outcome": "ok", "revision": 4
            }),
            json!({
                "method": "etcdserverpb.KV/DeleteRange", "keys": [{ "key": "a", "end": "b" }],
                "outcome": "ok", "revision": 5
            }),
            json!({ "method": "v2 PUT", "keys": [{ "key": "/x/y" }], "outcome": "ok", "revision": 4 }),
            json!({ "method": "v2 PUT", "keys": [{ "key": "/x/y" }], "outcome": "Compare failed" }),
            json!({
                "method": "v2 DELETE", "keys": [{ "key": "/x", "recursive": true }], "outcome": "ok",
                "revision": 5
            }),
        ]
    );
}

#[actix_rt::test]
async fn reads_watches_and_keepalives_are_logged_on_demand() {
    let server = AuditedServer::new(true);
    KvClient::new(server.grpc())
        .range(pb::RangeRequest { key: "a".into(), range_end: "\0".into(), ..Default::default() })
        .await
        .expect("read");
    let create = |key: &str, end: &str| pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: key.to_owned().into(),
            range_end: end.to_owned().into(),
            ..Default::default()
        })),
    };
    let requests = stream::iter([create("a", ""), create("b", "a")]);
    let mut responses = WatchClient::new(server.grpc()).watch(requests).await.expect("a stream").into_inner();
    assert!(responses.message().await.expect("it goes on").expect("it goes on").created);
    assert!(responses.message().await.expect("it goes on").expect("it goes on").canceled);
    drop(responses);
    let requests = stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let mut responses =
        LeaseClient::new(server.grpc()).lease_keep_alive(requests).await.expect("a stream").into_inner();
    assert_eq!(responses.message().await.expect("answered").expect("answered").ttl, 0);
    assert_eq!(
        server.end(),
        [
            json!({
                "method": "etcdserverpb.KV/Range", "keys": [{ "key": "a", "end-base64": "AA==" }],
                "outcome": "ok", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Watch/Watch", "keys": [{ "key": "a" }], "outcome": "ok", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Watch/Watch", "keys": [{ "key": "b", "end": "a" }],
                "outcome": "mvcc: watcher range is empty", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Lease/LeaseKeepAlive", "about": ["lease 0000000000000007"],
                "outcome": "ok"
            }),
        ]
    );
}

#[actix_rt::test]
async fn logins_and_denied_requests_are_logged_without_passwords() {
    let server = AuditedServer::new(false);
    let mut auth = AuthClient::new(server.grpc());
    for name in ["root", "ann"] {
        let request =
            pb::AuthUserAddRequest { name: name.into(), password: SECRET.into(), ..Default::default() };
        auth.user_add(request).await.expect("added");
    }
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() })
        .await
        .expect("granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
    let login = |password: &str| pb::AuthenticateRequest { name: "ann".into(), password: password.into() };
    auth.authenticate(login("a guess")).await.expect_err("wrong");
    let token = auth.authenticate(login(SECRET)).await.expect("right").into_inner().token;
    let mut kv = KvClient::new(server.grpc());
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    kv.range(range.clone()).await.expect_err("who is that?");
    let mut request = Request::new(range);
    request.metadata_mut().insert("token", token.parse().expect("text"));
    kv.range(request).await.expect_err("not hers");
    let body = json!({ "key": "YQ==", "value": "YQ==" }).to_string();
    let request =
        TestRequest::post().uri("/v3/kv/put").insert_header((AUTHORIZATION, token.clone())).set_payload(body);
    assert_eq!(server.http(request).await, 403);
    let user = json!({ "user": "root", "password": SECRET }).to_string();
    assert_eq!(server.http(TestRequest::put().uri("/v2/auth/users/root").set_payload(user)).await, 201);
    assert_eq!(server.http(TestRequest::put().uri("/v2/auth/enable")).await, 200);
    let shown =
        |password: &str| (AUTHORIZATION, format!("Basic {}", STANDARD.encode(format!("root:{password}"))));
    assert_eq!(server.http(TestRequest::get().uri("/v2/keys/a").insert_header(shown("a guess"))).await, 401);
    assert_eq!(
        server.http(TestRequest::delete().uri("/v2/auth/enable").insert_header(shown(SECRET))).await,
        200
    );
    let lines = server.end();
    assert!(!format!("{lines:?}").contains(&token));
    let denied = "etcdserver: permission denied";
    assert_eq!(
        lines,
        [
            json!({
                "method": "etcdserverpb.Auth/UserAdd", "about": ["user root"], "outcome": "ok", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Auth/UserAdd", "about": ["user ann"], "outcome": "ok", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Auth/UserGrantRole", "about": ["user root", "role root"],
                "outcome": "ok", "revision": 1
            }),
            json!({ "method": "etcdserverpb.Auth/AuthEnable", "outcome": "ok", "revision": 1 }),
            json!({
                "method": "etcdserverpb.Auth/Authenticate", "about": ["user ann"],
                "outcome": "etcdserver: authentication failed, invalid user ID or password", "revision": 1
            }),
            json!({
                "method": "etcdserverpb.Auth/Authenticate", "about": ["user ann"], "outcome": "ok",
                "revision": 1
            }),
            json!({
                "method": "etcdserverpb.KV/Range", "keys": [{ "key": "a" }],
                "outcome": "etcdserver: user name is empty", "revision": 1
            }),
            json!({
                "user": "ann", "method": "etcdserverpb.KV/Range", "keys": [{ "key": "a" }], "outcome": denied,
                "revision": 1
            }),
            json!({
                "user": "ann", "method": "etcdserverpb.KV/Put", "keys": [{ "key": "a" }], "outcome": denied
            }),
            json!({ "method": "v2 PUT", "about": ["path /v2/auth/users/root"], "outcome": "ok" }),
            json!({ "method": "v2 PUT", "about": ["path /v2/auth/enable"], "outcome": "ok" }),
            json!({
                "method": "v2 GET", "keys": [{ "key": "/a" }], "about": ["user root"],
                "outcome": "The request requires user authentication"
            }),
            json!({
                "user": "root", "method": "v2 DELETE", "about": ["path /v2/auth/enable"], "outcome": "ok"
            }),
        ]
    );
}
