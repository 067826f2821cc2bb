//! Uses every page of the web console in Chromium. The claims are in `tests/console`.
//! They ask this test to kill, pause and start members, with lines such as `> kill 2`.
//!
//! To save a picture of every page, light and dark, on a desktop and on a phone, name a folder:
//! `QUORATE_SCREENSHOTS=target/pictures cargo test --test external console`.

use crate::browser::{assert_no_failure, install, run_claims, screenshots};
use crate::incidents::{self, Incident};
use harness::{prelude::*, users};
use serde_json::{Value, json};
use std::process::Command;

/// Logins at the last member expire after this time.
const TOKEN_TTL: &str = "10s";

#[tokio::test]
async fn the_first_page_names_the_cause_of_each_incident() -> Result<()> {
    assert_first_page(&incidents::slow_disk().await?).await?;
    assert_first_page(&incidents::slow_link().await?).await?;
    assert_first_page(&incidents::dead_member().await?).await?;
    assert_first_page(&incidents::no_leader().await?).await?;
    assert_first_page(&incidents::flooding_client().await?).await?;
    assert_first_page(&incidents::filling_quota().await?).await
}

/// Waits until the first page of the console names the cause of the incident.
async fn assert_first_page(incident: &Incident) -> Result<()> {
    let settings = json!({
        "members": [incident.cluster.members[incident.asked].client.address],
        "suite": "incident",
        "incident": { "kind": incident.kind, "words": incident.words, "login": incident.login },
        "screenshots": screenshots(),
    });
    // Tasks on this thread keep the incident going.
    let browse = move || -> Result<String> {
        programs::output(Command::new("node").args(["run.js", &settings.to_string()]).current_dir(install()?))
    };
    tokio::task::spawn_blocking(browse).await?.map(drop)
}

#[test]
fn the_scripts_for_browsers_are_typed_and_formatted() -> Result<()> {
    programs::output(Command::new("./check-sources").arg(programs::workspace()).current_dir(install()?))
        .map(drop)
}

#[test]
fn every_kind_of_kubernetes_is_decoded_to_its_json() -> Result<()> {
    let mut node = Command::new("node");
    programs::output(node.arg("kubernetes-fixtures.js").arg(programs::workspace()).current_dir(install()?))
        .map(drop)
}

/// The claims run in one browser and in order, because later ones use the keys and users of earlier ones.
#[tokio::test]
async fn every_page_works_in_a_browser() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &["--auto-tls", users::FAST_LOGINS])?;
    cluster.members[2].set("--auth-token", &web_tokens(TOKEN_TTL));
    let secure = cluster.start_with_tls().await?;
    check_claims(cluster, json!({ "suite": "all", "secure": secure })).await
}

#[tokio::test]
async fn keys_are_read_and_changed_with_tls_and_json_web_tokens() -> Result<()> {
    let flags = ["--auto-tls", users::FAST_LOGINS, "--auth-token", &web_tokens("1h")];
    let mut cluster = Cluster::prepare(Server::Quorate, 3, &flags)?;
    let secure = cluster.start_with_tls().await?;
    let token = users::enable(&cluster).await?;
    let settings =
        json!({ "suite": "secured", "secure": secure, "token": token, "password": users::PASSWORD });
    check_claims(cluster, settings).await
}

fn web_tokens(ttl: &str) -> String {
    let key = programs::workspace().join("web/tests/keys/p256.pem");
    format!("jwt,priv-key={},sign-method=ES256,ttl={ttl}", key.display())
}

async fn check_claims(cluster: Cluster, settings: Value) -> Result<()> {
    run_claims(cluster, settings).await.map(assert_no_failure)
}
