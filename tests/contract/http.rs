//! HTTP endpoints: the JSON gateway, health and versions.

use super::{
    FUTURE, listed,
    maintenance::{raise, wait_for_versions},
    single,
};
use harness::prelude::*;
use serde_json::{Value, json};
use std::io::BufRead as _;

/// The key `a` in Base64.
pub(super) const A: &str = "YQ==";

#[tokio::test]
async fn json_uses_field_names_and_omits_default_values() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "1").await?;
    let (status, response) = cluster.post("/v3/kv/range", &json!({ "key": A }).to_string())?;
    let revision_text = revision.to_string();
    let kv = json!({
        "key": A, "create_revision": revision_text, "mod_revision": revision_text, "version": "1",
        "value": "MQ=="
    });
    assert_eq!((status, &response["kvs"], &response["count"]), (200, &json!([kv]), &json!("1")));
    assert!(response.get("more").is_none(), "{response:?}");
    let header = response["header"].as_object().context("no header")?;
    assert_eq!(
        header.keys().map(String::as_str).collect::<Vec<_>>(),
        ["cluster_id", "member_id", "revision", "raft_term"]
    );
    let (_, members) = cluster.post("/v3/cluster/member/list", "{}")?;
    let member = members["members"][0].as_object().context("no member")?;
    assert_eq!(
        member.keys().map(String::as_str).collect::<Vec<_>>(),
        ["ID", "name", "peerURLs", "clientURLs"]
    );
    let (_, hash) = cluster.post("/v3/maintenance/hashkv", "{}")?;
    assert!(hash["hash"].is_u64() && hash["hash_revision"].is_string(), "{hash:?}");
    Ok(())
}

#[tokio::test]
async fn json_fields_are_accepted_in_snake_and_camel_case() -> Result<()> {
    let cluster = single().await?;
    for key in ["a", "b"] {
        cluster.set(key, "").await?;
    }
    for body in [
        r#"{"key":"YQ==","range_end":"eg==","sort_order":"DESCEND","limit":"1"}"#,
        r#"{"key":"YQ","rangeEnd":"eg","sortOrder":2,"limit":1,"unknown":{}}"#,
    ] {
        let (_, response) = cluster.post("/v3/kv/range", body)?;
        assert_eq!((&response["kvs"][0]["key"], &response["more"]), (&json!("Yg=="), &json!(true)));
    }
    // Paths of older gateway versions are accepted, too.
    assert_eq!(cluster.post("/v3beta/kv/range", &json!({ "key": A }).to_string())?.0, 200);
    Ok(())
}

#[tokio::test]
async fn json_errors_have_code_message_and_http_status() -> Result<()> {
    let cluster = single().await?;
    for (path, body, status, code, message) in [
        ("/v3/kv/range", "{}", 400, 3, "etcdserver: key is not provided"),
        ("/v3/kv/range", r#"{"key":"YQ==","revision":"9999999"}"#, 400, 11, FUTURE),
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
        assert_eq!(cluster.post(path, body)?, (status, json!({ "code": code, "message": message })));
    }
    for body in [r#"{"key":"#, r#"{"key":"!!"}"#, r#"{"key":"YQ==","limit":"x"}"#] {
        let (status, response) = cluster.post("/v3/kv/range", body)?;
        assert_eq!((status, &response["code"]), (400, &json!(3)));
    }
    Ok(())
}

#[tokio::test]
async fn unknown_paths_and_wrong_methods_return_errors() -> Result<()> {
    let cluster = single().await?;
    assert_eq!(cluster.post("/v3/no/such", "{}")?, (404, json!({ "code": 5, "message": "Not Found" })));
    let (status, text) = cluster.get_page("/v3/kv/range")?;
    assert_eq!(
        (status, serde_json::from_str::<Value>(&text)?),
        (501, json!({ "code": 12, "message": "Method Not Allowed" }))
    );
    for path in ["/v3alpha/kv/range", "/config", "/no/such"] {
        assert_eq!(cluster.get_page(path)?.0, 404, "{path}");
    }
    Ok(())
}

/// With GET, a known path returns 501 instead of 404.
#[tokio::test]
async fn every_gateway_path_is_served() -> Result<()> {
    let cluster = single().await?;
    for path in &listed("paths")? {
        let (status, text) = cluster.get_page(path)?;
        assert_eq!(status, 501, "{path}: {text}");
    }
    Ok(())
}

#[tokio::test]
async fn unknown_json_fields_leave_txn_operations_empty() -> Result<()> {
    let cluster = single().await?;
    let go_names = r#"{"success":[{"RequestPut":{"key":"YQ==","value":"YQ=="}}]}"#;
    let error = json!({ "code": 3, "message": "etcdserver: key not found" });
    assert_eq!(cluster.post("/v3/kv/txn", go_names)?, (400, error));
    for name in ["request_put", "requestPut"] {
        let body = json!({ "success": [{ name: { "key": A } }] }).to_string();
        let (status, response) = cluster.post("/v3/kv/txn", &body)?;
        let put = &response["responses"][0]["response_put"]["header"]["revision"];
        assert_eq!(
            (status, &response["succeeded"], put),
            (200, &json!(true), &response["header"]["revision"])
        );
    }
    Ok(())
}

#[tokio::test]
async fn empty_responses_are_empty_json_objects() -> Result<()> {
    let cluster = single().await?;
    assert_eq!(cluster.post("/v3/maintenance/defragment", "{}")?, (200, json!({})));
    let id = cluster.status().await?.leader.to_string();
    assert_eq!(
        cluster.post("/v3/maintenance/transfer-leadership", &json!({ "targetID": id }).to_string())?,
        (200, json!({}))
    );
    Ok(())
}

#[tokio::test]
async fn alarms_without_a_type_change_nothing() -> Result<()> {
    let cluster = single().await?;
    let (status, response) = cluster.post("/v3/maintenance/alarm", r#"{"action":"ACTIVATE"}"#)?;
    assert_eq!((status, response.get("alarms")), (200, None));
    let (_, response) = cluster.post("/v3/maintenance/alarm", r#"{"action":"GET"}"#)?;
    assert_eq!(response.get("alarms"), None);
    Ok(())
}

#[tokio::test]
async fn json_watches_return_one_object_per_line() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "1").await?;
    let body = json!({ "create_request": { "key": A, "start_revision": first.to_string() } }).to_string();
    let mut lines = std::io::BufReader::new(cluster.open("/v3/watch", &body)?).lines();
    let mut next = || -> Result<Value> {
        Ok(serde_json::from_str::<Value>(&lines.next().context("the stream ended")??)?["result"].take())
    };
    assert_eq!(next()?["created"], true);
    let response = next()?;
    assert_eq!(response["events"][0]["kv"]["value"], "MQ==");
    assert_eq!(response["events"][0].get("type"), None);
    cluster.delete(message::delete("a", "")).await?;
    let response = next()?;
    assert_eq!(response["events"][0]["type"], "DELETE");
    assert_eq!(response["header"]["revision"], (first + 1).to_string());
    Ok(())
}

#[tokio::test]
async fn health_checks_report_alarms_unless_excluded() -> Result<()> {
    let cluster = single().await?;
    let healthy = (200, r#"{"health":"true","reason":""}"#.to_owned());
    for path in ["/health", "/health?serializable=true", "/health?exclude=NOSPACE"] {
        assert_eq!(cluster.get_page(path)?, healthy.clone());
    }
    raise(&cluster, AlarmType::Nospace).await?;
    assert_eq!(
        cluster.get_page("/health")?,
        (503, "{\"health\":\"false\",\"reason\":\"ALARM NOSPACE\"}\n".to_owned())
    );
    assert_eq!(cluster.get_page("/health?exclude=NOSPACE")?, healthy);
    assert_eq!(cluster.get_page("/readyz")?.0, 200);
    raise(&cluster, AlarmType::Corrupt).await?;
    assert_eq!(cluster.get_page("/health?exclude=NOSPACE")?.0, 503);
    assert_eq!(cluster.get_page("/health?exclude=NOSPACE&exclude=CORRUPT")?.0, 200);
    for (path, status) in [("/livez", 200), ("/readyz", 503), ("/readyz?exclude=data_corruption", 200)] {
        assert_eq!(cluster.get_page(path)?.0, status, "{path}");
    }
    Ok(())
}

#[tokio::test]
async fn verbose_probes_list_their_checks() -> Result<()> {
    let cluster = single().await?;
    for (path, checks) in [
        ("/livez", &["serializable_read"][..]),
        ("/readyz", &["data_corruption", "linearizable_read", "non_learner", "serializable_read"][..]),
    ] {
        assert_eq!(cluster.get_page(path)?, (200, "ok\n".to_owned()));
        let (status, text) = cluster.get_page(&format!("{path}?verbose"))?;
        let mut listed: Vec<_> =
            text.lines().filter_map(|line| line.strip_prefix("[+]")?.strip_suffix(" ok")).collect();
        listed.sort_unstable();
        assert_eq!((status, &listed[..]), (200, checks));
        for check in checks {
            assert_eq!(cluster.get_page(&format!("{path}/{check}"))?.0, 200);
        }
        assert_eq!(cluster.get_page(&format!("{path}/nothing"))?.0, 404);
    }
    Ok(())
}

#[tokio::test]
async fn version_returns_server_cluster_and_storage_versions() -> Result<()> {
    let cluster = single().await?;
    wait_for_versions(&cluster).await?;
    let (status, text) = cluster.get_page("/version")?;
    let versions = json!({ "etcdserver": "3.7.5", "etcdcluster": "3.7.0", "storage": "3.7.0" });
    assert_eq!((status, serde_json::from_str::<Value>(&text)?), (200, versions));
    Ok(())
}

#[tokio::test]
async fn process_variables_are_json() -> Result<()> {
    let cluster = single().await?;
    let (status, text) = cluster.get_page("/debug/vars")?;
    let variables: Value = serde_json::from_str(&text)?;
    assert!(
        status == 200 && variables["cmdline"].is_array() && variables["raft.status"].is_object(),
        "{text:?}"
    );
    Ok(())
}
