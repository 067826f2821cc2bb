//! The web console's files and endpoints, and its defences. `tests/console` uses the page in a browser.

use crate::{auth::Secured, local::Local};
use actix_web::{
    App,
    http::header::HeaderMap,
    test::{self, TestRequest},
};
use prometheus_client::registry::Registry;
use quorate_web::{Cors, Hosts, Options, ServerContext, answer_member, configure_http, handle_http};
use serde_json::{Value, json};
use std::{path::Path, time::Duration};

/// Each endpoint except for `login`, with a valid request, and whether only root may use it.
const ENDPOINTS: [(&str, &str, bool); quorate_web::CONSOLE_ENDPOINTS - 1] = [
    ("session", "", false),
    ("cluster", "", false),
    ("timeline", "", false),
    ("charts", "", false),
    ("move-leader", r#"{"target":"8e9e05c52164694d"}"#, true),
    ("keys", "", false),
    ("history", r#"{"key":"YQ=="}"#, false),
    ("past", "", false),
    ("deletions", "", false),
    ("search", r#"{"text":"a"}"#, false),
    ("leases", "", false),
    ("locks", "", false),
    ("users", "", false),
    ("access", r#"{"user":"alice","key":"YQ=="}"#, false),
    ("requests", "", true),
    ("top", "", true),
    ("bundle", "", true),
];

async fn send(local: &Local, server: &ServerContext, request: TestRequest) -> (u16, HeaderMap, String) {
    let (routes, server) = (configure_http(local.clone(), server), server.clone());
    let app = App::new()
        .configure(routes)
        .wrap_fn(move |request, next| handle_http(server.options(), request, next));
    let response = test::call_service(&test::init_service(app).await, request.to_request()).await;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    (status, headers, String::from_utf8(test::read_body(response).await.into()).expect("text"))
}

fn server(options: Options) -> ServerContext {
    ServerContext::new(options, Registry::default())
}

fn post(path: &str, body: &str) -> TestRequest {
    TestRequest::post().uri(path).set_payload(body.to_owned())
}

fn page() -> TestRequest {
    TestRequest::get().uri("/").insert_header(("Accept", "text/html,*/*;q=0.8"))
}

async fn call(secured: &Secured, token: &str, endpoint: &str, body: &str) -> (u16, Value) {
    let mut request = post(&format!("/console/api/{endpoint}"), body);
    if !token.is_empty() {
        request = request.insert_header(("Authorization", token));
    }
    let (status, _, body) = send(&secured.local, &secured.server_context, request).await;
    (status, serde_json::from_str(&body).expect("JSON"))
}

#[actix_rt::test]
async fn only_browsers_get_the_page() {
    let (local, server) = (Local::new(), server(Options::default()));
    assert_eq!(send(&local, &server, page()).await.0, 200);
    for request in
        [TestRequest::get().insert_header(("Accept", "*/*")), page().method("POST".parse().unwrap())]
    {
        let (status, _, body) = send(&local, &server, request.uri("/")).await;
        assert_eq!((status, body.as_str()), (404, "404 page not found\n"));
    }
}

#[actix_rt::test]
async fn the_path_console_leads_browsers_to_the_page() {
    let (local, server) = (Local::new(), server(Options::default()));
    for (path, target) in [("/console", "./"), ("/console/", "../")] {
        let (status, headers, _) = send(&local, &server, page().uri(path)).await;
        assert_eq!((status, headers.get("Location").unwrap().to_str().unwrap()), (302, target));
        assert_eq!(send(&local, &server, TestRequest::get().uri(path)).await.0, 404);
    }
}

#[actix_rt::test]
async fn the_console_is_off_by_its_flag_and_without_the_gateway() {
    for options in
        [Options { console: false, ..Options::default() }, Options { gateway: false, ..Options::default() }]
    {
        let (local, server) = (Local::new(), server(options));
        for request in [page(), TestRequest::get().uri("/console/app.js"), post("/console/api/keys", "")] {
            assert_eq!(send(&local, &server, request).await.0, 404);
        }
    }
}

#[actix_rt::test]
async fn every_file_of_the_page_is_served_and_can_be_cached() {
    let (local, server) = (Local::new(), server(Options::default()));
    let root = Path::new(&std::env::var("CARGO_MANIFEST_DIR").expect("run by cargo")).join("console");
    for folder in ["", "pages/"] {
        for entry in std::fs::read_dir(root.join(folder)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if ["index.html", "types.d.ts", "pages"].contains(&name.as_str()) {
                continue;
            }
            let request = || TestRequest::get().uri(&format!("/console/{folder}{name}"));
            let (status, headers, _) = send(&local, &server, request()).await;
            assert_eq!(status, 200, "add {folder}{name} to web/src/api/console/files.rs");
            let cached = request().insert_header(("If-None-Match", headers.get("ETag").unwrap()));
            assert_eq!(send(&local, &server, cached).await.0, 304);
        }
    }
}

#[actix_rt::test]
async fn every_endpoint_is_documented_and_checks_its_caller() {
    let secured = Secured::new(Duration::from_secs(300)).await;
    let documented = include_str!("../../../docs/reference/console-api.md");
    for (endpoint, body, is_for_root) in ENDPOINTS {
        assert!(documented.contains(&format!("`{endpoint}`")), "{endpoint} is not documented");
        let mut statuses = Vec::new();
        for token in ["", "wrong", &secured.alice, &secured.root] {
            statuses.push(call(&secured, token, endpoint, body).await.0);
        }
        assert_eq!(statuses, [400, 401, if is_for_root { 403 } else { 200 }, 200], "{endpoint}");
    }
}

#[actix_rt::test]
async fn a_token_for_diagnosis_opens_no_keys() {
    let secured = Secured::new(Duration::from_secs(300)).await;
    for wrong in ["", r#"{"name":"root"}"#, r#"{"name":"root","password":"alice's"}"#] {
        assert_eq!(call(&secured, "", "login", wrong).await.0, 400);
    }
    for name in ["root", "alice"] {
        let login = json!({ "name": name, "password": format!("{name}'s") }).to_string();
        let granted = call(&secured, "", "login", &login).await.1;
        let token = granted["token"].as_str().unwrap();
        for (endpoint, body, is_for_root) in ENDPOINTS {
            let is_open =
                ["session", "cluster", "charts", "timeline", "requests", "top", "bundle"].contains(&endpoint);
            let if_open = if is_for_root && name != "root" { 403 } else { 200 };
            let status = call(&secured, token, endpoint, body).await.0;
            assert_eq!(status, if is_open { if_open } else { 401 }, "{endpoint}");
        }
        for token in [token, token.strip_prefix("diagnosis.").unwrap()] {
            let range = post("/v3/kv/range", r#"{"key":"YQ=="}"#).insert_header(("Authorization", token));
            assert_eq!(send(&secured.local, &secured.server_context, range).await.0, 401);
        }
    }
}

#[actix_rt::test]
async fn top_counts_a_known_load() {
    let (local, server) = (Local::new(), server(Options::default()));
    // The keys are a/1, b/1, b/2 and c/1. The value has 6 bytes.
    let put = |key: &str| json!({ "key": key, "value": "AAAAAAAA" });
    let txn = json!({
        "compare": [{ "key": "YS8x", "target": "VERSION", "version": "0" }],
        "success": [{ "request_put": put("Yy8x") }],
        "failure": [{ "request_put": put("Yi8x") }, { "request_put": put("Yi8y") }],
    });
    for (request, status) in [
        (post("/v3/kv/put", &put("YS8x").to_string()), 200),
        (post("/v3/kv/put", r#"{"key":"YS8x","lease":"7"}"#), 404),
        (post("/v3/kv/range", r#"{"key":"YS8x"}"#), 200),
        (post("/v3/kv/txn", &txn.to_string()), 200),
        (TestRequest::put().uri("/v2/keys/d/1?value=x"), 201),
        (TestRequest::get().uri("/v2/keys/d/2"), 404),
    ] {
        assert_eq!(send(&local, &server, request).await.0, status);
    }
    let top = send(&local, &server, post("/console/api/top", r#"{"by":"written"}"#)).await.2;
    let top: Value = serde_json::from_str(&top).unwrap();
    let counts = |row: &Value| json!([row["name"], row["requests"], row["written_bytes"], row["read_bytes"]]);
    let prefixes: Value = top["prefixes"].as_array().unwrap().iter().map(counts).collect();
    assert_eq!(prefixes, json!([["b/", 1, 18, 0], ["a/", 3, 9, 19], ["/d/", 2, 5, 0]]));
    assert_eq!(counts(&top["clients"][0]), json!(["unix", 6, 32, 19]));
}

#[actix_rt::test]
async fn a_user_learns_only_its_own_rules() {
    let secured = Secured::new(Duration::from_secs(300)).await;
    let permission = json!({ "reads": true, "writes": true, "key": "YQ==", "range_end": "Yg==" });
    let users = json!({
        "users": [{ "name": "alice", "roles": ["app"], "has_password": true }],
        "roles": [{ "name": "app", "permissions": [permission] }],
    });
    assert_eq!(call(&secured, &secured.alice, "users", "").await, (200, users));
    let rule = json!({ "role": "app", "permission": permission });
    for (request, expected) in [
        (r#"{"user":"alice","key":"YXg="}"#, (200, json!({ "read": rule, "write": rule }))),
        (r#"{"user":"alice","key":"Yg=="}"#, (200, json!({ "read": null, "write": null }))),
        (
            r#"{"user":"root","key":"Yg=="}"#,
            (403, json!({ "code": 7, "message": "etcdserver: permission denied" })),
        ),
    ] {
        assert_eq!(call(&secured, &secured.alice, "access", request).await, expected);
    }
}

#[actix_rt::test]
async fn a_user_finds_its_deleted_folder_until_the_compaction() {
    let secured = Secured::new(Duration::from_secs(300)).await;
    let write = async |path: &str, body: &str| {
        let request = post(path, body).insert_header(("Authorization", secured.root.as_str()));
        assert_eq!(send(&secured.local, &secured.server_context, request).await.0, 200);
    };
    // The keys a/1, a/2 and b/1 get the revisions 2 to 4. Alice may not read b/1.
    for key in ["YS8x", "YS8y", "Yi8x"] {
        write("/v3/kv/put", &json!({ "key": key }).to_string()).await;
    }
    secured.server_context.observations().mark_current();
    secured.server_context.observations().sample_revision(quorate_core::types::Revision(4), true);
    write("/v3/kv/deleterange", r#"{"key":"AA==","range_end":"AA=="}"#).await;
    for (request, keys, revision) in [("", 2, 5), (r#"{"revision":4}"#, 2, 3), (r#"{"revision":2}"#, 1, 2)] {
        let (_, found) = call(&secured, &secured.alice, "past", request).await;
        let [child] = &found["children"].as_array().unwrap()[..] else { panic!("{found}") };
        let shown = json!([child["path"], child["keys"], child["newest"]["revision"]]);
        assert_eq!(shown, json!(["YS8=", keys, revision]));
        assert_eq!(child["newest"]["time"]["after_ms"].is_null(), revision <= 4);
    }
    let (_, found) = call(&secured, &secured.alice, "deletions", "").await;
    let [deletion] = &found["deletions"].as_array().unwrap()[..] else { panic!("{found}") };
    assert_eq!(json!([deletion["revision"], deletion["keys"], deletion["common"]]), json!([5, 2, "YS8="]));
    write("/v3/kv/compaction", r#"{"revision":5}"#).await;
    assert_eq!(call(&secured, &secured.alice, "past", "").await.1["children"], json!([]));
    let (_, error) = call(&secured, &secured.alice, "past", r#"{"revision":4}"#).await;
    assert!(error["message"].as_str().unwrap().ends_with("has been compacted"), "{error}");
}

#[actix_rt::test]
async fn invalid_requests_name_their_mistake() {
    let secured = Secured::new(Duration::from_secs(300)).await;
    for (endpoint, body, expected) in [
        ("keys", r#"{"prefixx":""}"#, "unknown field `prefixx`"),
        ("keys", r#"{"prefix":"/"}"#, "invalid base64"),
        ("search", r#"{"text":"a","cursor":"AAAA"}"#, "invalid cursor"),
        ("move-leader", r#"{"target":"m1"}"#, "a member ID must be a hexadecimal number"),
        (
            "move-leader",
            r#"{"target":"1"}"#,
            "the leader has not handed over: etcdserver: bad leader transferee",
        ),
    ] {
        let (status, error) = call(&secured, &secured.root, endpoint, body).await;
        assert!(status == 400 && error["message"].as_str().unwrap().contains(expected), "{status} {error}");
    }
}

#[actix_rt::test]
async fn pages_of_other_sites_need_a_listed_origin() {
    let listed = || Cors::Only(["https://friend".into()].into());
    for (cors, origin, site, gateway, console) in [
        (Cors::default(), "http://member", None, 200, 200),
        (Cors::default(), "https://evil", None, 403, 403),
        (Cors::default(), "null", Some("cross-site"), 403, 403),
        (Cors::Any, "http://member", None, 200, 200),
        (Cors::Any, "https://evil", None, 200, 403),
        (Cors::Any, "null", Some("cross-site"), 200, 403),
        (listed(), "https://proxy", Some("same-origin"), 200, 200),
        (listed(), "https://friend", Some("cross-site"), 200, 200),
        (listed(), "https://evil", None, 403, 403),
        (listed(), "http://member:81", Some("same-site"), 403, 403),
    ] {
        let hosts = Hosts::Own(["member".into()].into());
        let (local, server) = (Local::new(), server(Options { cors, hosts, ..Options::default() }));
        for (path, body, expected) in
            [("/v3/kv/put", r#"{"key":"YQ=="}"#, gateway), ("/console/api/keys", "", console)]
        {
            let mut request =
                post(path, body).insert_header(("Host", "member")).insert_header(("Origin", origin));
            if let Some(site) = site {
                request = request.insert_header(("Sec-Fetch-Site", site));
            }
            assert_eq!(send(&local, &server, request).await.0, expected, "{path} from {origin}");
        }
    }
}

#[actix_rt::test]
async fn a_page_cannot_reach_a_member_under_the_name_of_its_site() {
    let (local, server) = (Local::new(), server(Options::default()));
    for (host, expected) in [("evil:2379", 421), ("localhost:2379", 200), ("10.0.0.1", 200), ("[::1]", 200)] {
        let put = || post("/v3/kv/put", r#"{"key":"YQ=="}"#);
        let of_page = put().insert_header(("Origin", format!("http://{host}")));
        // A page may choose its user agent, and its GET has no origin.
        let get = |path| TestRequest::get().uri(path).insert_header(("User-Agent", "curl/8"));
        for (request, expected) in [
            (put(), 200),
            (of_page, expected),
            (post("/console/api/keys", ""), expected),
            (get("/v2/keys/"), expected),
            (get("/debug/vars"), expected),
            (get("/version"), 200),
        ] {
            assert_eq!(
                send(&local, &server, request.insert_header(("Host", host))).await.0,
                expected,
                "{host}"
            );
        }
    }
}

#[actix_rt::test]
async fn a_member_answers_no_question_that_is_meant_for_another() {
    let question = br#"{"cluster":1,"to":"8e9e05c52164694d","topic":{"report":{"detail":"symptoms"}}}"#;
    let answer = answer_member(Local::new(), server(Options::default()), question.into()).await;
    assert_eq!(answer, br#"{"Err":"another member answers at this peer URL"}"#);
}
