//! `quorate backup`: saves snapshots of a cluster and every change after them, until it is stopped.
//!
//! ```text
//!  watch of all keys ── changes ──> recorder ── every --sync-interval ──> changes-N
//!  leases and v2 keys ── each second ──┴─────── what has changed ───────> snapshot-N.samples
//!  a member's snapshot ── first, at --base-interval, when changes outgrow it, ──> snapshot-N
//!                         when users or alarms change
//!  trial restore at --verify-interval: its hash must be equal to HashKV of the cluster
//! ```
//!
//! The watch begins before the snapshot, so no revision is missing between them. After an interruption, the
//! watch starts again at the last saved revision. If the cluster has different changes at this revision, or
//! does not have the revision, the cluster was restored from other data. The backup then begins a new history
//! with a new snapshot.
//!
//! For a bucket, the directory is a temporary working copy, and the mirror uploads its changes.

mod admission;
mod bucket;
mod cluster;
pub mod directory;
pub mod founding;
mod metrics;
mod mirror;
mod recorder;
mod snapshots;
mod stored_snapshot;
mod uploads;
mod verification;
pub mod working_copy;

use crate::{
    backup::directory::{BackupDir, History, Unversioned},
    client::{
        Channel, Client,
        requests::{every_key, only},
        watch::watch_member,
    },
    output::{Outcome, print_line, report},
};
use anyhow::{Context as _, Result};
use bucket::Bucket;
use clap::Args;
use metrics::{Progress, Task};
use mirror::{Mirror, Skipped};
use quorate_config::flags::parse_duration;
use quorate_core::types::{ClusterId, Revision, WallMs};
use quorate_etcd::Confirmation;
use quorate_node::{clock::Clock, storage::keep_files_private};
use quorate_web::proto::{etcdserverpb::RangeRequest, mvccpb::Event};
use recorder::{Recorder, Stop};
use std::{
    cell::{Cell, RefCell},
    io,
    ops::ControlFlow,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::{Code, Status};
use uploads::Backlog;
use xxhash_rust::xxh3::xxh3_64;

/// First and longest pause before another attempt.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval at which the revision and all content without revisions are compared with the saved ones.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Number of times, within one [`CHECK_INTERVAL`], to check whether the newest revision is saved.
const CHECK_ATTEMPTS: u32 = 20;
/// Time in which a new watch should repeat the last saved revision.
const REPEAT_LIMIT: Duration = Duration::from_secs(5);
/// Interval at which the master keys are read again.
const KEYS_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for reading all leases and the v2 tree.
const SAMPLE_LIMIT: Duration = Duration::from_secs(600);
/// Time that a stopping backup has to save everything up to the signal.
const STOP_LIMIT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct Options {
    /// Directory for the backup, which is created if needed, or s3://BUCKET/PREFIX. The variables AWS_* give the
    /// endpoint and the credentials
    #[arg(long, value_name = "DIRECTORY|URL")]
    to: PathBuf,
    /// Directory for temporary files of a backup to a bucket (default: TMPDIR or /tmp)
    #[arg(long, value_name = "DIRECTORY")]
    work_dir: Option<PathBuf>,
    /// Run as the child of a member. The value is the cluster ID that the flags of this member describe
    #[arg(long, hide = true, value_name = "ID", value_parser = cluster_id)]
    for_member: Option<ClusterId>,
    /// Unix time in milliseconds at which the member of --for-member got its data directory
    #[arg(long, hide = true, value_name = "TIME")]
    member_since: Option<u64>,
    /// Encrypt the backup with the first master key in this file, which has the format of a member's file
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
    /// Save one snapshot, verify it, and exit
    #[arg(long)]
    once: bool,
    /// ID of the cluster to back up, in hexadecimal (default: the one in the backup). Needed after a restore,
    /// which creates a new cluster
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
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
    directory: BackupDir,
    recorder: RefCell<Recorder>,
    progress: RefCell<Progress>,
    /// `None` without a bucket.
    backlog: Option<Backlog>,
    /// The size of the continued snapshot, if only the bucket has it.
    skipped_snapshot_bytes: u64,
    /// The position in `--endpoints` of the member that sent the last snapshot.
    source: Cell<usize>,
    /// `None` until the first answer, in a new backup.
    cluster: Cell<Option<ClusterId>>,
    /// The start of the running watch, once it has shown that the cluster continues the saved changes.
    following: Cell<Option<Instant>>,
}

pub async fn run(client: &Client, options: Options) -> Outcome {
    keep_files_private();
    let key_file = options.encryption_key_file.as_deref();
    if options.for_member.is_some() {
        follow_member();
    }
    let mut mirror = open_mirror(&options).await?;
    let directory =
        BackupDir::open(mirror.as_ref().map_or(&options.to, |mirror| &mirror.copy.root), key_file)?;
    let histories = History::all(directory.root(), key_file)?;
    let saved = histories.iter().flat_map(|history| &history.bases).next_back().map(|base| base.cluster);
    let cluster = match options.cluster_id {
        None if mirror.is_some() || options.for_member.is_some() => {
            Box::pin(admission::admit(client, &options, &histories, mirror.as_mut())).await?
        }
        given => given.or(saved),
    };
    let mut continued = histories
        .last()
        .filter(|last| !options.once && cluster == saved && last.is_encrypted() == key_file.is_some());
    let mut skipped: Option<Skipped> = None;
    if let Some(mirror) = &mut mirror {
        mirror.claim().await?;
        // Other processes need all data for `admit_again`.
        if let Some(history) = continued.filter(|_| options.for_member.is_some()) {
            skipped = Box::pin(mirror.skip_newest(history)).await?;
        }
        if continued.is_some() && skipped.is_none() {
            mirror.fetch_newest().await?;
        }
        continued = continued.filter(|_| !mirror.is_damaged);
    }
    let skipped = skipped.unwrap_or_default();
    let skipped_snapshot_bytes = skipped.snapshot_bytes;
    let recorder =
        continued.map(|history| Recorder::resume(history, skipped)).transpose()?.unwrap_or_default();
    let progress = Progress::of(&histories);
    let backup = Backup {
        client,
        options: &options,
        directory,
        recorder: recorder.into(),
        progress: progress.into(),
        backlog: mirror.is_some().then(Backlog::default),
        skipped_snapshot_bytes,
        source: Cell::new(0),
        cluster: Cell::new(cluster),
        following: Cell::new(None),
    };
    backup.identify_cluster().await?;
    if options.once {
        let mut saved = tokio::select! {
            saved = backup.save_once() => saved,
            error = backup.upload_regularly(mirror.as_mut()) => Err(error),
        };
        if let Some(mirror) = mirror.as_ref().filter(|_| saved.is_ok()) {
            let (before, used) = mirror.used();
            saved = mirror.bucket.sweep(before, used).await;
        }
        if let Err(error) = &saved {
            backup.progress.borrow_mut().fail(Task::Snapshots, &format!("{error:#}"));
        }
        backup.write_metrics();
        saved?;
        return Ok(ExitCode::SUCCESS);
    }
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stop = async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        if timeout(STOP_LIMIT, backup.saved_until(Clock.now().wall)).await.is_err() {
            report("stopping, although the last changes of the cluster may not be saved");
        }
    };
    tokio::select! {
        () = backup.follow_changes() => {}
        () = backup.sync_changes() => {}
        () = backup.check_cluster() => {}
        () = backup.save_snapshots() => {}
        () = backup.verify_regularly() => {}
        () = backup.follow_master_keys() => {}
        error = backup.upload_regularly(mirror.as_mut()) => return Err(error),
        () = stop => {}
    }
    backup.recorder.borrow_mut().sync()?;
    backup.write_metrics();
    Ok(ExitCode::SUCCESS)
}

async fn open_mirror(options: &Options) -> Result<Option<Mirror>> {
    let Some(bucket) = Bucket::at(&options.to)? else { return Ok(None) };
    // With a fixed name, the next start deletes the files that a crash has left.
    let name = format!("quorate-backup-{:x}", xxh3_64(bucket.url.as_bytes()));
    let root = options.work_dir.clone().unwrap_or_else(std::env::temp_dir).join(name);
    Box::pin(Mirror::open(bucket, root, options.for_member.is_some())).await.map(Some)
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
    /// Saves every change. Continues after any error.
    async fn follow_changes(&self) {
        let mut pause = PAUSE;
        loop {
            let before = self.recorder.borrow().newest();
            let error = match self.follow().await {
                Ok(Stop::Full) => {
                    // The writer keeps the unwritten changes. The watch continues once they are written.
                    while self.recorder.borrow_mut().sync().is_err() || self.waits_for_bucket() {
                        sleep(PAUSE).await;
                    }
                    continue;
                }
                Ok(Stop::Gap(reason)) => {
                    if let Err(error) = self.recorder.borrow_mut().end_history() {
                        self.failed(
                            Task::Changes,
                            &format!("{error:#}; the history may lack its last changes"),
                        );
                    }
                    while let Err(error) = Box::pin(self.admit_again()).await {
                        self.failed(Task::Changes, &format!("{error:#}"));
                        sleep(PAUSE_MAX).await;
                    }
                    format!("changes may be missing: {reason}; beginning a new history with a snapshot")
                }
                Err(status) => format!("cannot follow the changes of the cluster: {}", next_step(&status)),
            };
            self.failed(Task::Changes, &error);
            pause = if self.recorder.borrow().newest() > before { PAUSE } else { (pause * 2).min(PAUSE_MAX) };
            sleep(pause).await;
        }
    }

    /// The cluster may have started empty in the meantime. The child of a member does not outlive its cluster.
    async fn admit_again(&self) -> Result<()> {
        let options = self.options;
        if self.backlog.is_some() && options.cluster_id.or(options.for_member).is_none() {
            let histories = History::all(self.directory.root(), options.encryption_key_file.as_deref())?;
            admission::admit(self.client, options, &histories, None).await?;
        }
        Ok(())
    }

    /// Records changes until something stops the watch.
    async fn follow(&self) -> Result<Stop, Status> {
        if !self.recorder.borrow().has_history() {
            let (_, revision) = self.client.ask(async |member| self.newest_revision(member).await).await?;
            let begun = self
                .directory
                .begin_history()
                .and_then(|history| self.recorder.borrow_mut().begin(history, revision.next()));
            begun.map_err(|error| Status::data_loss(format!("{error:#}")))?;
        }
        let watch = async |channel: Channel| {
            self.newest_revision(channel.clone()).await?;
            if let ControlFlow::Break(stop) = self.recorder.borrow_mut().prepare_watch() {
                return Ok(stop);
            }
            let from = self.recorder.borrow().watch_from();
            let began = Instant::now();
            let record = |events: &[Event], reached: i64| {
                let mut recorder = self.recorder.borrow_mut();
                let before = recorder.bytes();
                recorder.record(events, Clock.now().wall)?;
                self.count_unsent(recorder.bytes().saturating_sub(before));
                if self.waits_for_bucket() {
                    return ControlFlow::Break(Stop::Full);
                }
                self.following.set((reached >= recorder.newest().0).then_some(began));
                ControlFlow::Continue(())
            };
            // Older releases of etcd do not repeat a deletion at the revision of a compaction.
            let before = RangeRequest { revision: from.0 - 1, ..only("\0") };
            let read = async || self.client.range(&before).await.map(drop);
            let unproven = is_unprovable(REPEAT_LIMIT, || self.following.get().is_some(), read);
            let keys = every_key();
            let stopped = tokio::select! {
                stopped = watch_member(self.client, channel, &keys, from.0, record) => stopped,
                true = unproven => Ok(Stop::Gap(format!("the changes of revision {from} were compacted"))),
            };
            self.following.set(None);
            stopped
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
                    &format!("{error:#}; trying again. If the disk is full, free space"),
                );
                // Old data may have filled the disk. If pruning fails, the error is reported with the next
                // snapshot, which prunes again.
                let _ = self.prune();
                sleep(PAUSE).await;
            }
        }
    }

    /// The operator may change the master key without a restart, as for a member.
    async fn follow_master_keys(&self) {
        loop {
            sleep(KEYS_INTERVAL).await;
            match self.directory.follow_master_keys() {
                Ok(()) => drop(self.progress.borrow_mut().succeed(Task::Keys)),
                Err(error) => self.failed(Task::Keys, &format!("{error:#}")),
            }
        }
    }

    async fn saved_until(&self, time: WallMs) {
        while self.progress.borrow().current < Some(time) {
            sleep(CHECK_INTERVAL / CHECK_ATTEMPTS).await;
        }
    }

    /// Measures how current the backup is, and detects the changes that no watch reports.
    async fn check_cluster(&self) {
        let (mut known, mut watch) = (Unversioned::default(), None);
        loop {
            let next = Instant::now() + CHECK_INTERVAL;
            // During an interruption, the IDs of leases and the v2 index may have been used again.
            if watch != self.following.get() {
                (known, watch) = (Unversioned::default(), self.following.get());
            }
            if let Err(status) = Box::pin(self.check_changes(&mut known)).await {
                if matches!(
                    status.code(),
                    Code::InvalidArgument | Code::PermissionDenied | Code::Unauthenticated
                ) {
                    self.recorder.borrow_mut().lock_out(Clock.now().wall);
                }
                self.failed(Task::Checks, &format!("cannot check the cluster: {}", next_step(&status)));
            }
            self.write_metrics();
            sleep_until(next).await;
        }
    }

    /// Saves a sample, and waits until the newest revision of the cluster is saved.
    async fn check_changes(&self, known: &mut Unversioned) -> Result<(), Status> {
        let (asked, watch) = (Clock.now().wall, self.following.get());
        let seen = self.client.ask(async |member| self.look(member).await).await?;
        self.progress.borrow_mut().status = Some(seen.status);
        if watch.is_none() || self.waits_for_bucket() {
            return Ok(());
        }
        let (found, revision) = self
            .client
            .ask_within(SAMPLE_LIMIT, async |member| self.unversioned(member, known).await)
            .await?;
        if found.v2_index == known.v2_index {
            known.leases = found.leases;
        } else {
            *known = found;
        }
        self.progress.borrow_mut().succeed(Task::Checks);
        let read = Confirmation { time: Clock.now().wall, revision };
        let before = self.recorder.borrow().bytes();
        if watch != self.following.get()
            || !self.recorder.borrow_mut().sample(known, asked, read, seen.status)
        {
            return Ok(());
        }
        self.count_unsent(self.recorder.borrow().bytes().saturating_sub(before));
        let moment = Confirmation { time: asked, revision: seen.revision };
        for _ in 0..CHECK_ATTEMPTS {
            if self.recorder.borrow_mut().confirm(moment, seen.status) {
                match &self.backlog {
                    Some(backlog) => backlog.recorded.set(Some(asked)),
                    None => self.progress.borrow_mut().current = Some(asked),
                }
                if self.progress.borrow_mut().succeed(Task::Changes) {
                    say("all changes are saved again");
                }
                break;
            }
            sleep(CHECK_INTERVAL / CHECK_ATTEMPTS).await;
        }
        Ok(())
    }

    /// Saves and verifies one snapshot.
    async fn save_once(&self) -> Result<()> {
        // Old data may have filled the disk.
        self.prune()?;
        let history = self.directory.begin_history()?;
        let mut saved = self.save_snapshot(&history, Revision(0)).await;
        for _ in 1..self.client.members().len() {
            if let Err(error) = &saved {
                report(format_args!("{error:#}; trying the next member"));
                saved = self.save_snapshot(&history, Revision(0)).await;
            }
        }
        let base = saved.inspect_err(|_| drop(history.delete()))?;
        if !self.options.verify_interval.is_zero() {
            self.verify(&history, base, base.revision).await?;
        }
        self.prune()?;
        self.uploaded().await;
        let path = if self.backlog.is_some() { self.options.to.clone() } else { history.snapshot(&base) };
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
            self.failed(Task::Metrics, &format!("{error:#}"));
        }
    }

    /// Deletes data that is older than the retention.
    fn prune(&self) -> Result<()> {
        let retention = u64::try_from(self.options.retention.as_millis()).unwrap_or(u64::MAX);
        let cutoff = WallMs(Clock.now().wall.0.saturating_sub(retention));
        self.directory.prune(cutoff, !self.options.verify_interval.is_zero())
    }
}

/// Reads the revision before a watch at an interval, until the watch is proven to continue the saved changes, or
/// until that revision is compacted. Any other result of a read decides nothing.
async fn is_unprovable(
    interval: Duration,
    is_proven: impl Fn() -> bool,
    mut read: impl AsyncFnMut() -> Result<(), Status>,
) -> bool {
    sleep(interval).await;
    while !is_proven() && !read().await.is_err_and(|status| status.code() == Code::OutOfRange) {
        sleep(interval).await;
    }
    !is_proven()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_compaction_is_noticed_after_a_failed_read() {
        let mut results = [Err(Status::unavailable("")), Ok(()), Err(Status::out_of_range(""))].into_iter();
        assert!(is_unprovable(Duration::ZERO, || false, async || results.next().unwrap()).await);
        assert_eq!(results.len(), 0);
    }

    #[tokio::test]
    async fn a_watch_that_is_proven_during_the_read_continues() {
        let is_proven = Cell::new(false);
        let read = async || {
            is_proven.set(true);
            Err(Status::out_of_range(""))
        };
        assert!(!is_unprovable(Duration::ZERO, || is_proven.get(), read).await);
    }
}
