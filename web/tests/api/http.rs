//! HTTP/1.1 requests through actix's handlers, without sockets.

use crate::local::Local;
use crate::transport::grpc_routes;
use actix_web::{
    App,
    body::MessageBody as _,
    dev::Payload,
    http::{Method, StatusCode},
    test::{self, TestRequest},
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use prometheus_client::registry::Registry;
use quorate_web::{
    Cors, Hosts, Options, ServerContext, configure_http, configure_probes, handle_http,
    proto::etcdserverpb::{
        self as pb, kv_client::KvClient, watch_client::WatchClient, watch_request::RequestUnion,
    },
};
use serde_json::{Value, json};
use std::{io::Read as _, time::Duration};

async fn send(local: &Local, request: TestRequest) -> (StatusCode, String) {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(local.clone(), &server_context))).await;
    let response = test::call_service(&app, request.to_request()).await;
    let status = response.status();
    let body = test::read_body(response).await;
    (status, String::from_utf8(body.to_vec()).expect("text"))
}

async fn post(local: &Local, path: &str, body: &str) -> (u16, Value) {
    let (status, body) = send(local, TestRequest::post().uri(path).set_payload(body.to_owned())).await;
    (status.as_u16(), serde_json::from_str(&body).unwrap_or_else(|_| panic!("not JSON: {body}")))
}

async fn get(local: &Local, path: &str) -> (u16, String) {
    let (status, body) = send(local, TestRequest::get().uri(path)).await;
    (status.as_u16(), body)
}

fn unhealthy(reason: &str) -> (u16, String) {
    (503, format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n"))
}

#[actix_rt::test]
async fn json_keeps_field_names_and_omits_default_values() {
    let local = Local::new();
    let header = |revision: &str| {
        json!({
            "cluster_id": "14841639068965178418", "member_id": "10276657743932975437", "revision": revision,
            "raft_term": "2"
        })
    };
    let answer = post(&local, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#).await;
    assert_eq!(answer, (200, json!({ "header": header("2") })));
    let answer = post(&local, "/v3/kv/range", r#"{"key": "Zm9v"}"#).await;
    let kv =
        json!({"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"});
    assert_eq!(answer, (200, json!({ "header": header("2"), "kvs": [kv], "count": "1" })));
    let answer = post(&local, "/v3/kv/deleterange", r#"{"key": "Zm9v", "prevKv": true}"#).await;
    assert_eq!(answer, (200, json!({ "header": header("3"), "deleted": "1", "prev_kvs": [kv] })));
    let answer = post(&local, "/v3beta/kv/compaction", r#"{"revision": "3"}"#).await;
    assert_eq!(answer, (200, json!({ "header": header("3") })));
}

#[actix_rt::test]
async fn requests_may_use_all_forms_of_proto3_json() {
    let local = Local::new();
    for body in [
        r#"{"key": "Zm9v", "range_end": "AA==", "sort_order": "DESCEND", "limit": "3"}"#,
        r#"{"key": "Zm9v", "rangeEnd": "AA==", "sortOrder": 2, "limit": 3, "whatever": {"is": "unknown"}}"#,
        r#"{"key": "-_8", "count_only": true}"#,
    ] {
        let (status, answer) = post(&local, "/v3/kv/range", body).await;
        assert_eq!((status, answer["header"]["revision"].as_str()), (200, Some("1")), "{body}");
    }
}

#[actix_rt::test]
async fn json_txns_accept_both_spellings_of_field_names() {
    let local = Local::new();
    let body = r#"{"compare": [{"target": "CREATE", "key": "Zm9v", "createRevision": "0"}],
        "success": [{"requestPut": {"key": "Zm9v", "value": "YmFy"}}, {"request_range": {"key": "Zm9v"}}]}"#;
    let (status, answer) = post(&local, "/v3/kv/txn", body).await;
    assert_eq!((status, &answer["succeeded"]), (200, &json!(true)));
    assert_eq!(answer["responses"][0], json!({"response_put": {"header": {"revision": "2"}}}));
    assert_eq!(answer["responses"][1]["response_range"]["count"], "1");
    let (status, answer) =
        post(&local, "/v3/kv/txn", r#"{"success": [{"RequestPut": {"key": "Zm9v"}}]}"#).await;
    assert_eq!((status, answer), (400, json!({"code": 3, "message": "etcdserver: key not found"})));
}

#[actix_rt::test]
async fn json_errors_have_code_message_and_http_status() {
    let local = Local::new();
    assert_eq!(
        post(&local, "/v3/kv/range", "").await,
        (400, json!({"code": 3, "message": "etcdserver: key is not provided"}))
    );
    let (status, answer) = post(&local, "/v3/kv/put", r#"{"key": "not base64!"}"#).await;
    assert_eq!((status, &answer["code"]), (400, &json!(3)));
    let (status, answer) = post(&local, "/v3/kv/put", r#"{"key": "#).await;
    assert_eq!((status, &answer["code"]), (400, &json!(3)));
    assert_eq!(post(&local, "/v3/no/such", "{}").await, (404, json!({"code": 5, "message": "Not Found"})));
    let (status, body) = get(&local, "/v3/kv/range").await;
    assert_eq!((status, body.as_str()), (501, r#"{"code":12,"message":"Method Not Allowed"}"#));
    let (status, answer) = post(&local, "/v3/auth/enable", "{}").await;
    assert_eq!(
        (status, answer),
        (400, json!({"code": 9, "message": "etcdserver: root user does not exist"}))
    );
    let answer = post(&Local::without_leader(), "/v3/kv/put", r#"{"key": "Zm9v"}"#).await;
    assert_eq!(answer, (503, json!({"code": 14, "message": "etcdserver: no leader"})));
    let answer = post(&Local::with_full_queue(), "/v3/kv/put", r#"{"key": "Zm9v"}"#).await;
    assert_eq!(answer, (500, json!({"code": 2, "message": "etcdserver: too many requests"})));
}

#[actix_rt::test]
async fn json_lease_paths_have_their_older_names_too() {
    let local = Local::new();
    let (status, answer) = post(&local, "/v3/lease/grant", r#"{"TTL": "60", "ID": "5"}"#).await;
    assert_eq!((status, &answer["ID"], &answer["TTL"]), (200, &json!("5"), &json!("60")));
    let (status, answer) = post(&local, "/v3/lease/grant", r#"{"TTL": "60", "ID": "5"}"#).await;
    assert_eq!((status, answer), (400, json!({"code": 9, "message": "etcdserver: lease already exists"})));
    let (status, answer) = post(&local, "/v3/lease/grant", r#"{"TTL": "9000000001", "ID": "6"}"#).await;
    assert_eq!((status, answer), (400, json!({"code": 11, "message": "etcdserver: too large lease TTL"})));
    assert_eq!(post(&local, "/v3/kv/put", r#"{"key": "Zm9v", "lease": "5"}"#).await.0, 200);
    for path in ["/v3/lease/timetolive", "/v3/kv/lease/timetolive"] {
        let (status, answer) = post(&local, path, r#"{"ID": "5", "keys": true}"#).await;
        assert_eq!(
            (status, &answer["grantedTTL"], &answer["keys"]),
            (200, &json!("60"), &json!(["Zm9v"])),
            "{path}"
        );
    }
    for path in ["/v3/lease/leases", "/v3/kv/lease/leases"] {
        assert_eq!(post(&local, path, "{}").await.1["leases"], json!([{"ID": "5"}]), "{path}");
    }
    let (status, answer) = post(&local, "/v3/lease/keepalive", r#"{"ID": "5"}"#).await;
    assert_eq!((status, &answer["result"]["ID"], &answer["result"]["TTL"]), (200, &json!("5"), &json!("60")));
    let (status, lines) =
        send(&local, TestRequest::post().uri("/v3/lease/keepalive").set_payload(r#"{"ID":"5"}{"ID":"6"}"#))
            .await;
    assert_eq!((status.as_u16(), lines.lines().count()), (200, 2), "{lines}");
    assert_eq!(post(&local, "/v3/kv/lease/revoke", r#"{"ID": "5"}"#).await.0, 200);
    let (status, answer) = post(&local, "/v3/lease/revoke", r#"{"ID": "5"}"#).await;
    assert_eq!(
        (status, answer),
        (404, json!({"code": 5, "message": "etcdserver: requested lease not found"}))
    );
    assert_eq!(post(&local, "/v3/lease/timetolive", r#"{"ID": "5"}"#).await.1["TTL"], json!("-1"));
}

#[actix_rt::test]
async fn locks_elections_and_snapshots_work_in_json() {
    let local = Local::new();
    assert_eq!(post(&local, "/v3/lease/grant", r#"{"TTL": "60", "ID": "5"}"#).await.0, 200);
    let (status, answer) = post(&local, "/v3/lock/lock", r#"{"name": "bA==", "lease": "5"}"#).await;
    assert_eq!((status, &answer["key"]), (200, &json!("bC81")));
    assert_eq!(post(&local, "/v3/lock/unlock", r#"{"key": "bC81"}"#).await.0, 200);
    let no_leader = (500, json!({"code": 2, "message": "election: no leader"}));
    assert_eq!(post(&local, "/v3/election/leader", r#"{"name": "ZQ=="}"#).await, no_leader);
    let (status, answer) =
        post(&local, "/v3/election/campaign", r#"{"name": "ZQ==", "lease": "5", "value": "YQ=="}"#).await;
    let leader = json!({"name": "ZQ==", "key": "ZS81", "rev": "4", "lease": "5"});
    assert_eq!((status, &answer["leader"]), (200, &leader));
    let proclaimed =
        post(&local, "/v3/election/proclaim", &json!({"leader": leader, "value": "Yg=="}).to_string()).await;
    assert_eq!(proclaimed.0, 200, "{}", proclaimed.1);
    assert_eq!(post(&local, "/v3/election/leader", r#"{"name": "ZQ=="}"#).await.1["kv"]["value"], "Yg==");
    assert_eq!(post(&local, "/v3/election/resign", &json!({"leader": leader}).to_string()).await.0, 200);
    let (status, lines) =
        send(&local, TestRequest::post().uri("/v3/maintenance/snapshot").set_payload("{}")).await;
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((status.as_u16(), lines.len(), &lines[0]["result"]["version"]), (200, 3, &json!("3.7.0")));
}

#[actix_rt::test]
async fn bodies_above_the_receive_limit_are_rejected() {
    let body = format!(r#"{{"key": "Zm9v", "value": "{}"}}"#, "A".repeat(3 << 20));
    let (status, answer) = post(&Local::new(), "/v3/kv/put", &body).await;
    assert_eq!((status, &answer["code"]), (429, &json!(8)));
    assert_eq!(answer["message"], "grpc: received message larger than max (2359306 vs. 2097152)");
    let endless = format!(r#"{{"x": "{}"}}"#, "A".repeat(5 << 20));
    let (status, answer) = post(&Local::new(), "/v3/kv/put", &endless).await;
    assert_eq!((status, &answer["code"]), (429, &json!(8)));
}

/// A body of which two parts arrive and no more.
fn unfinished() -> Payload {
    let came = [r#"{"key": "#, r#""Zm9v", "value": "#].map(|part| Ok(Bytes::from_static(part.as_bytes())));
    Payload::Stream { payload: stream::iter(came).chain(stream::pending()).boxed_local() }
}

#[actix_rt::test]
async fn stalled_bodies_are_rejected_after_a_timeout() {
    let options = Options { receive_timeout: Duration::from_millis(10), ..Options::default() };
    let server_context = ServerContext::new(options, Registry::default());
    let app = test::init_service(App::new().configure(configure_http(Local::new(), &server_context))).await;
    for path in ["/v3/kv/put", "/v3/watch"] {
        let mut request = TestRequest::post().uri(path).to_request();
        *request.payload() = unfinished();
        let response = test::call_service(&app, request).await;
        assert_eq!(response.status(), StatusCode::GATEWAY_TIMEOUT, "{path}");
        let answer: Value = test::read_body_json(response).await;
        let error = if path == "/v3/watch" { &answer["error"] } else { &answer };
        assert_eq!(
            (&error["code"], &error["message"]),
            (&json!(4), &json!("no data of the request body was received for 10ms")),
            "{path}"
        );
    }
}

#[actix_rt::test]
async fn a_large_body_waits_for_memory_and_small_ones_pass() {
    let server_context =
        ServerContext::new(Options { received_bytes: 1, ..Options::default() }, Registry::default());
    let app = test::init_service(App::new().configure(configure_http(Local::new(), &server_context))).await;
    let body = |spaces| format!(r#"{{"key": "Zm9v"}}{}"#, " ".repeat(spaces));
    let put = |spaces| TestRequest::post().uri("/v3/kv/put").set_payload(body(spaces)).to_request();
    let (mut endless, parts) = (put(0), stream::iter([Ok(body(200_000).into())]).chain(stream::pending()));
    *endless.payload() = Payload::Stream { payload: parts.boxed_local() };
    let [mut held, mut waiting] = [endless, put(200_000)].map(|put| Box::pin(test::call_service(&app, put)));
    assert!((&mut held).now_or_never().is_none() && (&mut waiting).now_or_never().is_none());
    assert_eq!(test::call_service(&app, put(0)).await.status(), 200);
    drop(held);
    assert_eq!(waiting.await.status(), 200);
}

#[actix_rt::test]
async fn maintenance_and_members_work_in_json() {
    let local = Local::new();
    assert_eq!(post(&local, "/v3/maintenance/defragment", "{}").await, (200, json!({})));
    let (_, answer) = post(&local, "/v3/cluster/member/list", "{}").await;
    assert_eq!(
        answer["members"][0],
        json!({"ID": "10276657743932975437", "peerURLs": ["http://127.0.0.1:2380"]})
    );
    let (_, answer) = post(&local, "/v3/maintenance/status", "{}").await;
    assert_eq!(
        (&answer["version"], &answer["dbSize"], &answer["downgradeInfo"]),
        (&json!("3.7.5"), &json!("20480"), &json!({}))
    );
    let (_, answer) = post(&local, "/v3/maintenance/hashkv", "{}").await;
    assert!(answer["hash"].is_number() && answer["compact_revision"] == "-1", "{answer}");
    let (_, answer) = post(
        &local,
        "/v3/maintenance/alarm",
        r#"{"action": "ACTIVATE", "memberID": "5", "alarm": "NOSPACE"}"#,
    )
    .await;
    assert_eq!(answer["alarms"], json!([{"memberID": "5", "alarm": "NOSPACE"}]));
    let (status, answer) = post(&local, "/v3/maintenance/hash", "{}").await;
    assert!(status == 200 && answer["header"]["revision"] == "1" && answer["hash"].is_number(), "{answer}");
    let (status, answer) = post(&local, "/v3/maintenance/transfer-leadership", r#"{"targetID": "5"}"#).await;
    assert_eq!((status, answer), (400, json!({"code": 9, "message": "etcdserver: bad leader transferee"})));
}

#[actix_rt::test]
async fn downgrades_are_validated_and_never_started() {
    let local = Local::new();
    let ask = async |body: &str| {
        let (status, answer) = post(&local, "/v3/maintenance/downgrade", body).await;
        let returned = answer
            .get("message")
            .or(answer.get("version"))
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned();
        (status, returned)
    };
    let returned = |status: u16, text: &str| (status, text.to_owned());
    for valid in
        [r#"{"version": "3.6"}"#, r#"{"action": "VALIDATE", "version": "3.6.9"}"#, r#"{"action": "CANCEL"}"#]
    {
        assert_eq!(ask(valid).await, returned(200, "3.7"), "{valid}");
    }
    for action in ["VALIDATE", "ENABLE"] {
        for (version, text) in [
            ("", "etcdserver: wrong downgrade target version format"),
            ("v3.6", "etcdserver: wrong downgrade target version format"),
            ("3.5", "etcdserver: invalid downgrade target version"),
            ("3.7", "etcdserver: invalid downgrade target version"),
        ] {
            let body = json!({"action": action, "version": version}).to_string();
            assert_eq!(ask(&body).await, returned(400, text), "{body}");
        }
    }
    let rejected = returned(501, "Downgrade ENABLE is not supported by this release");
    assert_eq!(ask(r#"{"action": "ENABLE", "version": "3.6"}"#).await, rejected);
    assert_eq!(ask(r#"{"action": 7}"#).await, returned(500, "etcdserver: unknown method"));
}

#[actix_rt::test]
async fn members_can_be_changed_in_json() {
    let local = Local::started().await;
    let (status, answer) =
        post(&local, "/v3/cluster/member/add", r#"{"peerURLs": ["http://a:1"], "isLearner": true}"#).await;
    let id = answer["member"]["ID"].as_str().expect("an id").to_owned();
    let learner = json!({"ID": id, "peerURLs": ["http://a:1"], "isLearner": true});
    assert_eq!((status, &answer["member"], &answer["members"][0]), (200, &learner, &learner));
    let (_, answer) =
        post(&local, "/v3/cluster/member/update", &json!({"ID": id, "peerURLs": ["http://b:1"]}).to_string())
            .await;
    assert_eq!(answer["members"][0]["peerURLs"], json!(["http://b:1"]));
    let (status, answer) = post(&local, "/v3/cluster/member/promote", &json!({"ID": id}).to_string()).await;
    let text = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_eq!((status, answer), (400, json!({"code": 9, "message": text})));
    let (status, answer) = post(&local, "/v3/cluster/member/remove", &json!({"ID": id}).to_string()).await;
    assert_eq!((status, answer["members"].as_array().map(Vec::len)), (200, Some(1)));
    let (status, answer) = post(&local, "/v3/cluster/member/remove", &json!({"ID": id}).to_string()).await;
    assert_eq!((status, answer), (404, json!({"code": 5, "message": "etcdserver: member not found"})));
}

#[actix_rt::test]
async fn a_json_watch_accepts_several_requests_in_one_body() {
    let local = Local::new();
    post(&local, "/v3/kv/put", r#"{"key": "Zm9v", "value": "YmFy"}"#).await;
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(local.clone(), &server_context))).await;
    let body = r#"{"create_request": {"key": "Zm9v", "start_revision": "2"}} {"createRequest": {"key": "YmFy"}}
        {"cancel_request": {"watch_id": "1"}}"#;
    let request = TestRequest::post().uri("/v3/watch").set_payload(body).to_request();
    let mut stream = Box::pin(test::call_service(&app, request).await.into_body());
    let mut lines = Vec::new();
    while lines.len() < 4 {
        let chunk = std::future::poll_fn(|context| stream.as_mut().poll_next(context))
            .await
            .expect("open")
            .expect("served");
        let text = String::from_utf8(chunk.to_vec()).expect("text");
        assert!(text.ends_with('\n'));
        lines.extend(
            text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["result"].clone()),
        );
    }
    let of =
        |id: Option<&str>| lines.iter().filter(|line| line["watch_id"].as_str() == id).collect::<Vec<_>>();
    let (first, second) = (of(None), of(Some("1")));
    assert_eq!((first.len(), &first[0]["created"]), (2, &json!(true)));
    let kv =
        json!({"key": "Zm9v", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "YmFy"});
    assert_eq!(first[1]["events"], json!([{ "kv": kv }]));
    assert_eq!((&second[0]["created"], &second[1]["canceled"]), (&json!(true), &json!(true)));
}

#[actix_rt::test]
async fn a_json_watch_gets_large_previous_values_in_one_line() {
    for (count, is_one_chunk) in [(4, true), (8, false)] {
        let (local, server) = (Local::new(), ServerContext::new(Options::default(), Registry::default()));
        let deleted = crate::grpc::delete_large(&local, count).await;
        let app = test::init_service(App::new().configure(configure_http(local, &server))).await;
        let create = json!({ "range_end": "AA==", "prev_kv": true, "start_revision": count + 2 });
        let request = TestRequest::post().uri("/v3/watch").set_json(json!({ "create_request": create }));
        let mut body = Box::pin(test::call_service(&app, request.to_request()).await.into_body());
        let mut after_created = stream::poll_fn(|context| body.as_mut().poll_next(context)).skip(1);
        let mut chunks = Vec::<Bytes>::new();
        while !chunks.last().is_some_and(|chunk| chunk.ends_with(b"\n")) {
            chunks.push(after_created.next().await.expect("open").expect("served"));
        }
        assert_eq!(chunks.len() == 1, is_one_chunk);
        let line: Value = serde_json::from_slice(&chunks.concat()).expect("JSON");
        let events = line["result"]["events"].as_array().expect("events");
        assert!(events.iter().map(|event| event["prev_kv"].clone()).eq(deleted.iter().map(|kv| json!(kv))));
    }
}

/// Sends streams of requests that end with an invalid one, and compares the result of each line.
#[actix_rt::test]
async fn requests_before_an_invalid_one_are_answered_first() {
    let local = Local::new();
    let create = r#"{"create_request": {"key": "Zg==", "range_end": null}}"#;
    for (path, body, answers) in [
        ("/v3/watch", format!("{create}{create}{{]"), 2),
        ("/v3/watch", format!(r#"{create}{{"cancel_request": {{"watch_id": "x"}}}}{create}"#), 1),
        ("/v3/watch", r#"{"create_request": {"key": "Zg=="}"#.to_owned(), 0),
        ("/v3/lease/keepalive", r#"{"ID": "5"} {"ID": null} 5"#.to_owned(), 2),
    ] {
        let (status, lines) = send(&local, TestRequest::post().uri(path).set_payload(body.clone())).await;
        let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
        let expected = if answers == 0 { 400 } else { 200 };
        assert_eq!((status.as_u16(), lines.len()), (expected, answers + 1), "{body}");
        assert!(lines[..answers].iter().all(|line| line["result"].is_object()), "{lines:?}");
        assert_eq!(lines[answers]["error"]["code"], 3, "{body}");
    }
}

#[actix_rt::test]
async fn invalid_json_ends_a_watch_with_an_error() {
    let (status, body) = send(&Local::new(), TestRequest::post().uri("/v3/watch").set_payload("{]")).await;
    let error = &serde_json::from_str::<Value>(&body).expect("JSON")["error"];
    assert_eq!(status, 400);
    assert_eq!(
        (&error["code"], &error["grpc_code"], &error["http_code"], &error["http_status"]),
        (&json!(3), &json!(3), &json!(400), &json!("Bad Request"))
    );
}

#[actix_rt::test]
async fn health_depends_on_alarms_leader_and_a_read() {
    let local = Local::new();
    assert_eq!(get(&local, "/health").await, (200, r#"{"health":"true","reason":""}"#.into()));
    let (status, _) = send(&local, TestRequest::post().uri("/health")).await;
    assert_eq!(status, 405);
    let local = Local::follower();
    assert_eq!(get(&local, "/health").await, unhealthy("RANGE ERROR:etcdserver: request timed out"));
    assert_eq!(get(&local, "/health?serializable=true").await.0, 200);
    local.lose_leader();
    assert_eq!(get(&local, "/health").await, unhealthy("RAFT NO LEADER"));
    assert_eq!(get(&local, "/health?serializable=true").await.0, 200);
}

#[actix_rt::test]
async fn alarms_fail_health_and_only_corruption_fails_readiness() {
    let local = Local::new();
    post(&local, "/v3/maintenance/alarm", r#"{"action": "ACTIVATE", "alarm": "NOSPACE"}"#).await;
    assert_eq!(get(&local, "/health").await, unhealthy("ALARM NOSPACE"));
    assert_eq!(get(&local, "/health?exclude=NOSPACE").await.0, 200);
    assert_eq!(get(&local, "/readyz").await, (200, "ok\n".into()));
    post(&local, "/v3/maintenance/alarm", r#"{"action": "ACTIVATE", "alarm": "CORRUPT"}"#).await;
    assert_eq!(get(&local, "/health?exclude=NOSPACE").await, unhealthy("ALARM CORRUPT"));
    assert_eq!(get(&local, "/health?exclude=NOSPACE&exclude=CORRUPT&exclude=X").await.0, 200);
    let (status, body) = get(&local, "/readyz").await;
    assert_eq!(
        (status, body.lines().next()),
        (503, Some("[-]data_corruption failed: alarm activated: CORRUPT"))
    );
    assert_eq!(get(&local, "/livez").await.0, 200);
}

#[actix_rt::test]
async fn readyz_lists_its_checks_on_demand_and_on_failure() {
    let local = Local::new();
    let lines =
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\nok\n";
    assert_eq!(get(&local, "/readyz?verbose").await, (200, lines.into()));
    assert_eq!(get(&local, "/livez?verbose=true").await, (200, "[+]serializable_read ok\nok\n".into()));
    let local = Local::follower();
    let (status, body) = get(&local, "/readyz").await;
    assert_eq!(
        (status, body.lines().nth(2)),
        (503, Some("[-]linearizable_read failed: etcdserver: request timed out"))
    );
    assert_eq!(get(&local, "/readyz?exclude=linearizable_read").await, (200, "ok\n".into()));
    assert_eq!(get(&local, "/readyz/serializable_read").await, (200, "ok\n".into()));
    assert_eq!(get(&local, "/readyz/linearizable_read").await.0, 503);
    assert_eq!(get(&local, "/livez/serializable_read").await, (200, "ok\n".into()));
    assert_eq!(get(&local, "/livez/non_learner").await.0, 404);
}

#[actix_rt::test]
async fn unsupported_methods_return_the_allowed_ones() {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(Local::new(), &server_context))).await;
    for path in ["/health", "/livez", "/readyz", "/version", "/metrics"] {
        let response =
            test::call_service(&app, TestRequest::default().method(Method::PUT).uri(path).to_request()).await;
        assert_eq!(response.status(), 405, "{path}");
        assert_eq!(response.headers().get("allow").expect("set"), "GET", "{path}");
    }
}

#[actix_rt::test]
async fn versions_metrics_and_variables_are_consistent() {
    let local = Local::new();
    let versions = r#"{"etcdserver":"3.7.5","etcdcluster":"3.7.0","storage":"3.7.0"}"#;
    assert_eq!(get(&local, "/version").await, (200, versions.into()));
    post(&local, "/v3/kv/put", r#"{"key": "Zm9v"}"#).await;
    post(&local, "/v3/lease/grant", r#"{"TTL": "60"}"#).await;
    let (_, metrics) = get(&local, "/metrics").await;
    for line in [
        "# TYPE etcd_server_has_leader gauge",
        "etcd_server_has_leader 1",
        "etcd_server_id{server_id=\"8e9e05c52164694d\"} 1",
        "etcd_server_version{server_version=\"3.7.5\"} 1",
        "etcd_cluster_version{cluster_version=\"3.7\"} 1",
        "etcd_debugging_mvcc_keys_total 1",
        "etcd_debugging_mvcc_current_revision 2",
        "etcd_debugging_mvcc_compact_revision -1",
        "etcd_server_quota_backend_bytes 2147483648",
        "# TYPE etcd_server_leader_changes_seen_total counter",
        "etcd_server_leader_changes_seen_total 1",
        "etcd_debugging_lease_granted_total 1",
        "etcd_debugging_lease_revoked_total 0",
        "# TYPE etcd_debugging_mvcc_total_put_size_in_bytes gauge",
        "etcd_debugging_mvcc_total_put_size_in_bytes 3",
        "etcd_debugging_auth_revision 1",
        "etcd_server_learner_promote_successes 0",
    ] {
        assert!(metrics.lines().any(|have| have == line), "no {line} in\n{metrics}");
    }
    let (_, variables) = get(&local, "/debug/vars").await;
    let variables: Value = serde_json::from_str(&variables).expect("JSON");
    assert_eq!(variables["raft.status"]["id"], "8e9e05c52164694d");
    assert_eq!(get(&local, "/nothing/here").await, (404, "404 page not found\n".into()));
}

#[actix_rt::test]
async fn a_response_in_slices_is_the_same_in_json_and_grpc() {
    let value = "eHh4".repeat(40_000);
    let put = |key| json!({ "request_put": { "key": key, "value": value, "prev_kv": true } });
    let list =
        |target| json!({ "request_range": { "key": "AA==", "range_end": "AA==", "sort_target": target } });
    let delete = json!({ "request_delete_range": { "key": "Yg==", "prev_kv": true } });
    let nested = json!({ "request_txn": { "success": [list(0), delete, list(4)] } });
    // So many ops make the request itself long work.
    let nothing = json!({ "request_range": { "key": "eg==", "limit": 1 } });
    let many = json!({ "request_txn": { "success": vec![nothing; 60] } });
    let ops = [vec![put("YQ=="), list(3), nested, put("Yw==")], vec![many; 60]].concat();
    let (txn, members) = (json!({ "success": ops }), [Local::new(), Local::new()]);
    for local in &members {
        post(local, "/v3/kv/txn", &json!({ "success": [put("YQ=="), put("Yg==")] }).to_string()).await;
    }
    let (_, response) = post(&members[0], "/v3/kv/txn", &txn.to_string()).await;
    let over_grpc =
        crate::grpc::kv(&members[1]).txn(serde_json::from_value::<pb::TxnRequest>(txn).unwrap()).await;
    assert!(response == json!(over_grpc.unwrap().into_inner()));
    assert_eq!(response.to_string().matches(&value).count(), 1 + 2 + 2 + 1 + 1);
    assert_eq!(response["responses"][1]["response_range"]["kvs"][0]["key"], "Yg==");
}

#[actix_rt::test]
async fn stopping_a_member_ends_json_watches_with_an_error() {
    let local = Local::new();
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(local.clone(), &server_context))).await;
    let request = TestRequest::post()
        .uri("/v3/watch")
        .set_payload(r#"{"create_request": {"key": "Zm9v"}}"#)
        .to_request();
    let response = test::call_service(&app, request).await;
    server_context.stop();
    let body = test::read_body(response).await;
    let lines: Vec<Value> =
        body.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect();
    let last = lines.last().expect("a line");
    assert_eq!(
        (&last["error"]["grpc_code"], &last["error"]["message"]),
        (&json!(14), &json!("etcdserver: server stopped"))
    );
}

#[actix_rt::test]
async fn responses_have_cors_headers_for_allowed_origins() {
    let local = Local::new();
    let named = Cors::Only(["http://a.b".to_owned()].into());
    for (cors, origin, expected) in [
        (Cors::Any, None, Some("*")),
        (Cors::Any, Some("http://a.b"), Some("*")),
        (named.clone(), Some("http://a.b"), Some("http://a.b")),
        (named.clone(), Some("http://c.d"), None),
        (named, None, None),
    ] {
        for method in [Method::OPTIONS, Method::GET] {
            let server_context =
                ServerContext::new(Options { cors: cors.clone(), ..Options::default() }, Registry::default());
            let app = App::new()
                .configure(configure_http(local.clone(), &server_context))
                .wrap_fn(move |request, service| handle_http(server_context.options(), request, service));
            let app = test::init_service(app).await;
            let mut request = TestRequest::default().method(method.clone()).uri("/version");
            if let Some(origin) = origin {
                request = request.insert_header(("Origin", origin));
            }
            let response = test::call_service(&app, request.to_request()).await;
            assert_eq!(response.status(), StatusCode::OK);
            let returned_error = |name: &str| {
                response.headers().get(name).map(|value| value.to_str().expect("text").to_owned())
            };
            assert_eq!(returned_error("access-control-allow-origin").as_deref(), expected);
            let methods = expected.map(|_| "POST, GET, OPTIONS, PUT, DELETE".to_owned());
            assert_eq!(returned_error("access-control-allow-methods"), methods);
            let body = test::read_body(response).await;
            assert_eq!(body.is_empty(), method == Method::OPTIONS, "{method}");
        }
    }
}

#[actix_rt::test]
async fn logins_fail_while_authentication_is_disabled() {
    let (status, answer) =
        post(&Local::new(), "/v3/auth/authenticate", r#"{"name": "root", "password": "p"}"#).await;
    assert_eq!(
        (status, answer),
        (400, json!({"code": 9, "message": "etcdserver: authentication is not enabled"}))
    );
}

#[actix_rt::test]
async fn host_names_that_are_not_allowed_are_misdirected() {
    let hosts = Hosts::Only(["a.b".to_owned(), "127.0.0.1".to_owned()].into());
    let server_context = ServerContext::new(Options { hosts, ..Options::default() }, Registry::default());
    let app = App::new()
        .configure(configure_http(Local::new(), &server_context))
        .wrap_fn(move |request, service| handle_http(server_context.options(), request, service));
    let app = test::init_service(app).await;
    for (host, status) in
        [("a.b", 200), ("a.b:1", 200), ("127.0.0.1:2379", 200), ("A.b", 421), ("c.d", 421), ("", 421)]
    {
        for method in [Method::GET, Method::OPTIONS] {
            let request = TestRequest::default()
                .method(method)
                .uri("/version")
                .insert_header(("Host", host))
                .to_request();
            let response = test::call_service(&app, request).await;
            assert_eq!(response.status(), status, "{host:?}");
            assert_eq!(
                response.headers().contains_key("access-control-allow-origin"),
                status == 200,
                "{host:?}"
            );
        }
    }
}

#[actix_rt::test]
async fn metrics_support_head_and_compression() {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(Local::new(), &server_context))).await;
    let ask = |request: TestRequest| test::call_service(&app, request.uri("/metrics").to_request());
    assert_eq!(ask(TestRequest::default().method(Method::HEAD)).await.status(), 200);
    let plain = test::read_body(
        ask(TestRequest::get().insert_header(("Accept", "application/openmetrics-text"))).await,
    )
    .await;
    let plain = str::from_utf8(&plain).expect("text");
    assert!(plain.contains("# HELP etcd_server_health_success Successful health checks.\n"), "{plain}");
    let response = ask(TestRequest::get().insert_header(("Accept-Encoding", "deflate, gzip"))).await;
    assert_eq!(response.headers().get("content-encoding").expect("set"), "gzip");
    let body = test::read_body(response).await;
    let mut text = String::new();
    flate2::read::GzDecoder::new(&*body).read_to_string(&mut text).expect("gzip");
    assert!(text.contains("\netcd_server_has_leader 1\n"), "{text}");
}

#[actix_rt::test]
async fn the_metrics_port_serves_only_metrics_and_health() {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_probes(Local::new(), &server_context))).await;
    for (path, status) in [
        ("/metrics", 200),
        ("/health", 200),
        ("/livez", 200),
        ("/readyz/linearizable_read", 200),
        ("/version", 404),
        ("/v3/kv/range", 404),
        ("/v2/keys", 404),
    ] {
        assert_eq!(
            test::call_service(&app, TestRequest::get().uri(path).to_request()).await.status(),
            status,
            "{path}"
        );
    }
}

#[actix_rt::test]
async fn rpcs_are_counted_by_status_code() {
    let local = Local::new();
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let routes = || grpc_routes(local.clone(), &server_context);
    let key = Bytes::from_static(b"a");
    let mut put = tonic::Request::new(pb::PutRequest { key: key.clone(), ..Default::default() });
    put.metadata_mut().insert("client-api-version", "3.7".parse().expect("ascii"));
    KvClient::new(routes()).put(put).await.expect("served");
    KvClient::new(routes()).range(pb::RangeRequest::default()).await.expect_err("it has no key");
    let create = pb::WatchCreateRequest { key, start_revision: 1, ..Default::default() };
    let asked = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut watch = WatchClient::new(routes())
        .watch(stream::iter([asked]).chain(stream::pending()))
        .await
        .expect("served")
        .into_inner();
    for _ in ["created", "the put"] {
        watch.next().await.expect("open").expect("served");
    }
    drop(watch);
    let app = test::init_service(App::new().configure(configure_http(local.clone(), &server_context))).await;
    let metrics =
        test::read_body(test::call_service(&app, TestRequest::get().uri("/metrics").to_request()).await)
            .await;
    let metrics = String::from_utf8(metrics.to_vec()).expect("text");
    let (kv, watch) = (
        r#"grpc_service="etcdserverpb.KV",grpc_type="unary""#,
        r#"grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#,
    );
    for line in [
        format!(r#"grpc_server_started_total{{grpc_method="Put",{kv}}} 1"#),
        format!(r#"grpc_server_handled_total{{grpc_code="OK",grpc_method="Put",{kv}}} 1"#),
        format!(r#"grpc_server_handled_total{{grpc_code="OK",grpc_method="Range",{kv}}} 0"#),
        format!(r#"grpc_server_handled_total{{grpc_code="InvalidArgument",grpc_method="Range",{kv}}} 1"#),
        format!(r#"grpc_server_msg_received_total{{grpc_method="Watch",{watch}}} 1"#),
        format!(r#"grpc_server_msg_sent_total{{grpc_method="Watch",{watch}}} 2"#),
        format!(r#"grpc_server_handled_total{{grpc_code="Canceled",grpc_method="Watch",{watch}}} 1"#),
        r#"etcd_server_client_requests_total{client_api_version="3.7",type="unary"} 1"#.into(),
        r#"etcd_server_client_requests_total{client_api_version="unknown",type="unary"} 1"#.into(),
    ] {
        assert!(metrics.lines().any(|have| have == line), "no {line} in\n{metrics}");
    }
}

#[actix_rt::test]
async fn the_callers_deadline_has_its_own_error() {
    let request = TestRequest::post()
        .uri("/v3/kv/range")
        .insert_header(("grpc-timeout", "1n"))
        .set_payload(r#"{"key": "Zm9v"}"#);
    let (status, body) = send(&Local::follower(), request).await;
    assert_eq!(
        (status.as_u16(), body.as_str()),
        (504, r#"{"code":4,"message":"context deadline exceeded"}"#)
    );
    let request = TestRequest::post()
        .uri("/v3/kv/range")
        .insert_header(("grpc-timeout", "5s"))
        .set_payload(r#"{"key": "Zm9v"}"#);
    let (status, body) = send(&Local::new(), request).await;
    assert_eq!((status.as_u16(), body.as_str()), (400, r#"{"code":3,"message":"invalid grpc-timeout: 5s"}"#));
}

/// The v2 API and the console have references of their own.
#[actix_rt::test]
async fn every_route_is_listed_in_the_contract() {
    let server_context = ServerContext::new(Options::default(), Registry::default());
    let app = test::init_service(App::new().configure(configure_http(Local::new(), &server_context))).await;
    let response = test::call_service(&app, TestRequest::get().to_request()).await;
    // actix shows its routes only in this form: each scope, followed by the list of its routes.
    let map = format!("{:?}", response.request().resource_map());
    let (mut scope, mut routes) = ("", Vec::new());
    for node in map.split("patterns: Single(\"").skip(1) {
        let (path, rest) = node.split_once('"').expect("the end of the pattern");
        if rest.contains("nodes: Some([") {
            scope = path;
        } else {
            routes.push(format!("{scope}{path}"));
        }
        if rest.contains("]) }") {
            scope = "";
        }
    }
    routes.retain(|route| {
        route != "/" && !["/v2", "/v3beta", "/console"].iter().any(|to| route.starts_with(to))
    });
    let parts = include_str!("../../../tests/contract/parts.yaml").split([' ', ',', '[', ']', '\n']);
    let mut listed: Vec<_> = parts.filter(|part| part.starts_with('/')).collect();
    listed.sort_unstable();
    listed.dedup();
    routes.sort_unstable();
    assert_eq!(routes, listed, "the routes differ from those in tests/contract/parts.yaml");
}
