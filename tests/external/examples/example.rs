//! An example program in `tests/examples`. All print the same lines.

use harness::{authority::Authority, prelude::*};
use std::process::Command;

/// At this line, the program waits until a member was killed.
const KILL: &str = "kill a member, then press Enter";
const OUTPUT: [&str; 10] = [
    "leading",
    "locked",
    "saw 1",
    "saw 2",
    "saw 3",
    KILL,
    "saw 4",
    "saw 5",
    "saw 6",
    "still leading and locked",
];

pub struct Example {
    /// Name of the folder.
    pub name: &'static str,
    pub build: &'static str,
    pub run: &'static str,
}

impl Example {
    /// Builds the example; returns a command that passes its arguments on, and the errors to a file.
    fn command(&self) -> Result<Command> {
        let folder = programs::install(&format!("examples/{}", self.name), self.build)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {} \"$@\" 2>\"$ERRORS\"", self.run), self.name]).current_dir(folder);
        Ok(shell)
    }

    /// Kills the leader while the example runs.
    pub async fn run_with_kill(&self) -> Result<()> {
        let (mut command, mut cluster) = (self.command()?, Cluster::start(Server::Quorate, 3, &[]).await?);
        // Some clients use only the first endpoint, so the member that will be killed comes first.
        let leader = cluster.leader().await?;
        cluster.members.swap(0, leader);
        run(command.arg(cluster.endpoints()), &mut cluster, |cluster| cluster.members[0].kill()).await?;
        // Leadership and lock must be released.
        let left = cluster.members[1].client.range(message::range(message::OPEN, message::OPEN)).await?.kvs;
        let left: Vec<_> = left.iter().map(|kv| (&kv.key[..], &kv.value[..])).collect();
        assert_eq!(left, [(&b"example/number"[..], &b"6"[..])]);
        Ok(())
    }

    /// Runs the example against a member that requires a certificate.
    pub async fn run_with_tls(&self) -> Result<()> {
        let (mut command, authority) = (self.command()?, Authority::new()?);
        let (own, client, ca) = (authority.issue("member")?, authority.issue("client")?, authority.ca());
        let flags = [
            "--cert-file",
            &own.cert,
            "--key-file",
            &own.key,
            "--trusted-ca-file",
            &ca,
            "--client-cert-auth",
        ];
        let mut cluster = Cluster::prepare(Server::Quorate, 1, &flags)?;
        let url = format!("https://{}", cluster.start_with_tls().await?[0]);
        run(command.args([url, ca, client.cert, client.key]), &mut cluster, |_| Ok(())).await
    }
}

async fn run(
    command: &mut Command,
    cluster: &mut Cluster,
    fault: fn(&mut Cluster) -> Result<()>,
) -> Result<()> {
    let (errors, mut lines) = (cluster.path("errors"), Vec::new());
    let mut program = Process::spawn_with_input(command.env("ERRORS", &errors))?;
    while let Some(line) = program.next_line().await? {
        if line == KILL {
            fault(cluster)?;
            program.press_enter()?;
        }
        lines.push(line);
    }
    program.wait_success().await.context(std::fs::read_to_string(errors)?)?;
    assert_eq!(lines, OUTPUT);
    Ok(())
}
