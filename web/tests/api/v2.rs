//! The v2 API through actix's handlers, without sockets. Responses equal those of etcd 3.4 byte for byte.

use crate::local::Local;
use actix_web::{
    App, Error,
    body::{BoxBody, MessageBody},
    dev::{Service, ServiceResponse},
    http::Method,
    test::{self, TestRequest},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use futures::{FutureExt as _, future::poll_fn};
use prometheus_client::registry::Registry;
use quorate_web::{Options, ServerContext, V2Access, configure_http};
use std::{pin::Pin, time::Duration};

struct Client<S> {
    app: S,
    local: Local,
}

async fn client() -> Client<impl Service<actix_http::Request, Response = ServiceResponse, Error = Error>> {
    client_of(Local::new()).await
}

async fn client_of(
    local: Local,
) -> Client<impl Service<actix_http::Request, Response = ServiceResponse, Error = Error>> {
    client_with(local, Options { bcrypt_cost: 4, ..Options::default() }).await
}

async fn client_with(
    local: Local,
    options: Options,
) -> Client<impl Service<actix_http::Request, Response = ServiceResponse, Error = Error>> {
    let server_context = ServerContext::new(options, Registry::default());
    let app = test::init_service(App::new().configure(configure_http(local.clone(), &server_context))).await;
    Client { app, local }
}

impl<S: Service<actix_http::Request, Response = ServiceResponse, Error = Error>> Client<S> {
    async fn open(&self, method: Method, path: &str, form: &str) -> ServiceResponse<BoxBody> {
        let request = TestRequest::default().method(method).uri(&format!("/v2/keys{path}"));
        let request = if form.is_empty() {
            request
        } else {
            request
                .insert_header(("content-type", "application/x-www-form-urlencoded"))
                .set_payload(form.to_owned())
        };
        test::call_service(&self.app, request.to_request()).await
    }

    /// Returns status, index and body.
    async fn send(&self, method: Method, path: &str, form: &str) -> String {
        let response = self.open(method, path, form).await;
        let index =
            response.headers().get("x-etcd-index").map_or("-", |index| index.to_str().unwrap()).to_owned();
        let status = response.status().as_u16();
        let body = test::read_body(response).await;
        format!("{status} @{index} {}", String::from_utf8(body.to_vec()).unwrap().trim_end())
    }

    /// Returns status and body of a request below `/v2`. The user's password equals the name.
    async fn ask_as(&self, name: &str, method: Method, path: &str, body: &str) -> String {
        let returned_body = format!("Basic {}", STANDARD.encode(format!("{name}:{name}")));
        let request = TestRequest::default()
            .method(method)
            .uri(&format!("/v2{path}"))
            .insert_header(("authorization", returned_body));
        let response = test::call_service(&self.app, request.set_payload(body.to_owned()).to_request()).await;
        let status = response.status().as_u16();
        let body = test::read_body(response).await;
        format!("{status} {}", String::from_utf8(body.to_vec()).unwrap().trim_end())
    }

    async fn get(&self, path: &str) -> String {
        self.send(Method::GET, path, "").await
    }

    async fn put(&self, path: &str, form: &str) -> String {
        self.send(Method::PUT, path, form).await
    }

    async fn delete(&self, path: &str) -> String {
        self.send(Method::DELETE, path, "").await
    }
}

/// Returns the next line of a stream.
async fn line(stream: &mut BoxBody) -> String {
    let line = poll_fn(|context| Pin::new(&mut *stream).poll_next(context)).await.unwrap().unwrap();
    String::from_utf8(line.to_vec()).unwrap()
}

#[actix_rt::test]
async fn keys_are_set_read_replaced_and_deleted() {
    let client = client().await;
    assert_eq!(
        client.put("/message", "value=Hello world").await,
        r#"201 @4 {"action":"set","node":{"key":"/message","value":"Hello world","modifiedIndex":4,"createdIndex":4}}"#
    );
    assert_eq!(
        client.get("/message").await,
        r#"200 @4 {"action":"get","node":{"key":"/message","value":"Hello world","modifiedIndex":4,"createdIndex":4}}"#
    );
    assert_eq!(
        client.put("/message?value=from+the+query", "").await,
        r#"200 @5 {"action":"set","node":{"key":"/message","value":"from the query","modifiedIndex":5,"createdIndex":5},"prevNode":{"key":"/message","value":"Hello world","modifiedIndex":4,"createdIndex":4}}"#
    );
    assert_eq!(
        client.delete("/message").await,
        r#"200 @6 {"action":"delete","node":{"key":"/message","modifiedIndex":6,"createdIndex":5},"prevNode":{"key":"/message","value":"from the query","modifiedIndex":5,"createdIndex":5}}"#
    );
    assert_eq!(
        client.get("/message").await,
        r#"404 @6 {"errorCode":100,"message":"Key not found","cause":"/message","index":6}"#
    );
}

#[actix_rt::test]
async fn values_may_be_any_bytes_and_keys_must_be_text() {
    let client = client().await;
    let returned =
        async |method, path: &str, form: &str| client.open(method, path, form).await.status().as_u16();
    assert_eq!(returned(Method::PUT, "/a", "value=%e9").await, 201);
    assert_eq!(returned(Method::PUT, "/a?prevValue=%e8", "value=1").await, 412, "both are shown alike");
    assert_eq!(returned(Method::DELETE, "/a?prevValue=%e9", "").await, 200);
    assert_eq!(returned(Method::PUT, "/caf%e9", "value=1").await, 400, "it would be one key with caf%e8");
}

#[actix_rt::test]
async fn directory_lists_are_sorted_and_omit_hidden_nodes() {
    let client = client().await;
    assert_eq!(client.get("/").await, r#"200 @3 {"action":"get","node":{"dir":true}}"#);
    client.put("/d", "dir=true").await;
    client.put("/d/b/c", "value=1").await;
    client.put("/d/a", "value=%3C%26%3E").await;
    client.put("/d/_hidden", "value=3").await;
    let file = r#"{"key":"/d/a","value":"\u003c\u0026\u003e","modifiedIndex":6,"createdIndex":6}"#;
    let inner = r#"{"key":"/d/b/c","value":"1","modifiedIndex":5,"createdIndex":5}"#;
    assert_eq!(
        client.get("/d/").await,
        format!(
            r#"200 @7 {{"action":"get","node":{{"key":"/d","dir":true,"nodes":[{file},{{"key":"/d/b","dir":true,"modifiedIndex":5,"createdIndex":5}}],"modifiedIndex":4,"createdIndex":4}}}}"#
        )
    );
    assert_eq!(
        client.get("/d?recursive=true&sorted=true&quorum=true").await,
        format!(
            r#"200 @7 {{"action":"get","node":{{"key":"/d","dir":true,"nodes":[{file},{{"key":"/d/b","dir":true,"nodes":[{inner}],"modifiedIndex":5,"createdIndex":5}}],"modifiedIndex":4,"createdIndex":4}}}}"#
        )
    );
    assert_eq!(
        client.delete("/d").await,
        r#"403 @7 {"errorCode":102,"message":"Not a file","cause":"/d","index":7}"#
    );
    assert_eq!(
        client.delete("/d?dir=true").await,
        r#"403 @7 {"errorCode":108,"message":"Directory not empty","cause":"/d","index":7}"#
    );
    assert_eq!(
        client.delete("/d?recursive=true").await,
        r#"200 @8 {"action":"delete","node":{"key":"/d","dir":true,"modifiedIndex":8,"createdIndex":4},"prevNode":{"key":"/d","dir":true,"modifiedIndex":4,"createdIndex":4}}"#
    );
}

#[actix_rt::test]
async fn writes_can_depend_on_the_current_node() {
    let client = client().await;
    let exists = r#"412 @4 {"errorCode":105,"message":"Key already exists","cause":"/k","index":4}"#;
    assert!(client.put("/k", "value=1&prevExist=false").await.starts_with(r#"201 @4 {"action":"create""#));
    assert_eq!(client.put("/k?prevExist=false", "value=1").await, exists);
    assert_eq!(
        client.put("/k?prevValue=x", "value=2").await,
        r#"412 @4 {"errorCode":101,"message":"Compare failed","cause":"[x != 1]","index":4}"#
    );
    assert!(
        client.put("/k?prevIndex=4", "value=2").await.starts_with(r#"200 @5 {"action":"compareAndSwap""#)
    );
    assert!(
        client.put("/k?prevIndex=0", "value=3").await.starts_with(r#"200 @6 {"action":"set""#),
        "0 is none"
    );
    assert_eq!(
        client.put("/k", "value=4&prevExist=true&noValueOnSuccess=true").await,
        r#"200 @7 {"action":"update"}"#
    );
    assert_eq!(
        client.send(Method::DELETE, "/k", "prevValue=no").await.split(' ').next(),
        Some("200"),
        "a DELETE has no form"
    );
    assert_eq!(
        client.delete("/k?prevValue=4").await,
        r#"404 @8 {"errorCode":100,"message":"Key not found","cause":"/k","index":8}"#
    );
    assert!(client.send(Method::POST, "/q", "value=1").await.contains(r#""key":"/q/00000000000000000009""#));
}

#[actix_rt::test]
async fn nodes_expire_after_their_ttl() {
    let client = client().await;
    let made = client.put("/k", "value=1&ttl=5").await;
    assert!(
        made.contains(r#""value":"1","expiration":"1970-01-01T00:00:05"#)
            && made.contains(r#""ttl":5,"modifiedIndex":4"#),
        "{made}"
    );
    assert!(client.put("/k", "ttl=10&refresh=true&prevExist=true").await.contains(r#""value":"1""#));
    client.local.advance(Duration::from_secs(9));
    assert!(client.get("/k").await.starts_with("200 @5"));
    client.local.advance(Duration::from_secs(2));
    assert_eq!(
        client.get("/k").await,
        r#"404 @6 {"errorCode":100,"message":"Key not found","cause":"/k","index":6}"#
    );
    assert!(client.get("/k?wait=true&waitIndex=6").await.starts_with(r#"200 @6 {"action":"expire","node":{"key":"/k","modifiedIndex":6,"createdIndex":4},"prevNode":{"key":"/k","value":"1","expiration":"#));
}

#[actix_rt::test]
async fn watchers_receive_one_event_or_a_stream() {
    let client = client().await;
    client.put("/d/a", "value=1").await;
    assert!(
        client.get("/d/a?wait=true&waitIndex=1").await.contains(r#""value":"1""#),
        "what happened already is told at once"
    );
    let mut stream =
        client.open(Method::GET, "/d?wait=true&recursive=true&stream=true", "").await.into_body();
    assert!(line(&mut stream).now_or_never().is_none());
    client.put("/elsewhere", "value=2").await;
    assert!(line(&mut stream).now_or_never().is_none());
    for value in ["3", "4"] {
        client.put("/d/b", &format!("value={value}")).await;
        let line = line(&mut stream).await;
        assert!(line.contains(&format!(r#""value":"{value}""#)) && line.ends_with('\n'), "{line}");
    }
}

const UNAUTHORIZED: &str = r#"401 @0 {"errorCode":110,"message":"The request requires user authentication","cause":"Insufficient credentials","index":0}"#;

#[actix_rt::test]
async fn users_have_the_permissions_of_their_roles() {
    let client = client().await;
    let ann = r#"{"user":"ann","password":"ann","roles":["web"]}"#;
    assert_eq!(
        client.ask_as("", Method::PUT, "/auth/users/ann", ann).await,
        r#"200 {"user":"ann","roles":["web"]}"#
    );
    let web = r#"{"role":"web","permissions":{"kv":{"read":["/web/*"],"write":null}}}"#;
    assert_eq!(client.ask_as("", Method::PUT, "/auth/roles/web", web).await, format!("201 {web}"));
    client.ask_as("", Method::PUT, "/auth/users/root", r#"{"user":"root","password":"root"}"#).await;
    assert_eq!(client.put("/web/a", "value=1").await.split(' ').next(), Some("201"));
    assert_eq!(client.ask_as("", Method::PUT, "/auth/enable", "").await, "200 ");
    assert!(client.ask_as("ann", Method::GET, "/keys/web/a", "").await.starts_with("200 "));
    for (name, method, path) in [
        ("ann", Method::PUT, "/keys/web/a"),
        ("ann", Method::GET, "/keys/b"),
        ("eve", Method::GET, "/keys/web/a"),
    ] {
        assert!(client.ask_as(name, method, path, "").await.starts_with("401 "), "{name} {path}");
    }
    assert_eq!(
        client.ask_as("ann", Method::GET, "/auth/users", "").await,
        r#"401 {"message":"Insufficient credentials"}"#
    );
    assert_eq!(
        client.ask_as("root", Method::GET, "/auth/users/ann", "").await,
        format!(r#"200 {{"user":"ann","roles":[{web}]}}"#)
    );
    assert_eq!(
        client.ask_as("ann", Method::DELETE, "/members/1", "").await,
        r#"401 {"message":"Insufficient credentials"}"#
    );
}

#[actix_rt::test]
async fn revoking_a_permission_ends_a_v2_watch() {
    let client = client().await;
    client.ask_as("", Method::PUT, "/auth/users/root", r#"{"user":"root","password":"root"}"#).await;
    client.ask_as("", Method::PUT, "/auth/enable", "").await;
    let mut stream = client.open(Method::GET, "/a?wait=true&stream=true", "").await.into_body();
    client.put("/a", "value=1").await;
    assert!(line(&mut stream).await.contains(r#""value":"1""#));
    assert_eq!(client.ask_as("root", Method::DELETE, "/auth/roles/guest", "").await, "200 ");
    assert!(client.ask_as("root", Method::PUT, "/keys/a?value=2", "").await.starts_with("200 "));
    assert!(poll_fn(|context| Pin::new(&mut stream).poll_next(context)).await.is_none());
    assert_eq!(client.get("/a?wait=true").await, UNAUTHORIZED);
}

impl<S: Service<actix_http::Request, Response = ServiceResponse, Error = Error>> Client<S> {
    /// Enables v3 authentication with the user `root`.
    async fn enable_v3_auth(&self) {
        for (path, body) in [
            ("user/add", r#"{"name":"root","password":"root"}"#),
            ("user/add", r#"{"name":"ann","password":"ann"}"#),
            ("user/grant", r#"{"user":"root","role":"root"}"#),
            ("enable", "{}"),
        ] {
            let request = TestRequest::post().uri(&format!("/v3/auth/{path}")).set_payload(body);
            assert_eq!(test::call_service(&self.app, request.to_request()).await.status(), 200, "{path}");
        }
    }
}

#[actix_rt::test]
async fn only_v3_root_uses_v2_while_v3_has_authentication() {
    let client = client().await;
    client.put("/a", "value=1").await;
    let mut stream = client.open(Method::GET, "/a?wait=true&stream=true", "").await.into_body();
    client.enable_v3_auth().await;
    for request in ["/a", "/a?wait=true", "/a?quorum=true"] {
        assert!(client.get(request).await.starts_with(r#"401 @0 {"errorCode":110,"#), "{request}");
    }
    for (method, path) in
        [(Method::PUT, "/keys/a?value=2"), (Method::GET, "/auth/users"), (Method::DELETE, "/members/1")]
    {
        for name in ["", "ann", "eve"] {
            let answer = client.ask_as(name, method.clone(), path, "").await;
            assert!(
                answer.starts_with("401 ") && answer.contains("--enable-v2=true"),
                "{name} {path}: {answer}"
            );
        }
    }
    assert!(client.ask_as("root", Method::PUT, "/keys/a?value=2", "").await.starts_with("200 "));
    assert!(poll_fn(|context| Pin::new(&mut stream).poll_next(context)).await.is_none());
    assert!(client.ask_as("root", Method::DELETE, "/members/1", "").await.starts_with("404 "));

    client.ask_as("root", Method::PUT, "/auth/users/root", r#"{"user":"root","password":"v2"}"#).await;
    assert_eq!(client.ask_as("root", Method::PUT, "/auth/enable", "").await, "200 ");
    assert!(client.get("/a").await.starts_with("401 "), "the role guest admits nobody");
    assert!(client.ask_as("root", Method::PUT, "/keys/a?value=3", "").await.starts_with("200 "));
    client
        .ask_as("root", Method::PUT, "/auth/users/eve", r#"{"user":"eve","password":"eve","roles":["root"]}"#)
        .await;
    assert!(client.ask_as("root", Method::GET, "/auth/users/eve", "").await.starts_with("200 "));
    assert!(client.ask_as("eve", Method::GET, "/keys/a", "").await.contains("--enable-v2=true"));
}

#[actix_rt::test]
async fn v2_stays_open_if_the_operator_has_enabled_it() {
    let options = Options { bcrypt_cost: 4, v2: V2Access::Open, ..Options::default() };
    let client = client_with(Local::new(), options).await;
    client.enable_v3_auth().await;
    assert!(client.put("/a", "value=1").await.starts_with("201 "));
}

#[actix_rt::test]
async fn errors_name_the_invalid_field() {
    let client = client().await;
    let error = |code: u16, message: &str, cause: &str| {
        format!(r#"400 @0 {{"errorCode":{code},"message":"{message}","cause":"{cause}","index":0}}"#)
    };
    let field = |cause| error(209, "Invalid field", cause);
    for (form, expected) in [
        ("value=1&recursive=", field(r#"invalid value for \"recursive\""#)),
        ("value=1&dir=yes", field(r#"invalid value for \"dir\""#)),
        ("value=1&prevExist=2", field("invalid value for prevExist")),
        ("refresh=2", field("invalid value for refresh")),
        ("wait=true", field(r#"\"wait\" can only be used with GET requests"#)),
        ("prevValue=", error(201, "PrevValue is Required in POST form", r#"\"prevValue\" cannot be empty"#)),
        ("ttl=-1", error(202, "The given TTL in POST form is not a number", r#"invalid value for \"ttl\""#)),
        (
            "ttl=18446744073709551616",
            error(202, "The given TTL in POST form is not a number", r#"invalid value for \"ttl\""#),
        ),
        (
            "prevIndex=x",
            error(203, "The given index in POST form is not a number", r#"invalid value for \"prevIndex\""#),
        ),
        (
            "waitIndex=18446744073709551616",
            error(203, "The given index in POST form is not a number", r#"invalid value for \"waitIndex\""#),
        ),
        ("value=%zz", error(210, "Invalid POST form", r#"invalid URL escape \"%zz\""#)),
        ("value=1;2", error(210, "Invalid POST form", "invalid semicolon separator in query")),
        ("value=%c3%", error(210, "Invalid POST form", r#"invalid URL escape \"%\""#)),
        (
            "value=1&refresh=true&ttl=1",
            error(211, "Value provided on refresh", "A value was provided on a refresh"),
        ),
        ("refresh=true", error(212, "A TTL must be provided on refresh", "No TTL value set")),
    ] {
        assert_eq!(client.put("/k", form).await, expected, "{form}");
    }
    assert_eq!(
        client.put(&"/a".repeat(257), "").await,
        error(210, "Invalid POST form", "keys must have at most 256 components")
    );
    assert_eq!(
        client.put("/..%2f../%2e%2e/k", "value=1").await.split(' ').next(),
        Some("201"),
        "nothing leads out of the root"
    );
    assert_eq!(client.get("/").await.matches("key").count(), 1);
    assert_eq!(
        client.put("/a%zz", "value=1").await,
        error(210, "Invalid POST form", r#"invalid URL escape \"%zz\""#)
    );
    assert_eq!(client.send(Method::PATCH, "/k", "").await, "405 @- Method Not Allowed");
}

#[actix_rt::test]
async fn members_are_listed_and_changed_over_v2() {
    let client = client_of(Local::started().await).await;
    let ask = async |method: Method, path: &str, body: &str| {
        let request = TestRequest::default()
            .method(method)
            .uri(path)
            .insert_header(("content-type", "application/json"));
        let response =
            test::call_service(&client.app, request.set_payload(body.to_owned()).to_request()).await;
        assert_eq!(response.headers().get("x-etcd-cluster-id").expect("set"), "cdf818194e3a8c32");
        let status = response.status().as_u16();
        (status, String::from_utf8(test::read_body(response).await.to_vec()).expect("text"))
    };
    let own =
        r#"{"id":"8e9e05c52164694d","name":"one","peerURLs":["http://127.0.0.1:2380"],"clientURLs":[]}"#;
    assert_eq!(ask(Method::GET, "/v2/members", "").await, (200, format!("{{\"members\":[{own}]}}\n")));
    assert_eq!(ask(Method::GET, "/v2/members/leader", "").await, (200, format!("{own}\n")));
    assert_eq!(ask(Method::GET, "/v2/members/other", "").await, (404, r#"{"message":"Not found"}"#.into()));
    let taken = ask(Method::POST, "/v2/members", r#"{"peerURLs":["http://127.0.0.1:2380"]}"#).await;
    assert_eq!(taken, (409, r#"{"message":"membership: peerURL exists"}"#.into()));
    let sent_fields = r#"{"peerURLs":["http://127.0.0.1:7"]}"#;
    let (status, added) = ask(Method::POST, "/v2/members", sent_fields).await;
    let id = added.split('"').nth(3).expect("an id").to_owned();
    let returned_body =
        format!(r#"{{"id":"{id}","name":"","peerURLs":["http://127.0.0.1:7"],"clientURLs":[]}}"#);
    assert_eq!((status, added), (201, returned_body + "\n"));
    assert_eq!(
        ask(Method::PUT, "/v2/members/1", sent_fields).await,
        (404, r#"{"message":"No such member: 1"}"#.into())
    );
    assert_eq!(
        ask(Method::DELETE, "/v2/members/xyz", "").await,
        (404, r#"{"message":"No such member: xyz"}"#.into())
    );
    assert_eq!(ask(Method::DELETE, "/v2/members", "").await.0, 405);
    assert_eq!(ask(Method::PATCH, "/v2/members", "").await.0, 405);
}

#[actix_rt::test]
async fn statistics_count_changes_of_the_tree() {
    let client = client_of(Local::started().await).await;
    client.put("/a", "value=1").await;
    client.put("/a", "value=2&prevExist=false").await;
    client.get("/a").await;
    client.get("/b").await;
    client.delete("/a?prevValue=1").await;
    let ask = async |name: &str| {
        let response = test::call_service(
            &client.app,
            TestRequest::get().uri(&format!("/v2/stats/{name}")).to_request(),
        )
        .await;
        String::from_utf8(test::read_body(response).await.to_vec()).expect("text")
    };
    insta::assert_snapshot!(ask("store").await.replace(",\"", ",\n\""), @r#"
    {"getsSuccess":1,
    "getsFail":1,
    "setsSuccess":1,
    "setsFail":0,
    "deleteSuccess":0,
    "deleteFail":0,
    "updateSuccess":0,
    "updateFail":0,
    "createSuccess":0,
    "createFail":1,
    "compareAndSwapSuccess":0,
    "compareAndSwapFail":0,
    "compareAndDeleteSuccess":1,
    "compareAndDeleteFail":0,
    "expireCount":0,
    "watchers":0}
    "#);
    assert_eq!(ask("leader").await, r#"{"leader":"8e9e05c52164694d","followers":{}}"#);
    let own = ask("self").await;
    let (start, end) = (
        r#"{"name":"one","id":"8e9e05c52164694d","state":"StateLeader","startTime":""#,
        r#""recvAppendRequestCnt":3,"sendAppendRequestCnt":2}"#,
    );
    assert!(own.starts_with(start) && own.ends_with(end), "{own}");
    assert!(own.contains(r#""leaderInfo":{"leader":"8e9e05c52164694d","uptime":""#), "{own}");
}
