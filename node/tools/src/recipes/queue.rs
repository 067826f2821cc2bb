//! `quorate queue`: jobs in order of priority and arrival.

mod consumer;

use super::{Group, escaped, seconds};
use crate::output::{Format, Outcome, json, print, print_line, table, yaml};
use anyhow::ensure;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, Subcommand};
use quorate_client::{Client, JobInfo, JobState, Pause, Queue};
use serde::Serialize;
use std::{ffi::OsString, process::ExitCode};

/// The job must fit into an environment variable.
const JOB_BYTES_MAX: usize = 64 << 10;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Add a job to a queue
    Push(Push),
    /// Take the next job, and print it or run a command with it
    ///
    /// If the command fails or the process dies, the job is handed out again, so a job can run more than
    /// once.
    Pop {
        /// Wait until a job is available
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        options: consumer::Options,
    },
    /// Take one job after the other, until this process gets a signal
    Work(consumer::Options),
    /// List the jobs and the dead letters of a queue
    List {
        /// Name of the queue
        name: String,
        /// Output format
        #[arg(short = 'w', long = "write-out", visible_short_alias = 'o', visible_alias = "output")]
        #[arg(value_name = "FORMAT", value_enum, default_value = "table")]
        output: Format,
    },
    /// Return dead letters to their queue
    Retry(Selection),
    /// Delete a job or a dead letter, or the whole queue
    Delete(Selection),
    /// Pause consumers until a condition holds. Without an option, resume them
    Condition(Condition),
}

#[derive(Args, Debug)]
pub struct Push {
    /// Name of the queue
    name: String,
    /// Text of the job, at most 64 KiB
    job: OsString,
    /// Jobs with a lower number are taken first
    #[arg(long, default_value_t = quorate_client::Push::default().priority)]
    priority: u16,
    /// Seconds before the job can be taken
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    delay: u32,
    /// Print the ID of the job
    #[arg(long)]
    print_id: bool,
}

#[derive(Args, Debug)]
pub struct Selection {
    /// Name of the queue
    name: String,
    /// ID of one job, as in `queue list`
    #[arg(required_unless_present = "all")]
    id: Option<String>,
    /// All of them, instead of one ID
    #[arg(long, conflicts_with = "id")]
    all: bool,
}

#[derive(Args, Debug)]
pub struct Condition {
    /// Name of the queue
    name: String,
    /// Pause until the queue has this number of jobs
    #[arg(long, group = "until")]
    jobs: Option<i64>,
    /// Pause until this key exists below --prefix
    #[arg(long, value_name = "KEY", group = "until")]
    exists: Option<String>,
    /// Pause until `quorate queue condition NAME` is run without an option
    #[arg(long, group = "until")]
    closed: bool,
}

pub async fn run(client: &Client, Group { request }: Group<Request>) -> Outcome {
    match request {
        Request::Pop { wait, options } => return Box::pin(consumer::pop(client, &options, wait)).await,
        Request::Work(options) => return Box::pin(consumer::work(client, &options)).await,
        Request::Push(Push { name, job, priority, delay, print_id }) => {
            let bytes = job.len();
            ensure!(
                bytes <= JOB_BYTES_MAX,
                "the job has {bytes} bytes, the limit is {JOB_BYTES_MAX}: store the data elsewhere and \
                 push its location"
            );
            let options = quorate_client::Push { priority, delay: seconds(delay) };
            let id = client.queue(&name)?.push_with(job.as_encoded_bytes(), options).await?;
            if print_id {
                print_line(id)?;
            }
        }
        Request::List { name, output } => list(&client.queue(&name)?, output).await?,
        Request::Retry(Selection { name, id: Some(id), .. }) => {
            let is_found = client.queue(&name)?.retry(&id).await?;
            ensure!(is_found, "the queue {name:?} has no dead letter {id:?}: see `quorate queue list`");
        }
        Request::Retry(Selection { name, .. }) => {
            let queue = client.queue(&name)?;
            for dead in queue.list().await?.iter().filter(|job| job.state == JobState::Dead) {
                queue.retry(&dead.id).await?;
            }
        }
        Request::Delete(Selection { name, id: Some(id), .. }) => {
            let is_found = client.queue(&name)?.delete(&id).await?;
            ensure!(is_found, "the queue {name:?} has no job {id:?}: see `quorate queue list`");
        }
        Request::Delete(Selection { name, .. }) => client.queue(&name)?.clear().await?,
        Request::Condition(Condition { name, jobs, exists, closed }) => {
            let queue = client.queue(&name)?;
            match jobs
                .map(Pause::UntilJobs)
                .or(exists.map(Pause::UntilKey))
                .or(closed.then_some(Pause::UntilResumed))
            {
                Some(pause) => queue.pause(pause).await?,
                None => queue.resume().await?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A job in JSON and YAML.
#[derive(Serialize)]
struct ListedJob<'a> {
    job: String,
    /// Only for a job that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    job_base64: Option<String>,
    taken: bool,
    state: &'static str,
    attempts: u32,
    id: &'a str,
}

async fn list(queue: &Queue, output: Format) -> anyhow::Result<()> {
    let jobs = queue.list().await?;
    let state = |job: &JobInfo| match job.state {
        JobState::Waiting => "waiting",
        JobState::Delayed => "delayed",
        JobState::Taken => "taken",
        JobState::Dead => "dead",
    };
    let listed = jobs.iter().map(|job| ListedJob {
        job: String::from_utf8_lossy(&job.body).into_owned(),
        job_base64: str::from_utf8(&job.body).is_err().then(|| BASE64_STANDARD.encode(&job.body)),
        taken: job.state == JobState::Taken,
        state: state(job),
        attempts: job.attempts,
        id: &job.id,
    });
    let rows = jobs.iter().map(|job| {
        vec![state(job).to_owned(), escaped(&job.body), job.attempts.to_string(), escaped(job.id.as_bytes())]
    });
    Ok(print(&match output {
        Format::Json => json(&Vec::from_iter(listed))?,
        Format::Yaml => yaml(&Vec::from_iter(listed))?,
        Format::Table => table(&["STATE", "JOB", "ATTEMPTS", "ID"], rows),
    })?)
}
