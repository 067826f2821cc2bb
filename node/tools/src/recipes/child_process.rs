//! Runs a child process while a session lasts.

use crate::output::{Outcome, report};
use anyhow::Context as _;
use futures::future::{pending, select_all};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use std::{
    ffi::OsString,
    fs::{self, File},
    future::Future,
    io,
    os::unix::process::ExitStatusExt as _,
    pin::pin,
    process::{ExitCode, Stdio},
};
use tokio::{
    process::Command,
    signal::unix::{self, SignalKind, signal},
    time::{Instant, timeout_at},
};

/// The exit code after the session was lost: another attempt may succeed (`EX_TEMPFAIL`).
pub const LOST: u8 = 75;
/// Signals that are forwarded to the child process. Without a child, each of them ends this process.
const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];

struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Signals that this process ignores, for example because of `nohup`, are also ignored by the child.
    /// But SIGINT always counts, because a shell makes the background jobs of a script ignore it.
    fn listen() -> io::Result<Self> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let ignored = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        let is_handled = |signal: &Signal| {
            ignored.unwrap_or_default() >> (*signal as i32 - 1) & 1 == 0 || *signal == Signal::SIGINT
        };
        let handled = FORWARDED_SIGNALS.into_iter().filter(is_handled);
        handled
            .map(|handled| Ok((handled, signal(SignalKind::from_raw(handled as i32))?)))
            .collect::<io::Result<_>>()
            .map(Self)
    }

    async fn next(&mut self) -> Signal {
        if self.0.is_empty() {
            return pending().await;
        }
        let each = self.0.iter_mut().map(|(signal, stream)| {
            Box::pin(async {
                stream.recv().await;
                *signal
            })
        });
        select_all(each).await.0
    }
}

/// Waits for a signal to end, and returns the exit code for it.
pub async fn interrupted() -> io::Result<u8> {
    let signal = Signals::listen()?.next().await;
    Ok(128 + signal as u8)
}

/// Runs the command and returns its exit code. Without a command, waits for a signal. `lost` completes with a
/// deadline when the session is lost, and the child is then stopped by that deadline.
pub async fn run(
    command: &[OsString],
    environment: &[(&str, &str)],
    input: Stdio,
    lost: impl Future<Output = Instant>,
) -> Outcome {
    let mut lost = pin!(lost);
    let mut signals = Signals::listen()?;
    let Some((program, arguments)) = command.split_first() else {
        return Ok(tokio::select! {
            _ = lost => report_loss(),
            _ = signals.next() => ExitCode::SUCCESS,
        });
    };
    let mut command = Command::new(program);
    command.args(arguments).envs(environment.iter().copied()).stdin(input);
    // The child gets its own process group, so that all its processes can be stopped. But if there is a
    // terminal, the child must stay in the group that can use the terminal.
    let has_group = File::open("/dev/tty").is_err();
    if has_group {
        command.process_group(0);
    }
    let mut child = command.spawn().with_context(|| format!("cannot run {}", program.display()))?;
    let id = i32::try_from(child.id().unwrap_or_default())?;
    let signal_all = |signal| {
        if has_group {
            // The group may just have ended.
            let _ = kill(Pid::from_raw(-id), signal);
        } else {
            process_tree(id).iter().for_each(|process| process.signal(signal));
        }
    };
    loop {
        tokio::select! {
            status = child.wait() => {
                let status = status?;
                let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
                return Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)));
            }
            end = &mut lost => {
                let code = report_loss();
                let process_tree = process_tree(id);
                signal_all(Signal::SIGTERM);
                let _ = timeout_at(end, child.wait()).await;
                // The child may have ended and left other processes in its group. While these exist, the id
                // of the group cannot be reused.
                if has_group {
                    signal_all(Signal::SIGKILL);
                }
                process_tree.iter().for_each(|process| process.signal(Signal::SIGKILL));
                let _ = child.start_kill();
                child.wait().await?;
                return Ok(code);
            }
            // A terminal sends these signals to the whole group itself.
            signal = signals.next() => if has_group || ![Signal::SIGINT, Signal::SIGQUIT].contains(&signal) {
                signal_all(signal);
            },
        }
    }
}

fn report_loss() -> ExitCode {
    report("ownership lost: the session could not be renewed in time, or another client deleted the key");
    ExitCode::from(LOST)
}

/// A process. The start time distinguishes it from a later one with the same id.
#[derive(PartialEq, Eq)]
struct Process {
    id: i32,
    started: String,
}

impl Process {
    fn of(id: i32) -> Option<Self> {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        // The twentieth field after the name. The name is in parentheses and can contain any characters.
        let started = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.to_owned();
        Some(Self { id, started })
    }

    fn signal(&self, signal: Signal) {
        if Self::of(self.id).as_ref() == Some(self) {
            let _ = kill(Pid::from_raw(self.id), signal);
        }
    }
}

/// A process and all its descendants.
fn process_tree(first: i32) -> Vec<Process> {
    let mut found: Vec<Process> = Process::of(first).into_iter().collect();
    let mut looked_at = 0;
    while let Some(parent) = found.get(looked_at) {
        let threads = fs::read_dir(format!("/proc/{}/task", parent.id)).into_iter().flatten().flatten();
        let children: String =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
        found.extend(children.split_whitespace().filter_map(|id| Process::of(id.parse().ok()?)));
        looked_at += 1;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{io::BufRead as _, process};

    #[test]
    fn descendants_of_a_command_are_found_and_stopped() {
        let mut shell = process::Command::new("sh");
        let mut shell =
            shell.args(["-c", "sh -c 'sleep 60 & echo $!; wait'; :"]).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        io::BufReader::new(shell.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let found = process_tree(i32::try_from(shell.id()).unwrap());
        assert_eq!((found.len(), found.last().map(|process| process.id)), (3, line.trim().parse().ok()));
        found.iter().for_each(|process| process.signal(Signal::SIGKILL));
        assert!(!shell.wait().unwrap().success());
    }
}
