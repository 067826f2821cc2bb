//! Runs the claims of `tests/console` in a browser. `tests/heavy` includes this file, too.

use harness::prelude::*;
use serde_json::{Value, json};
use std::{path::PathBuf, process::Command};

pub fn install() -> Result<PathBuf> {
    // npm would delete the packages while another test uses them.
    programs::install(
        "console",
        "cmp -s package-lock.json installed || { npm ci --ignore-scripts; cp package-lock.json installed; }",
    )
}

pub fn screenshots() -> Option<PathBuf> {
    std::env::var_os("QUORATE_SCREENSHOTS").map(|name| programs::workspace().join(name))
}

/// The message begins with the first failed claim.
pub fn assert_no_failure(failure: Option<String>) {
    if let Some(output) = failure {
        panic!("{}", &output[output.find("FAILED").unwrap_or(0)..]);
    }
}

/// Runs a suite of `tests/console/run.js`, and carries out its orders. Returns its output if it has failed.
pub async fn run_claims(mut cluster: Cluster, mut settings: Value) -> Result<Option<String>> {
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
