//! Runs a child process while a session lasts.

use super::{
    guard::Guard,
    processes::{Processes, process_tree},
};
use crate::output::report;
use anyhow::{Context as _, Result};
use futures::{
    FutureExt as _,
    future::{pending, select_all},
};
use nix::sys::signal::Signal;
use quorate_client::{Error, Session};
use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io,
    os::unix::process::ExitStatusExt as _,
    pin::pin,
    process::Stdio,
};
use tokio::{
    process::Command,
    signal::unix::{self, SignalKind, signal},
    task::yield_now,
    time::{Instant, timeout_at},
};

/// The exit code after the session was lost: another attempt may succeed (`EX_TEMPFAIL`).
pub const LOST: u8 = 75;
/// Signals that are forwarded to the child process. Without a child, each of them ends this process.
const FORWARDED_SIGNALS: [Signal; 6] =
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGUSR1, Signal::SIGUSR2];

/// Once these are handled, a signal is lost unless this value lives. So a command has only one.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Signals that this process ignores, for example because of `nohup`, are also ignored by the child.
    /// But SIGINT always counts, because a shell makes the background jobs of a script ignore it.
    pub fn listen() -> io::Result<Self> {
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

    /// Waits for a signal, and returns the exit code for it.
    pub async fn interrupted(&mut self) -> u8 {
        128 + self.next().await as u8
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
    Ok(Signals::listen()?.interrupted().await)
}

pub struct Job<'a> {
    pub command: &'a [OsString],
    pub environment: &'a [(&'a str, &'a OsStr)],
    pub input: Stdio,
    /// The job must end before the deadline of this session, even if this process is killed or paused.
    pub session: Option<&'a Session>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    Exited(u8),
    /// The job has exited with `code` after a signal that asks to stop. Even 0 then does not prove finished work.
    Stopped {
        code: u8,
        signal: Signal,
    },
    Lost,
}

impl End {
    pub fn code(self) -> u8 {
        match self {
            Self::Exited(code) | Self::Stopped { code, .. } => code,
            Self::Lost => LOST,
        }
    }
}

/// Runs the job. Without a command, waits for a signal. When `lost` completes, the job is stopped: by the deadline of its
/// session, or at once if the result is `true`.
pub async fn run(job: Job<'_>, signals: &mut Signals, lost: impl Future<Output = bool>) -> Result<End> {
    let mut lost = pin!(lost);
    let Some((program, arguments)) = job.command.split_first() else {
        return Ok(tokio::select! {
            _ = lost => report_loss(),
            _ = signals.next() => End::Exited(0),
        });
    };
    let mut command = Command::new(program);
    command.args(arguments).envs(job.environment.iter().copied()).stdin(job.input);
    let mut guard = job.session.map(|session| Guard::start(session, &mut command)).transpose()?;
    // The child gets its own process group, so that all its processes can be stopped. But if there is a
    // terminal, the child must stay in the group that can use the terminal.
    let has_group = File::open("/dev/tty").is_err();
    if has_group {
        command.process_group(0);
    }
    let mut child = command.spawn().with_context(|| format!("cannot run {}", program.display()))?;
    let processes = Processes { first: i32::try_from(child.id().unwrap_or_default())?, has_group };
    guard.iter_mut().for_each(|guard| guard.watch(processes));
    let mut stop = None;
    let is_stop = |signal: &Signal| ![Signal::SIGUSR1, Signal::SIGUSR2].contains(signal);
    let end = loop {
        let postponing = async {
            match &mut guard {
                Some(guard) => guard.postpone().await,
                None => pending().await,
            }
        };
        tokio::select! {
            // If the guard has killed the job, the loss is the cause.
            biased;
            is_late = &mut lost => {
                let end = report_loss();
                let deadline = job.session.filter(|_| !is_late).map_or_else(Instant::now, Session::deadline);
                let earlier = process_tree(processes.first);
                processes.signal(Signal::SIGTERM);
                let _ = timeout_at(deadline, child.wait()).await;
                // The child may have ended and left other processes in its group. While these exist, the id
                // of the group cannot be reused.
                if has_group || child.id().is_some() {
                    processes.kill();
                }
                earlier.iter().for_each(|process| process.signal(Signal::SIGKILL));
                child.wait().await?;
                break end;
            }
            signal = signals.next() => {
                stop = stop.or(Some(signal).filter(is_stop));
                // A terminal sends these signals to the whole group itself.
                if has_group || ![Signal::SIGINT, Signal::SIGQUIT].contains(&signal) {
                    processes.signal(signal);
                }
            }
            status = child.wait() => {
                let status = status?;
                let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(1);
                let code = u8::try_from(code).unwrap_or(1);
                // A terminal or systemd signals both processes. The runtime needs a turn to notice that.
                yield_now().await;
                let stop = stop.or_else(|| signals.next().now_or_never().filter(is_stop));
                break stop.map_or(End::Exited(code), |signal| End::Stopped { code, signal });
            }
            () = postponing => {}
        }
    };
    if let Some(guard) = guard {
        guard.dismiss().await;
    }
    Ok(end)
}

fn report_loss() -> End {
    report(Error::Lost);
    End::Lost
}
