//! `queue pop` and `queue work`: run a command for a job, and end the attempt according to its exit.

use crate::{
    output::{Outcome, report},
    recipes::{
        child_process::{self, End, LOST, Signals},
        print_value, seconds,
    },
};
use anyhow::Result;
use clap::Args;
use quorate_client::{Client, Error, Job, Queue};
use std::{
    ffi::{OsStr, OsString},
    os::unix::ffi::OsStrExt as _,
    process::{ExitCode, Stdio},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Time to give a job back at a shutdown. If that fails, its claim expires.
const GIVE_BACK_LIMIT: Duration = Duration::from_secs(2);
/// Linux limits a variable to 128 KiB, with its name.
const VARIABLE_BYTES_MAX: usize = 127 << 10;

#[derive(Args, Debug)]
pub struct Options {
    /// Name of the queue
    name: String,
    /// Seconds until the job is handed out again if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    /// Make a job a dead letter after this number of failed attempts; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = Queue::DEFAULT_ATTEMPTS)]
    max_attempts: u32,
    /// Seconds before a failed job is handed out again (default: 0 for pop, 5 for work)
    #[arg(long, value_name = "SECONDS")]
    retry_delay: Option<u32>,
    /// Command to run, with the variables QUORATE_JOB, QUORATE_JOB_ID and QUORATE_JOB_ATTEMPT. If it fails or is
    /// stopped by a signal, the job returns to its place in the queue
    #[arg(last = true)]
    command: Vec<OsString>,
}

impl Options {
    fn queue(&self, client: &Client, retry_delay: Duration) -> Result<Queue> {
        let queue = client.queue(&self.name)?.ttl(seconds(self.ttl)).max_attempts(self.max_attempts);
        Ok(queue.retry_delay(self.retry_delay.map_or(retry_delay, seconds)))
    }
}

pub async fn pop(client: &Client, options: &Options, waits: bool) -> Outcome {
    let (queue, mut signals) = (options.queue(client, Duration::ZERO)?, Signals::listen()?);
    let taking =
        Box::pin(async { if waits { queue.take().await.map(Some) } else { queue.try_take().await } });
    let job = tokio::select! {
        job = taking => job?,
        code = signals.interrupted() => return Ok(ExitCode::from(code)),
    };
    let Some(job) = job else {
        report(format!(
            "no job is available in queue {}; to wait for one, use --wait",
            options.name.escape_debug()
        ));
        return Ok(ExitCode::FAILURE);
    };
    Ok(ExitCode::from(match Box::pin(attempt(job, &options.command, &mut signals)).await? {
        End::Stopped { code: 0, signal } => 128 + signal as u8,
        end => end.code(),
    }))
}

pub async fn work(client: &Client, options: &Options) -> Outcome {
    let (queue, mut signals) = (options.queue(client, Queue::DEFAULT_RETRY_DELAY)?, Signals::listen()?);
    let mut pause = Duration::ZERO;
    loop {
        let taken = tokio::select! {
            biased;
            _ = signals.interrupted() => return Ok(ExitCode::SUCCESS),
            taken = Box::pin(async { sleep(std::mem::take(&mut pause)).await; queue.take().await }) => taken,
        };
        match taken {
            Ok(job) => {
                if let End::Stopped { .. } = Box::pin(attempt(job, &options.command, &mut signals)).await? {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            Err(error) if error.is_temporary() => {
                report(format_args!("{error}; trying again"));
                pause = Duration::from_secs(1);
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn attempt(job: Job, command: &[OsString], signals: &mut Signals) -> Result<End> {
    let id = job.id().to_owned();
    if !command.is_empty() && (job.body().contains(&0) || job.body().len() > VARIABLE_BYTES_MAX) {
        report(format_args!(
            "the job {id:?} is too large for QUORATE_JOB, or has a zero byte: pop it without a command"
        ));
        return Ok(settle(&id, End::Exited(1), job.bury().await));
    }
    match Box::pin(handle(&job, command, signals)).await {
        Ok(end @ End::Exited(0)) => Ok(settle(&id, end, job.done().await)),
        Ok(end @ End::Exited(code)) => {
            report(format_args!("attempt {} of the job {id:?} has failed with code {code}", job.attempt()));
            Ok(settle(&id, end, job.fail().await))
        }
        // The job is not to blame.
        end => {
            if let Ok(End::Stopped { signal, .. }) = &end {
                report(format_args!(
                    "the command was stopped by {signal}, so the job {id:?} stays in the queue"
                ));
            }
            let _ = timeout(GIVE_BACK_LIMIT, Box::pin(job.give_back())).await;
            end
        }
    }
}

async fn handle(job: &Job, command: &[OsString], signals: &mut Signals) -> Result<End> {
    if command.is_empty() {
        print_value(job.body())?;
        return Ok(End::Exited(0));
    }
    let attempt = job.attempt().to_string();
    let environment = &[
        ("QUORATE_JOB", OsStr::from_bytes(job.body())),
        ("QUORATE_JOB_ID", OsStr::new(job.id())),
        ("QUORATE_JOB_ATTEMPT", OsStr::new(&attempt)),
    ];
    let child =
        child_process::Job { command, environment, input: Stdio::inherit(), session: Some(job.session()) };
    let lost = async {
        job.session().in_doubt().await;
        false
    };
    child_process::run(child, signals, lost).await
}

/// `recorded` tells whether the cluster knows about the end of the attempt.
fn settle(id: &str, end: End, recorded: Result<(), Error>) -> End {
    let Err(error) = recorded else { return end };
    report(format_args!("cannot record the end of the job {id:?}, so it may run again: {error}"));
    if end == End::Exited(0) { End::Exited(LOST) } else { end }
}
