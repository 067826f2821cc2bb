//! A real Prometheus scrapes three members, loads the alert rules, and answers the queries of the Grafana dashboard.
//! It comes from conda-forge, which needs `micromamba`.

use harness::{message, prelude::*};
use serde_json::{Value, json};
use std::{fs, process::Command};

const DASHBOARD: &str = include_str!("../../packaging/examples/dashboard.json");

#[tokio::test]
async fn prometheus_answers_each_query_of_the_dashboard_and_of_the_alerts() -> Result<()> {
    let program = programs::from_conda("prometheus", "prometheus", "prometheus")?;
    let mut cluster = Cluster::start(Server::Quorate, 3, &[]).await?;
    let (folder, address) = (tempfile::tempdir()?, free_address()?);
    let settings = json!({
        "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
        "rule_files": [programs::workspace().join("packaging/examples/alerts.yaml")],
        "scrape_configs": [{ "job_name": "quorate", "static_configs": [{ "targets": cluster.addresses() }] }],
    });
    fs::write(folder.path().join("prometheus.yml"), settings.to_string())?;
    let _prometheus = Process::spawn(
        Command::new(program).arg(format!("--web.listen-address={address}")).current_dir(&folder),
    )?;
    let wait_for = async |query: &str, cluster: &Cluster| {
        eventually(&format!("{query} has a value"), async || {
            // Rates need requests, and one of them must be refused.
            cluster.set("key", "value").await?;
            let reads = message::all(vec![message::op(message::range("key", "")); 200]);
            ensure!(cluster.txn(reads).await.is_err());
            let answer = get(&address, "query", &format!("query={query}"))?;
            let mut series = answer["data"]["result"].as_array().into_iter().flatten();
            ensure!(series.any(|one| one["value"][1] != "NaN"), "{answer}");
            Ok(())
        })
        .await
    };

    wait_for("count(quorate_verdict_upgrade_open == 0) == 3", &cluster).await?;
    cluster.members[2].kill()?;
    wait_for(r#"ALERTS{alertname="quorateFinding", kind="member_down", member="m3"}"#, &cluster).await?;
    wait_for("max(quorate_verdict_level) == 1", &cluster).await?;
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    for panel in dashboard["panels"].as_array().context("no panels")? {
        for target in panel["targets"].as_array().context("no targets")? {
            let query = target["expr"].as_str().context("no query")?;
            wait_for(&query.replace("$job", "quorate").replace("$__rate_interval", "1m"), &cluster).await?;
        }
    }
    let rules = get(&address, "rules", "type=alert")?;
    let groups = rules["data"]["groups"].as_array().context("no groups")?;
    for rule in groups.iter().flat_map(|group| group["rules"].as_array().into_iter().flatten()) {
        assert_eq!(rule["health"], "ok", "{rule}");
    }
    Ok(())
}

fn get(address: &str, path: &str, parameter: &str) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "--get", "--data-urlencode", parameter]);
    Ok(serde_json::from_str(&programs::output(curl.arg(format!("http://{address}/api/v1/{path}")))?)?)
}
