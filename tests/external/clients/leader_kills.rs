//! Kills leaders under a Go program of `tests/peers` that checks its own results.

use harness::prelude::*;
use std::process::Command;

/// Waits until all parts of the program have made progress.
async fn progress(program: &mut Process) -> Result<()> {
    while program.next_line().await?.with_context(|| program.last_lines())? != "going on" {}
    Ok(())
}

/// The program must make progress while the killed member is down, if there are others, and after its
/// restart. Returns the output of the program.
pub async fn run_during_kills(command: &mut Command, members: usize, kills: usize) -> Result<String> {
    let mut cluster = Cluster::start(Server::Quorate, members, &[]).await?;
    command.args(["-endpoints", &cluster.endpoints()]).env("TMPDIR", cluster.folder());
    let mut program = Process::spawn_with_input(command)?;
    progress(&mut program).await?;
    for _ in 0..kills {
        cluster.kill_leader().await?;
        if members > 1 {
            program.press_enter()?;
            progress(&mut program).await?;
        }
        cluster.start_all().await?;
        program.press_enter()?;
        progress(&mut program).await?;
    }
    program.wait_success().await
}
