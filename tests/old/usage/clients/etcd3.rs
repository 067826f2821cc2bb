//! Runs the test suite of npm's `etcd3` over TLS: the tests of the last release that contained them, with the
//! newest client.

use crate::harness::{
    authority::Authority,
    process::{Cluster, Server, Site},
    programs,
};
use serde::Deserialize;
use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Places the newest client where the tests expect it.
const BUILD: &str = "npm ci --ignore-scripts
    cp -r node_modules/etcd3-tests/lib/test .
    ln -sfn node_modules/etcd3/lib src
    mkdir -p test/certs/certs test/certs/private";

/// Tests of parts that the client no longer has.
const GONE: &str = "test/{backoff,kv,memoize,shared-pool}.test.js";

/// Prefixes of tests that cannot pass, with the reason.
const SKIPPED: [(&str, &str); 4] = [
    (
        "roles and auth password auth automatically retrieves a new token",
        "the client's copy of the gRPC library does not accept its metadata",
    ),
    ("lease() crons", "they stop the clock, which the client needs to connect"),
    ("lease() reports a loss and errors if the client is invalid", NO_SUCH_ERROR),
    ("connection pool rejects hitting invalid hosts", NO_SUCH_ERROR),
];
const NO_SUCH_ERROR: &str = "it expects an error that the client no longer has";

/// Mocha's report.
#[derive(Deserialize)]
struct Report {
    passes: Vec<Test>,
    failures: Vec<Test>,
    pending: Vec<Test>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Test {
    full_title: String,
    err: Failure,
}

#[derive(Deserialize)]
struct Failure {
    message: Option<String>,
}

pub fn install() -> Result<PathBuf, Box<dyn Error>> {
    programs::install("peers/etcd3", BUILD)
}

pub fn run(server: Server, folder: &Path) -> Result<bool, Box<dyn Error>> {
    let authority = Authority::new()?;
    let own = authority.issue("member")?;
    // The tests contain a proxy, which presents the certificate of the member.
    for (file, name) in [
        (&authority.ca(), "certs/ca.crt"),
        (&own.cert, "certs/etcd0.localhost.crt"),
        (&own.key, "private/etcd0.localhost.key"),
    ] {
        fs::copy(file, folder.join("test/certs").join(name))?;
    }
    let flags = own.flags("cert-file", "key-file");
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    let mut cluster = Cluster::prepare(server, Site::on_loopback(1)?, &flags)?;
    let address = cluster.start_with_tls()?.remove(0);
    let report = cluster.folder().join("report.json");
    let output = Command::new("node_modules/.bin/mocha")
        .args(["--exit", "--require", "./setup.js", "--reporter", "json", "--reporter-option"])
        .arg(format!("output={}", report.display()))
        .args(["--ignore", GONE, "test/*.test.js"])
        .env("ETCD_ADDR", address)
        .env("SKIPPED", SKIPPED.map(|(name, _)| name).join("\n"))
        .current_dir(folder)
        .output()?;
    let report = fs::read(report)
        .map_err(|error| format!("no report ({error}): {}", String::from_utf8_lossy(&output.stderr)))?;
    let Report { passes, failures, pending } = serde_json::from_slice(&report)?;
    println!(
        "tests of npm's etcd3: {} passed, {} failed, {} skipped:",
        passes.len(),
        failures.len(),
        pending.len()
    );
    for (start, reason) in SKIPPED {
        println!(
            "  {} of {start}: {reason}",
            pending.iter().filter(|test| test.full_title.starts_with(start)).count()
        );
    }
    let by_authors = |test: &&Test| !SKIPPED.iter().any(|(start, _)| test.full_title.starts_with(start));
    pending
        .iter()
        .filter(by_authors)
        .for_each(|test| println!("  {}: skipped by its authors", test.full_title));
    failures.iter().for_each(|test| {
        println!("FAILED: {}: {}", test.full_title, test.err.message.as_deref().unwrap_or_default())
    });
    Ok(output.status.success() && failures.is_empty() && !passes.is_empty())
}
