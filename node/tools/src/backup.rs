//! `quorate backup`: saves snapshots of a cluster and every change after them, until it is stopped.
//!
//! ```text
//!  watch of all keys ── changes ──> recorder ── every --sync-interval ──> changes-*
//!  leases, users, v2 keys ── each second ──┴──── the differences ───────> samples-*
//!  a member's snapshot ── first, at --base-interval, when changes outgrow it, ──> part-*, snapshot-*
//!                         when users or alarms change
//!  trial restore at --verify-interval: its hash must be equal to HashKV of the cluster
//! ```
//!
//! A *session* lasts as long as one watch at one member. Each session begins with the decision of
//! [`quorate_core::cluster::backup::admit`]. [`name`] describes the objects.

mod admission;
pub(crate) mod cluster;
pub mod earlier;
mod finish;
pub mod founding;
pub mod history;
mod keys;
pub mod login;
mod metrics;
pub mod moment;
pub mod name;
pub mod place;
mod recorder;
pub mod selection;
mod session;
mod snapshots;
pub mod source;
pub mod store;
mod stored_snapshot;
#[cfg(test)]
mod tests;
mod upkeep;
mod verification;
mod volume;

use crate::{
    client::{Channel, Client},
    output::{Outcome, print_line, report},
};
use admission::{LacksV2, PlainCopy, Refused};
use anyhow::{Context as _, Result};
use clap::Args;
use metrics::{Progress, Task};
use name::Folder;
use quorate_config::flags::parse_duration;
use quorate_core::types::{ClusterId, WallMs};
use quorate_node::{
    clock::Clock,
    startup::own_backup::{REFUSED, SUPERSEDED},
    storage::keep_files_private,
};
use std::{
    cell::{Cell, RefCell},
    io,
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};
use store::Store;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
    time::{sleep, timeout},
};
use tonic::Status;

/// First and longest pause before another attempt.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest pause between two sessions.
const SESSION_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Interval at which a task checks the progress of another task.
const POLL: Duration = Duration::from_millis(50);
/// Time that a stopping backup has to save everything up to the signal.
const STOP_LIMIT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct Options {
    /// Directory for the backup, which is created if needed, or s3://BUCKET/PREFIX. The variables AWS_* give the
    /// endpoint and the credentials
    #[arg(long, value_name = "DIRECTORY|URL")]
    to: PathBuf,
    /// Directory for trial restores (default: the directory of --to; for a bucket, TMPDIR or /tmp)
    #[arg(long, value_name = "DIRECTORY")]
    work_dir: Option<PathBuf>,
    /// Run as the child of a member
    #[arg(long, hide = true)]
    for_member: bool,
    /// Save the state of the member, which is stopping, and exit
    #[arg(long, hide = true, requires = "for_member")]
    finish: bool,
    /// The member has seen a backup in the directory
    #[arg(long, hide = true)]
    had_backup: bool,
    /// The cluster ID that the flags of the member describe
    #[arg(long, hide = true, value_name = "ID", value_parser = cluster_id)]
    owner: Option<ClusterId>,
    /// Only check that the master key with this number decrypts the backup
    #[arg(long, hide = true, value_name = "NUMBER")]
    check_master_key: Option<u64>,
    /// End the refusal that has printed this code: the data of the cluster becomes the newest in the backup
    #[arg(long, value_name = "CODE")]
    accept: Option<String>,
    /// Encrypt the backup with the first master key in this file, which has the format of a member's file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Save readable files even if the cluster encrypts its data
    #[arg(long, conflicts_with = "encryption_key_file")]
    unencrypted: bool,
    /// Save one snapshot, verify it, and exit
    #[arg(long)]
    once: bool,
    /// Accept that the backup of etcd 3.4 or 3.5 lacks its v2 keys and v2 users
    #[arg(long)]
    without_v2: bool,
    /// Back up only the cluster with this ID, in hexadecimal. It is accepted beside the data of other clusters, unless
    /// one of them had the same ID
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<ClusterId>,
    /// Maximum time until a change is on stable storage, from 50ms to 1s
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = duration)]
    sync_interval: Duration,
    /// Time between two snapshots. Restores from old snapshots take longer
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
    base_interval: Duration,
    /// Time for which every revision can be restored. Older data is deleted
    #[arg(long, value_name = "DURATION", default_value = "168h", value_parser = duration)]
    retention: Duration,
    /// Time between two trial restores, which need disk space and memory like a member. 0 disables them
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration)]
    verify_interval: Duration,
    /// File for metrics, in the format of the textfile collector of Prometheus' node exporter
    #[arg(long, value_name = "FILE.prom")]
    metrics_file: Option<PathBuf>,
}

fn cluster_id(text: &str) -> Result<ClusterId> {
    Ok(ClusterId(u64::from_str_radix(text, 16)?))
}

fn duration(text: &str) -> Result<Duration> {
    parse_duration(text).context("expected a duration such as 30s or 1h30m")
}

/// The state that all tasks of a backup share.
struct Backup<'a> {
    client: &'a Client,
    options: &'a Options,
    store: Arc<Store>,
    /// `None` for a bucket, for the child of a member, and once the note is written.
    note: Cell<Option<volume::Note>>,
    progress: RefCell<Progress>,
    /// The folder of the running session, once it has a snapshot.
    folder: Cell<Option<Folder>>,
    /// The last watch has skipped a revision, so the next session begins with a snapshot.
    has_skipped: Cell<bool>,
    is_stopping: Cell<bool>,
}

pub async fn run(client: &Client, options: Options) -> Outcome {
    keep_files_private();
    if options.for_member {
        follow_member();
    }
    let is_bucket = options.to.to_string_lossy().contains("://");
    let work_dir = options
        .work_dir
        .clone()
        .unwrap_or_else(|| if is_bucket { std::env::temp_dir() } else { options.to.clone() });
    let store = Store::open(&options.to, options.encryption_key_file.as_deref(), &work_dir)?;
    let note = (!is_bucket && !options.for_member).then(|| volume::Note::of(&options.to)).transpose()?;
    if options.had_backup || note.as_ref().is_some_and(volume::Note::expects_backup) {
        store.place.expect_backup();
    }
    // A stopping member has no time for the early checks. The admission finds the same problems.
    let histories = if options.finish { Vec::new() } else { store.histories()? };
    if let Some(master) = options.check_master_key {
        let mut own = None;
        for history in &histories {
            if store.branch(history)?.belongs_to(options.owner) {
                own = Some(history.folder);
            }
        }
        store.require_master(master, own)?;
        return Ok(ExitCode::SUCCESS);
    }
    if options.sync_interval > session::CHECK_INTERVAL {
        report("--sync-interval is above its limit; using 1s, so that restores can detect a running backup");
    }
    // With several folders, only the admission knows which one counts.
    store.require_key_file(histories.last().filter(|_| histories.len() == 1))?;
    if !options.finish {
        store.place.prepare()?;
    }
    if histories.is_empty() && options.cluster_id.is_none() && client.members().len() > 1 {
        cluster::require_one(client).await?;
    }
    let backup = Backup {
        client,
        options: &options,
        store,
        note: Cell::new(note),
        progress: RefCell::default(),
        folder: Cell::new(None),
        has_skipped: Cell::new(false),
        is_stopping: Cell::new(false),
    };
    if !histories.is_empty() {
        backup.note_volume();
    }
    let outcome = if options.finish {
        Box::pin(backup.finish()).await
    } else if options.once {
        Box::pin(backup.save_once()).await
    } else {
        Box::pin(backup.run()).await
    };
    if let Err(error) = &outcome {
        backup.progress.borrow_mut().fail(Task::Snapshots, &format!("{error:#}"));
    }
    backup.publish();
    outcome
}

/// Ends this process with the member that has started it, or before that member if memory runs out.
fn follow_member() {
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(0);
    });
}

impl Backup<'_> {
    async fn run(&self) -> Outcome {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let stop = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            self.is_stopping.set(true);
            if timeout(STOP_LIMIT, self.saved_until(Clock.now().wall)).await.is_err() {
                report("stopping, although the last changes of the cluster may not be saved");
            }
        };
        let publish = async {
            loop {
                sleep(PAUSE).await;
                self.publish();
            }
        };
        tokio::select! {
            code = Box::pin(self.run_sessions()) => return Ok(code),
            () = Box::pin(self.verify_regularly()) => {}
            () = publish => {}
            () = stop => {}
        }
        Ok(ExitCode::SUCCESS)
    }

    /// Tries the members in turn. Returns only if the child of a member is refused, or if a flag is missing.
    async fn run_sessions(&self) -> ExitCode {
        let mut pause = POLL;
        for (address, member) in self.client.members().iter().cycle() {
            let before = self.progress.borrow().current;
            let error = match Box::pin(self.admit(member)).await {
                Ok((session, watch)) => Box::pin(session.run(watch)).await,
                Err(error) => error,
            };
            self.failed(Task::Changes, &format!("cannot follow the changes of {address}: {error:#}"));
            if let Some(Refused(refusal, _)) = error.downcast_ref().filter(|_| self.options.for_member) {
                return ExitCode::from(if refusal.proves_newer_data() { SUPERSEDED } else { REFUSED });
            }
            // Later, an etcd that does not answer for a moment must not end the backup.
            if error.is::<PlainCopy>() || error.is::<LacksV2>() && !self.progress.borrow().is_admitted {
                return ExitCode::FAILURE;
            }
            pause = if self.progress.borrow().current > before {
                POLL
            } else {
                (pause * 2).min(SESSION_PAUSE_MAX)
            };
            sleep(pause).await;
        }
        unreachable!("a client has at least one member")
    }

    async fn saved_until(&self, time: WallMs) {
        while self.progress.borrow().current < Some(time) {
            sleep(POLL).await;
        }
    }

    /// Saves and verifies one snapshot.
    async fn save_once(&self) -> Outcome {
        let save = async |(address, member): &(String, Channel)| {
            let (session, _) = Box::pin(self.admit(member)).await.context(address.clone())?;
            // Old data may have filled the disk.
            session.upkeep().await?;
            let revision = Box::pin(session.save_snapshot()).await.context(address.clone())?;
            anyhow::Ok((session, revision))
        };
        let mut saved = save(self.client.member(0)).await;
        for member in &self.client.members()[1..] {
            if let Some(error) = saved.as_ref().err().filter(|error| !error.is::<PlainCopy>()) {
                report(format_args!("{error:#}; trying the next member"));
                saved = save(member).await;
            }
        }
        let (session, revision) = saved?;
        if !self.options.verify_interval.is_zero() {
            self.verify(session.writer.folder).await?;
        }
        session.upkeep().await?;
        say(&format!("saved revision {revision} to {}", self.store.location));
        Ok(ExitCode::SUCCESS)
    }

    /// Sends requests to one member.
    async fn ask<T>(
        &self,
        member: &Channel,
        limit: Duration,
        request: impl AsyncFn(Channel) -> Result<T, Status>,
    ) -> Result<T> {
        let answer = timeout(limit, Box::pin(self.client.ask_member(member, request))).await;
        answer
            .ok()
            .context("the member does not answer, or has no leader")?
            .map_err(|status| Rejected(status).into())
    }

    /// Starts blocking work at once. Its thread does not delay the exit, as those of the runtime would.
    fn with_store<T: Send + 'static, F: FnOnce(&Arc<Store>) -> Result<T> + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let store = Arc::clone(&self.store);
        let (done, result) = oneshot::channel();
        let started = std::thread::Builder::new().spawn(move || drop(done.send(work(&store))));
        async move {
            started.context("cannot start a thread; check the limit of processes (ulimit -u)")?;
            result.await?
        }
    }

    /// The directory has a backup now. A backup without the note is better than none.
    fn note_volume(&self) {
        if let Some(Err(error)) = self.note.take().map(|note| note.write()) {
            report(format_args!("{error:#}"));
        }
    }

    /// Reports an error once, until the task succeeds or fails in another way.
    fn failed(&self, task: Task, error: &str) {
        if self.progress.borrow_mut().fail(task, error) {
            report(error);
        }
    }

    /// Passes the progress to the member, or to the file for metrics.
    fn publish(&self) {
        // A member keeps the report of the previous child until this one knows better.
        if self.options.for_member && self.progress.borrow().is_admitted {
            serde_json::to_string(&self.progress.borrow().report()).iter().for_each(|line| say(line));
        }
        let Some(path) = &self.options.metrics_file else { return };
        let written = self.progress.borrow().write(path);
        match written {
            Ok(()) => drop(self.progress.borrow_mut().succeed(Task::Metrics)),
            Err(error) => self.failed(Task::Metrics, &format!("{error:#}")),
        }
    }
}

fn random() -> u64 {
    u64::from_le_bytes(quorate_node::random())
}

/// A request to a member has failed.
#[derive(Debug, thiserror::Error)]
#[error("{}", next_step(.0))]
struct Rejected(Status);

/// Prints a line. If standard output is closed, the backup continues.
fn say(message: &str) {
    let _ = print_line(message);
}

/// The message of an error, with the remedy for the frequent ones.
fn next_step(status: &Status) -> String {
    let message = status.message();
    match message {
        "etcdserver: user name is empty" | "etcdserver: permission denied" => {
            format!("{message}: use --user root:PASSWORD, because a backup needs all permissions")
        }
        _ => quorate_node::client::cause(status),
    }
}
