//! The fence: an alarm that makes all members of the source reject writes.
//!
//! A second process, the guard, raises the fence and holds it. If the migrating process ends in any way
//! before the switch-over is complete, the guard lowers the fence, so the source accepts writes again.
//!
//! ```text
//!  request     guard                                        response
//!  raise       activates the alarm FENCE                    ok, or the error
//!  keep R      activates the alarm MOVED, and ends if the   ok, or the error
//!              newest revision is still R
//!  end of file deactivates its alarms
//! ```

use super::{input, source};
use crate::{
    client::Client,
    output::{Outcome, print_line, report},
};
use anyhow::{Context as _, Result, bail};
use quorate_web::proto::etcdserverpb::alarm_request::AlarmAction;
use std::{
    io::{BufRead, BufReader, Write},
    os::unix::process::CommandExt,
    process::{Child, ChildStdout, Command, ExitCode, Stdio},
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, timeout},
};
use tonic::Status;

/// Selects the guard. The other arguments are those of the first process.
pub const HOLD: &str = "--hold-fence";
const RAISE: &str = "raise";
const KEEP: &str = "keep";
const DONE: &str = "ok";
/// The guard tries to lower the fence for this time.
const LOWER_LIMIT: Duration = Duration::from_secs(600);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// A raised fence. Dropping it lowers the fence and waits until that is done.
#[derive(Debug)]
pub struct Fence {
    guard: Child,
    responses: BufReader<ChildStdout>,
}

impl Fence {
    /// Blocks until the source rejects writes.
    ///
    /// # Errors
    /// The source did not accept the alarm.
    pub fn raise() -> Result<Self> {
        let mut guard = Command::new("/proc/self/exe")
            .arg0("quorate")
            .args(std::env::args_os().skip(1))
            .arg(HOLD)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Ctrl-C in the terminal must not end the guard.
            .process_group(0)
            .spawn()
            .context("cannot start the process that holds the fence")?;
        let responses = guard.stdout.take().context("the process that holds the fence has no output")?;
        let mut fence = Self { guard, responses: BufReader::new(responses) };
        fence.request(RAISE)?;
        Ok(fence)
    }

    /// Leaves the fence up for good. Blocks until that is certain.
    ///
    /// # Errors
    /// The source has accepted writes since `revision`, or does not answer. The fence is lowered.
    pub fn keep(mut self, revision: i64) -> Result<()> {
        self.request(&format!("{KEEP} {revision}"))
    }

    fn request(&mut self, request: &str) -> Result<()> {
        let mut response = String::new();
        let requests = self.guard.stdin.as_mut().context("the fence is lowered")?;
        writeln!(requests, "{request}")
            .and_then(|()| self.responses.read_line(&mut response))
            .context("the process that holds the fence has ended")?;
        match response.trim_end() {
            DONE => Ok(()),
            "" => bail!("the process that holds the fence has ended"),
            error => bail!("{error}"),
        }
    }
}

impl Drop for Fence {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        if !self.guard.wait().is_ok_and(|status| status.success()) {
            report(format_args!(
                "the source may still reject writes: run `{}`, with the endpoints of the source",
                source::DISARM
            ));
        }
    }
}

/// Runs the guard. It also lowers the fence if the first process hangs for longer than `max_pause`.
pub async fn hold(client: &Client, max_pause: Duration) -> Outcome {
    // The guard ignores these signals: one that is sent to both processes must not leave the fence up.
    let ignore = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()].map(signal);
    let mut requests = input::lines();
    // Unless this guard has activated MOVED, that alarm belongs to the switch-over of another command.
    let mut alarms: &[u64] = &[source::FENCE];
    while let Ok(Some(request)) = timeout(max_pause + PAUSE, requests.recv()).await {
        let kept = request.strip_prefix(KEEP).and_then(|revision| revision.trim().parse().ok());
        let done = match kept {
            Some(revision) => {
                alarms = &[source::MOVED, source::FENCE];
                keep(client, revision).await
            }
            None => source::set_alarm(client, AlarmAction::Activate, source::FENCE).await,
        };
        let response =
            done.as_ref().map_or_else(|status| status.message().replace('\n', " "), |()| DONE.into());
        // If the first process has ended, this write fails. The guard's input is then closed, too, which ends
        // the loop.
        let _ = print_line(response);
        if kept.is_some() && done.is_ok() {
            return Ok(ExitCode::SUCCESS);
        }
    }
    let began = Instant::now();
    while let Err(status) = lower(client, alarms).await {
        if began.elapsed() > LOWER_LIMIT {
            return Err(status.into());
        }
        report(format_args!("cannot resume writes at the source: {}; trying again", status.message()));
        sleep(PAUSE).await;
    }
    drop(ignore);
    report(match source::writes_of_all(client).await {
        Ok(source::Writes::Moved) => {
            "another command has completed the switch-over, so the source rejects writes"
        }
        _ => "the source accepts writes again",
    });
    Ok(ExitCode::SUCCESS)
}

async fn keep(client: &Client, revision: i64) -> Result<(), Status> {
    source::set_alarm(client, AlarmAction::Activate, source::MOVED).await?;
    // The fence may have been lowered by somebody else.
    match client.revision().await? {
        newest if newest == revision => Ok(()),
        newest => Err(Status::aborted(format!(
            "the source has accepted writes during the switch-over: its revision is {newest} instead of \
             {revision}"
        ))),
    }
}

async fn lower(client: &Client, alarms: &[u64]) -> Result<(), Status> {
    for &alarm in alarms {
        source::set_alarm(client, AlarmAction::Deactivate, alarm).await?;
    }
    Ok(())
}
