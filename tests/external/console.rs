//! Uses every page of the web console in Chromium, and imports in Firefox. The claims are in `tests/console`.
//! They ask this test to kill, pause and start members, with lines such as `> kill 2`.
//!
//! To save a picture of every page, light and dark, on a desktop and on a phone, name a folder:
//! `QUORATE_SCREENSHOTS=target/pictures cargo test --test external console`.

use crate::incidents::{self, Incident};
use harness::{prelude::*, users};
use serde_json::{Value, json};
use std::{path::PathBuf, process::Command};

/// Logins at the last member expire after this time.
const TOKEN_TTL: &str = "10s";

fn install() -> Result<PathBuf> {
    // npm would delete the packages while another test uses them.
    programs::install(
        "console",
        "cmp -s package-lock.json installed || { npm ci --ignore-scripts; cp package-lock.json installed; }",
    )
}

fn screenshots() -> Option<PathBuf> {
    std::env::var_os("QUORATE_SCREENSHOTS").map(|name| programs::workspace().join(name))
}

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

/// Playwright's driver for an unchanged Firefox is experimental, and can lose a page or the browser. Such a run
/// decides nothing, so it is repeated once. A run with a failed assertion, wait or request is never repeated.
#[tokio::test]
async fn imports_work_in_firefox() -> Result<()> {
    const DECIDED: [&str; 4] = ["AssertionError", "TimeoutError", "Error: v3/", "Error: console/"];
    let run = async || {
        run_claims(Cluster::start(Server::Quorate, 1, &[]).await?, json!({ "suite": "firefox" })).await
    };
    let mut failure = run().await?;
    if failure.as_ref().is_some_and(|output| !DECIDED.iter().any(|error| output.contains(error))) {
        failure = run().await?;
    }
    assert_no_failure(failure);
    Ok(())
}

fn web_tokens(ttl: &str) -> String {
    let key = programs::workspace().join("web/tests/keys/p256.pem");
    format!("jwt,priv-key={},sign-method=ES256,ttl={ttl}", key.display())
}

async fn check_claims(cluster: Cluster, settings: Value) -> Result<()> {
    run_claims(cluster, settings).await.map(assert_no_failure)
}

/// The summary of a failed stage has only the first lines of a panic, so the message begins with the failed claim.
fn assert_no_failure(failure: Option<String>) {
    if let Some(output) = failure {
        panic!("{}", &output[output.find("FAILED").unwrap_or(0)..]);
    }
}

/// Runs a suite of `tests/console/run.js`, and carries out its orders. Returns its output if it has failed.
async fn run_claims(mut cluster: Cluster, mut settings: Value) -> Result<Option<String>> {
    let folder = install()?;
    let pids = cluster.members.iter().map(|member| Ok(member.pid()?.as_raw()));
    settings["pids"] = json!(pids.collect::<Result<Vec<_>>>()?);
    settings["members"] = json!(cluster.addresses());
    settings["quorate"] = json!(programs::quorate()?);
    settings["screenshots"] = json!(screenshots());
    let mut claims = Process::spawn_with_input(
        Command::new("node").args(["run.js", &settings.to_string()]).current_dir(folder),
    )?;
    let mut printed = Vec::new();
    while let Some(line) = claims.next_line().await? {
        let Some((order, number)) = line.strip_prefix("> ").and_then(|order| order.split_once(' ')) else {
            println!("{line}");
            printed.push(line);
            continue;
        };
        let member = &mut cluster.members[number.parse::<usize>()?];
        match order {
            "kill" => member.kill()?,
            "start" => member.spawn()?,
            "pause" => member.pause()?,
            "resume" => member.resume()?,
            _ => bail!("unknown order {order}"),
        }
        claims.press_enter()?;
    }
    Ok((!claims.wait_end().await?.success()).then(|| printed.join("\n")))
}
