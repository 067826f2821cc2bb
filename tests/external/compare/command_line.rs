//! Command lines that both servers reject at start. The exit codes must be equal, and so must messages about
//! a single value.

use harness::prelude::*;
use std::process::Command;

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

#[tokio::test]
async fn invalid_command_lines_are_rejected_like_in_etcd() -> Result<()> {
    for arguments in REFUSED {
        let (etcd, quorate) =
            (reject(Server::Etcd, arguments).await?, reject(Server::Quorate, arguments).await?);
        assert_eq!(etcd, quorate, "{arguments:?}");
    }
    Ok(())
}

/// Returns the exit code, and the line about an invalid value.
async fn reject(server: Server, arguments: &[&str]) -> Result<(i32, Option<String>)> {
    let folder = tempfile::tempdir()?;
    let mut process =
        Process::spawn(Command::new(server.binary()?).args(arguments).current_dir(&folder).env_clear())?;
    let accepted = || format!("{} accepts {arguments:?}", server.name());
    let code = process.wait_end().await.with_context(accepted)?.code().filter(|code| *code != 0);
    let text = process.log_text()?;
    let line = text.lines().find(|line| line.starts_with("invalid ") && line.contains(" for "));
    Ok((code.with_context(accepted)?, line.map(str::to_owned)))
}
