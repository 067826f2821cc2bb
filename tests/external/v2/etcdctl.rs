//! Runs etcdctl 3.4 with the v2 API against both servers and compares its output.

use super::pair::Pair;
use harness::prelude::*;
use std::process::Command;

const COMMANDS: &[&str] = &[
    "set /a/b 1",
    "get /a/b",
    "set --swap-with-value 0 /a/b 2",
    "set --swap-with-value 1 /a/b 2",
    "mk /a/b 3",
    "mkdir /a/c",
    "mk --in-order /a/c 4",
    "update /a/b 5",
    "update /a/none 5",
    "ls -r --sort -p /",
    "rm --with-value 4 /a/b",
    "rm /a/b",
    "rmdir /a",
    "get /a/b",
    "user add root:r",
    "user add ann:a",
    "user list",
    "role add web",
    "role add web",
    "role grant web --path=/web/* --readwrite",
    "role get web",
    "user grant ann --roles web",
    "user get ann",
    "auth enable",
    "role list",
    "--username root:r role list",
    "--username root:r role revoke guest --path=/* --write",
    "set /web/a 1",
    "--username ann:a set /web/a 1",
    "--username ann:a set /x 1",
    "--username ann:a ls -r /web/",
    "--username root:r user revoke ann --roles web",
    "--username ann:a get /web/a",
    "--username root:r user passwd none",
    "--username root:r user remove ann",
    "--username root:r role remove web",
    "auth disable",
    "--username root:r auth disable",
    "role remove guest",
    "user remove root",
    "rm -r /a",
    "rm -r /web",
];

#[tokio::test]
async fn etcdctl_prints_the_same_output() -> Result<()> {
    let pair = Pair::start().await?;
    pair.reset()?;
    let mut successes = 0;
    for arguments in COMMANDS {
        let etcd = etcdctl(&pair.etcd, arguments).await?;
        assert_eq!(etcd, etcdctl(&pair.quorate, arguments).await?, "etcdctl {arguments}");
        successes += usize::from(etcd.0 == Some(0));
    }
    assert!(successes > COMMANDS.len() / 2, "only {successes} commands succeed");
    Ok(())
}

/// Returns the exit code and the output.
async fn etcdctl(client: &Client, arguments: &str) -> Result<(Option<i32>, String)> {
    let mut command = Command::new(programs::etcd_v2_tool("etcdctl")?);
    command.env("ETCDCTL_API", "2").args(["--endpoints", &format!("http://{client}")]);
    let mut process = Process::spawn(command.args(arguments.split(' ')))?;
    Ok((process.wait_end().await?.code(), process.log_text()?))
}
