//! Runs the test suite of npm's `etcd3` over TLS: the tests of the last release that contained them, with the
//! newest client.

use harness::{authority::Authority, prelude::*};
use std::{fs, process::Command};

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

#[tokio::test]
async fn the_tests_of_etcd3_pass() -> Result<()> {
    let (folder, authority) = (programs::install("peers/etcd3", BUILD)?, Authority::new()?);
    let own = authority.issue("member")?;
    // The tests contain a proxy, which presents the certificate of the member.
    for (file, name) in [
        (&authority.ca(), "certs/ca.crt"),
        (&own.cert, "certs/etcd0.localhost.crt"),
        (&own.key, "private/etcd0.localhost.key"),
    ] {
        fs::copy(file, folder.join("test/certs").join(name))?;
    }
    let mut cluster = Cluster::prepare(
        Server::Quorate,
        1,
        &["--cert-file", &own.cert, "--key-file", &own.key, "--bcrypt-cost=4"],
    )?;
    let address = cluster.start_with_tls().await?.remove(0);
    let mut mocha = Command::new("node_modules/.bin/mocha");
    mocha
        .args([
            "--exit",
            "--timeout=30s",
            "--require",
            "./setup.js",
            "--no-color",
            "--ignore",
            GONE,
            "test/*.test.js",
        ])
        .env("ETCD_ADDR", address)
        .env("SKIPPED", SKIPPED.map(|(name, _)| name).join("\n"));
    let report = programs::output(mocha.current_dir(folder))?;
    println!("{report}");
    assert_contains(&report, &[" 131 passing"]);
    Ok(())
}
