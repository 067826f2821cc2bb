//! Runs the storage layer of Kubernetes' API server while leaders are killed, and the published tests of that
//! layer. Building the layer takes four minutes, and the complete API server ten.

#[path = "../external/clients/leader_kills.rs"]
mod leader_kills;

use harness::{files, prelude::*};
use leader_kills::run_during_kills;
use std::{fs, path::Path, process::Command};

const KILLS: usize = 2;
/// Packages with tests that require a store.
const TESTED: [&str; 2] = ["./pkg/storage/etcd3", "./pkg/storage/cacher"];

fn program() -> Result<Command> {
    Ok(Command::new(programs::go_build("kubernetes", ".", "kubernetes")?))
}

#[tokio::test]
async fn the_storage_layer_keeps_its_guarantees_while_leaders_are_killed() -> Result<()> {
    run_during_kills(&mut program()?, 3, KILLS).await.map(drop)
}

#[tokio::test]
async fn the_storage_layer_keeps_its_guarantees_when_the_only_member_is_killed() -> Result<()> {
    run_during_kills(&mut program()?, 1, 1).await.map(drop)
}

#[tokio::test]
async fn the_api_server_keeps_its_guarantees_while_leaders_are_killed() -> Result<()> {
    let package = "k8s.io/kubernetes/cmd/kube-apiserver";
    let api_server = programs::go_build("kubernetes/kube-apiserver", package, "kube-apiserver")?;
    run_during_kills(program()?.arg("-api-server").arg(api_server), 3, KILLS).await.map(drop)
}

/// Only the function that starts the store for these tests is replaced.
#[tokio::test]
async fn the_published_tests_of_the_storage_layer_pass() -> Result<()> {
    // The build fetches the source.
    program()?;
    let module = programs::workspace().join("tests/peers/kubernetes");
    let copy = programs::workspace().join("target/kubernetes-apiserver");
    let list = ["list", "-m", "-f", "{{.Dir}}", "k8s.io/apiserver"];
    let published = programs::output(Command::new("go").args(list).current_dir(&module))?;
    files::copy(Path::new(published.trim()), &copy)?;
    // Files in Go's module cache are read-only.
    programs::output(Command::new("chmod").args(["-R", "u+w"]).arg(&copy))?;
    fs::copy(
        module.join("testdata/test_server.go"),
        copy.join("pkg/storage/etcd3/testserver/test_server.go"),
    )?;
    let mut go = Command::new("go");
    go.args(["test", "-v", "-count=1"]).args(TESTED).env("STORE", programs::quorate()?);
    let passed =
        programs::output(go.current_dir(copy))?.lines().filter(|line| line.starts_with("--- PASS")).count();
    println!("{passed} tests passed");
    assert!(passed > 0);
    Ok(())
}
