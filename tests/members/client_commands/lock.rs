//! `quorate lock`.

use super::shell::{Shell, TTL_S, start, total, wait_for_keys, wait_for_watches};
use futures::future::try_join_all;
use harness::{prelude::*, wait::assert_within};
use nix::sys::signal::Signal;
use std::{cell::Cell, fs, os::unix::process::CommandExt as _, process::Command};

/// Records the start and the end of a hold in the file `ledger`.
const HOLD: &str = "lock ledger -- sh -c 'echo in $QUORATE_FENCING_TOKEN; sleep 0.02; \
                    echo out $QUORATE_FENCING_TOKEN' >>ledger";
/// Number of holds between two faults.
const HOLDS_BETWEEN: usize = 5;

/// Checks that no holds overlap and that their tokens increase; returns the number of holds. A token is the
/// revision of the request, so the lock was also granted in the order of the requests.
fn check_ledger(shell: &Shell) -> Result<usize> {
    let text = shell.read("ledger");
    let tokens = text.lines().filter_map(|line| line.strip_prefix("in ")).map(str::parse);
    let tokens = tokens.collect::<Result<Vec<u64>, _>>()?;
    assert_eq!(text, tokens.iter().map(|token| format!("in {token}\nout {token}\n")).collect::<String>());
    assert!(tokens.is_sorted_by(|one, next| one < next), "{tokens:?}");
    Ok(tokens.len())
}

/// Waits until the process with the ID in this line has ended.
async fn wait_gone(line: Option<String>) -> Result<()> {
    let id: u32 = line.context("the command has ended")?.parse()?;
    let is_gone = async || Ok(fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default().is_empty());
    eventually("no process of the command runs without the lock", is_gone).await
}

#[tokio::test]
async fn a_lock_has_one_holder_at_a_time_and_wakes_one_waiter() -> Result<()> {
    let ((clients, times), (cluster, shell)) = (sized((10, 2), (20, 50)), start(3).await?);
    // Keys of another format in the same directory must not count as waiters.
    eventually("a key is written", async || Ok(Some(cluster.set("ledger/notes", "x").await?))).await?;
    let mut first = shell.spawn("lock ledger --ttl 600")?;
    first.wait_logged(&["ledger/"]).await?;
    let release = async {
        wait_for_keys(&cluster, "ledger", 2 + clients).await?;
        first.stop().await
    };
    tokio::try_join!(try_join_all((0..clients).map(|_| shell.repeat(times, HOLD))), release)?;
    let (holds, events) = (check_ledger(&shell)?, total(&cluster, "etcd_debugging_mvcc_events_total")?);
    assert_eq!(holds, clients * times);
    // A holder also watches its own key.
    assert!((1..=2 * (1 + holds)).contains(&events), "{holds} holds caused {events} events");
    Ok(())
}

#[tokio::test]
async fn a_lock_has_one_holder_at_a_time_while_leaders_are_killed() -> Result<()> {
    let ((kills, clients), (mut cluster, shell)) = (sized((1, 3), (12, 6)), start(3).await?);
    let (holds, is_over) = (Cell::new(0), Cell::new(false));
    let hold = async |_| {
        while !is_over.get() {
            shell.run(HOLD).await?;
            holds.set(holds.get() + 1);
        }
        Ok(())
    };
    let progress = async || shell.wait_for_lines("ledger", 2 * (holds.get() + clients + HOLDS_BETWEEN)).await;
    let faults = async {
        for _ in 0..kills {
            cluster.start_all().await?;
            progress().await?;
            cluster.kill_leader().await?;
            progress().await?;
        }
        is_over.set(true);
        anyhow::Ok(())
    };
    tokio::try_join!(try_join_all((0..clients).map(hold)), faults)?;
    assert_eq!(check_ledger(&shell)?, holds.get());
    Ok(())
}

#[tokio::test]
async fn a_paused_holder_loses_the_lock_and_stops_its_command() -> Result<()> {
    let (_cluster, shell) = start(3).await?;
    let deaf = "echo $QUORATE_FENCING_TOKEN; (trap '' TERM; exec sleep 300) & echo $!; wait";
    fs::write(shell.folder.join("deaf"), deaf)?;
    let mut holder = shell.spawn(&format!("lock ledger --ttl {TTL_S} -- sh deaf"))?;
    let (token, child) = (holder.next_line().await?.unwrap_or_default(), holder.next_line().await?);
    holder.pause()?;
    let paused = Instant::now();
    shell.run("lock ledger -- sh -c 'echo $QUORATE_FENCING_TOKEN' >next").await?;
    assert_within("the lock passes on", paused.elapsed(), Duration::from_secs(TTL_S + 1));
    assert!(token.parse::<u64>()? < shell.read("next").trim().parse()?, "the old token is not outdated");
    wait_gone(child).await?;
    holder.resume()?;
    holder.wait_failure(&["ownership lost"]).await.map(drop)
}

#[tokio::test]
async fn a_lock_passes_on_from_a_killed_holder() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    let mut holder = shell.spawn("lock ledger --ttl 2")?;
    holder.wait_logged(&["ledger/"]).await?;
    holder.kill()?;
    shell.run("lock ledger -- true").await.map(drop)
}

#[tokio::test]
async fn a_holder_forwards_a_signal_to_all_processes_of_its_command() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    fs::write(shell.folder.join("nested"), "sh -c 'echo $$; exec sleep 300'; :")?;
    let mut holder = shell.spawn("lock ledger --ttl 600 -- sh nested")?;
    let inner = holder.next_line().await?;
    // Not SIGHUP: the holder ignores it if the tests run under `nohup`.
    holder.signal(Signal::SIGUSR1)?;
    assert_eq!(holder.wait_end().await?.code(), Some(128 + Signal::SIGUSR1 as i32));
    wait_gone(inner).await
}

#[tokio::test]
async fn all_processes_of_a_command_end_with_a_killed_holder() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    fs::write(shell.folder.join("job"), "sleep 300 & echo $!; setsid sleep 300 & echo $!; wait")?;
    let mut holder = shell.spawn("lock ledger --ttl 600 -- sh job")?;
    let (child, detached) = (holder.next_line().await?, holder.next_line().await?);
    // The holder watches its key only after it has told the guard about the job.
    wait_for_watches(&cluster, 1).await?;
    holder.signal(Signal::SIGKILL)?;
    wait_gone(child).await?;
    wait_gone(detached).await
}

#[tokio::test]
async fn a_command_ends_with_a_holder_that_is_killed_just_as_the_command_starts() -> Result<()> {
    let (_cluster, shell) = start(1).await?;
    fs::write(shell.folder.join("job"), "echo $QUORATE_GUARD; echo $$; exec sleep 300")?;
    let mut holder = shell.spawn("lock ledger --ttl 600 -- sh job")?;
    let (mark, job) = (holder.next_line().await?.unwrap_or_default(), holder.next_line().await?);
    // No test can hit that moment. This second guard is in the same state: its input ends before it has named a process.
    programs::output(Command::new(programs::quorate()?).arg0("job-guard").arg(mark))?;
    wait_gone(job).await
}

#[tokio::test]
async fn a_client_that_does_not_wait_for_a_lock_leaves_its_line() -> Result<()> {
    let (cluster, shell) = start(1).await?;
    let mut holder = shell.spawn("lock ledger --ttl 600")?;
    holder.wait_logged(&["ledger/"]).await?;
    for option in ["--no-wait", "--timeout 1"] {
        let mut late = shell.spawn(&format!("lock ledger --ttl 600 {option} -- touch ran"))?;
        assert_eq!(late.wait_end().await?.code(), Some(124), "{}", late.last_lines());
        wait_for_keys(&cluster, "ledger", 1).await?;
    }
    assert!(!shell.folder.join("ran").exists());
    holder.stop().await?;
    shell.run("lock ledger --no-wait -- true").await.map(drop)
}
