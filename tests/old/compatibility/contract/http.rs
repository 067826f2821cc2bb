//! HTTP endpoints: the JSON gateway, health and versions.

use super::{Outcome, Setup, TestServer, claims, equal, message, require};
use quorate_web::proto::etcdserverpb::{AlarmRequest, AlarmType, alarm_request::AlarmAction};
use serde_json::{Value, json};
use std::io::BufRead as _;

claims![
    Setup::Shared => [
        json_uses_field_names_and_omits_default_values,
        json_fields_are_accepted_in_snake_and_camel_case,
        json_errors_have_code_message_and_http_status,
        unknown_paths_and_wrong_methods_return_errors,
        every_gateway_path_is_served,
        unknown_json_fields_leave_txn_operations_empty,
        empty_responses_are_empty_json_objects,
        alarms_without_a_type_change_nothing,
        json_watches_return_one_object_per_line,
        health_checks_report_alarms_unless_excluded,
        verbose_probes_list_their_checks,
        version_returns_server_cluster_and_storage_versions,
        process_variables_are_json,
    ],
];

/// The key `a` in Base64.
const A: &str = "YQ==";

pub(super) fn number(value: &Value) -> i64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

async fn json_uses_field_names_and_omits_default_values(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "1").await?;
    let (status, response) = server.post("/v3/kv/range", &json!({ "key": A }).to_string())?;
    let revision_text = revision.to_string();
    let kv = json!({
        "key": A, "create_revision": revision_text, "mod_revision": revision_text, "version": "1",
        "value": "MQ=="
    });
    equal((status, &response["kvs"], &response["count"]), (200, &json!([kv]), &json!("1")))?;
    require(response.get("more").is_none(), &response)?;
    let header = response["header"].as_object().ok_or("no header")?;
    equal(
        header.keys().map(String::as_str).collect::<Vec<_>>(),
        ["cluster_id", "member_id", "revision", "raft_term"],
    )?;
    let (_, members) = server.post("/v3/cluster/member/list", "{}")?;
    let member = members["members"][0].as_object().ok_or("no member")?;
    equal(member.keys().map(String::as_str).collect::<Vec<_>>(), ["ID", "name", "peerURLs", "clientURLs"])?;
    let (_, hash) = server.post("/v3/maintenance/hashkv", "{}")?;
    require(hash["hash"].is_u64() && hash["hash_revision"].is_string(), &hash)
}

async fn json_fields_are_accepted_in_snake_and_camel_case(server: &mut TestServer) -> Outcome {
    for key in ["a", "b"] {
        server.set(key, "").await?;
    }
    for body in [
        r#"{"key":"YQ==","range_end":"eg==","sort_order":"DESCEND","limit":"1"}"#,
        r#"{"key":"YQ","rangeEnd":"eg","sortOrder":2,"limit":1,"unknown":{}}"#,
    ] {
        let (_, response) = server.post("/v3/kv/range", body)?;
        equal((&response["kvs"][0]["key"], &response["more"]), (&json!("Yg=="), &json!(true)))?;
    }
    // Paths of older gateway versions are accepted, too.
    equal(server.post("/v3beta/kv/range", &json!({ "key": A }).to_string())?.0, 200)
}

async fn json_errors_have_code_message_and_http_status(server: &mut TestServer) -> Outcome {
    for (path, body, status, code, message) in [
        ("/v3/kv/range", "{}", 400, 3, "etcdserver: key is not provided"),
        (
            "/v3/kv/range",
            r#"{"key":"YQ==","revision":"9999999"}"#,
            400,
            11,
            "etcdserver: mvcc: required revision is a future revision",
        ),
        ("/v3/lease/revoke", r#"{"ID":"16031"}"#, 404, 5, "etcdserver: requested lease not found"),
        (
            "/v3/maintenance/transfer-leadership",
            r#"{"targetID":"1"}"#,
            400,
            9,
            "etcdserver: bad leader transferee",
        ),
        ("/v3/auth/authenticate", "{}", 400, 9, "etcdserver: authentication is not enabled"),
        ("/v3/election/proclaim", "{}", 500, 2, "\"leader\" field must be provided"),
    ] {
        equal(server.post(path, body)?, (status, json!({ "code": code, "message": message })))?;
    }
    for body in [r#"{"key":"#, r#"{"key":"!!"}"#, r#"{"key":"YQ==","limit":"x"}"#] {
        let (status, response) = server.post("/v3/kv/range", body)?;
        equal((status, &response["code"]), (400, &json!(3)))?;
    }
    Ok(())
}

async fn unknown_paths_and_wrong_methods_return_errors(server: &mut TestServer) -> Outcome {
    equal(server.post("/v3/no/such", "{}")?, (404, json!({ "code": 5, "message": "Not Found" })))?;
    let (status, text) = server.get_page("/v3/kv/range")?;
    equal(
        (status, serde_json::from_str::<Value>(&text)?),
        (501, json!({ "code": 12, "message": "Method Not Allowed" })),
    )?;
    for path in ["/v3alpha/kv/range", "/config", "/no/such"] {
        equal((path, server.get_page(path)?.0), (path, 404))?;
    }
    Ok(())
}

/// Every path in the table must be known to both servers. With GET, a known path returns 501 instead of 404.
async fn every_gateway_path_is_served(server: &mut TestServer) -> Outcome {
    let paths: Vec<_> = super::rows("## JSON paths").map(|row| row.what).collect();
    require(paths.len() > 40, &paths)?;
    for path in paths {
        let (status, text) = server.get_page(path)?;
        equal((path, status), (path, 501)).map_err(|error| format!("{error}: {text}"))?;
    }
    Ok(())
}

async fn unknown_json_fields_leave_txn_operations_empty(server: &mut TestServer) -> Outcome {
    let go_names = r#"{"success":[{"RequestPut":{"key":"YQ==","value":"YQ=="}}]}"#;
    let error = json!({ "code": 3, "message": "etcdserver: key not found" });
    equal(server.post("/v3/kv/txn", go_names)?, (400, error))?;
    for name in ["request_put", "requestPut"] {
        let body = json!({ "success": [{ name: { "key": A } }] }).to_string();
        let (status, response) = server.post("/v3/kv/txn", &body)?;
        let put = &response["responses"][0]["response_put"]["header"]["revision"];
        equal((status, &response["succeeded"], put), (200, &json!(true), &response["header"]["revision"]))?;
    }
    Ok(())
}

async fn empty_responses_are_empty_json_objects(server: &mut TestServer) -> Outcome {
    equal(server.post("/v3/maintenance/defragment", "{}")?, (200, json!({})))?;
    let id = server.status().await?.leader.to_string();
    equal(
        server.post("/v3/maintenance/transfer-leadership", &json!({ "targetID": id }).to_string())?,
        (200, json!({})),
    )
}

async fn alarms_without_a_type_change_nothing(server: &mut TestServer) -> Outcome {
    let (status, response) = server.post("/v3/maintenance/alarm", r#"{"action":"ACTIVATE"}"#)?;
    equal((status, response.get("alarms")), (200, None))?;
    let (_, response) = server.post("/v3/maintenance/alarm", r#"{"action":"GET"}"#)?;
    equal(response.get("alarms"), None)
}

async fn json_watches_return_one_object_per_line(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    let body = json!({ "create_request": { "key": A, "start_revision": first.to_string() } }).to_string();
    let mut lines = std::io::BufReader::new(server.open("/v3/watch", &body)?).lines();
    let mut next = || -> Result<Value, Box<dyn std::error::Error>> {
        Ok(serde_json::from_str::<Value>(&lines.next().ok_or("the stream ended")??)?["result"].take())
    };
    equal(&next()?["created"], &json!(true))?;
    let response = next()?;
    equal(
        (&response["events"][0]["kv"]["value"], &response["events"][0].get("type")),
        (&json!("MQ=="), &None),
    )?;
    server.delete(message::delete("a", "")).await?;
    let response = next()?;
    equal(
        (&response["events"][0]["type"], number(&response["header"]["revision"])),
        (&json!("DELETE"), first + 1),
    )
}

pub(super) async fn raise(server: &TestServer, kind: AlarmType) -> Result<(), tonic::Status> {
    let request = AlarmRequest { action: AlarmAction::Activate.into(), member_id: 5, alarm: kind.into() };
    server.maintenance().alarm(request).await.map(drop)
}

async fn health_checks_report_alarms_unless_excluded(server: &mut TestServer) -> Outcome {
    let healthy = (200, r#"{"health":"true","reason":""}"#.to_owned());
    for path in ["/health", "/health?serializable=true", "/health?exclude=NOSPACE"] {
        equal(server.get_page(path)?, healthy.clone())?;
    }
    raise(server, AlarmType::Nospace).await?;
    equal(
        server.get_page("/health")?,
        (503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n".to_owned()),
    )?;
    equal(server.get_page("/health?exclude=NOSPACE")?, healthy)?;
    equal(server.get_page("/readyz")?.0, 200)?;
    raise(server, AlarmType::Corrupt).await?;
    equal(server.get_page("/health?exclude=NOSPACE")?.0, 503)?;
    equal(server.get_page("/health?exclude=NOSPACE&exclude=CORRUPT")?.0, 200)?;
    equal(
        (
            server.get_page("/livez")?.0,
            server.get_page("/readyz")?.0,
            server.get_page("/readyz?exclude=data_corruption")?.0,
        ),
        (200, 503, 200),
    )
}

async fn verbose_probes_list_their_checks(server: &mut TestServer) -> Outcome {
    for (path, checks) in [
        ("/livez", &["serializable_read"][..]),
        ("/readyz", &["data_corruption", "linearizable_read", "non_learner", "serializable_read"][..]),
    ] {
        equal(server.get_page(path)?, (200, "ok\n".to_owned()))?;
        let (status, text) = server.get_page(&format!("{path}?verbose"))?;
        let mut listed: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("[+]")?.strip_suffix(" ok")).collect();
        listed.sort_unstable();
        equal((status, &listed[..]), (200, checks))?;
        for check in checks {
            equal(server.get_page(&format!("{path}/{check}"))?.0, 200)?;
        }
        equal(server.get_page(&format!("{path}/nothing"))?.0, 404)?;
    }
    Ok(())
}

async fn version_returns_server_cluster_and_storage_versions(server: &mut TestServer) -> Outcome {
    let (status, text) = server.get_page("/version")?;
    let versions = json!({ "etcdserver": "3.7.1", "etcdcluster": "3.7.0", "storage": "3.7.0" });
    equal((status, serde_json::from_str::<Value>(&text)?), (200, versions))
}

async fn process_variables_are_json(server: &mut TestServer) -> Outcome {
    let (status, text) = server.get_page("/debug/vars")?;
    let variables: Value = serde_json::from_str(&text)?;
    require(status == 200 && variables["cmdline"].is_array() && variables["raft.status"].is_object(), &text)
}
