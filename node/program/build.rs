//! Finds the commit that `--version` names. A build without git can set the variable `QUORATE_COMMIT`.

use std::{path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    // An archive of the sources may lie inside the repository of another project.
    if std::env::var_os("QUORATE_COMMIT").is_some() || !Path::new("../../.git").exists() {
        return;
    }
    if let Some(commit) = git(&["rev-parse", "HEAD"]) {
        println!("cargo::rustc-env=QUORATE_COMMIT={commit}");
    }
    // Git appends to this log whenever the checkout moves to another commit.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output =
        Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
