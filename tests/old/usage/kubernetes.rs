//! Runs the storage layer of Kubernetes' API server while leaders are killed, and the published tests of that
//! layer.

use crate::{
    harness::{process::Server, programs},
    usage::clients,
};
use std::{
    error::Error,
    path::{Path, PathBuf},
    process::Command,
};

const MEMBERS: usize = 3;
/// Packages with tests that require a store.
const TESTED: [&str; 2] = ["./pkg/storage/etcd3", "./pkg/storage/cacher"];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Number of SIGKILLs sent to the leader.
    #[arg(long, default_value_t = 2)]
    kills: u32,
    /// Short run: one member, killed once, without the published tests.
    #[arg(long)]
    smoke: bool,
    /// Run a complete API server instead of its storage layer alone. Building it takes about ten minutes.
    #[arg(long)]
    api_server: bool,
    /// Run the suite against etcd: any failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let server = if options.self_check { Server::Etcd } else { Server::Quorate };
    let program = programs::kubernetes()?;
    let (members, kills) = if options.smoke { (1, 1) } else { (MEMBERS, options.kills) };
    if options.api_server {
        let api_server = programs::kube_apiserver()?;
        let arguments = ["-api-server", api_server.to_str().ok_or("a path that is not UTF-8")?];
        return clients::run_during_kills(
            server,
            "Kubernetes' API server",
            Command::new(program).args(arguments),
            members,
            kills,
        );
    }
    let lived = clients::run_during_kills(
        server,
        "Kubernetes' storage layer",
        &mut Command::new(program),
        members,
        kills,
    )?;
    Ok(lived & (options.smoke || published(server)?))
}

/// Runs the published tests of the storage layer. Only the function that starts their store is replaced.
fn published(server: Server) -> Result<bool, Box<dyn Error>> {
    let store = server.binary()?;
    let output = Command::new("go")
        .args(["test", "-v", "-count=1"])
        .args(TESTED)
        .env("STORE", store)
        .current_dir(unpack()?)
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let count = |start: &str| text.lines().filter(|line| line.starts_with(start)).count();
    let (good, bad) = (count("--- PASS"), count("--- FAIL"));
    let passed = output.status.success() && good > 0;
    if !passed {
        println!("{text}{}", String::from_utf8_lossy(&output.stderr));
    }
    println!(
        "{}Kubernetes' own tests of its storage: {good} passed, {bad} failed",
        if passed { "" } else { "FAILED: " }
    );
    Ok(passed)
}

/// Copies the API server's library, and replaces the file that starts the store for tests.
fn unpack() -> Result<PathBuf, Box<dyn Error>> {
    let module = programs::workspace().join("tests/peers/kubernetes");
    let copy = programs::workspace().join("target/kubernetes");
    let found = Command::new("go")
        .args(["list", "-m", "-f", "{{.Dir}}", "k8s.io/apiserver"])
        .current_dir(&module)
        .output()?;
    let published = String::from_utf8(found.stdout)?;
    if !Path::new(published.trim()).is_dir() {
        return Err(format!(
            "the source of the API server was not found: {}",
            String::from_utf8_lossy(&found.stderr)
        )
        .into());
    }
    if copy.exists() {
        std::fs::remove_dir_all(&copy)?;
    }
    // Files in Go's module cache are read-only.
    let copied =
        Command::new("cp").args(["-r", "--no-preserve=mode", published.trim()]).arg(&copy).status()?;
    if !copied.success() {
        return Err(format!("copying {} ended with {copied}", published.trim()).into());
    }
    std::fs::copy(
        module.join("testdata/test_server.go"),
        copy.join("pkg/storage/etcd3/testserver/test_server.go"),
    )?;
    Ok(copy)
}
