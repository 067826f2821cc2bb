//! Runs the published test suites of PyPI clients unchanged: `etcd3gw` (v3 as JSON) and `python-etcd` (v2).

use harness::prelude::*;
use std::process::Command;

/// Installs the packages of a folder in `tests/peers`; returns its Python.
pub fn python(name: &str) -> Result<Command> {
    let script =
        "python3 -m venv venv && venv/bin/pip install --quiet --no-compile --requirement requirements.txt";
    let folder = programs::install(&format!("peers/{name}"), script)?;
    let mut python = Command::new(folder.join("venv/bin/python"));
    python.current_dir(folder);
    Ok(python)
}

async fn run_tests(python: &mut Command, modules: &[&str], count: usize) -> Result<()> {
    let text = Process::spawn(python.args(["-m", "unittest"]).args(modules))?.wait_success().await?;
    // Skipped tests would be reported after the word "OK".
    assert_contains(&text, &[&format!("\nRan {count} tests "), "\nOK\n"]);
    Ok(())
}

#[tokio::test]
async fn the_tests_of_etcd3gw_pass() -> Result<()> {
    let (mut python, cluster) = (python("etcd3gw")?, Cluster::start(Server::Quorate, 1, &[]).await?);
    let (_, port) = cluster.address.split_once(':').context("no port")?;
    python.env("TOOZ_TEST_HTTP_URL", format!("http://{}", cluster.address)).env("TOOZ_TEST_ETCD_PORT", port);
    run_tests(&mut python, &["etcd3gw.tests.test_client", "etcd3gw.tests.test_etcd3gw"], 39).await
}

/// These tests start and kill members themselves, using any program named `etcd` in the path. The tests of
/// TLS and users are left out: they expect responses from before etcd 2.2.
#[tokio::test]
async fn the_tests_of_python_etcd_pass() -> Result<()> {
    let mut python = python("python-etcd")?;
    let path =
        format!("{}/tests/peers/python-etcd:{}", programs::workspace().display(), std::env::var("PATH")?);
    python.env("PATH", path).env("SERVER", programs::quorate()?);
    run_tests(&mut python, &["patient", "etcd.tests.integration.test_simple"], 17).await
}
