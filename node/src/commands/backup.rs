//! `quorate backup`: saves snapshots of a cluster and every change after them, until it is stopped.
//!
//! ```text
//!  watch of all keys ── changes ──> recorder ── every --sync-interval ──> changes-N
//!  TTLs of new leases ─────────────────┘
//!  a member's snapshot ── first, at --base-interval, when changes outgrow it, ──> snapshot-N
//!                         when users or alarms change
//!  trial restore at --verify-interval: its hash must be equal to HashKV of the cluster
//! ```
//!
//! The watch begins before the snapshot, so no revision is missing between them. After an interruption, the
//! watch starts again at the last saved revision. If the cluster has different changes at this revision, or
//! does not have the revision, the cluster was restored from other data. The backup then begins a new history
//! with a new snapshot.

mod cluster;
mod metrics;
mod recorder;
mod snapshots;
mod verification;

use super::{
    client::{Channel, Client},
    output::{Outcome, print_line, report},
    requests::every_key,
    watch::watch_member,
};
use crate::{
    clock::Clock,
    config::flags::parse_duration,
    storage::{
        backup::{BackupDir, History},
        keep_files_private,
    },
};
use clap::Args;
use metrics::{Progress, Task};
use quorate_core::{
    backup::Confirmation,
    types::{ClusterId, Revision, WallMs},
};
use quorate_web::proto::{
    etcdserverpb::{LeaseTimeToLiveRequest, lease_client::LeaseClient},
    mvccpb::Event,
};
use recorder::{Recorder, Stop};
use std::{
    cell::{Cell, RefCell},
    ops::ControlFlow,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};
use tonic::{Code, Status};

/// First and longest pause before another attempt.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval at which the revision, the users and the alarms of the cluster are compared with the saved ones.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Number of times, within one [`CHECK_INTERVAL`], to check whether the newest revision is saved.
const CHECK_ATTEMPTS: u32 = 20;
/// TTLs that are requested at the same time.
const LEASE_REQUESTS: usize = 32;
/// Time that a stopping backup waits for TTLs.
const LAST_TTLS_LIMIT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct Options {
    /// Directory for the backup. It is created if it does not exist
    #[arg(long, value_name = "DIRECTORY")]
    to: PathBuf,
    /// Save one snapshot, verify it, and exit
    #[arg(long)]
    once: bool,
    /// ID of the cluster to back up, in hexadecimal (default: the one in the backup). Needed after a restore,
    /// which creates a new cluster
    #[arg(long, value_name = "ID", value_parser = |text: &str| u64::from_str_radix(text, 16).map(ClusterId))]
    cluster_id: Option<ClusterId>,
    /// Maximum time until a change is on stable storage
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

fn duration(text: &str) -> Result<Duration, String> {
    parse_duration(text).ok_or_else(|| "expected a duration such as 30s or 1h30m".into())
}

/// The state that all tasks of a backup share.
struct Backup<'a> {
    client: &'a Client,
    options: &'a Options,
    directory: BackupDir,
    recorder: RefCell<Recorder>,
    progress: RefCell<Progress>,
    /// The position in `--endpoints` of the member that sent the last snapshot.
    source: Cell<usize>,
    /// `None` until the first answer, in a new backup.
    cluster: Cell<Option<ClusterId>>,
}

pub async fn run(client: &Client, options: Options) -> Outcome {
    keep_files_private();
    let directory = BackupDir::open(&options.to)?;
    let histories = History::all(directory.root())?;
    let saved = histories.iter().flat_map(|history| &history.bases).next_back().map(|base| base.cluster);
    let cluster = options.cluster_id.or(saved);
    let continued = histories.last().filter(|_| !options.once && cluster == saved);
    let recorder = continued.map(Recorder::resume).transpose()?.unwrap_or_default();
    let progress = Progress::of(&histories);
    let backup = Backup {
        client,
        options: &options,
        directory,
        recorder: recorder.into(),
        progress: progress.into(),
        source: Cell::new(0),
        cluster: Cell::new(cluster),
    };
    backup.identify_cluster().await?;
    if options.once {
        let saved = backup.save_once().await;
        if let Err(error) = &saved {
            backup.progress.borrow_mut().fail(Task::Snapshots, error);
        }
        backup.write_metrics();
        saved?;
        return Ok(ExitCode::SUCCESS);
    }
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::select! {
        () = backup.follow_changes() => {}
        () = backup.sync_changes() => {}
        () = backup.save_leases() => {}
        () = backup.check_cluster() => {}
        () = backup.save_snapshots() => {}
        () = backup.verify_regularly() => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    // The next start of the backup requests any TTLs that are still missing.
    let _ = timeout(LAST_TTLS_LIMIT, backup.ask_for_ttls()).await;
    backup.recorder.borrow_mut().sync()?;
    backup.write_metrics();
    Ok(ExitCode::SUCCESS)
}

impl Backup<'_> {
    /// Saves every change. Continues after any error.
    async fn follow_changes(&self) {
        let mut pause = PAUSE;
        loop {
            let before = self.recorder.borrow().newest();
            let error = match self.follow().await {
                Ok(Stop::Full) => {
                    // The writer keeps the unwritten changes. The watch continues once they are written.
                    while self.recorder.borrow_mut().sync().is_err() {
                        sleep(PAUSE).await;
                    }
                    continue;
                }
                Ok(Stop::Gap(reason)) => {
                    self.recorder.borrow_mut().end_history();
                    format!("changes may be missing: {reason}; beginning a new history with a snapshot")
                }
                Err(status) => format!("cannot follow the changes of the cluster: {}", next_step(&status)),
            };
            self.failed(Task::Changes, &error);
            pause = if self.recorder.borrow().newest() > before { PAUSE } else { (pause * 2).min(PAUSE_MAX) };
            sleep(pause).await;
        }
    }

    /// Records changes until something stops the watch.
    async fn follow(&self) -> Result<Stop, Status> {
        if !self.recorder.borrow().has_history() {
            let (_, revision) = self.client.ask(async |member| self.newest_revision(member).await).await?;
            let begun = self
                .directory
                .begin_history()
                .and_then(|history| self.recorder.borrow_mut().begin(history, revision.next()));
            begun.map_err(Status::data_loss)?;
        }
        let record = |events: &[Event], _: i64| -> ControlFlow<Stop> {
            let now = Clock.now().wall;
            self.recorder.borrow_mut().record(events, now)
        };
        let watch = async |channel: Channel| {
            self.newest_revision(channel.clone()).await?;
            if let ControlFlow::Break(stop) = self.recorder.borrow_mut().prepare_watch() {
                return Ok(stop);
            }
            let from = self.recorder.borrow().watch_from();
            watch_member(self.client, channel, &every_key(), from.0, record).await
        };
        match self.client.wait(watch).await {
            Err(status) if status.code() == Code::Aborted => Ok(Stop::Gap(status.message().into())),
            stopped => stopped,
        }
    }

    /// Writes changes to stable storage at the interval.
    async fn sync_changes(&self) {
        loop {
            sleep(self.options.sync_interval).await;
            let synced = self.recorder.borrow_mut().sync();
            if let Err(error) = synced {
                self.failed(
                    Task::Changes,
                    &format!("{error}; trying again. If the disk is full, free space"),
                );
                // Old data may have filled the disk. If pruning fails, the error is reported with the next
                // snapshot, which prunes again.
                let _ = self.prune();
                sleep(PAUSE).await;
            }
        }
    }

    async fn save_leases(&self) {
        loop {
            sleep(PAUSE).await;
            self.ask_for_ttls().await;
        }
    }

    /// Requests the TTLs of the leases that the saved changes refer to, until all are known or a request
    /// fails. The changes themselves contain no TTLs.
    async fn ask_for_ttls(&self) {
        let mut answered = LEASE_REQUESTS;
        while answered == LEASE_REQUESTS {
            answered = 0;
            let leases = self.recorder.borrow().unknown_leases(LEASE_REQUESTS);
            let ttls = leases.into_iter().map(|lease| async move {
                let ask = async |channel| {
                    let request = LeaseTimeToLiveRequest { id: lease.0, keys: false };
                    LeaseClient::new(channel).lease_time_to_live(request).await
                };
                // After an error, the next round asks again.
                let answer = self.client.ask(ask).await.ok()?.into_inner();
                Some((lease, if answer.ttl < 0 { 0 } else { answer.granted_ttl }))
            });
            for (lease, ttl_s) in futures::future::join_all(ttls).await.into_iter().flatten() {
                self.recorder.borrow_mut().record_lease(lease, ttl_s);
                answered += 1;
            }
        }
    }

    /// Measures how current the backup is, and detects changes of users, roles and alarms.
    async fn check_cluster(&self) {
        loop {
            self.check_changes().await;
            self.write_metrics();
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits until the newest revision of the cluster is saved.
    async fn check_changes(&self) {
        let asked = Clock.now().wall;
        let seen = match self.client.ask(async |member| self.look(member).await).await {
            Ok(seen) => seen,
            Err(status) => {
                return self
                    .failed(Task::Checks, &format!("cannot check the cluster: {}", next_step(&status)));
            }
        };
        self.progress.borrow_mut().succeed(Task::Checks);
        self.progress.borrow_mut().status = Some(seen.status);
        for _ in 0..CHECK_ATTEMPTS {
            if self
                .recorder
                .borrow_mut()
                .confirm(Confirmation { time: asked, revision: seen.revision }, seen.status)
            {
                self.progress.borrow_mut().current = Some(asked);
                if self.progress.borrow_mut().succeed(Task::Changes) {
                    say("all changes are saved again");
                }
                return;
            }
            sleep(CHECK_INTERVAL / CHECK_ATTEMPTS).await;
        }
    }

    /// Saves and verifies one snapshot.
    async fn save_once(&self) -> Result<(), String> {
        // Old data may have filled the disk.
        self.prune()?;
        let history = self.directory.begin_history()?;
        let mut saved = self.save_snapshot(&history, Revision(0)).await;
        for _ in 1..self.client.members().len() {
            if let Err(error) = &saved {
                report(format_args!("{error}; trying the next member"));
                saved = self.save_snapshot(&history, Revision(0)).await;
            }
        }
        let base = saved.inspect_err(|_| drop(history.delete()))?;
        if !self.options.verify_interval.is_zero() {
            self.verify(&history, base, base.revision).await?;
        }
        self.prune()?;
        let path = history.snapshot(&base);
        say(&format!("saved revision {} to {}", base.revision, path.display()));
        Ok(())
    }

    /// Reports an error once, until the task succeeds or fails in another way.
    fn failed(&self, task: Task, error: &str) {
        if self.progress.borrow_mut().fail(task, error) {
            report(error);
        }
    }

    fn write_metrics(&self) {
        let Some(path) = &self.options.metrics_file else { return };
        let written = self.progress.borrow().write(path);
        if let Err(error) = written {
            self.failed(Task::Metrics, &error);
        }
    }

    /// Deletes data that is older than the retention.
    fn prune(&self) -> Result<(), String> {
        let retention = u64::try_from(self.options.retention.as_millis()).unwrap_or(u64::MAX);
        let cutoff = WallMs(Clock.now().wall.0.saturating_sub(retention));
        self.directory.prune(cutoff, !self.options.verify_interval.is_zero())
    }
}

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
        _ => message.to_owned(),
    }
}
