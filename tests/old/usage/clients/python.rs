//! Runs the published test suites of PyPI clients unchanged: `etcd3gw` (v3 as JSON) and `python-etcd` (v2).

use crate::harness::{
    process::{Cluster, Server},
    programs,
};
use std::{
    error::Error,
    path::{Path, PathBuf},
    process::Command,
};

pub const BUILD: &str = "python3 -m venv venv
    venv/bin/pip install --quiet --requirement requirements.txt";
/// The tests of python-etcd without TLS and users: its tests of users expect responses from before etcd 2.2.
const V2_TESTS: &str = "etcd.tests.integration.test_simple";
const V3_TESTS: [&str; 2] = ["etcd3gw.tests.test_client", "etcd3gw.tests.test_etcd3gw"];

/// Folders of the installed clients.
#[derive(Debug)]
pub struct Suites {
    v2: PathBuf,
    v3: PathBuf,
}

pub fn install() -> Result<Suites, Box<dyn Error>> {
    Ok(Suites {
        v2: programs::install("peers/python-etcd", BUILD)?,
        v3: programs::install("peers/etcd3gw", BUILD)?,
    })
}

pub fn run(server: Server, suites: &Suites) -> Result<bool, Box<dyn Error>> {
    Ok(run_v3(server, &suites.v3)? & run_v2(server, &suites.v2)?)
}

fn run_v3(server: Server, folder: &Path) -> Result<bool, Box<dyn Error>> {
    let cluster = Cluster::start(server, 1, &[])?;
    let (_, port) = cluster.members[0].client.split_once(':').ok_or("no port")?;
    let url = format!("http://{}", cluster.members[0].client);
    run_tests("etcd3gw", folder, &V3_TESTS, &[("TOOZ_TEST_HTTP_URL", &url), ("TOOZ_TEST_ETCD_PORT", port)])
}

/// These tests start and kill members themselves, using any program named `etcd` in the path.
fn run_v2(server: Server, folder: &Path) -> Result<bool, Box<dyn Error>> {
    let server = if server == Server::Etcd { Server::EtcdV2 } else { server };
    let named = tempfile::tempdir()?;
    let program = "#!/bin/sh\nexec \"$SERVER\" \"$@\" --enable-v2=true 2>/dev/null\n";
    std::fs::write(named.path().join("etcd"), program)?;
    programs::output(Command::new("chmod").arg("+x").arg(named.path().join("etcd")))?;
    let path = format!("{}:{}", named.path().display(), std::env::var("PATH")?);
    let binary = server.binary()?;
    run_tests(
        "python-etcd",
        folder,
        &[V2_TESTS],
        &[("PATH", &path), ("SERVER", binary.to_str().ok_or("a path that is not UTF-8")?)],
    )
}

fn run_tests(
    name: &str,
    folder: &Path,
    modules: &[&str],
    environment: &[(&str, &str)],
) -> Result<bool, Box<dyn Error>> {
    let mut tests = Command::new("venv/bin/python");
    let output = tests
        .args(["-m", "unittest"])
        .args(modules)
        .envs(environment.iter().copied())
        .current_dir(folder)
        .output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    let ran = text.lines().find(|line| line.starts_with("Ran ")).unwrap_or("ran nothing");
    // Skipped tests would be reported after this word.
    let passed = output.status.success() && text.trim_end().ends_with("\nOK");
    println!("{}tests of PyPI's {name}: {ran}", if passed { "" } else { "FAILED: " });
    if !passed {
        println!("{text}");
    }
    Ok(passed)
}
