//! Command lines that both servers reject at start. The exit codes must be equal, and so must messages about
//! a single value.

use crate::harness::process::Server;
use std::{
    error::Error,
    process::{Command, Stdio},
};

/// Longer than any server needs to reject its command line.
const LIMIT_S: &str = "20s";

const REFUSED: &[&[&str]] = &[
    &["--no-such-flag"],
    &["argument"],
    &["--name"],
    &["--snapshot-count=many"],
    &["--pre-vote=maybe"],
    &["--watch-progress-notify-interval=soon"],
    &["--initial-cluster-state=old"],
    &["--listen-client-urls=x", "--advertise-client-urls=http://127.0.0.1:1"],
    &["--feature-gates=Nonsense=true"],
    &["--feature-gates=InitialCorruptCheck"],
    &["--feature-gates=InitialCorruptCheck=maybe"],
    &["--max-snapshots=x"],
    &["--max-snapshots=-1"],
    &["--v2-deprecation=x"],
    &["--cors=a.b"],
    &["--cors=http://a.b"],
    &["--cors=http://127.0.0.1:1,*"],
    &["--heartbeat-interval=0"],
    &["--election-timeout=50001"],
    &["--log-format=loud"],
    &["--enable-log-rotation=maybe"],
    &["--enable-log-rotation"],
    &["--enable-log-rotation", "--log-outputs=a,b"],
    &["--enable-log-rotation", "--log-outputs=a", "--log-rotation-config-json="],
    &["--enable-log-rotation", "--log-outputs=a", "--log-rotation-config-json={\"maxsize\": true}"],
];

/// Command lines that etcd and Quorate reject differently.
pub fn differences() -> Result<Vec<String>, Box<dyn Error>> {
    let mut found = Vec::new();
    for arguments in REFUSED {
        let (theirs, ours) =
            (invalid_value_error(Server::Etcd, arguments)?, invalid_value_error(Server::Quorate, arguments)?);
        if theirs != ours {
            found.push(format!("{}: etcd {theirs:?}, quorate {ours:?}", arguments.join(" ")));
        }
    }
    Ok(found)
}

/// Number of command lines compared.
pub const fn count() -> usize {
    REFUSED.len()
}

/// The exit code, and the line about an invalid value.
fn invalid_value_error(server: Server, arguments: &[&str]) -> Result<(Option<i32>, String), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let output = Command::new("timeout")
        .args(["--signal=KILL", LIMIT_S])
        .arg(server.binary()?)
        .args(arguments)
        .current_dir(folder.path())
        .env_clear()
        .stdin(Stdio::null())
        .output()?;
    let text =
        String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout);
    let line =
        text.lines().find(|line| line.starts_with("invalid ") && line.contains(" for ")).unwrap_or_default();
    Ok((output.status.code(), line.to_owned()))
}
