//! `quorate queue`: jobs in order of priority and arrival. Each job is claimed by at most one consumer at a
//! time, which deletes the job when it is done.
//!
//! ```text
//! queues/NAME/condition                    pauses all consumers until it is met
//! queues/NAME/jobs/PRIORITY/ARRIVAL-ID     a job
//! queues/NAME/claims/PRIORITY/ARRIVAL-ID   exists while a consumer has the job; attached to its lease
//! ```

use super::{
    child_process::{self, LOST},
    session::{Ending, Session, in_session, write_once},
};
use crate::{
    client::{
        Client,
        requests::{
            below, delete, existing_key, exists, has_lease, is_missing, is_of_revision, only, put, when,
        },
        watch::changed,
    },
    output::{Format, Outcome, json, print, print_line, report, table, yaml},
};
use anyhow::{Result, anyhow, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand};
use quorate_web::proto::{etcdserverpb::RangeRequest, mvccpb::KeyValue};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    ffi::OsString,
    process::{ExitCode, Stdio},
    time::Duration,
};
use tokio::time::timeout;
use tonic::{Code, Status};

/// Number of jobs that are read at once.
const PAGE: i64 = 128;
/// Interval at which a condition is checked, because it may depend on keys that are not watched.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// Interval at which the queue is read again if no condition pauses it. It is long, because the watch reports
/// all relevant changes in that case.
const LOOK_AGAIN_UNCONDITIONED: Duration = Duration::from_secs(60);
/// The job must fit into an environment variable.
const JOB_BYTES_MAX: usize = 64 << 10;

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Add a job to a queue
    Push {
        /// Name of the queue
        name: String,
        /// Text of the job, at most 64 KiB
        job: String,
        /// Jobs with a lower number are taken first
        #[arg(long, default_value_t = 500)]
        priority: u16,
    },
    /// Take the next job, and print it or run a command with it
    ///
    /// If the command fails or the process dies, the job is handed out again, so a job can run more than
    /// once.
    Pop(Pop),
    /// List the jobs of a queue
    List {
        /// Name of the queue
        name: String,
        /// Output format
        #[arg(short = 'w', long = "write-out", visible_short_alias = 'o', visible_alias = "output")]
        #[arg(value_name = "FORMAT", value_enum, default_value = "table")]
        output: Format,
    },
    /// Pause consumers until a condition holds. Without an option, resume them
    Condition(Condition),
}

#[derive(Args, Debug)]
pub struct Pop {
    /// Name of the queue
    name: String,
    /// Wait until a job is available
    #[arg(long)]
    wait: bool,
    /// Seconds until the job is handed out again if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    /// Command to run, with the job in the environment variable QUORATE_JOB. If it fails, the job returns to
    /// its place in the queue
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Args, Debug, Serialize, Deserialize)]
pub struct Condition {
    /// Name of the queue
    #[serde(skip)]
    name: String,
    /// Pause until the queue has this number of jobs
    #[arg(long, group = "until")]
    #[serde(skip_serializing_if = "Option::is_none")]
    jobs: Option<i64>,
    /// Pause until this key exists
    #[arg(long, value_name = "KEY", group = "until")]
    #[serde(rename = "key", skip_serializing_if = "Option::is_none")]
    exists: Option<String>,
    /// Pause until `quorate queue condition NAME` is run without an option
    #[arg(long, group = "until")]
    #[serde(default)]
    closed: bool,
}

pub async fn run(client: &Client, request: Request) -> Outcome {
    match request {
        Request::Push { name, job, priority } => push(client, &name, job, priority).await,
        // When the session ends, an unfinished job returns to its place.
        Request::Pop(pop) => {
            in_session(client, pop.ttl, Ending::BeforeExpiry, async |session| {
                take(client, &pop, session).await
            })
            .await
        }
        Request::List { name, output } => list(client, &name, output).await,
        Request::Condition(condition) => hold(client, condition).await,
    }
}

async fn push(client: &Client, name: &str, job: String, priority: u16) -> Outcome {
    let bytes = job.len();
    ensure!(
        bytes <= JOB_BYTES_MAX,
        "the job has {bytes} bytes, the limit is {JOB_BYTES_MAX}: store the data elsewhere and \
         push its location"
    );
    let newest = client.range(&only(&place(name))).await?;
    // The current revision orders jobs by arrival: a job that is pushed later reads a higher one.
    let arrival = newest.header.unwrap_or_default().revision;
    write_once(client, &format!("queues/{name}"), |id| {
        put(&format!("{}{priority:05}/{arrival:020}-{id:016x}", jobs(name)), job, 0)
    })
    .await?;
    Ok(ExitCode::SUCCESS)
}

/// `None`: the session was lost before a job was available.
async fn take(client: &Client, pop: &Pop, session: &Session) -> Result<Option<ExitCode>> {
    let taken = tokio::select! {
        taken = claim(client, pop, session.lease) => taken?,
        _ = session.lost() => return Ok(None),
        code = child_process::interrupted() => return Ok(Some(ExitCode::from(code?))),
    };
    let Some((key, job)) = taken else {
        report(format!("no job is available in queue {}; to wait for one, use --wait", pop.name));
        return Ok(Some(ExitCode::FAILURE));
    };
    let job = String::from_utf8_lossy(&job.value).into_owned();
    if pop.command.is_empty() {
        print_line(job)?;
    } else {
        let code =
            child_process::run(&pop.command, &[("QUORATE_JOB", &job)], Stdio::inherit(), session.lost())
                .await?;
        if code != ExitCode::SUCCESS {
            return Ok(Some(code));
        }
    }
    // The claim remains until the session ends, so that this transaction can be repeated.
    let ours = has_lease(&format!("{}{key}", claims(&pop.name)), session.lease);
    if client.txn(&when(vec![ours], [delete(&format!("{}{key}", jobs(&pop.name)))], None)).await?.succeeded {
        return Ok(Some(ExitCode::SUCCESS));
    }
    report("the session expired before the finished job could be deleted: the job may run again");
    Ok(Some(ExitCode::from(LOST)))
}

/// Claims the first free job with the lease. Returns its key below the folder of jobs, and the job.
async fn claim(client: &Client, pop: &Pop, lease: i64) -> Result<Option<(String, KeyValue)>> {
    loop {
        // If a condition is not met, every change is relevant.
        let is_met = met(client, &pop.name).await?;
        let (free, next) = if is_met { first_free(client, &pop.name).await? } else { (None, 0) };
        if let Some((key, job)) = free {
            let claim = format!("{}{key}", claims(&pop.name));
            let is_free = vec![exists(&format!("{}{key}", jobs(&pop.name))), is_missing(&claim)];
            let answer = client.txn(&when(is_free, [put(&claim, "", lease)], Some(only(&claim)))).await?;
            // After a lost answer, the claim may already exist.
            if answer.succeeded || existing_key(answer).is_some_and(|claim| claim.lease == lease) {
                return Ok(Some((key, job)));
            }
            continue;
        }
        if !pop.wait {
            return Ok(None);
        }
        let queue = below(&format!("queues/{}/", pop.name));
        let changed = changed(client, &queue, next);
        match timeout(if is_met { LOOK_AGAIN_UNCONDITIONED } else { LOOK_AGAIN }, changed).await {
            Ok(Err(status)) if status.code() != Code::Aborted => return Err(status.into()),
            // After a timeout or a compaction, the jobs are read again.
            _ => {}
        }
    }
}

/// The first free job, and the revision from which a new job may appear.
async fn first_free(client: &Client, name: &str) -> Result<(Option<(String, KeyValue)>, i64), Status> {
    // A claim may end while the jobs are read, so the watch begins after this first read.
    let (taken, next) = claimed(client, name).await?;
    let folder = jobs(name);
    let mut rest = RangeRequest { limit: PAGE, ..below(&folder) };
    loop {
        let page = client.range(&rest).await?;
        let Some(last) = page.kvs.last() else { return Ok((None, next)) };
        rest.key = [&last.key[..], &[0]].concat().into();
        let free = page.kvs.into_iter().find_map(|job| {
            let key = std::str::from_utf8(&job.key).ok()?.strip_prefix(&folder)?.to_owned();
            (!taken.contains(key.as_bytes())).then_some((key, job))
        });
        if free.is_some() || !page.more {
            return Ok((free, next));
        }
    }
}

/// Whether consumers may continue. A condition on the number of jobs is removed once it is met.
async fn met(client: &Client, name: &str) -> Result<bool> {
    let place = place(name);
    let found = client.range(&only(&place)).await?.kvs;
    let Some(held) = found.first() else { return Ok(true) };
    let condition: Condition = serde_json::from_slice(&held.value).map_err(|error| {
        anyhow!(
            "the key {place} has an invalid condition: {error}; to remove it, run `quorate queue \
             condition {name}`"
        )
    })?;
    if let Some(wanted) = condition.jobs {
        let count = client.range(&RangeRequest { count_only: true, ..below(&jobs(name)) }).await?.count;
        if count < wanted {
            return Ok(false);
        }
        client.txn(&when(vec![is_of_revision(&place, held.mod_revision)], [delete(&place)], None)).await?;
        return Ok(true);
    }
    match condition.exists {
        Some(key) => Ok(client.range(&only(&key)).await?.count > 0),
        None => Ok(!condition.closed),
    }
}

async fn hold(client: &Client, condition: Condition) -> Outcome {
    let place = place(&condition.name);
    let is_open = condition.jobs.is_none() && condition.exists.is_none() && !condition.closed;
    let change = if is_open { delete(&place) } else { put(&place, serde_json::to_string(&condition)?, 0) };
    client.txn(&when(Vec::new(), [change], None)).await?;
    Ok(ExitCode::SUCCESS)
}

/// A job in JSON and YAML.
#[derive(Serialize)]
struct ListedJob {
    job: String,
    taken: bool,
}

async fn list(client: &Client, name: &str, output: Format) -> Outcome {
    let folder = jobs(name);
    let taken = claimed(client, name).await?.0;
    let waiting = client.range(&below(&folder)).await?.kvs;
    let shown = |job: &KeyValue| ListedJob {
        taken: taken.contains(&job.key[folder.len()..]),
        job: String::from_utf8_lossy(&job.value).into_owned(),
    };
    let shown: Vec<_> = waiting.iter().map(shown).collect();
    match output {
        Format::Json => print(&json(&shown)?)?,
        Format::Yaml => print(&yaml(&shown)?)?,
        Format::Table => {
            let rows = shown.into_iter().map(|ListedJob { job, taken }| {
                vec![if taken { "taken" } else { "waiting" }.to_owned(), job]
            });
            print(&table(&["STATE", "JOB"], rows))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The keys of the claimed jobs, below the folder of jobs.
/// Also returns the next revision.
async fn claimed(client: &Client, name: &str) -> Result<(BTreeSet<Bytes>, i64), Status> {
    let folder = claims(name);
    let found = client.range(&RangeRequest { keys_only: true, ..below(&folder) }).await?;
    let next = found.header.unwrap_or_default().revision + 1;
    Ok((found.kvs.iter().map(|claim| claim.key.slice(folder.len()..)).collect(), next))
}

fn place(name: &str) -> String {
    format!("queues/{name}/condition")
}

fn jobs(name: &str) -> String {
    format!("queues/{name}/jobs/")
}

fn claims(name: &str) -> String {
    format!("queues/{name}/claims/")
}
